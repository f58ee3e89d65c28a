//! Nodes that may have forgotten a lock: restarted, flushed, promoted, or one server under two
//! names. Their grants do not count until every lock that they may have forgotten has ended.

use std::time::{Duration, Instant};

use clients::{SOON, all_count, ms, until_status};
use harness::{PREFIX, Server, ServerSet, eventually};
use redquorum::{
    AcquireError, BuildError, ExtendError, Health, IntoNode, NodeVote, Outcome, Persistence,
    Redlock, RedlockBuilder, Role,
};

/// Short, so that restart delays are short.
const TTL: Duration = Duration::from_secs(2);

/// delay × (1 + drift) + 2 ms.
const GUARD: Duration = Duration::from_millis(2_022);

/// A builder with the restart delay as it is by default: for the client's longest TTL.
fn delayed<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> RedlockBuilder {
    Redlock::builder().nodes(nodes).prefix(PREFIX).ttl(TTL).reply_timeout(TTL * 3 / 4)
}

async fn client(cluster: &ServerSet) -> Redlock {
    clients::settled(delayed(cluster.urls())).await
}

/// Waits until every server has been up for long enough to vote.
async fn aged(cluster: &ServerSet) {
    eventually(SOON, "the servers have been up for long enough", || {
        cluster.iter().all(|server| server.uptime() >= TTL + ms(2_000))
    })
    .await;
}

/// Three nodes that have had a client, and have its markers.
async fn marked() -> ServerSet {
    let cluster = ServerSet::just_started(3);
    aged(&cluster).await;
    let first = client(&cluster).await;
    until_status(&first, SOON, "all count", all_count).await;
    assert!(first.close(SOON).await);
    cluster
}

fn is_young_only(vote: &NodeVote) -> bool {
    matches!(vote, NodeVote::TooYoung { .. })
}

/// The result of a second client while the first one holds the lock: n3 was down, and n2 forgot.
async fn second_holder(cluster: &ServerSet, rival: RedlockBuilder) -> Result<(), AcquireError> {
    // The lock must outlast two restarts and a connection, also on a busy machine.
    let ttl = 4 * TTL;
    cluster[2].kill9();
    let redlock = delayed(cluster.urls()).ttl(ttl).build().await.expect("two nodes");
    let guard = redlock.lock("k").wait(SOON).await.expect("two nodes grant");
    let deadline = Instant::now() + guard.remaining();
    // Like a holder that is cut off, it restores no key.
    let _parts = guard.into_parts().await.expect("held");
    cluster[2].restart();
    cluster[1].wipe();
    let rival = rival.ttl(ttl).build().await.expect("three nodes");

    let mut result = rival.try_acquire("k").await;
    // No other client gets the lock before its deadline, on which a holder that is cut off would
    // rely.
    while Instant::now() < deadline && result.is_err() {
        tokio::time::sleep(ms(10)).await;
        let again = rival.try_acquire("k").await;
        if Instant::now() >= deadline {
            break;
        }
        result = again;
    }
    result.map(|_| ())
}

/// A node that was restarted empty does not vote for a second holder while the first may hold the
/// lock. Afterwards it votes again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_allows_no_second_holder() {
    let cluster = ServerSet::start(3);

    let refused = second_holder(&cluster, delayed(cluster.urls())).await;

    let error = refused.expect_err("the lock is held");
    assert!(
        matches!(error, AcquireError::NodesTooYoung { .. } | AcquireError::Held { .. }),
        "{error}"
    );
    let redlock = client(&cluster).await;
    redlock.lock("k").wait(SOON).await.expect("the guard ends").release().await.expect("released");
}

/// The same without the restart delay: two clients hold the lock. This shows why the delay is
/// there, and that the test above can fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_restart_delay_a_wiped_node_allows_two_holders() {
    let cluster = ServerSet::start(3);

    let granted = second_holder(&cluster, delayed(cluster.urls()).without_restart_delay()).await;

    granted.expect("two holders at once");
}

