//! Nodes that roll back, lose their data together, are replaced behind their address, or have a
//! clock jump. No client counts their grants while a lock that they may have lost can still be
//! held.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clients::{SOON, a_moment, all_count, connected, ms, soon, until_status, without_timeouts};
use harness::{Mode, PREFIX, Poller, Proxy, Server, ServerSet, eventually, faketime, set_clock};
use redquorum::{AcquireError, IntoNode, NodeVote, Outcome, Redlock, RedlockBuilder};
use tempfile::{NamedTempFile, TempPath};

/// Short, so that restart delays are short.
const TTL: Duration = Duration::from_secs(2);

/// delay × (1 + drift) + 2 ms.
const DELAY: Duration = Duration::from_millis(2_022);

const PROBE_INTERVAL: Duration = Duration::from_secs(5);

fn delayed<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> RedlockBuilder {
    Redlock::builder().nodes(nodes).prefix(PREFIX).ttl(TTL).reply_timeout(TTL * 3 / 4)
}

async fn client(cluster: &ServerSet) -> Redlock {
    built(|| delayed(cluster.urls())).await
}

async fn built(builder: impl Fn() -> RedlockBuilder) -> Redlock {
    clients::settled(builder()).await
}

/// The same, once the votes of all its nodes count.
async fn counting(within: Duration, builder: impl Fn() -> RedlockBuilder) -> Redlock {
    let redlock = built(builder).await;
    until_status(&redlock, within, "all count", all_count).await;
    redlock
}

fn is_too_young(vote: &NodeVote) -> bool {
    matches!(vote, NodeVote::TooYoung { .. })
}

/// Waits until every server has been up for long enough to vote with a restart delay of `delay`.
async fn aged(servers: &[Server], delay: Duration) {
    let least = delay + ms(2_100);
    eventually(delay + SOON, "the servers are old enough", || {
        servers.iter().all(|server| server.uptime() >= least)
    })
    .await;
}

/// Lets another client try every millisecond until it gets the lock. Returns how long after `since`
/// that was, the number of attempts, and the first error.
async fn asked_without_pause(
    rival: &Redlock,
    since: Instant,
) -> (Duration, u32, Option<AcquireError>) {
    let (mut first, mut tries) = (None, 0);
    loop {
        tries += 1;
        match rival.try_acquire("k").await {
            Ok(guard) => {
                let took = since.elapsed();
                drop(guard);
                return (took, tries, first);
            }
            Err(error) => first = first.or(Some(error)),
        }
        assert!(since.elapsed() < 3 * SOON, "the rival never gets it: {first:?}");
        tokio::time::sleep(ms(1)).await;
    }
}

/// All nodes forget at the same moment, in one of several ways. Another client, which was connected
/// all the time, asks every millisecond. It is refused from its first try until the restart delay
/// is over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_lose_data_together_stop_voting_at_once() {
    let cluster = ServerSet::just_started(3);
    aged(&cluster, DELAY).await;
    let rival = client(&cluster).await;
    for forget in
        [&["FLUSHALL"][..], &["FLUSHDB"], &["FLUSHALL", "ASYNC"], &["DEL", "locks:redquorum:node"]]
    {
        until_status(&rival, SOON, "all count", all_count).await;
        let holder = client(&cluster).await;
        a_moment(PROBE_INTERVAL).await;
        // Like a holder that is cut off, it leaves no tombstone.
        let _parts = clients::held_on_all(&holder, "k").await.into_parts().await.expect("held");
        // Counted from before the first one: on a busy machine the last may forget much later.
        let forgotten = Instant::now();
        cluster.command(forget);
        cluster.command(&["DEL", "locks:k"]);

        let (took, tries, first) = asked_without_pause(&rival, forgotten).await;

        assert!(matches!(first, Some(AcquireError::NodesTooYoung { .. })), "{forget:?}: {first:?}");
        assert!(took >= DELAY, "{forget:?}: a second holder after {took:?} and {tries} tries");
    }
}

