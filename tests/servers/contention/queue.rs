//! Waiting in the queue on real servers: turns, ways out and faults.

use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clients::{SLACK, SOON, builder, client, held_on_all, keys_left, ms, until_waiting};
use harness::{Server, ServerSet, eventually, faketime, set_clock, stop_clock};
use redquorum::LockGuard;

const KEY: &str = "in-line";

/// The number of tasks that hold the lock, counted by the tasks themselves.
#[derive(Clone, Default)]
struct Witness(Arc<AtomicUsize>);

impl Witness {
    async fn hold(&self, guard: LockGuard, hold: Duration) {
        assert_eq!(self.0.fetch_add(1, Ordering::SeqCst), 0, "two holders at a time");
        tokio::time::sleep(hold).await;
        assert_eq!(self.0.fetch_sub(1, Ordering::SeqCst), 1, "two holders at a time");
        guard.release().await.expect("released");
    }
}

/// The result of a future, and how long it took on a clock that ticks only while this process runs and all servers reply.
/// A timer of the client counts almost in full, and a stall of the machine as one tick.
async fn timed_without_stalls<T>(cluster: &ServerSet, future: impl Future<Output = T>) -> (T, Duration) {
    const TICK: Duration = ms(50);
    let (mut future, mut took) = (std::pin::pin!(future), Duration::ZERO);
    loop {
        if let Ok(result) = tokio::time::timeout(TICK, &mut future).await {
            return (result, took);
        }
        tokio::task::block_in_place(|| cluster.iter().for_each(|server| drop(server.try_command(&["PING"]))));
        took += TICK;
    }
}

/// Another process that takes part. It is killed when dropped.
struct Process(Child);

impl Process {
    /// Runs [`child`] in a process of its own.
    fn start(cluster: &ServerSet, role: &str) -> Self {
        let this = std::env::current_exe().expect("this program");
        let mut command = Command::new(this);
        command
            .args(["--exact", "contention::queue::child_process_holds_or_waits_for_the_lock", "--nocapture"])
            .stdout(Stdio::null());
        command.env("REDQUORUM_CHILD_ROLE", role).env("REDQUORUM_CHILD_NODES", cluster.urls().join(","));
        Self(command.spawn().expect("another process"))
    }

    fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(rustix::process::Pid::from_child(&self.0), signal).expect("a process");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The work of another process. It does nothing in the test run itself.
#[tokio::test]
async fn child_process_holds_or_waits_for_the_lock() {
    let Ok(role) = std::env::var("REDQUORUM_CHILD_ROLE") else { return };
    let nodes = std::env::var("REDQUORUM_CHILD_NODES").expect("the nodes");
    let redlock = builder(nodes.split(',')).ttl(ms(2_000)).build().await.expect("a client");
    let waiters = match role.as_str() {
        "holds" => {
            clients::all_vote(&redlock).await;
            1
        }
        count => count.parse().expect("how many wait"),
    };
    let locks = (0..waiters).map(|_| redlock.lock(KEY).wait_forever().into_future());
    let _held = futures::future::join_all(locks.collect::<Vec<_>>()).await;
    std::future::pending::<()>().await;
}

/// However many tasks contend, one holds the lock at a time, and all of them get it. At the end no key is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contenders_never_overlap() {
    let cluster = ServerSet::start(5);
    let (witness, mut tasks) = (Witness::default(), Vec::new());
    for _ in 0..4 {
        let redlock = client(cluster.urls()).await;
        for _ in 0..2 {
            let (redlock, witness) = (redlock.clone(), witness.clone());
            tasks.push(tokio::spawn(async move {
                for _ in 0..25 {
                    witness.hold(redlock.acquire(KEY).await.expect("a turn"), ms(1)).await;
                }
            }));
        }
    }
    for task in tasks {
        task.await.expect("a contender");
    }
    eventually(SOON, "nothing left", || keys_left(&cluster) == 0).await;
}

