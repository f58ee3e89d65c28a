//! Servers without scripts: the commands are renamed, forbidden, or refused by a proxy. The client
//! then uses the server's own commands. If these are missing too, no lock is set.

use std::future::IntoFuture;
use std::path::Path;
use std::time::Duration;

use clients::{SOON, builder, connected, ms};
use futures::future::join_all;
use harness::{LogCapture, Server, ServerSet, Version, eventually, server_binary, server_where};
use redquorum::{AcquireError, Redlock, RedlockBuilder, Scripts};
use tracing::instrument::WithSubscriber;

/// How scripts are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refused {
    Renamed,
    Forbidden,
    /// Scripts that the server knows may be run, but no new ones may be sent.
    Unknown,
    ByProxy,
}

const WAYS: [Refused; 4] =
    [Refused::Renamed, Refused::Forbidden, Refused::Unknown, Refused::ByProxy];

fn servers(program: &Path, way: Refused) -> ServerSet {
    ServerSet::start_with(3, |_| match way {
        Refused::Renamed => Server::builder().binary(program).args(
            ["EVAL", "EVALSHA", "SCRIPT"].iter().flat_map(|name| ["--rename-command", name, ""]),
        ),
        Refused::Forbidden | Refused::Unknown | Refused::ByProxy => {
            Server::builder().binary(program)
        }
    })
}

fn urls(cluster: &ServerSet, way: Refused) -> Vec<String> {
    let url = |server: &Server| match way {
        Refused::Renamed => server.url(),
        Refused::Forbidden | Refused::Unknown => {
            let digest = if way == Refused::Forbidden { "-evalsha" } else { "+evalsha" };
            let rules = [
                "ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all", "-eval", "-script",
                digest,
            ];
            server.command(&rules);
            server.url_with(Some("app"), Some("pw"), 0)
        }
        Refused::ByProxy => harness::command_proxy(server, refuse_scripts),
    };
    cluster.iter().map(url).collect()
}

fn client(cluster: &ServerSet, way: Refused) -> RedlockBuilder {
    builder(urls(cluster, way))
}

/// Refuses scripts, like a proxy with a list of allowed ones. The server gives the refusal in its
/// place, so that replies stay in order.
fn refuse_scripts(words: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let is_script =
        words[0].eq_ignore_ascii_case(b"eval") || words[0].eq_ignore_ascii_case(b"evalsha");
    let refusal =
        [&b"EVAL"[..], b"return redis.error_reply('ERR script is not on the list')", b"0"];
    if is_script { refusal.map(<[u8]>::to_vec).into() } else { words }
}

fn numbers() -> (usize, usize) {
    let read = |name: &str, usual| {
        std::env::var(name).map_or(usual, |number| number.parse().expect("a number"))
    };
    (read("REDQUORUM_NO_SCRIPTS_CYCLES", 30), read("REDQUORUM_NO_SCRIPTS_KEPT", 20))
}

async fn clean(cluster: &ServerSet) {
    let none_left = || cluster.iter().all(|server| clients::lock_keys(server).is_empty());
    eventually(SOON, "no key is left", none_left).await;
}