/// All nodes are flushed while the only client that knows them is stopped. The next client finds no
/// marker, and does not take them for new nodes.
#[test]
fn a_flush_while_no_client_runs_is_detected() {
    // A runtime that is not polled is paused, like a stopped process.
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (stopped, running) = (runtime(), runtime());
    let longer = 5 * TTL;
    // Old servers that no client has used.
    let cluster = ServerSet::start(3);
    cluster.command(&["DEL", "locks:redquorum:node"]);
    let build =
        || Redlock::builder().nodes(cluster.urls()).prefix(PREFIX).ttl(longer).on_current_runtime();
    let (known, guard) = stopped.block_on(async {
        // A client that reaches one node late cannot tell that all are unused, and waits for a
        // restart delay.
        let known = counting(longer + SOON, build).await;
        let guard = clients::held_on_all(&known, "k").await;
        (known, guard)
    });

    cluster.command(&["FLUSHALL"]);
    let second = running.block_on(async { built(build).await.try_acquire("k").await });

    assert!(guard.is_valid(), "the test took too long");
    assert!(matches!(second, Err(AcquireError::NodesTooYoung { .. })), "{second:?}");
    let _entered = stopped.enter();
    drop((guard, known));
}

/// A replica takes its primary's place while the only client that knows them is stopped. It was up
/// for long, and has a copy of the marker, but it lacks the newest lock. The next client sees that
/// the node has no canary script.
#[test]
fn a_promotion_while_no_client_runs_is_detected() {
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (stopped, running) = (runtime(), runtime());
    let longer = 5 * TTL;
    let cluster = ServerSet::just_started(2);
    let (primary, replica) = (&cluster[0], &cluster[1]);
    if !primary.version().at_least((7, 0), (0, 0)) {
        harness::skip_version("Redis 6.2 hands scripts on to replicas");
        return;
    }
    let address = Proxy::start(primary);
    let build = || delayed([address.url()]).ttl(longer).on_current_runtime();
    running.block_on(aged(&cluster, longer.mul_f64(1.01)));
    let known = stopped.block_on(counting(SOON, build));
    // The client stands still meanwhile. If it saw the replica leave, it would refuse the primary.
    replica.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    running.block_on(eventually(2 * SOON, "in step", || {
        replica.get("locks:redquorum:node").is_some()
    }));
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    let guard = stopped.block_on(async { known.acquire("k").await.expect("free") });

    move_address(&address, replica);
    let seconds =
        [(); 2].map(|()| running.block_on(async { built(build).await.try_acquire("k").await }));

    assert!(guard.is_valid(), "the test took too long");
    for second in seconds {
        assert!(matches!(second, Err(AcquireError::NodesTooYoung { .. })), "{second:?}");
    }
    let _entered = stopped.enter();
    drop((guard, known));
}

/// The documented figure: after a FLUSHALL of all nodes, attempts every millisecond get no grant
/// until the 5 s restart delay is over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_attempt_succeeds_within_five_seconds_of_a_flush() {
    let (ttl, delay) = (Duration::from_secs(5), Duration::from_millis(5_052));
    let cluster = ServerSet::just_started(5);
    aged(&cluster, delay).await;
    let rival = counting(SOON, || delayed(cluster.urls()).ttl(ttl)).await;
    a_moment(PROBE_INTERVAL).await;
    let flushed = Instant::now();
    cluster.command(&["FLUSHALL"]);

    let (took, tries, first) = asked_without_pause(&rival, flushed).await;

    println!("figure: {tries} tries, the first grant {took:?} after the flush");
    assert!(matches!(first, Some(AcquireError::NodesTooYoung { .. })), "{first:?}");
    assert!(took >= delay, "a grant after {took:?}");
}

/// On one connection, the client handles a flush notification before the reply to a later SET.
#[tokio::test]
async fn a_flush_notification_is_handled_before_later_replies() {
    for _ in 0..harness::repeats::<u32>(5, 150) {
        let server = Server::start();
        let proxy = Proxy::start(&server);
        let rival = connected(without_timeouts([proxy.url()])).await;
        proxy.replies(Mode::Hold);
        server.command(&["FLUSHALL"]);
        let deliver_both = async {
            eventually(SOON, "the key is set", || server.exists("locks:k")).await;
            proxy.pass();
        };

        let (refused, ()) = tokio::join!(rival.try_acquire("k"), deliver_both);

        assert!(matches!(refused, Err(AcquireError::NodesTooYoung { .. })), "{refused:?}");
    }
}