/// Each server in turn lacks the holder's key, and one of them has the queue. An extension restores the key although a
/// client waits, and the release still hands over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_lets_the_holder_restore_its_key() {
    let cluster = ServerSet::start(3);
    let (redlock, other) = (client(cluster.urls()).await, client(cluster.urls()).await);
    for (index, server) in cluster.iter().enumerate() {
        let mut guard = held_on_all(&redlock, KEY).await;
        let owner = server.get(KEY);
        server.command(&["DEL", KEY]);
        let waiter = tokio::spawn(other.lock(KEY).wait_forever().into_future());
        until_waiting(&redlock, KEY, 1).await;

        let started = Instant::now();
        while server.get(KEY) != owner {
            assert!(started.elapsed() < SOON, "server {index} has {:?}", server.get(KEY));
            guard.extend(ms(10_000)).await.expect("held on two servers");
            tokio::time::sleep(ms(50)).await;
        }

        guard.release().await.expect("released");
        waiter.await.expect("no panic").expect("its turn").release().await.expect("released");
        eventually(SOON, "nothing left", || keys_left(&cluster) == 0).await;
    }
}

/// A key's very first waiter is handed the lock without waiting for its next poll. The releasing client may
/// be dropped at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_waiter_is_handed_the_lock() {
    for nodes in [1, 3] {
        let cluster = ServerSet::start(nodes);
        let other = client(cluster.urls()).await;
        let mut waits = Vec::new();
        for turn in 0..5 {
            let (redlock, key) = (client(cluster.urls()).await, format!("{KEY}-{turn}"));
            let guard = held_on_all(&redlock, &key).await;
            let waits_for_it = other.lock(&key).wait(SOON);
            let waiter =
                tokio::spawn(
                    async move { waits_for_it.into_future().await.map(|guard| (guard, Instant::now())) },
                );
            until_waiting(&redlock, &key, 1).await;

            let released = Instant::now();
            guard.release().await.expect("released");
            drop(redlock);
            let (guard, granted) = waiter.await.expect("no panic").expect("handed over");
            waits.push(granted - released);
            guard.release().await.expect("released");
        }
        // Its own next poll would come after a second at most, and half of one on average.
        waits.sort_unstable();
        assert!(waits[2] < ms(200), "{nodes} nodes: {waits:?}");
        eventually(SOON, "nothing left", || keys_left(&cluster) == 0).await;
    }
}

/// A lock is released while the first waiter of a client is never polled again. The other waiter of that
/// client has the lock within two seconds. Fifty locks, released at any moment between two of its polls of
/// the queue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a figure, for a quiet machine"]
async fn an_unpolled_waiter_delays_the_next_one_by_at_most_two_seconds() {
    let cluster = ServerSet::start(3);
    let (holder, redlock) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let runs = (0..50).map(|run| {
        let (holder, redlock) = (&holder, &redlock);
        async move {
            let key = format!("{KEY}-{run}");
            let guard = held_on_all(holder, &key).await;
            let wait = || redlock.lock(&key).wait(SOON).into_future();
            let mut unpolled = Box::pin(wait());
            assert!(tokio::time::timeout(ms(300), &mut unpolled).await.is_err(), "it is held");
            let other = tokio::spawn(wait());
            until_waiting(holder, &key, 2).await;
            tokio::time::sleep(ms(20 * run)).await;

            let released = Instant::now();
            guard.release().await.expect("released");

            let guard = other.await.expect("no panic").expect("a turn");
            let took = released.elapsed();
            guard.release().await.expect("released");
            drop(unpolled);
            took
        }
    });
    let mut waits = futures::future::join_all(runs).await;
    waits.sort_unstable();
    println!("of 50 the median waited {:?}, the last {:?}", waits[25], waits[49]);
    assert!(waits[49] <= ms(2_000), "{waits:?}");
    eventually(SOON, "nothing left", || keys_left(&cluster) == 0).await;
}