/// New nodes do not vote until the restart delay ends. A client that tries once fails at once with
/// the remaining time. A client that may wait sleeps until then, and sends no needless requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acquire_sleeps_until_the_restart_delay_ends() {
    let started = Instant::now();
    let cluster = ServerSet::just_started(3);
    let redlock = client(&cluster).await;
    clients::all_connected(&redlock).await;

    // On a slow machine these succeed, and their guards would keep the lock.
    let once = redlock.try_acquire("k").await.map(drop);
    let short = redlock.lock("k").wait(ms(100)).await.map(drop);
    let early = started.elapsed() + ms(100) < GUARD;
    let held = redlock.lock("k").wait(SOON).await.expect("the guard ends");
    let waited = started.elapsed();

    assert!(waited >= GUARD, "{waited:?}");
    if early {
        for error in [once.expect_err("fresh nodes"), short.expect_err("too short a wait")] {
            let AcquireError::NodesTooYoung { remaining, report, .. } = &error else {
                panic!("{error}")
            };
            assert!(
                remaining.is_some_and(|left| left > Duration::ZERO && left <= GUARD),
                "{error}"
            );
            let outcome =
                |outcome: &Outcome| matches!(outcome, Outcome::TooYoung { .. } | Outcome::Pending);
            assert!(report.nodes().iter().all(|node| outcome(&node.outcome)), "{report}");
            assert!(error.to_string().contains("too few nodes grant locks for another"), "{error}");
        }
    }
    held.release().await.expect("released");
    cluster.no_key("locks:k", SOON).await;
    for server in cluster.iter() {
        // The marker, three rounds, and a few more if the machine is slow.
        assert!(clients::sets(server) <= 8, "{}", clients::sets(server));
    }
}

/// Nodes that were up long before their first use vote at once, for the first client and for the
/// next.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_a_long_uptime_vote_at_once() {
    let cluster = ServerSet::just_started(3);
    aged(&cluster).await;

    let (first, second) = tokio::join!(client(&cluster), client(&cluster));
    first.try_acquire("one").await.expect("acquired").release().await.expect("released");
    second.try_acquire("two").await.expect("acquired").release().await.expect("released");

    until_status(&first, SOON, "all count", all_count).await;
    let third = client(&cluster).await;
    third.try_acquire("three").await.expect("acquired").release().await.expect("released");
    assert!(all_count(&third.nodes().iter().map(|node| node.vote).collect::<Vec<_>>()));
}

/// If one node has no marker and the others have theirs, it has lost its memory, however long it
/// has been up. A client that never saw the node before notices this too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flushed_nodes_are_not_mistaken_for_new_ones() {
    let cluster = ServerSet::start(3);
    let first = client(&cluster).await;
    until_status(&first, SOON, "all count", all_count).await;
    cluster[0].command(&["FLUSHALL"]);
    cluster[1].command(&["FLUSHALL"]);

    let fresh = clients::settled(clients::builder(cluster.urls())).await;
    let refused = fresh.try_acquire("k").await;

    assert!(matches!(refused, Err(AcquireError::NodesTooYoung { .. })), "{refused:?}");
    until_status(&client(&cluster).await, SOON, "all count", all_count).await;
}

/// Each client loads a canary script on a node that has its own marker. So the next one notices a
/// flush, also after the server forgot its scripts. A replica gets none, since its marker may be
/// another node's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_canary_script_is_loaded_only_on_nodes_with_their_own_marker() {
    let cluster = marked().await;
    // It names the database, and the prefix in hex.
    let sign = redis::Script::new("return 'redquorum:node 0 6c6f636b733a'");
    cluster.iter().for_each(|server| drop(server.command(&["SCRIPT", "FLUSH"])));
    // Of a server without scripts, because Redis 6.2 replicates them.
    let primary = Server::builder().just_started().start();
    primary.command(&[
        "SET",
        "locks:redquorum:node",
        &cluster[0].get("locks:redquorum:node").expect("a marker"),
    ]);
    cluster[2].command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);

    let second = client(&cluster).await;
    until_status(&second, SOON, "the replica does not vote", |votes| votes[2] == NodeVote::Replica)
        .await;

    let has_it = |server: &Server| server.command(&["SCRIPT", "EXISTS", sign.get_hash()]);
    let [yes, no] = [1, 0].map(|has| redis::Value::Array(vec![redis::Value::Int(has)]));
    eventually(SOON, "the primaries have it", || {
        has_it(&cluster[0]) == yes && has_it(&cluster[1]) == yes
    })
    .await;
    assert_eq!(has_it(&cluster[2]), no);
}

/// A node that lost its marker is marked anew well within the connect timeout, however short that
/// is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_marker_is_rewritten_within_the_connect_timeout() {
    harness::no_late_node("its connect timeout is shorter than the delay");
    let cluster = marked().await;
    cluster[0].command(&["DEL", "locks:redquorum:node"]);

    // A busy machine makes some attempts time out, but too long a wait before marking would make
    // all of them.
    let second = delayed(cluster.urls()).connect_timeout(ms(200)).build_lazy().expect("a client");

    let all_up = || second.nodes().iter().all(|node| node.health == Health::Up);
    eventually(6 * SOON, "all are connected and marked", || {
        all_up() && cluster[0].exists("locks:redquorum:node")
    })
    .await;
}

