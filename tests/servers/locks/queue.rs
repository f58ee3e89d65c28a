//! What only real servers show of the wait queue: wake-ups, permissions, refusals, markers and
//! clocks.
//!
//! `tests/memory/runtime/queue.rs` and `queue_costs.rs` have its delays and its numbers of
//! requests.

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clients::{NEVER, SOON, connected, held_on_all, ms, soon, until_waiting, without_timeouts};
use futures::future::{join_all, try_join_all};
use harness::{
    Mode, Proxy, Server, ServerSet, eventually, faketime, prefixed, server_where, set_clock,
    stop_clock,
};
use redis::Value;
use redquorum::{AcquireError, Redlock};
use tokio::task::JoinHandle;

const KEY: &str = "k";

/// The length of a key's queue on each server.
fn queues(cluster: &ServerSet, key: &str) -> Vec<i64> {
    let length = |server: &Server| match server
        .try_command(&["ZCARD", &format!("locks:{{locks:{key}}}:redquorum:line")])
    {
        Ok(Value::Int(count)) => count,
        _ => 0,
    };
    cluster.iter().map(length).collect()
}

/// The server with the longest queue.
fn queue_node(cluster: &ServerSet) -> usize {
    let lengths = queues(cluster, KEY);
    (0..lengths.len()).max_by_key(|node| lengths[*node]).expect("a server")
}

fn wake_ups(cluster: &ServerSet) -> u64 {
    cluster.iter().map(|server| server.commandstats("publish")).sum()
}

/// A client whose locks do not expire, and whose waiters do not fail over because of a late reply.
async fn client(urls: impl IntoIterator<Item = String>) -> Redlock {
    connected(without_timeouts(urls)).await
}

/// Waits for the lock in a task, and releases it at once.
fn take_turn(redlock: &Redlock, key: &str) -> JoinHandle<()> {
    let request = redlock.lock(key);
    tokio::spawn(async { request.await.expect("a turn").release().await.expect("released") })
}

/// Waits until the client ranks the first node by a new marker. Until it has read that back, it
/// ranks the node by its run ID, and no later release looks for a waiter that has entered a queue
/// by that ranking.
async fn until_new_marker(redlock: &Redlock) {
    // The harness dates the first marker a day back, and a node without a marker has the age zero.
    let is_new = |age: Duration| !age.is_zero() && age < NEVER;
    eventually(SOON, "the client has a new marker", || {
        redlock.nodes()[0].data_age.is_some_and(is_new)
    })
    .await;
}

/// The waiter's polls do not reach the queue node, so only a wake-up can make it claim on the
/// others.
#[tokio::test]
async fn a_release_wakes_the_first_waiter() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let (holder, other) =
        (client(cluster.urls()).await, client(proxies.iter().map(Proxy::url)).await);
    let guard = held_on_all(&holder, KEY).await;
    let owner = guard.value();
    let waiter = take_turn(&other, KEY);
    until_waiting(&holder, KEY, 1).await;
    let link = &proxies[queue_node(&cluster)];

    link.black_hole();
    guard.release().await.expect("released");
    drop(holder);
    eventually(SOON, "released on all nodes", || !cluster.values(&prefixed(KEY)).contains(&owner))
        .await;
    link.replies(Mode::Pass);

    soon(waiter).await.expect("woken");
}

#[tokio::test]
async fn waiters_poll_over_resp2_or_if_channels_are_forbidden() {
    let resp2 =
        ServerSet::start_with(3, |_| Server::builder().args(["--rename-command", "HELLO", ""]));
    let forbidden = ServerSet::start(3);
    forbidden.command(&["ACL", "SETUSER", "default", "resetchannels"]);
    for cluster in [resp2, forbidden] {
        let (holder, other) = (client(cluster.urls()).await, client(cluster.urls()).await);
        let guard = held_on_all(&holder, KEY).await;
        let waiters = [(); 4].map(|()| take_turn(&other, KEY));
        until_waiting(&holder, KEY, 4).await;

        let polls =
            cluster[queue_node(&cluster)].command(&["HVALS", "locks:{locks:k}:redquorum:lives"]);
        let polls: Vec<String> = redis::from_redis_value(polls).expect("poll records");
        assert!(polls[0].starts_with('p'), "the client expects wake-ups: {polls:?}");
        guard.release().await.expect("released");

        soon(try_join_all(waiters)).await.expect("each had its turn");
        cluster.no_key(&prefixed(KEY), SOON).await;
    }
}

#[tokio::test]
async fn dropped_and_closed_waiters_leave_the_queue() {
    let cluster = ServerSet::start(3);
    let (holder, other) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let guard = held_on_all(&holder, KEY).await;
    let [dropped, closed] = [(); 2].map(|()| tokio::spawn(other.lock(KEY).into_future()));
    let queued = || queues(&cluster, KEY).iter().sum::<i64>();
    until_waiting(&holder, KEY, 2).await;

    dropped.abort();
    eventually(SOON, "the dropped waiter leaves", || queued() == 1).await;
    assert!(soon(other.close(NEVER)).await);

    assert!(matches!(closed.await, Ok(Err(AcquireError::Closed))));
    assert_eq!((queued(), cluster.values(&prefixed(KEY))), (0, vec![guard.value(); 3]));
}