/// The library relies on this order from the server and the `redis` crate: a push that was sent
/// before a reply is delivered before it, also between the replies of a pipeline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_are_delivered_before_later_replies() {
    let server = Server::builder().just_started().start();
    let pushes = Arc::<AtomicU64>::default();
    let count = pushes.clone();
    let config = redis::AsyncConnectionConfig::new()
        .set_response_timeout(Some(SOON))
        .set_connection_timeout(Some(SOON))
        .set_push_sender(move |push: redis::PushInfo| -> Result<(), std::convert::Infallible> {
            count.fetch_add(u64::from(push.kind == redis::PushKind::Invalidate), Ordering::SeqCst);
            Ok(())
        });
    let client = redis::Client::open(format!("{}?protocol=resp3", server.url())).expect("a url");
    let connect = || client.get_multiplexed_async_connection_with_config(&config);
    let mut tracked = connect().await.expect("connected");
    let mut other = connect().await.expect("connected");
    let mut on = redis::cmd("CLIENT");
    on.arg("TRACKING")
        .arg("ON")
        .arg("OPTIN")
        .arg("NOLOOP")
        .exec_async(&mut tracked)
        .await
        .expect("on");
    for number in 1..=harness::repeats::<u64>(600, 5_000) {
        let mut look = redis::pipe();
        look.cmd("CLIENT").arg("CACHING").arg("YES").ignore().cmd("GET").arg("marker").ignore();
        look.exec_async(&mut tracked).await.expect("looked");
        assert_eq!(
            pushes.load(Ordering::SeqCst),
            number - 1,
            "what was set by others alone is told"
        );
        let (forget, set) =
            (redis::cmd(["FLUSHALL", "FLUSHDB"][number as usize % 2]), redis::cmd("SET"));
        forget.exec_async(&mut other).await.expect("forgotten");

        // As in the library: alone, or together with other commands.
        let mut sets = redis::pipe();
        (0..1 + number % 3).for_each(|key| {
            let mut set = set.clone();
            set.arg(key).arg("owner").arg("NX").arg("PX").arg(1_000);
            sets.add_command(set);
        });
        sets.exec_async(&mut tracked).await.expect("set");
        assert_eq!(pushes.load(Ordering::SeqCst), number, "an answer overtook the news of a flush");
    }
}

/// Without the permissions for these checks, locks still work. A flush is noticed at the next
/// probe, and a restarted durable node votes when its uptime is long enough.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_work_without_the_permissions_for_loss_detection() {
    let server = Server::builder().just_started().aof().start();
    let rights = "~* &* +@all -client +client|setname -hget -hincrby -hkeys";
    let user = ["ACL", "SETUSER", "app", "on", ">pw"].into_iter().chain(rights.split(' '));
    server.command(&user.clone().collect::<Vec<_>>());
    let redlock = counting(SOON, || delayed([server.url_with(Some("app"), Some("pw"), 0)])).await;
    let guard = redlock.acquire("k").await.expect("free");
    // Each write goes to the disk before its reply. On a busy machine that may take longer than a
    // release waits.
    let _ = guard.release().await;
    let run = server.info("server", "run_id").expect("a run ID");
    assert_eq!(server.command(&["HGET", "locks:redquorum:beat", &run]), redis::Value::Nil);

    server.command(&["FLUSHALL"]);
    until_status(&redlock, PROBE_INTERVAL + SOON, "the look notices it", |votes| {
        is_too_young(&votes[0])
    })
    .await;
    until_status(&redlock, SOON, "it counts again", all_count).await;

    server.kill9();
    server.restart();
    server.command(&user.collect::<Vec<_>>());
    until_status(&redlock, SOON, "nothing shows that its state is no older one", |votes| {
        is_too_young(&votes[0])
    })
    .await;
}

/// RESP2 servers, and a client that has just been paused for more than two probes. Needs a
/// current-thread runtime.
async fn paused_without_pushes() -> (ServerSet, Redlock) {
    let cluster = ServerSet::start_with(3, |_| {
        Server::builder().just_started().args(["--rename-command", "HELLO", ""])
    });
    aged(&cluster, DELAY).await;
    let redlock = built(|| delayed(cluster.urls()).on_current_runtime()).await;
    until_status(&redlock, SOON, "all count", all_count).await;
    a_moment(PROBE_INTERVAL).await;
    // The whole runtime is paused, like a stopped process.
    std::thread::sleep(2 * PROBE_INTERVAL + ms(500));
    (cluster, redlock)
}