/// Scripts are flushed and connections killed at any time. A hand-over takes about a second at most, and there are
/// never two holders.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hand_overs_survive_killed_connections_and_flushed_scripts() {
    let cluster = Arc::new(ServerSet::start(3));
    let (witness, mut tasks) = (Witness::default(), Vec::new());
    for _ in 0..2 {
        let (redlock, witness, cluster) = (client(cluster.urls()).await, witness.clone(), cluster.clone());
        tasks.push(tokio::spawn(async move {
            for _ in 0..60 {
                let (guard, took) = timed_without_stalls(&cluster, redlock.acquire(KEY)).await;
                let guard = guard.expect("a turn");
                assert!(took < ms(2_000) + SLACK, "{took:?}");
                assert_eq!(witness.0.fetch_add(1, Ordering::SeqCst), 0, "two holders at a time");
                tokio::time::sleep(ms(5)).await;
                assert_eq!(witness.0.fetch_sub(1, Ordering::SeqCst), 1, "two holders at a time");
                let _ = guard.release().await;
            }
            // Only a running client repeats a release that a killed connection has lost.
            assert!(redlock.close(SOON).await);
        }));
    }
    let mut turn = 0;
    while tasks.iter().any(|task| !task.is_finished()) {
        let server = &cluster[turn % cluster.len()];
        match turn % 2 {
            0 => drop(server.command(&["CLIENT", "KILL", "TYPE", "pubsub"])),
            _ => drop(server.command(&["SCRIPT", "FLUSH"])),
        }
        turn += 1;
        tokio::time::sleep(ms(150)).await;
    }
    for task in tasks {
        task.await.expect("a contender");
    }
}

/// After kill -9 of a holder, the first in the queue has the lock as soon as its keys expire.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_holders_lock_passes_on_at_expiry() {
    let cluster = ServerSet::start(5);
    let redlock = client(cluster.urls()).await;
    let holder = Process::start(&cluster, "holds");
    eventually(SOON, "the other process holds", || cluster.iter().all(|server| server.exists(KEY))).await;
    let waiter = tokio::spawn(redlock.lock(KEY).into_future());
    tokio::time::sleep(ms(50)).await;

    let left = cluster.iter().filter_map(|server| server.pttl(KEY)).max().expect("held");
    let killed = Instant::now();
    drop(holder);
    let guard = waiter.await.expect("a task").expect("a turn");

    let took = killed.elapsed();
    assert!(took < left + ms(100) + SLACK, "{took:?}, with {left:?} left");
    guard.release().await.expect("released");
}