/// Holders cause the faults, so that their number does not depend on the machine's speed.
#[tokio::test]
async fn hand_overs_survive_killed_connections_and_flushed_scripts() {
    let cluster = ServerSet::start(3);
    let redlocks = join_all((0..3).map(|_| clients::client(cluster.urls()))).await;
    let is_held = Cell::new(false);
    let contend = async |redlock: &Redlock| {
        for turn in 0..harness::repeats::<usize>(12, 100) {
            let guard = redlock.lock(KEY).wait(6 * SOON).await.expect("a turn");
            assert!(!is_held.replace(true), "two holders at a time");
            tokio::time::sleep(ms(2)).await;
            match turn % 4 {
                0 => drop(cluster[turn % 3].command(&["CLIENT", "KILL", "TYPE", "pubsub"])),
                1 => drop(cluster[turn % 3].command(&["SCRIPT", "FLUSH"])),
                _ => {}
            }
            is_held.set(false);
            drop(guard);
        }
    };

    join_all(redlocks.iter().chain(&redlocks).map(contend)).await;

    cluster.no_key(&prefixed(KEY), SOON).await;
}

/// A hung client keeps its connections, and a dead one does not. Either has more waiters than one
/// script may skip.
#[tokio::test]
async fn all_waiters_of_a_hung_or_dead_client_cost_one_wake_up() {
    const WAITERS: u32 = 120;
    for is_dead in [false, true] {
        let cluster = ServerSet::start(1);
        let link = Proxy::start(&cluster[0]);
        let (redlock, failing) = (client(cluster.urls()).await, client([link.url()]).await);
        let guard = held_on_all(&redlock, KEY).await;
        let _ahead: Vec<_> = (0..WAITERS).map(|_| take_turn(&failing, KEY)).collect();
        until_waiting(&redlock, KEY, WAITERS).await;
        let waiter = take_turn(&redlock, KEY);
        until_waiting(&redlock, KEY, WAITERS + 1).await;

        link.black_hole();
        if is_dead {
            link.reset();
        }
        let before = wake_ups(&cluster);
        guard.release().await.expect("released");

        soon(waiter).await.expect("a turn");
        let sent = wake_ups(&cluster) - before;
        assert!(sent <= 2, "{sent} wake-ups for two clients");
    }
}

/// A reservation would never expire there, so a hung waiter would block the others.
#[tokio::test]
async fn a_node_with_a_frozen_clock_hosts_no_queue() {
    let Some(library) = faketime() else { return harness::skip("libfaketime is not installed") };
    let folder = tempfile::tempdir().expect("a folder");
    let clock = |index: usize| folder.path().join(index.to_string());
    let cluster = ServerSet::start_with(3, |index| {
        set_clock(&clock(index), 0.0);
        Server::builder().clock_in(&library, clock(index))
    });
    let proxies = cluster.proxies();
    let (redlock, hung) =
        (client(cluster.urls()).await, client(proxies.iter().map(Proxy::url)).await);
    let guard = held_on_all(&redlock, KEY).await;
    let _first = take_turn(&hung, KEY);
    until_waiting(&redlock, KEY, 1).await;
    let second = take_turn(&redlock, KEY);
    until_waiting(&redlock, KEY, 2).await;

    stop_clock(&clock(queue_node(&cluster)));
    proxies.iter().for_each(Proxy::black_hole);
    guard.release().await.expect("released");

    soon(second).await.expect("a turn");
}

/// Ways to make a server refuse for some time.
const REFUSALS: [(&str, &[&str], &[&str]); 3] = [
    (
        "NOREPLICAS",
        &["CONFIG", "SET", "min-replicas-to-write", "1"],
        &["CONFIG", "SET", "min-replicas-to-write", "0"],
    ),
    ("OOM", &["CONFIG", "SET", "maxmemory", "1"], &["CONFIG", "SET", "maxmemory", "0"]),
    ("READONLY", &["REPLICAOF", "127.0.0.1", "1"], &["REPLICAOF", "NO", "ONE"]),
];