/// A client that was paused for more than two probe intervals, and gets no pushes (RESP2), probes a
/// node before it counts that node's grant.
#[tokio::test]
async fn a_grant_counts_only_after_a_recent_probe() {
    let (cluster, redlock) = paused_without_pushes().await;
    cluster.command(&["FLUSHALL"]);

    let refused = redlock.try_acquire("k").await;

    assert!(matches!(refused, Err(AcquireError::NodesTooYoung { .. })), "{refused:?}");
}

/// Without a flush, the grants count after the probe. A pause alone does not make an acquire fail.
#[tokio::test]
async fn a_paused_client_probes_before_counting_grants() {
    let (_cluster, redlock) = paused_without_pushes().await;

    redlock
        .try_acquire("k")
        .await
        .expect("nothing was forgotten")
        .release()
        .await
        .expect("released");
}

/// Moves a virtual address to another server, which ends its connections.
fn move_address(address: &Proxy, server: &Server) {
    address.leads_to(server);
    address.reset();
}

/// Two clients for which the node behind the address counts.
async fn holder_and_rival(address: &Proxy) -> (Redlock, Redlock) {
    // Otherwise a client that sees the replica leave stops using the server, and so takes no lock.
    let build = || delayed([format!("{}?confirm=0", address.url())]).ttl(3 * TTL);
    let (holder, rival) = (built(build).await, built(build).await);
    for redlock in [&holder, &rival] {
        until_status(redlock, 2 * SOON, "it counts", all_count).await;
    }
    (holder, rival)
}

/// Right after an address has moved: the rival never gets the lock before its deadline, on which a
/// holder that is cut off would rely.
async fn refused_until(rival: &Redlock, deadline: Instant) {
    let moved = Instant::now();
    while Instant::now() < deadline {
        let second = rival.try_acquire("k").await;
        let (valid, vote) = (Instant::now() < deadline, rival.nodes()[0].vote);
        assert!(second.is_err() || !valid, "a second holder after {:?}, {vote}", moved.elapsed());
        tokio::time::sleep(ms(5)).await;
    }
    assert!(moved.elapsed() > TTL, "nothing was tried");
}

/// A replica takes its primary's place behind the same address. It has been up for long, and has
/// the marker and the probe counters, but may lack a lock. The client does not take it for a
/// restarted durable node, and its grants do not count at first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_replica_at_the_same_address_does_not_vote_at_once() {
    let (primary, replica) =
        (Server::builder().just_started().aof().start(), Server::builder().aof().start());
    let address = Proxy::start(&primary);
    aged(std::slice::from_ref(&replica), DELAY).await;
    let (holder, rival) = holder_and_rival(&address).await;
    replica.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    let marker = primary.get("locks:redquorum:node");
    assert!(marker.is_some());
    eventually(SOON, "in step", || replica.get("locks:redquorum:node") == marker).await;
    // Wait for a probe while the replica is connected, so that it has the probe counter too.
    for redlock in [&holder, &rival] {
        let knows_replica =
            || redlock.nodes().remove(0).group.is_some_and(|group| !group.replicas.is_empty());
        eventually(PROBE_INTERVAL + SOON, "a probe has seen the replica", knows_replica).await;
    }
    let counters = |server: &Server| server.command(&["HGETALL", "locks:redquorum:beat"]);
    eventually(SOON, "the replica has the counters", || counters(&replica) == counters(&primary))
        .await;
    replica.command(&["REPLICAOF", "NO", "ONE"]);

    a_moment(PROBE_INTERVAL).await;
    let guard = holder.acquire("k").await.expect("free");
    let deadline = Instant::now() + guard.remaining();
    a_moment(TTL).await;
    move_address(&address, &replica);
    primary.kill9();
    refused_until(&rival, deadline).await;
}

