//! The costs of waiting in the queue, in numbers: polls, commands and hand-overs. `cargo bench -- capacity` has
//! the memory and the latency.

#![cfg(target_os = "linux")]

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

use clients::{SLACK, SOON, builder, client, connected, held_on_all, keys_left, ms, scripts, until_waiting};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use harness::{ServerSet, eventually};
use redquorum::Redlock;

const KEY: &str = "turns";

/// The node that keeps the queue for the key.
async fn line_node(redlock: &Redlock) -> usize {
    let seen = redlock.inspect(KEY).await.expect("a key");
    let keeps = |node: &redquorum::NodeInspection| node.state.as_ref().is_ok_and(|state| state.waiting > 0);
    seen.nodes().iter().position(keeps).expect("a line")
}

fn at(sorted: &[Duration], share: f64) -> Duration {
    sorted[((sorted.len() as f64 * share) as usize).min(sorted.len() - 1)]
}

/// While the lock is held, all waiters of one client share one poll a second.
#[tokio::test]
async fn idle_waiters_poll_once_a_second() {
    let cluster = ServerSet::start(5);
    let clients = [client(cluster.urls()).await, client(cluster.urls()).await];
    let holder = held_on_all(&clients[0], KEY).await;
    let waiters: Vec<_> = (0..20)
        .map(|waiter| tokio::spawn(clients[waiter % 2].lock(KEY).wait_forever().into_future()))
        .collect();
    until_waiting(&clients[0], KEY, 20).await;
    let line = line_node(&clients[0]).await;
    // Waiters that have just entered may still poll individually once.
    tokio::time::sleep(ms(1_000)).await;

    let (before, started) = (scripts(&cluster[line]), Instant::now());
    tokio::time::sleep(ms(5_000)).await;
    let looks = (scripts(&cluster[line]) - before) as f64 / started.elapsed().as_secs_f64() / 2.0;

    println!("looks per client and second: {looks:.2}");
    assert!(looks > 0.5, "no waiter shows a sign of life: {looks}");
    assert!(looks <= 1.0, "{looks} looks per client and second");
    waiters.iter().for_each(tokio::task::JoinHandle::abort);
    holder.release().await.expect("released");
}

/// The queue's node has lost its data while the lock is held on the others. Its free key must not cause a
/// storm of attempts.
#[tokio::test]
async fn a_wiped_queue_node_causes_no_retry_storm() {
    let cluster = ServerSet::start(5);
    let redlock = client(cluster.urls()).await;
    let holder = held_on_all(&redlock, KEY).await;
    let waiters: Vec<_> = (0..4)
        .map(|_| {
            let lock = redlock.lock(KEY).wait_forever().into_future();
            tokio::spawn(async move { lock.await.expect("a turn").release().await })
        })
        .collect();
    until_waiting(&redlock, KEY, 4).await;
    let line = line_node(&redlock).await;

    cluster[line].command(&["DEL", KEY]);
    let (before, started) = (cluster.iter().map(scripts).collect::<Vec<_>>(), Instant::now());
    tokio::time::sleep(ms(4_000)).await;
    let took = started.elapsed().as_secs_f64();
    let rates: Vec<_> =
        cluster.iter().zip(before).map(|(server, before)| (scripts(server) - before) as f64 / took).collect();

    println!("scripts per node and second: {rates:.1?}, the line's node is {line}");
    assert!(rates.iter().all(|rate| *rate <= 20.0), "{rates:?}");
    let released = Instant::now();
    holder.release().await.expect("released");
    for waiter in waiters {
        waiter.await.expect("a task").expect("released");
    }
    assert!(released.elapsed() < ms(1_500) + SLACK, "{:?}", released.elapsed());
}

/// Makes this number of hand-overs while connections are killed at random. Returns how long each took, the longest last.
async fn hand_overs_with_killed_connections(count: usize) -> Vec<Duration> {
    let cluster = Arc::new(ServerSet::start(5));
    let left = Arc::new(AtomicUsize::new(count));
    let holders = Arc::new(AtomicUsize::new(0));
    // Counted from the release call to the next grant, for any pair of clients.
    let released = Arc::new(std::sync::Mutex::new(None::<Instant>));
    let mut tasks = Vec::new();
    for _ in 0..4 {
        // A request that a killed connection left open is a pending cleanup for one TTL. This TTL ends before
        // `close` times out.
        let redlock = connected(builder(cluster.urls()).ttl(ms(4_000))).await;
        let (left, holders, released) = (left.clone(), holders.clone(), released.clone());
        tasks.push(tokio::spawn(async move {
            let mut gaps = Vec::new();
            while left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok() {
                let guard = redlock.acquire(KEY).await.expect("a turn");
                gaps.extend(released.lock().expect("a lock").take().map(|released| released.elapsed()));
                assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0, "two holders at a time");
                tokio::time::sleep(ms(2)).await;
                assert_eq!(holders.fetch_sub(1, Ordering::SeqCst), 1, "two holders at a time");
                *released.lock().expect("a lock") = Some(Instant::now());
                let _ = guard.release().await;
            }
            // Dropping the last handle would leave the pending cleanups to the TTL.
            assert!(redlock.close(SOON).await, "all debts settled");
            gaps
        }));
    }
    while tasks.iter().any(|task| !task.is_finished()) {
        let server = &cluster[rand::random_range(0..cluster.len())];
        // All of this server's clients except the one that asks.
        server.command(&[
            "CLIENT",
            "KILL",
            "SKIPME",
            "yes",
            "TYPE",
            if rand::random() { "normal" } else { "pubsub" },
        ]);
        tokio::time::sleep(ms(rand::random_range(10..100))).await;
    }
    let mut gaps = Vec::new();
    for task in tasks {
        gaps.extend(task.await.expect("a contender"));
    }
    gaps.sort_unstable();
    println!(
        "{} hand-overs with killed connections: p50 {:.1?}, p99 {:.1?}, longest {:.1?}",
        gaps.len(),
        at(&gaps, 0.5),
        at(&gaps, 0.99),
        at(&gaps, 1.0)
    );
    eventually(SOON, "nothing left", || keys_left(&cluster) == 0).await;
    gaps
}

