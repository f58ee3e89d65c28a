//! One lock over servers of different versions, Redis and Valkey. A node may change its version
//! while a client runs.
//!
//! The programs are those that `scripts/servers.sh matrix` installs in `target/servers`. With fewer
//! than two versions there is nothing to mix, and the tests are skipped. With
//! `REDQUORUM_MIXED=required`, as in `make test-matrix`, that is a failure.

use std::future::IntoFuture;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clients::{
    SOON, TTL, all_vote, builder, client, connected, ms, quorum_value, soon, until_waiting,
};
use harness::{Mode, Server, ServerSet, eventually, prefixed};
use redquorum::{AcquireError, Outcome, Redlock};

/// For clients that must not give up on a busy machine.
const PATIENT: Duration = Duration::from_secs(5);

/// One server program and its version, such as `redis-6.2`.
struct Version {
    name: String,
    program: PathBuf,
}

impl Version {
    /// Whether a refused `SET` returns the holder's value.
    fn names_holders(&self) -> bool {
        !self.name.starts_with("redis-6.")
    }
}

/// The installed versions. `None` if there are too few to mix.
fn versions() -> Option<Vec<Version>> {
    let list = harness::top().join("target/servers/matrix.txt");
    let text = std::fs::read_to_string(list).unwrap_or_default();
    let named = text.lines().filter_map(|row| row.split_once(' '));
    let versions: Vec<_> =
        named.map(|(name, path)| Version { name: name.to_owned(), program: path.into() }).collect();
    let versions: Vec<_> =
        versions.into_iter().filter(|version| version.program.is_file()).collect();
    if versions.len() >= 2 {
        return Some(versions);
    }
    harness::skip("fewer than two server versions are here, scripts/servers.sh matrix gets them");
    None
}

/// `n` servers, of each version in turn.
fn mixed(versions: &[Version], n: usize) -> ServerSet {
    ServerSet::start_with(n, |i| Server::builder().binary(&versions[i % versions.len()].program))
}

/// Whether this value is the holder that the client shows, which is only its beginning.
fn is_shown(holder: Option<&str>, value: &Option<String>) -> bool {
    let shown = holder.and_then(|holder| holder.strip_suffix('…'));
    shown.is_some_and(|start| {
        start.len() == 16 && value.as_ref().is_some_and(|value| value.starts_with(start))
    })
}

/// Over nodes of all versions, a lock works as over nodes of one: acquired, refused with the
/// holder's name, extended, renewed, fenced and released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_works_across_mixed_server_versions() {
    let Some(versions) = versions() else { return };
    let cluster = mixed(&versions, versions.len().max(5));
    let (one, other) = tokio::join!(client(cluster.urls()), client(cluster.urls()));
    let everywhere = |key: &str| {
        let values = cluster.values(&prefixed(key));
        values[0].is_some() && values.iter().all(|value| *value == values[0])
    };

    let mut guard = one.try_acquire("k").await.expect("free");
    eventually(SOON, "on all nodes", || everywhere("k")).await;
    let value = quorum_value(&cluster, "locks:k");
    let refused = other.try_acquire("k").await;
    let waited = other.lock("k").wait(ms(150)).await;
    guard.extend(2 * TTL).await.expect("extended");
    let longer = |server: &Server| server.pttl("locks:k").is_some_and(|left| left > TTL);
    eventually(SOON, "extended on all nodes", || cluster.iter().all(longer)).await;
    guard.release().await.expect("released");
    cluster.no_key("locks:k", SOON).await;

    for refused in [refused, waited] {
        let error = refused.expect_err("it is held");
        assert!(
            error.is_contention() && is_shown(error.holder(), &value),
            "{error}, not {value:?}"
        );
    }

    let mut last = None;
    for _ in 0..3 {
        for redlock in [&one, &other] {
            let guard = redlock.lock("fenced").fenced().await.expect("free");
            let token = guard.fencing_token();
            assert!(token.is_some() && token > last, "{token:?} after {last:?}");
            last = token;
            guard.release().await.expect("released");
        }
    }

    let renewed = one.lock("kept").ttl(ms(4_000)).await.expect("free");
    tokio::time::sleep(ms(5_000)).await;
    assert!(renewed.is_valid() && everywhere("kept"), "{:?}", cluster.values("locks:kept"));
    renewed.release().await.expect("released");
    cluster.no_key("locks:kept", SOON).await;
}