/// An administrator moves a durable node to a new server: as its replica, which is then promoted.
/// All of that happens between two probes of the client. The new server is no restart of the old
/// one, and may lack a lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_migrated_by_replication_does_not_vote_at_once() {
    let primary =
        Server::builder().just_started().aof().args(["--repl-diskless-sync-delay", "0"]).start();
    let address = Proxy::start(&primary);
    aged(std::slice::from_ref(&primary), DELAY).await;
    let (holder, rival) = holder_and_rival(&address).await;
    let looks = || primary.command(&["HVALS", "locks:redquorum:beat"]);
    // Both clients probe at nearly the same time.
    let before = looks();
    eventually(PROBE_INTERVAL + SOON, "a look", || looks() != before).await;
    a_moment(ms(500)).await;

    let new = Server::builder().just_started().aof().start();
    new.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    eventually(SOON, "in step", || new.get("locks:redquorum:node").is_some()).await;
    // A replica rewrites its append-only file after the synchronisation, and is not durable
    // meanwhile.
    eventually(SOON, "its file is written", || {
        new.info("persistence", "aof_rewrite_in_progress").as_deref() == Some("0")
    })
    .await;
    new.command(&["REPLICAOF", "NO", "ONE"]);
    let guard = holder.acquire("k").await.expect("free");
    let deadline = Instant::now() + guard.remaining();
    move_address(&address, &new);
    primary.kill9();

    refused_until(&rival, deadline).await;
}

/// Only clients that knew the node before can detect these losses. Once they have, a new client
/// does not count its vote either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_clients_learn_of_data_loss_that_others_detected() {
    type Forget = fn(&Server, &Server, &Proxy);
    let forget: [(&str, Forget); 3] = [
        ("other data in its place", |node, _, _| drop(node.command(&["SWAPDB", "0", "1"]))),
        ("an old snapshot", |node, _, _| drop(node.command(&["DEBUG", "RELOAD", "NOSAVE"]))),
        ("a promoted replica", |_, replica, address| move_address(address, replica)),
    ];
    let rounds = forget.map(|(what, forget)| async move {
        let longer = 5 * TTL;
        // Redis 6.2 does not know this setting, and allows the command.
        let start = || {
            let allowed = Server::builder()
                .just_started()
                .args(["--enable-debug-command", "yes"])
                .try_start();
            allowed.unwrap_or_else(|_| Server::builder().just_started().start())
        };
        let (node, replica) = (start(), start());
        let address = Proxy::start(&node);
        let build = |database: u32| {
            delayed([format!("{}/{database}?confirm=0", address.url())]).ttl(longer)
        };
        let (known, other) = (built(|| build(0)).await, built(|| build(1)).await);
        replica.command(&["REPLICAOF", "127.0.0.1", &node.port().to_string()]);
        for redlock in [&known, &other] {
            until_status(redlock, 3 * SOON, "it counts", all_count).await;
        }
        let marker = node.get("locks:redquorum:node");
        eventually(SOON, "in step", || replica.get("locks:redquorum:node") == marker).await;
        replica.command(&["REPLICAOF", "NO", "ONE"]);
        eventually(SOON, "a snapshot, after the replica's", || node.try_command(&["SAVE"]).is_ok())
            .await;
        let looks = || node.command(&["HVALS", "locks:redquorum:beat"]);
        let copied = looks();
        eventually(PROBE_INTERVAL + SOON, "a look after the copies were made", || {
            looks() != copied
        })
        .await;
        a_moment(PROBE_INTERVAL).await;
        let guard = known.acquire("k").await.expect("free");
        let deadline = Instant::now() + guard.remaining();

        forget(&node, &replica, &address);

        // While the client is not sure, it does not know for how long.
        let is_lost =
            |votes: &[NodeVote]| matches!(votes[0], NodeVote::TooYoung { remaining: Some(_) });
        until_status(&known, PROBE_INTERVAL + SOON, what, is_lost).await;
        let mut poller = Poller::new(SOON);
        while !is_too_young(&built(|| build(0)).await.nodes()[0].vote) {
            assert!(poller.again().await, "{what}: new clients count its vote");
        }
        while Instant::now() < deadline {
            let second = built(|| build(0)).await.try_acquire("k").await;
            assert!(second.is_err() || Instant::now() >= deadline, "{what}: a second holder");
            tokio::time::sleep(ms(20)).await;
        }
    });
    futures::future::join_all(rounds).await;
}