/// If a server has its own commands for it, locks work without scripts: they are taken, extended,
/// renewed, waited for and released. Waiters are served in no order. No key is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_work_without_scripts() {
    let (cycles, renewed) = numbers();
    let Some(program) = server_where(Version::locks_without_scripts) else {
        return harness::skip("needs Redis 8.12 or Valkey 8.1");
    };
    for way in WAYS {
        let cluster = servers(&program, way);
        let redlock = connected(client(&cluster, way)).await;
        for node in redlock.nodes() {
            assert_eq!(node.scripts, Some(Scripts::Replaced), "{way:?} {node}");
        }

        let keep = (0..renewed).map(|number| redlock.lock(format!("kept-{number}")).ttl(ms(5_000)));
        let keep = join_all(keep.map(IntoFuture::into_future)).await;
        let keep: Vec<_> = keep.into_iter().map(|guard| guard.expect("free")).collect();
        let held = redlock.lock("contended").await.expect("free");
        // The order is not known, so each task releases by itself.
        let waits = || {
            let redlock = redlock.clone();
            tokio::spawn(async move {
                let guard = redlock.lock("contended").wait_forever().await?;
                tokio::time::sleep(ms(50)).await;
                drop(guard.release().await);
                Ok::<_, AcquireError>(())
            })
        };
        let waiters = [waits(), waits(), waits()];
        let started = std::time::Instant::now();
        for cycle in 0..cycles {
            // A server without a native compare-and-delete ends the key a millisecond later.
            let (mut guard, _) = clients::acquired(&redlock, "k", SOON).await;
            guard
                .extend(clients::TTL)
                .await
                .unwrap_or_else(|error| panic!("{way:?} {cycle}: {error}"));
            let seen = redlock.inspect("k").await.expect("a name");
            assert!(seen.to_string().contains("held"), "{seen}");
            guard.release().await.unwrap_or_else(|error| panic!("{way:?} {cycle}: {error}"));
        }
        println!("{way:?}: {cycles} cycles in {:?}", started.elapsed());
        held.release().await.expect("released");
        for waiter in waiters {
            clients::soon(waiter)
                .await
                .expect("no panic")
                .unwrap_or_else(|error| panic!("{way:?}: {error}"));
        }
        let extended = Duration::from_millis(5_500).saturating_sub(started.elapsed());
        tokio::time::sleep(extended).await;
        for guard in keep {
            assert!(guard.is_valid(), "{way:?}: an auto-renewed lock was lost");
            guard.release().await.expect("released");
        }

        let fenced = redlock.lock("fenced").fenced().without_waiting().await;
        let Err(AcquireError::NoQuorum { report, .. }) = &fenced else {
            panic!("{way:?}: {fenced:?}")
        };
        assert!(report.to_string().contains("EVALSHA"), "{report}");
        clean(&cluster).await;
        eventually(SOON, "no cleanup is pending", || redlock.pending_cleanups() == 0).await;
    }
}

async fn refused_before_a_set(cluster: &ServerSet, redlock: &Redlock) {
    let before: Vec<_> = cluster.iter().map(clients::sets).collect();
    for _ in 0..3 {
        let refused = redlock.try_acquire("k").await;
        let Err(AcquireError::NoQuorum { report, .. }) = &refused else { panic!("{refused:?}") };
        let text = report.to_string();
        assert!(text.contains("EVALSHA") && text.contains("SET IFEQ"), "{text}");
    }
    let after: Vec<_> = cluster.iter().map(clients::sets).collect();
    assert_eq!(before, after, "nothing was set");
}

/// If the server has no such commands, a lock is refused before the first SET, and the error names
/// the missing ACL permission.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acquire_fails_before_set_if_the_server_cannot_release() {
    let Some(program) = server_where(|version| !version.at_least((8, 4), (8, 1))) else {
        return harness::skip("needs a server without SET IFEQ");
    };
    for way in WAYS {
        let cluster = servers(&program, way);
        let redlock = client(&cluster, way).build().await.expect("nodes");
        let known = || redlock.nodes().iter().all(|node| node.scripts == Some(Scripts::Missing));
        eventually(SOON, "the nodes say so", known).await;
        refused_before_a_set(&cluster, &redlock).await;
        clean(&cluster).await;
    }
}

/// One node without scripts takes part as far as it can. Its missing permissions change nothing for
/// the other nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_without_scripts_does_not_affect_the_others() {
    let cluster = servers(&server_binary(), Refused::Forbidden);
    let mut urls = urls(&cluster, Refused::Forbidden);
    urls[1] = cluster[1].url();
    urls[2] = cluster[2].url();
    let redlock = builder(urls).build().await.expect("nodes");
    for _ in 0..10 {
        let mut guard = redlock.lock("k").wait(SOON).await.expect("two nodes suffice");
        guard.extend(clients::TTL).await.expect("extended");
        let logs = LogCapture::default();
        let waiting = redlock.lock("k").wait(SOON).into_future();
        let waiter = tokio::spawn(waiting.with_subscriber(logs.clone()));
        // It gets no queue if the node without scripts ranks first for the key.
        let waits = || ["ahead=", "at random moments"].iter().any(|it| logs.text().contains(it));
        eventually(SOON, "the waiter is queued, or polls", waits).await;
        guard.release().await.expect("released");
        waiter.await.expect("no panic").expect("its turn comes").release().await.expect("released");
        let mut fenced = redlock.lock("f").fenced().wait(SOON).await.expect("two nodes suffice");
        fenced.extend(clients::TTL).await.expect("extended");
        fenced.release().await.expect("released");
    }
    clean(&cluster).await;
}