/// A node of any version can host the queue for a key. It wakes the waiters in the order in which
/// they came.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queue_works_on_every_server_version() {
    const WAITERS: usize = 4;
    harness::no_late_replies("hundreds of round trips in a row");
    let Some(versions) = versions() else { return };
    let cluster = mixed(&versions, versions.len().max(5));
    // With long timeouts: a client without a reply in time would wait at another node, or in no
    // queue.
    let patient = async || connected(builder(cluster.urls()).reply_timeout(PATIENT)).await;
    let (holder, one, other) = tokio::join!(patient(), patient(), patient());
    let mut kept = vec![0; versions.len().max(5)];
    for number in 0..200 {
        if kept.iter().all(|keys| *keys >= 2) {
            break;
        }
        let key = format!("k{number}");
        let guard = holder.try_acquire(&key).await.expect("free");
        // If a node does not have the lock yet, the first waiter gets that node's vote, and does
        // not wait in the queue.
        cluster.key_on_all(&prefixed(&key), SOON).await;
        let mut waits = Vec::new();
        for (place, redlock) in [&one, &other, &one, &other].into_iter().enumerate() {
            let waiting = redlock.lock(&key).wait(TTL).into_future();
            waits.push(tokio::spawn(async move { (waiting.await, tokio::time::Instant::now()) }));
            until_waiting(&holder, &key, place as u32 + 1).await;
        }
        let name = format!("locks:{{locks:{key}}}:redquorum:line");
        let keeper = cluster.iter().position(|server| server.exists(&name)).expect("a queue");
        kept[keeper] += 1;
        let wake_ups = cluster[keeper].commandstats("publish");

        let mut released = tokio::time::Instant::now();
        guard.release().await.expect("released");
        for waiting in waits {
            let (guard, at) = waiting.await.expect("no panic");
            let guard = guard.expect("handed over");
            assert!(at >= released, "on {}: overtaken", versions[keeper % versions.len()].name);
            released = tokio::time::Instant::now();
            guard.release().await.expect("released");
        }
        cluster.no_key(&prefixed(&key), SOON).await;
        assert!(
            cluster[keeper].commandstats("publish") > wake_ups,
            "{}",
            versions[keeper % versions.len()].name
        );
    }
    assert!(kept.iter().all(|keys| *keys >= 2), "{kept:?} queues of {WAITERS}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_contention_error_names_the_holder_even_if_some_nodes_lack_set_get() {
    harness::no_late_replies("hundreds of round trips in a row");
    let Some(versions) = versions() else { return };
    let (able, unable): (Vec<_>, Vec<_>) =
        versions.iter().partition(|version| version.names_holders());
    let (Some(unable), true) = (unable.first(), !able.is_empty()) else {
        return harness::skip("no version here answers a SET without the value found");
    };
    // Three refusals decide, so at least one of them is from a node that names the holder.
    let of = |i: usize| if i < 2 { unable } else { able[i % able.len()] };
    let cluster = ServerSet::start_with(5, |i| Server::builder().binary(&of(i).program));
    let (one, other) = tokio::join!(client(cluster.urls()), client(cluster.urls()));
    let guard = one.lock("k").await.expect("free");
    cluster.key_on_all("locks:k", SOON).await;
    let value = quorum_value(&cluster, "locks:k");

    let (mut untold, mut told) = (0, 0);
    for _ in 0..100 {
        let refused = other.try_acquire("k").await;
        let Err(error @ AcquireError::Held { report, .. }) = &refused else {
            panic!("{refused:?}")
        };
        assert!(is_shown(error.holder(), &value), "{error}");
        for (i, node) in report.nodes().iter().enumerate() {
            match &node.outcome {
                Outcome::Held { holder: None, .. } => {
                    assert!(i < 2, "{report}");
                    untold += 1;
                }
                Outcome::Held { holder, .. } => {
                    assert!(is_shown(holder.as_deref(), &value), "{report}");
                    told += 1;
                }
                _ => {}
            }
        }
    }
    assert!(untold > 0 && told > 0, "{told} refusals named the holder, {untold} did not");
    guard.release().await.expect("released");
    cluster.no_key("locks:k", SOON).await;
}