/// A connection that is killed at any moment costs a hand-over about a second at most.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_connections_delay_a_hand_over_by_at_most_a_second() {
    let gaps = hand_overs_with_killed_connections(60).await;
    assert!(gaps[gaps.len() - 1] < ms(1_100) + SLACK, "{:?}", gaps.last());
}

/// The same 500 times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full size"]
async fn killed_connections_delay_500_hand_overs_by_at_most_a_second_each() {
    let gaps = hand_overs_with_killed_connections(harness::soak_size(500)).await;
    assert!(gaps[gaps.len() - 1] < ms(1_100) + SLACK, "{:?}", gaps.last());
}

/// Four runtimes with a client each, and eight tasks in each. All tasks ask for a new key at the same instant. Returns the
/// times to the first grant, sorted.
fn simultaneous_starts(rounds: usize) -> Vec<Duration> {
    const CLIENTS: usize = 4;
    const TASKS: usize = 8;
    let cluster = ServerSet::start(5);
    let barrier = Arc::new(Barrier::new(CLIENTS));
    let threads: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let (urls, barrier) = (cluster.urls(), barrier.clone());
            std::thread::spawn(move || {
                let runtime =
                    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
                runtime.block_on(async {
                    let redlock = client(urls).await;
                    let mut firsts = Vec::new();
                    for round in 0..rounds {
                        let key = format!("start-{round}");
                        barrier.wait();
                        let started = Instant::now();
                        let mut tasks: FuturesUnordered<_> = (0..TASKS)
                            .map(|_| {
                                let lock = redlock.lock(&key).into_future();
                                async move {
                                    let guard = lock.await.expect("a turn");
                                    let granted = Instant::now();
                                    guard.release().await.expect("released");
                                    granted
                                }
                            })
                            .collect();
                        let first = tasks.next().await.expect("a task");
                        firsts.push((started, first));
                        while tasks.next().await.is_some() {}
                    }
                    redlock.close(ms(2_000)).await;
                    firsts
                })
            })
        })
        .collect();
    let each: Vec<_> = threads.into_iter().map(|thread| thread.join().expect("a client")).collect();
    let mut firsts: Vec<_> = (0..rounds)
        .map(|round| {
            let started = each.iter().map(|client| client[round].0).min().expect("a client");
            let granted = each.iter().map(|client| client[round].1).min().expect("a client");
            granted - started
        })
        .collect();
    firsts.sort_unstable();
    println!(
        "32 tasks at the same instant, {rounds} rounds: first grant p50 {:.2?}, p99 {:.2?}, longest {:.2?}",
        at(&firsts, 0.5),
        at(&firsts, 0.99),
        at(&firsts, 1.0)
    );
    firsts
}

/// Even if many tasks start at the same instant, one of them soon has the lock, and then all have it in turn.
#[test]
fn one_of_many_simultaneous_acquires_succeeds_quickly() {
    let firsts = simultaneous_starts(20);
    assert!(firsts[firsts.len() - 1] < ms(500) + SLACK, "{:?}", firsts.last());
}

/// The same 200 times.
#[test]
#[ignore = "full size"]
fn one_of_many_simultaneous_acquires_succeeds_quickly_in_200_runs() {
    let firsts = simultaneous_starts(harness::soak_size(200));
    assert!(firsts[firsts.len() - 1] < ms(500) + SLACK, "{:?}", firsts.last());
}

/// This number of waiters for one key in one process all get their turn, and leave no key.
async fn crowd(waiters: usize) {
    let cluster = ServerSet::start(5);
    let redlock = client(cluster.urls()).await;
    let other = client(cluster.urls()).await;
    let holder = held_on_all(&other, KEY).await;
    let enter = || {
        let lock = redlock.lock(KEY).wait_forever().into_future();
        tokio::spawn(async move { lock.await.expect("a turn").release().await.expect("released") })
    };
    let mut turns = Vec::with_capacity(waiters);
    while turns.len() < waiters {
        turns.extend((0..(waiters / 20).max(1)).map(|_| enter()));
        until_waiting(&other, KEY, turns.len() as u32).await;
    }
    holder.release().await.expect("released");
    for turn in turns {
        turn.await.expect("a turn");
    }
    eventually(SOON, "nothing left", || keys_left(&cluster) == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_waiters_get_the_lock_in_turn() {
    crowd(1_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full size"]
async fn ten_thousand_waiters_get_the_lock_in_turn() {
    crowd(harness::soak_size(10_000)).await;
}