/// Many clients detect a loss within one round trip, and each would replace the marker. They must
/// converge on one at once, or they would keep suspending the node's vote for each other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_clients_agree_on_one_marker() {
    let node = Server::builder().just_started().start();
    let proxy = Proxy::start(&node);
    proxy.requests(Mode::Delay(ms(20)));
    proxy.replies(Mode::Delay(ms(20)));
    aged(std::slice::from_ref(&node), DELAY).await;
    let build =
        |database: u32| delayed([format!("{}/{database}", proxy.url())]).connect_timeout(SOON);
    let _other = counting(SOON, || build(1)).await;
    let crowd = futures::future::join_all((0..60).map(|_| built(|| build(0)))).await;
    for client in &crowd {
        until_status(client, SOON, "it counts", all_count).await;
    }
    let mut markers = vec![node.get("locks:redquorum:node")];

    node.command(&["SWAPDB", "0", "1"]);
    proxy.reset();

    let swapped = Instant::now();
    while swapped.elapsed() < PROBE_INTERVAL {
        let marker = node.get("locks:redquorum:node");
        if markers.last() != Some(&marker) {
            markers.push(marker);
        }
        tokio::time::sleep(ms(1)).await;
    }
    println!("figure: {} markers", markers.len());
    until_status(&crowd[0], SOON, "it counts again", all_count).await;
    // Three, unless a round trip takes longer than a marker is dated ahead, as on a busy machine.
    assert!(markers.len() <= 7, "{} markers", markers.len());
}

/// The clock of one node is set ahead, so its keys end early, and its marker seems older than it
/// is. The clients that noticed give it a new one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_clients_learn_of_a_node_clock_jump() {
    let Some((clock, cluster)) = with_movable_clocks(1) else { return };
    let build = || clients::builder(cluster.urls());
    let known = counting(SOON, build).await;
    a_moment(PROBE_INTERVAL).await;

    set_clock(&clock, 60.0);

    until_status(&known, PROBE_INTERVAL + SOON, "noticed", |votes| is_too_young(&votes[0])).await;
    let mut poller = Poller::new(SOON);
    while !is_too_young(&built(build).await.nodes()[0].vote) {
        assert!(poller.again().await, "new clients count its vote");
    }
    // A new client may rewrite a marker, which suspends that node's vote until the next probe.
    let is_delayed = |vote| matches!(vote, NodeVote::TooYoung { remaining: Some(_) });
    until_status(&known, SOON, "the others keep their votes", |votes| {
        assert!(!votes[1..].iter().copied().any(is_delayed), "{votes:?}");
        all_count(&votes[1..])
    })
    .await;
}

/// A durable node comes back with an older state. Clients that were connected notice it, and a new
/// client goes by the uptime. If the node has its own last state, it votes at once for clients that
/// were connected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_durable_node_restored_from_a_backup_is_detected() {
    let server = Server::builder().just_started().aof().start();
    let longer = 4 * TTL;
    let build = || delayed([server.url()]).ttl(longer);
    let old = counting(2 * SOON, build).await;

    server.kill9();
    server.restart();
    // No time is known while the client checks the address.
    clients::until_votes(&old, |seen| {
        matches!(seen[0], Outcome::Granted | Outcome::TooYoung { remaining: Some(_) })
    })
    .await;
    assert!(
        all_count(&[old.nodes()[0].vote]),
        "its own state, and it was seen: {}",
        old.nodes()[0].vote
    );
    let fresh = built(build).await;
    assert!(is_too_young(&fresh.nodes()[0].vote), "a newcomer cannot know");
    fresh.close(SOON).await;
    eventually(SOON, "only the old client probes", || server.connected_clients() == 1).await;

    let folder = tempfile::tempdir().expect("a folder");
    let backup = folder.path().join("backup");
    server.back_up(&backup);
    let probes = server.commandstats("hincrby");
    eventually(PROBE_INTERVAL + SOON, "a probe after the copy", || {
        server.commandstats("hincrby") > probes
    })
    .await;
    a_moment(PROBE_INTERVAL).await;
    let guard = old.acquire("k").await.expect("free");
    let deadline = Instant::now() + guard.remaining();
    a_moment(TTL).await;
    server.restore(&backup);
    assert!(!server.exists("locks:k"), "the copy is older than the lock");

    let fresh = built(build).await;
    let mut asked = 0;
    while Instant::now() < deadline {
        for rival in [&old, &fresh] {
            let second = rival.try_acquire("k").await;
            assert!(
                second.is_err() || Instant::now() >= deadline,
                "a second holder: {}",
                rival.nodes()[0].vote
            );
        }
        asked += 1;
        tokio::time::sleep(ms(5)).await;
    }
    assert!(asked > 0);
}