/// A node may become an older or a newer server while a client runs. The client detects the
/// server's capabilities again. A held lock stays held, no caller notices, and no key is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_may_change_version_under_a_running_client() {
    harness::no_late_replies("it needs the first node's reply among those that decide a round");
    use clients::undelayed::builder;
    let Some(versions) = versions() else { return };
    let cluster = mixed(&versions, 3);
    // One client releases by the servers' own command, if they have one. The other's releases hand
    // the lock over.
    let patient = || builder(cluster.urls()).reply_timeout(PATIENT);
    let plain = patient().without_wait_queue().build().await.expect("nodes");
    let in_queue = patient().build().await.expect("nodes");
    all_vote(&plain).await;
    all_vote(&in_queue).await;
    let stop = Arc::new(AtomicBool::new(false));
    // Each client has a lock name of its own. Of two clients that contend, one may have the lock on
    // only two nodes. If one of these goes, its release is unconfirmed.
    let busy = [("busy plainly", plain.clone()), ("busy in the queue", in_queue.clone())].map(
        |(key, redlock)| {
            let stop = stop.clone();
            tokio::spawn(async move {
                let mut rounds = 0;
                while !stop.load(Ordering::Relaxed) {
                    let guard = redlock.lock(key).wait(SOON).await.expect("two nodes grant");
                    guard.release().await.expect("two nodes confirm");
                    rounds += 1;
                    tokio::time::sleep(ms(5)).await;
                }
                rounds
            })
        },
    );

    for version in versions.iter().chain(versions.iter().rev()) {
        let mut guards = Vec::new();
        for (key, redlock) in [("held plainly", &plain), ("held in the queue", &in_queue)] {
            guards.push((key, redlock.try_acquire(key).await.expect("two nodes grant")));
        }

        tokio::task::block_in_place(|| cluster[0].replace(&version.program));
        all_vote(&plain).await;
        all_vote(&in_queue).await;

        let running = cluster[0].version();
        let maker = if running.is_valkey { "Valkey" } else { "Redis" };
        let known = format!("{maker} {}.{}.", running.major, running.minor);
        let told = plain.nodes()[0].version.clone().unwrap_or_default();
        assert!(told.starts_with(&known), "{}: {told}", version.name);
        // Each new connection tests once whether it may run such a command. The busy client then
        // keeps using it.
        let native = || cluster[0].commandstats("delifeq") + cluster[0].commandstats("delex");
        let before = native();
        if running.at_least((8, 4), (9, 0)) {
            let released = || native() > before + 3;
            eventually(SOON, "releases by a command of its own", released).await;
        } else {
            assert_eq!(before, 0, "{} has no such command", version.name);
        }
        assert_eq!(
            refusal_names(&plain, &in_queue, 0).await,
            version.names_holders(),
            "{}",
            version.name
        );
        for (key, mut guard) in guards {
            let healed = || cluster[0].exists(&prefixed(key));
            for _ in 0..500 {
                guard.extend(TTL).await.expect("two nodes carry it");
                tokio::time::sleep(ms(5)).await;
                if healed() {
                    break;
                }
            }
            assert!(
                healed() && guard.is_valid(),
                "{}: {:?}",
                version.name,
                cluster.values(&prefixed(key))
            );
            guard.release().await.expect("released");
            cluster.no_key(&prefixed(key), SOON).await;
        }
    }

    stop.store(true, Ordering::Relaxed);
    for busy in busy {
        let rounds: u32 = busy.await.expect("no call failed");
        assert!(rounds > 5, "{rounds} rounds");
    }
    cluster.no_key("locks:busy plainly", SOON).await;
    cluster.no_key("locks:busy in the queue", SOON).await;
}