/// `SET IFEQ` overwrites the TTL. So an extension that falls back to it must not be resent behind a
/// later, longer one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resent_extension_does_not_shorten_a_later_one() {
    const ROUND_TRIP: Duration = ms(400);
    let Some(program) = server_where(Version::locks_without_scripts) else {
        return harness::skip("needs Redis 8.12 or Valkey 8.1");
    };
    let server = Server::builder().binary(program).start();
    let proxy = harness::Proxy::start(&server);
    let redlock = connected(builder([proxy.url()]).reply_timeout(SOON / 4)).await;
    let mut other = redlock.acquire("other").await.expect("free");
    let mut guard = redlock.lock("k").ttl(SOON).await.expect("free");
    server.command(&["ACL", "SETUSER", "default", "-eval", "-evalsha"]);
    proxy.replies(harness::Mode::Delay(ROUND_TRIP));

    // After two round trips, the first extension has shown that scripts are forbidden. The long one
    // is then sent without a script, while the short one still waits for its second refusal.
    let sent = proxy.traffic().requests.received;
    let short_then_long = async {
        eventually(SOON, "the first extension is sent", || {
            proxy.traffic().requests.received > sent
        })
        .await;
        tokio::time::sleep(ROUND_TRIP / 2).await;
        let _ = tokio::time::timeout(ROUND_TRIP * 7 / 4, guard.extend(SOON)).await;
        guard.extend(2 * clients::TTL).await
    };
    let (first, long) = tokio::join!(other.extend(clients::TTL), short_then_long);
    first.and(long).expect("extended");
    // Its reply comes after that of any command which was resent.
    other.release().await.expect("released");

    let on_server = server.pttl("locks:k").expect("a TTL");
    assert!(on_server >= guard.remaining(), "{on_server:?} for {guard:?}");
}

/// As a `SET IFEQ` that arrives after a resume with a longer TTL, a check would shorten the key's
/// TTL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_sends_nothing_that_could_shorten_the_resumed_lock() {
    let Some(program) = server_where(Version::locks_without_scripts) else {
        return harness::skip("needs Redis 8.12 or Valkey 8.1");
    };
    transfer_with_late_requests(&servers(&program, Refused::Renamed), async |_| {}).await;

    let cluster = servers(&program, Refused::Forbidden);
    let forbid_scripts = async |giver: &Redlock| {
        let mut other = clients::held_on_all(giver, "other").await;
        cluster.command(&["ACL", "SETUSER", "default", "-eval", "-evalsha"]);
        other.extend(clients::TTL).await.expect("extended");
        let has_noticed =
            || giver.nodes().iter().all(|node| node.scripts == Some(Scripts::Replaced));
        eventually(SOON, "the open connections have lost their scripts", has_noticed).await;
    };
    transfer_with_late_requests(&cluster, forbid_scripts).await;
}

async fn transfer_with_late_requests(cluster: &ServerSet, prepare: impl AsyncFnOnce(&Redlock)) {
    let proxies = cluster.proxies();
    let giver = connected(builder(proxies.iter().map(harness::Proxy::url))).await;
    prepare(&giver).await;
    let receiver = connected(builder(cluster.urls())).await;
    cluster[2].command(&["SET", "locks:k", "rival"]);
    let guard = giver.acquire("k").await.expect("free on a quorum");
    proxies[0].requests(harness::Mode::Hold);

    let parts = guard.into_parts().await.expect("held");
    let resumed = receiver.resume(parts).ttl(2 * clients::TTL).await.expect("resumed");
    proxies[0].pass();
    // This needs the first node, which executes the giver's commands in order.
    cluster[2].command(&["SET", "locks:later", "rival"]);
    let _later = giver.lock("later").wait(SOON).await.expect("free on a quorum");

    let on_server = cluster[0].pttl("locks:k").expect("a TTL");
    assert!(on_server >= resumed.remaining(), "{on_server:?} for {resumed:?}");
}