/// A durable node refuses to increment the probe counter, for instance because it is full. An older
/// state then has the value that the client remembers, so a match proves nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_is_not_trusted_as_durable_if_the_probe_counter_had_stalled() {
    let server = Server::builder().just_started().aof().start();
    let redlock = counting(3 * SOON, || delayed([server.url()]).ttl(4 * TTL)).await;
    let copy = server.command(&["DUMP", "locks:redquorum:beat"]);
    let redis::Value::BulkString(copy) = copy else { panic!("no counts: {copy:?}") };

    server.command(&["SET", "locks:redquorum:beat", "no hash"]);
    let increments = || server.commandstats("hincrby");
    let before = increments();
    // Only the second shows that the client has read the refusal of the first.
    eventually(2 * PROBE_INTERVAL + SOON, "two refused increments", || increments() >= before + 2)
        .await;
    let restore: [&[u8]; 5] = [b"RESTORE", b"locks:redquorum:beat", b"0", &copy, b"REPLACE"];
    server.command(&restore);
    server.kill9();
    server.restart();

    until_status(&redlock, SOON, "it does not vote", |votes| is_too_young(&votes[0])).await;
}

/// Connected clients reload their canary script after the nodes' scripts are flushed. So the next
/// client detects a later flush that none of them noticed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flushed_canary_script_is_reloaded() {
    let cluster = ServerSet::just_started(1);
    let _redlock = client(&cluster).await;
    let scripts = || cluster[0].info("memory", "number_of_cached_scripts").expect("a number");
    cluster[0].command(&["SCRIPT", "FLUSH"]);
    assert_eq!(scripts(), "0");
    eventually(PROBE_INTERVAL + SOON, "a script", || scripts() != "0").await;
}

/// A clock file, and three servers of which the first `movable` follow it. `None` if libfaketime is
/// not installed, or if the server program does not start with it.
fn with_movable_clocks(movable: usize) -> Option<(TempPath, ServerSet)> {
    let clock = NamedTempFile::new().expect("a file").into_temp_path();
    set_clock(&clock, 0.0);
    let Some(library) = faketime() else {
        harness::skip("libfaketime is not installed");
        return None;
    };
    let moving = || Server::builder().clock_in(&library, &*clock);
    if let Err(log) = moving().try_start() {
        assert!(log.contains("libfaketime"), "the server did not start: {log}");
        harness::skip_version("this server does not start with libfaketime");
        return None;
    }
    let cluster =
        ServerSet::start_with(
            3,
            |index| if index < movable { moving() } else { Server::builder() },
        );
    Some((clock, cluster))
}

/// If all nodes' clocks jump ahead by a minute at once, the client concludes that its own clock was
/// paused. Its locks end, and the nodes keep their votes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_client_clock_ends_held_locks() {
    let Some((clock, cluster)) = with_movable_clocks(3) else { return };
    let redlock = counting(SOON, || clients::builder(cluster.urls())).await;
    let guard = redlock.acquire("k").await.expect("free");
    a_moment(PROBE_INTERVAL).await;
    let lost = tokio::spawn(guard.lost());

    set_clock(&clock, 60.0);

    eventually(PROBE_INTERVAL + SOON, "the lock is over", || !guard.is_valid()).await;
    soon(lost).await.expect("told");
    until_status(&redlock, SOON, "the nodes keep their votes", all_count).await;
    redlock.acquire("other").await.expect("all is well").release().await.expect("released");
}