/// The next probe, at most five seconds later, detects a FLUSHALL. The node gets a new marker and
/// restart delay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_is_noticed_while_connected() {
    let cluster = ServerSet::just_started(3);
    let redlock = client(&cluster).await;
    until_status(&redlock, SOON, "all count", all_count).await;
    let marker = cluster[0].get("locks:redquorum:node");
    let flushed = Instant::now();
    cluster[0].command(&["FLUSHALL"]);

    until_status(&redlock, SOON, "the first is too young, the others are not", |votes| {
        is_young_only(&votes[0]) && all_count(&votes[1..])
    })
    .await;
    redlock.try_acquire("k").await.expect("two nodes count").release().await.expect("released");
    until_status(&redlock, SOON, "all count again", all_count).await;

    assert!(flushed.elapsed() >= GUARD, "{:?}", flushed.elapsed());
    assert!(
        marker.is_some()
            && cluster[0].get("locks:redquorum:node").is_some_and(|new| Some(new) != marker)
    );
}

/// A node that writes every change to disk before it replies votes at once after a restart, for
/// clients that were connected before. A node that writes every second does not. A new client
/// cannot know whether the node has an older state, and waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_durable_nodes_vote_after_a_restart() {
    let durable = ServerSet::start_with(3, |_| Server::builder().just_started().aof());
    let lax = ServerSet::start_with(3, |_| {
        Server::builder().just_started().aof().args(["--appendfsync", "everysec"])
    });
    // The restart delay must outlast three restarts and the checks after them.
    let client = async |cluster: &ServerSet| {
        delayed(cluster.urls()).ttl(4 * TTL).reply_timeout(TTL).build().await.expect("a quorum")
    };
    let (redlock, other) = (client(&durable).await, client(&lax).await);
    for redlock in [&redlock, &other] {
        until_status(redlock, 2 * SOON, "all count", all_count).await;
    }
    let fsync = |redlock: &Redlock| redlock.nodes()[0].persistence.clone();
    let always = Some(Persistence::AppendOnly { fsync: Some("always".into()) });
    let everysec = Some(Persistence::AppendOnly { fsync: Some("everysec".into()) });
    assert_eq!((fsync(&redlock), fsync(&other)), (always, everysec));

    for (redlock, cluster, remembers) in [(&redlock, &durable, true), (&other, &lax, false)] {
        let runs = || redlock.nodes().iter().map(|node| node.run_id.clone()).collect::<Vec<_>>();
        let before = runs();
        cluster.iter().for_each(Server::kill9);
        cluster.iter().for_each(Server::restart);
        eventually(SOON, "connected to the new runs", || {
            // A node is connected, and its run is known, before its address has been checked.
            let is_judged = |node: &redquorum::NodeStatus| {
                node.health == redquorum::Health::Up
                    && node.vote != NodeVote::TooYoung { remaining: None }
            };
            runs().iter().zip(&before).all(|(now, before)| now.is_some() && now != before)
                && redlock.nodes().iter().all(is_judged)
        })
        .await;
        let now: Vec<_> = redlock.nodes().iter().map(|node| node.vote).collect();
        assert!(if remembers { all_count(&now) } else { now.iter().all(is_young_only) }, "{now:?}");

        let fresh = client(cluster).await;
        let refused = fresh.try_acquire("k").await;
        assert!(matches!(refused, Err(AcquireError::NodesTooYoung { .. })), "{refused:?}");
        assert!(fresh.close(SOON).await, "its keys are deleted");
        let acquired = redlock.try_acquire("k").await;
        assert_eq!(acquired.is_ok(), remembers, "{acquired:?}");
    }
}

/// Takes fenced locks until the first node's vote is as wanted. The rounds end before the next
/// regular probe, unless the machine is slow, and each lets that node run.
async fn requests_reveal(redlock: &Redlock, first: &Server, wanted: fn(NodeVote) -> bool) {
    for _ in 0..100 {
        drop(redlock.lock("k").fenced().await.expect("two nodes grant"));
        first.command(&["PING"]);
        tokio::time::sleep(ms(20)).await;
        if wanted(redlock.nodes()[0].vote) {
            return;
        }
    }
    panic!("no reply has caused a probe: {}", redlock.nodes()[0]);
}