/// Whether the node at `index` names the holder when it refuses a plain set.
async fn refusal_names(holder: &Redlock, other: &Redlock, index: usize) -> bool {
    let mut guard = holder.try_acquire("named").await.expect("free");
    let named = async {
        loop {
            // If the node took no lock at that moment, it gets the key now.
            guard.extend(TTL).await.expect("two nodes carry it");
            let refused = other.try_acquire("named").await;
            let report = refused.as_ref().err().and_then(AcquireError::report).expect("it is held");
            if let Outcome::Held { holder, .. } = &report.nodes()[index].outcome {
                return holder.is_some();
            }
            // The round was decided before this node replied, or the node does not have the key
            // yet.
            tokio::time::sleep(ms(2)).await;
        }
    };
    let named = tokio::time::timeout(SOON, named).await.expect("the node answers among the first");
    guard.release().await.expect("released");
    named
}

/// A call of a script by its digest may arrive late, when the node has lost its scripts. On every
/// version, the script is then sent again as text, and does its work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_evalsha_after_a_script_flush_is_resent_as_eval() {
    let Some(versions) = versions() else { return };
    let cluster = mixed(&versions, 5);
    let proxies = cluster.proxies();
    let urls: Vec<_> = proxies.iter().map(|proxy| proxy.url()).collect();
    let redlock = connected(builder(urls).reply_timeout(2 * SOON)).await;
    // All requests to the nodes are held until the nodes have lost their scripts.
    let held = || proxies.iter().map(harness::Proxy::held_requests).sum::<u64>();
    let meanwhile_flushed = async |held_before| {
        eventually(SOON, "a request is at a proxy", || held() > held_before).await;
        cluster.command(&["SCRIPT", "FLUSH"]);
        proxies.iter().for_each(|proxy| proxy.pass());
    };
    let hold = || proxies.iter().for_each(|proxy| proxy.requests(Mode::Hold));

    let mut guard = redlock.lock("k").fenced().await.expect("free");
    hold();
    let (extended, ()) = tokio::join!(guard.extend(2 * TTL), meanwhile_flushed(held()));
    extended.expect("extended");
    let longer = |server: &Server| server.pttl("locks:k").is_some_and(|left| left > TTL);
    eventually(SOON, "extended on all nodes", || cluster.iter().all(longer)).await;
    hold();
    let refused = redlock.lock("k").wait(ms(500)).into_future();
    let (refused, ()) = tokio::join!(refused, meanwhile_flushed(held()));
    assert!(refused.as_ref().is_err_and(AcquireError::is_contention), "{refused:?}");
    hold();
    let (released, ()) = tokio::join!(guard.release(), meanwhile_flushed(held()));
    released.expect("released");
    cluster.no_key("locks:k", SOON).await;

    // The client does not wait for the release on the last node, which comes after everything else.
    let guard = redlock.try_acquire("late").await.expect("free");
    cluster.key_on_all("locks:late", SOON).await;
    proxies[0].requests(Mode::Hold);
    soon(guard.release()).await.expect("four nodes confirm");
    cluster[0].command(&["SCRIPT", "FLUSH"]);
    assert!(cluster[0].exists("locks:late"));
    proxies[0].pass();
    cluster.no_key("locks:late", SOON).await;
    eventually(SOON, "no cleanup is pending", || redlock.pending_cleanups() == 0).await;
}