/// If only one node's clock jumps, its grants do not count at first, and held locks stay held.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_jump_on_one_node_suspends_only_its_vote() {
    let Some((clock, cluster)) = with_movable_clocks(1) else { return };
    let redlock = counting(SOON, || clients::builder(cluster.urls())).await;
    let guard = redlock.acquire("k").await.expect("free");
    a_moment(PROBE_INTERVAL).await;

    set_clock(&clock, 60.0);

    until_status(
        &redlock,
        PROBE_INTERVAL + SOON,
        "the first stands aside, the others do not",
        |votes| is_too_young(&votes[0]) && all_count(&votes[1..]),
    )
    .await;
    assert!(guard.is_valid());
}

/// A node's clock is set ahead, so it does not vote. The client is given the same nodes with
/// another user. What it knows of them stays, and that node still does not vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changing_credentials_does_not_end_a_nodes_restart_delay() {
    let Some((clock, cluster)) = with_movable_clocks(1) else { return };
    cluster.command(&["ACL", "SETUSER", "app", "on", ">pw", "+@all", "~*", "&*"]);
    let redlock = counting(SOON, || clients::builder(cluster.urls())).await;

    set_clock(&clock, 60.0);
    until_status(&redlock, PROBE_INTERVAL + SOON, "the first stands aside", |votes| {
        is_too_young(&votes[0])
    })
    .await;
    redlock.change_nodes(cluster.urls_as("app", "pw"), []).await.expect("the same nodes");
    clients::all_connected(&redlock).await;

    let votes: Vec<_> = redlock.nodes().iter().map(|node| node.vote).collect();
    assert!(is_too_young(&votes[0]) && all_count(&votes[1..]), "{votes:?}");
}

/// If another server appears behind an open connection, the next probe treats it as a restart. If
/// two servers reply in turn, the client detects that, and neither votes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_that_alternate_behind_one_connection_have_no_vote() {
    let (one, other) = (Server::builder().just_started().start(), Server::start());
    let address = Proxy::start(&one);
    aged(std::slice::from_ref(&other), DELAY).await;
    let redlock = counting(SOON, || delayed([address.url()])).await;
    let marker = one.get("locks:redquorum:node").expect("marked");
    other.command(&["SET", "locks:redquorum:node", &marker]);

    a_moment(PROBE_INTERVAL).await;
    address.move_connections_to(&other);
    until_status(&redlock, PROBE_INTERVAL + SOON, "another run is a restart", |votes| {
        is_too_young(&votes[0])
    })
    .await;
    // The probe's last command. A reply that was lost in the move would close the connection.
    eventually(SOON, "the look is over", || other.commandstats("hincrby") > 0).await;
    address.move_connections_to(&one);
    eventually(PROBE_INTERVAL + SOON, "several servers are told", || {
        redlock.nodes()[0].vote.to_string().contains("several servers")
    })
    .await;

    // The move may have ended the connection in spite of that.
    let started = Instant::now();
    loop {
        let refused = format!("{:#}", redlock.try_acquire("k").await.expect_err("it has no vote"));
        if refused.contains("several servers") {
            break;
        }
        assert!(started.elapsed() < SOON && refused.contains("not connected"), "{refused}");
        tokio::time::sleep(ms(20)).await;
    }
}

/// A marker without a date, or from its node's future, is replaced once. It keeps the node's vote
/// from a client for one restart delay, and not from each new client again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_marker_without_a_timestamp_is_replaced() {
    let cluster = ServerSet::just_started(3);
    let year_2100 = format!("{}:4102444800000000", "ab".repeat(16));
    let markers = ["no marker", &year_2100, &"x".repeat(100_000)];
    for (server, marker) in cluster.iter().zip(markers) {
        server.command(&["SET", "locks:redquorum:node", marker]);
    }
    let are_old = || cluster.iter().all(|server| server.uptime() >= TTL + ms(2_100));
    eventually(2 * SOON, "the servers are old enough", are_old).await;
    let first = client(&cluster).await;
    until_status(&first, PROBE_INTERVAL + SOON, "the nodes count again", all_count).await;
    let markers =
        || cluster.iter().map(|server| server.get("locks:redquorum:node")).collect::<Vec<_>>();
    let replaced = markers();

    // A new marker is dated a little ahead.
    tokio::time::sleep(DELAY).await;
    let next = client(&cluster).await;

    assert!(next.nodes().iter().all(|node| node.vote == NodeVote::Counts), "{:?}", next.nodes());
    assert_eq!(markers(), replaced, "once");
}