/// A live waiter is queued behind waiters of a stopped process. It waits for one failed hand-over and a poll.
/// Behind a thousand waiters of a killed process, it does not wait longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_of_stopped_and_killed_processes_are_skipped() {
    for (waiters, signal) in [(5, rustix::process::Signal::STOP), (1_000, rustix::process::Signal::KILL)] {
        let cluster = ServerSet::start(5);
        let redlock = client(cluster.urls()).await;
        let (holder, acquiring) = clients::timed(held_on_all(&redlock, KEY)).await;
        let others = Process::start(&cluster, &waiters.to_string());
        until_waiting(&redlock, KEY, waiters).await;
        let waiter = tokio::spawn(redlock.lock(KEY).into_future());
        until_waiting(&redlock, KEY, waiters + 1).await;
        others.signal(signal);
        tokio::time::sleep(ms(50)).await;

        let wake_ups = || cluster.iter().map(|server| server.commandstats("publish"));
        let before: Vec<_> = wake_ups().collect();
        // A hand-over lasts 500 ms, or longer if the holder has seen a slow round trip.
        let hand_over = ms(500).max(4 * acquiring + ms(200));
        holder.release().await.expect("released");
        let (guard, took) = timed_without_stalls(&cluster, waiter).await;
        let guard = guard.expect("a task").expect("a turn");

        let sent = wake_ups().zip(before).map(|(after, before)| after - before).max();
        assert!(sent <= Some(2), "behind {waiters}: {sent:?} wake-ups for two clients");
        assert!(took < hand_over + ms(1_000) + SLACK, "behind {waiters}: {took:?}");
        guard.release().await.expect("released");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_poll_if_channels_are_forbidden() {
    let cluster = ServerSet::start(3);
    for server in cluster.iter() {
        server.command(&["ACL", "SETUSER", "deaf", "on", ">secret", "~*", "resetchannels", "+@all"]);
    }
    let urls: Vec<_> =
        cluster.iter().map(|server| server.url_with(Some("deaf"), Some("secret"), 0)).collect();
    let (one, two) = (client(urls.clone()).await, client(urls).await);
    let holder = held_on_all(&one, KEY).await;
    let waiter = tokio::spawn(two.lock(KEY).into_future());
    until_waiting(&one, KEY, 1).await;
    tokio::time::sleep(ms(200)).await;

    let released = Instant::now();
    holder.release().await.expect("released");
    let guard = waiter.await.expect("a task").expect("a turn");

    assert!(released.elapsed() < ms(150) + SLACK, "{:?}", released.elapsed());
    guard.release().await.expect("released");
}

/// The queue's node is killed and comes back at any time. That costs seconds at most, and there are never two holders.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queue_node_may_die_and_come_back() {
    let cluster = ServerSet::start(3);
    let (one, two) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let holder = held_on_all(&one, KEY).await;
    let waiter = tokio::spawn(two.lock(KEY).into_future());
    until_waiting(&one, KEY, 1).await;
    let seen = one.inspect(KEY).await.expect("a key");
    let keeps = |node: &redquorum::NodeInspection| node.state.as_ref().is_ok_and(|state| state.waiting > 0);
    let line = seen.nodes().iter().position(keeps).expect("a line");

    cluster[line].kill9();
    tokio::time::sleep(ms(50)).await;
    let released = Instant::now();
    holder.release().await.expect("released by the others");
    let guard = waiter.await.expect("a task").expect("a turn");
    assert!(released.elapsed() < ms(2_000) + SLACK, "{:?}", released.elapsed());

    cluster[line].restart();
    let waiter = tokio::spawn(one.lock(KEY).into_future());
    tokio::time::sleep(ms(500)).await;
    let released = Instant::now();
    guard.release().await.expect("released");
    let guard = waiter.await.expect("a task").expect("a turn");
    assert!(released.elapsed() < ms(2_000) + SLACK, "{:?}", released.elapsed());
    guard.release().await.expect("released");
}

/// A node whose clock is frozen hosts no queue. Entries would never expire there, so a hung waiter would
/// block the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_frozen_clock_hosts_no_queue() {
    let Some(library) = faketime() else { return harness::skip("libfaketime is not installed") };
    let folder = tempfile::tempdir().expect("a folder");
    let clock = |index: usize| folder.path().join(index.to_string());
    let cluster = ServerSet::start_with(5, |index| {
        set_clock(&clock(index), 0.0);
        Server::builder().clock_in(&library, clock(index))
    });
    let (one, two) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let holder = held_on_all(&one, KEY).await;
    let first = Process::start(&cluster, "1");
    until_waiting(&one, KEY, 1).await;
    let seen = one.inspect(KEY).await.expect("a key");
    let keeps = |node: &redquorum::NodeInspection| node.state.as_ref().is_ok_and(|state| state.waiting > 0);
    let line = seen.nodes().iter().position(keeps).expect("a line");
    stop_clock(&clock(line));
    first.signal(rustix::process::Signal::STOP);
    let second = tokio::spawn(two.lock(KEY).wait(ms(40_000)).into_future());
    until_waiting(&one, KEY, 2).await;

    let released = Instant::now();
    holder.release().await.expect("released");
    let guard = second.await.expect("a task").expect("a turn");
    println!("after {:?}", released.elapsed());
    assert!(released.elapsed() < ms(5_000) + SLACK, "{:?}", released.elapsed());
    guard.release().await.expect("still ours");
}