/// Three nodes and a client that has seen the first of them become a replica.
async fn three_nodes_with_a_replica() -> (ServerSet, Redlock) {
    let cluster = ServerSet::start(3);
    let redlock = client(&cluster).await;
    until_status(&redlock, SOON, "all count", all_count).await;

    cluster[0].command(&["REPLICAOF", "127.0.0.1", "1"]);
    requests_reveal(&redlock, &cluster[0], |vote| vote == NodeVote::Replica).await;
    (cluster, redlock)
}

/// A node that becomes a replica does not vote, whether it takes writes or not. After its promotion
/// it has to wait for the restart delay, and then votes again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_do_not_vote_and_promotion_starts_the_restart_delay() {
    let (cluster, redlock) = three_nodes_with_a_replica().await;
    assert_eq!(redlock.nodes()[0].role, Some(Role::Replica));

    cluster[0].command(&["CONFIG", "SET", "replica-read-only", "no"]);
    clients::until_votes(
        &redlock,
        |seen| matches!(&seen[0], Outcome::NonVoting(why) if why.contains("replica")),
    )
    .await;
    cluster[1].kill9();
    let refused = redlock.try_acquire("k").await;
    assert!(matches!(refused, Err(AcquireError::NoQuorum { .. })), "{refused:?}");
    cluster[1].restart();

    let promoted = Instant::now();
    cluster[0].command(&["REPLICAOF", "NO", "ONE"]);
    clients::until_votes(&redlock, |seen| matches!(seen[0], Outcome::TooYoung { .. })).await;
    until_status(&redlock, SOON, "all count again", all_count).await;
    assert!(promoted.elapsed() >= GUARD, "{:?}", promoted.elapsed());
}

/// A promotion is noticed by the first grant of a replica, a fenced one as well, and not only by
/// the next regular probe.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_is_detected_during_a_fenced_acquire() {
    let (cluster, redlock) = three_nodes_with_a_replica().await;

    cluster[0].command(&["REPLICAOF", "NO", "ONE"]);

    requests_reveal(&redlock, &cluster[0], |vote| vote != NodeVote::Replica).await;
}

/// A young node that still has the key counts for extensions like any other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_in_their_restart_delay_count_for_extensions() {
    // Such a node may have lost the last second, for all that the client knows. So it is young
    // after each restart. An orderly one keeps the key for certain.
    let cluster =
        ServerSet::start_with(3, |_| Server::builder().aof().args(["--appendfsync", "everysec"]));
    let redlock = clients::client(cluster.urls()).await;
    let mut guard = redlock.try_acquire("k").await.expect("a quorum grants");
    eventually(SOON, "on all nodes", || cluster.values("locks:k").iter().all(Option::is_some))
        .await;
    let run = redlock.nodes()[0].run_id.clone();
    cluster[0].restart();
    let is_back = || redlock.nodes()[0].health == Health::Up && redlock.nodes()[0].run_id != run;
    eventually(SOON, "connected to the new run", is_back).await;

    cluster[1].kill9();
    guard.extend(clients::TTL).await.expect("a young node and another one carry it");

    assert!(is_young_only(&redlock.nodes()[0].vote), "the test was too slow to show anything");
    guard.release().await.expect("released");
}

/// A node that forgot the key gets it back. It may have forgotten another client's vote, too, so it
/// counts for extensions when it is old enough. Until then the lock is held for the rest of its
/// validity.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_key_confirms_extensions_only_after_the_nodes_restart_delay() {
    let cluster = ServerSet::start(3);
    let redlock = delayed(cluster.urls()).ttl(4 * TTL).build().await.expect("nodes");
    until_status(&redlock, 2 * SOON, "all count", all_count).await;
    let mut guard = clients::held_on_all(&redlock, "k").await;
    cluster[0].wipe();
    // The node is healed as soon as it is connected again.
    let healed = async {
        while !cluster[0].exists("locks:k") {
            clients::extend_on_all(&mut guard, 4 * TTL).await;
            tokio::time::sleep(ms(20)).await;
        }
    };
    tokio::time::timeout(SOON, healed).await.expect("healed");
    // The validity has to outlast the delay.
    tokio::time::sleep(ms(2_000)).await;
    guard.extend(4 * TTL).await.expect("two nodes carry it");

    cluster[1].kill9();
    let mut refused = 0;
    while let Err(error) = guard.extend(4 * TTL).await {
        assert!(matches!(error, ExtendError::Unconfirmed { .. }), "{error:#}");
        refused += 1;
        tokio::time::sleep(ms(20)).await;
    }

    assert!(refused > 0 && redlock.nodes()[0].vote == NodeVote::Counts, "{refused} refused");
    guard.release().await.expect("released");
}