/// The waiters move to the next node, come back, and keep their places ahead of a newcomer. A node
/// that was a replica gets a new marker, so the queue may be at another node from then on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_keep_their_order_while_the_queue_node_briefly_refuses_writes() {
    let client = async |urls| connected(without_timeouts(urls).without_restart_delay()).await;
    for (code, begin, end) in REFUSALS {
        let cluster = ServerSet::start(3);
        let redlock = client(cluster.urls()).await;
        let holder = held_on_all(&client(cluster.urls()).await, KEY).await;
        let turns = Arc::new(Mutex::new(Vec::new()));
        let wait = |redlock: &Redlock, number: u32| {
            let (request, turns) = (redlock.lock(KEY), turns.clone());
            tokio::spawn(async move {
                let guard = request.await.expect("a turn");
                turns.lock().expect("a list").push(number);
                guard.release().await.expect("released");
            })
        };
        let mut waiters = Vec::new();
        for number in 0..6 {
            waiters.push(wait(&redlock, number));
            until_waiting(&redlock, KEY, number + 1).await;
        }
        let refusing = queue_node(&cluster);

        let marker = cluster[refusing].get("locks:redquorum:node");
        cluster[refusing].command(begin);
        tokio::time::sleep(ms(2_000)).await;
        // Depending on the version, the other refusals do not stop the queue's script.
        let have_moved = || {
            queues(&cluster, KEY)
                .iter()
                .enumerate()
                .any(|(node, count)| node != refusing && *count == 6)
        };
        eventually(SOON, "all wait at another node", || code != "READONLY" || have_moved()).await;
        cluster[refusing].command(end);
        if code == "READONLY" {
            eventually(SOON, "a new marker", || {
                cluster[refusing].get("locks:redquorum:node") != marker
            })
            .await;
        }
        waiters.push(wait(&client(cluster.urls()).await, 6));
        let all_are_back = || {
            let lengths = queues(&cluster, KEY);
            let queue = if code == "READONLY" { queue_node(&cluster) } else { refusing };
            lengths[queue] == 7 && lengths.iter().sum::<i64>() == 7
        };
        eventually(SOON, "all wait in the newcomer's queue", all_are_back).await;
        holder.release().await.expect("still ours");
        soon(try_join_all(waiters)).await.expect("each had its turn");
        assert_eq!(*turns.lock().expect("a list"), (0..7).collect::<Vec<_>>(), "{code}");
    }
}

/// A flushed node's new marker ranks it better or worse. So some queues move, and some stay where
/// no newcomer would go.
#[tokio::test]
async fn releases_still_wake_waiters_after_a_flush_has_changed_the_ranking() {
    harness::no_late_replies("hundreds of round trips in a row");
    let cluster = ServerSet::start(3);
    let (holder, other) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let mut locks = Vec::new();
    for key in (0..40).map(|number| format!("k{number}")) {
        let guard = held_on_all(&holder, &key).await;
        let waiters = [(); 4].map(|()| take_turn(&other, &key));
        until_waiting(&holder, &key, 4).await;
        locks.push((key, guard, waiters));
    }

    cluster[0].command(&["FLUSHALL"]);
    until_new_marker(&holder).await;
    until_new_marker(&other).await;

    for (key, guard, waiters) in locks {
        // The first waiter may have the flushed node's vote, and no longer be queued.
        eventually(SOON, "all wait again", || queues(&cluster, &key).iter().sum::<i64>() >= 3)
            .await;
        let before = wake_ups(&cluster);
        guard.release().await.expect("released");
        soon(try_join_all(waiters)).await.expect("each had its turn");
        // The first may be the holder's, who locked before the flush. A waiter that is just moving
        // needs none.
        eventually(SOON, &format!("wake-ups for {key}"), || wake_ups(&cluster) >= before + 2).await;
    }
}

/// For about one key in twelve, the new marker turns the last node of the ranking into the first.
#[tokio::test]
async fn a_release_wakes_a_waiter_on_a_node_that_kept_no_queue_at_the_grant() {
    harness::no_late_replies("hundreds of round trips in a row");
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let keys: Vec<_> = (0..100).map(|number| format!("k{number}")).collect();
    let guards = join_all(keys.iter().map(|key| held_on_all(&redlock, key))).await;

    cluster[0].command(&["DEL", "locks:redquorum:node"]);
    until_new_marker(&redlock).await;

    for (key, guard) in keys.iter().zip(guards) {
        let waiter = take_turn(&redlock, key);
        until_waiting(&redlock, key, 1).await;
        let before = wake_ups(&cluster);
        guard.release().await.expect("released");
        soon(waiter).await.expect("it had its turn");
        eventually(SOON, &format!("a wake-up for {key}"), || wake_ups(&cluster) > before).await;
    }
}

/// Valkey 9 splits a long message to the connection that published it, and one part then looks like
/// a reply. With many I/O threads, 128 bytes are long, and otherwise 16 KiB.
#[tokio::test]
async fn a_hand_over_within_one_client_keeps_its_connection_on_valkey_9() {
    let Some(valkey) = server_where(|version| version.at_least((u32::MAX, 0), (9, 1))) else {
        return harness::skip("needs Valkey 9.1");
    };
    for (io_threads, name_length) in [("8", 100), ("8", 64 * 1024), ("4", 15_000), ("1", 15_000)] {
        let server = Server::builder().binary(&valkey).args(["--io-threads", io_threads]).start();
        let redlock = client([server.url()]).await;
        let key = "k".repeat(name_length - harness::PREFIX.len());
        let guard = held_on_all(&redlock, &key).await;
        let waiter = take_turn(&redlock, &key);
        until_waiting(&redlock, &key, 1).await;
        let connections = server.total_connections_received();

        let released = guard.release().await;

        assert!(released.is_ok(), "{io_threads} threads, {name_length} bytes");
        soon(waiter).await.expect("served");
        clients::all_vote(&redlock).await;
        let reconnections = server.total_connections_received() - connections;
        assert_eq!(reconnections, 0, "{io_threads} threads, {name_length} bytes");
    }
}