/// Locks are granted in the order of arrival at the queue's node, over several clients and hand-overs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_follow_the_order_of_arrival() {
    let cluster = ServerSet::start(5);
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(client(cluster.urls()).await);
    }
    let holder = held_on_all(&clients[0], KEY).await;
    let (order, mut waiters) = (Arc::new(std::sync::Mutex::new(Vec::new())), Vec::new());
    for turn in 0..40_u32 {
        let (lock, order) = (clients[turn as usize * 7 % 4].lock(KEY).into_future(), order.clone());
        waiters.push(tokio::spawn(async move {
            let guard = lock.await.expect("a turn");
            order.lock().expect("a lock").push(turn);
            guard.release().await.expect("released");
        }));
        until_waiting(&clients[0], KEY, turn + 1).await;
    }

    holder.release().await.expect("released");
    for waiter in waiters {
        waiter.await.expect("a task");
    }

    assert_eq!(*order.lock().expect("a lock"), (0..40).collect::<Vec<_>>());
}

/// Over RESP2, waiters cannot be woken, so they poll.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_poll_over_resp2() {
    let cluster = ServerSet::start_with(3, |_| Server::builder().args(["--rename-command", "HELLO", ""]));
    let (one, two) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let holder = held_on_all(&one, KEY).await;
    let waiters: Vec<_> = (0..4)
        .map(|_| {
            let lock = two.lock(KEY).into_future();
            tokio::spawn(async move { lock.await.expect("a turn").release().await })
        })
        .collect();
    until_waiting(&one, KEY, 4).await;

    let released = Instant::now();
    holder.release().await.expect("released");
    for waiter in waiters {
        waiter.await.expect("a task").expect("released");
    }

    assert!(released.elapsed() < ms(2_000) + SLACK, "{:?}", released.elapsed());
    eventually(SOON, "nothing left", || keys_left(&cluster) == 0).await;
}

/// A waiter may be dropped, or its client closed, at any moment around a hand-over. It then passes the lock on to the
/// next.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_and_closed_waiters_pass_the_lock_on() {
    let cluster = ServerSet::start(5);
    let (one, two) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let mut claimed = 0;
    for micros in (0..1_200).step_by(40) {
        let gone = client(cluster.urls()).await;
        let holder = held_on_all(&one, KEY).await;
        // If this waiter gets the lock before it is dropped or closed, it releases it at once.
        let lock = gone.lock(KEY).into_future();
        let first = tokio::spawn(async move { lock.await.map(drop).is_ok() });
        until_waiting(&one, KEY, 1).await;
        let second = tokio::spawn(two.lock(KEY).into_future());
        until_waiting(&one, KEY, 2).await;

        let released = Instant::now();
        let release = tokio::spawn(holder.release());
        let until = released + Duration::from_micros(micros);
        while Instant::now() < until {
            tokio::task::yield_now().await;
        }
        if micros % 80 == 0 {
            first.abort();
        } else {
            assert!(gone.close(Duration::from_secs(10)).await, "closed");
        }
        claimed += usize::from(matches!(first.await, Ok(true)));
        let guard = second.await.expect("a task").expect("a turn");

        assert!(released.elapsed() < ms(1_100) + SLACK, "after {micros} µs: {:?}", released.elapsed());
        guard.release().await.expect("released");
        release.await.expect("a task").expect("released");
    }
    println!("{claimed} of 30 had the lock before they were dropped");
    assert!(claimed < 30, "no waiter was dropped before it had the lock");
    eventually(SOON, "nothing left", || keys_left(&cluster) == 0).await;
}