/// The client recognises two addresses of one server by the server's run id, or by the marker if
/// the run id may not be read. The second address does not vote. The client can be built if the
/// other nodes are a quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_server_has_one_vote() {
    let (one, other) = (Server::builder().just_started().start(), Server::start());
    for server in [&one, &other] {
        let rules = ["ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all", "-info"];
        server.command(&rules);
    }
    let spelt = |user: Option<&str>| {
        let query = if user.is_some() { "?confirm=0" } else { "" };
        let url = |server: &Server| server.url_with(user, user.map(|_| "pw"), 0) + query;
        [url(&one), url(&other), url(&one).replace("127.0.0.1", "localhost")]
    };
    for user in [None, Some("app")] {
        let redlock =
            delayed(spelt(user)).build().await.expect("two servers are a quorum of three");
        until_status(&redlock, SOON, "the later does not vote", |votes| {
            votes[2] == NodeVote::SameServer { earlier: 1 }
                && votes[1] != votes[2]
                && votes[0] != votes[2]
        })
        .await;
        let [first, _, third] = spelt(user);
        let built = delayed([first, third]).build().await;
        let error = built.map(|_| ()).expect_err("one server twice");
        assert!(matches!(error, BuildError::DuplicateNode { first: 1, second: 2, .. }), "{error}");
        let text = error.to_string();
        assert!(text.contains("localhost") && text.contains("127.0.0.1"), "{text}");
    }

    let redlock = delayed(spelt(None)).without_restart_delay().build_lazy().expect("lazy");
    let same = |votes: &[NodeVote]| votes[2] == NodeVote::SameServer { earlier: 1 };
    until_status(&redlock, SOON, "the later does not vote", same).await;
    let guard = redlock.lock("k").wait(SOON).await.expect("two servers grant");
    let counted = guard.report().nodes()[2].outcome.clone();
    assert_ne!(counted, Outcome::Granted);
    drop(guard);
    other.kill9();
    let refused = redlock.try_acquire("k").await;
    assert!(
        matches!(refused, Err(AcquireError::NoQuorum { .. } | AcquireError::Held { .. })),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_status_shows_server_info() {
    let cluster = ServerSet::start_with(2, |_| {
        Server::builder().just_started().args([
            "--maxmemory-policy",
            "allkeys-lru",
            "--requirepass",
            "s3cret",
        ])
    });
    let mut nodes: Vec<_> =
        cluster.iter().map(|server| server.url_with(None, Some("s3cret"), 0)).collect();
    nodes.push("redis://127.0.0.1:1".to_owned());
    let redlock = delayed(nodes).without_restart_delay().build().await.expect("two nodes");
    redlock.try_acquire("k").await.expect("acquired").release().await.expect("released");

    let seen = redlock.nodes();

    assert_eq!(seen[0].role, Some(Role::Primary));
    assert_eq!(seen[0].persistence, Some(Persistence::Snapshots));
    assert_eq!(seen[0].eviction_policy.as_deref(), Some("allkeys-lru"));
    assert_eq!(seen[0].run_id.as_deref(), cluster[0].info("server", "run_id").as_deref());
    assert!(seen[0].uptime.is_some_and(|uptime| uptime < SOON), "{:?}", seen[0].uptime);
    assert!(seen[0].round_trip.is_some_and(|took| took > Duration::ZERO && took < SOON));
    assert!(
        matches!(&seen[2].health, redquorum::Health::Down(why) if !why.is_empty()),
        "{:?}",
        seen[2]
    );
    let line = seen[0].to_string();
    assert!(
        line.contains("votes") && line.contains("allkeys-lru") && !line.contains("s3cret"),
        "{line}"
    );
}

/// New nodes wait for each other to date their markers, but not for a share of a long connect
/// timeout.
#[tokio::test]
async fn a_hung_node_does_not_hold_up_the_first_client() {
    let cluster = ServerSet::just_started(3);
    cluster[0].freeze();
    let building = delayed(cluster.urls()).connect_timeout(Duration::from_secs(600)).build();
    tokio::time::timeout(3 * SOON, building).await.expect("no wait for minutes").expect("a quorum");
}
