//! Every way to enter and leave the wait queue, on in-memory nodes with paused time.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use clients::ms;
use harness::LogCapture;
use redquorum::testing::hooks::Link;
use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{AcquireError, LockGuard, Redlock};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::support::{KEY, build_clients, nothing_is_left};

fn cluster_of(nodes: usize) -> MemoryCluster {
    let cluster = MemoryCluster::new(nodes);
    cluster.nodes().iter().for_each(|node| node.delay(ms(1)));
    cluster
}

/// Nodes that reply after a millisecond, and `N` clients of them.
pub async fn start_delayed<const N: usize>(nodes: usize) -> (MemoryCluster, [Redlock; N]) {
    let cluster = cluster_of(nodes);
    let clients = build_clients(|| cluster.builder()).await;
    (cluster, clients)
}

pub fn executed(cluster: &MemoryCluster) -> u64 {
    cluster.nodes().iter().map(MemoryNode::executed).sum()
}

pub fn waiting(cluster: &MemoryCluster) -> usize {
    cluster.nodes().iter().map(|node| node.waiting(KEY)).sum()
}

/// Waits in a task. The result is the guard, with the moment at which it was acquired.
fn waiter(
    redlock: &Redlock,
    limit: Duration,
) -> JoinHandle<Result<(LockGuard, Instant), AcquireError>> {
    let request = redlock.lock(KEY).wait(limit);
    tokio::spawn(async move { request.await.map(|guard| (guard, Instant::now())) })
}

/// Polls a future once. Returns whether it is pending.
async fn polled_in_vain(mut future: impl Future + Unpin) -> bool {
    poll_fn(|cx| Poll::Ready(pin!(&mut future).poll(cx).is_pending())).await
}

/// The clients are served in the order in which they came. Each hand-over takes a few round trips,
/// not a retry pause, and the queue is empty at the end.
#[tokio::test(start_paused = true)]
async fn grants_follow_the_order_of_arrival() {
    let (cluster, clients) = start_delayed::<4>(5).await;
    let holder = clients[0].acquire(KEY).await.unwrap();
    let order = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let mut waiters = Vec::new();
    for place in 0..20 {
        let (request, order) = (clients[place % 4].lock(KEY), order.clone());
        waiters.push(tokio::spawn(async move {
            let guard = request.await.unwrap();
            order.lock().unwrap().push(place);
            tokio::time::sleep(ms(3)).await;
            guard.release().await.unwrap();
        }));
        tokio::time::sleep(ms(10)).await;
    }
    assert_eq!(waiting(&cluster), 20);

    let started = Instant::now();
    holder.release().await.unwrap();
    for waiter in waiters {
        waiter.await.unwrap();
    }

    assert_eq!(*order.lock().unwrap(), (0..20).collect::<Vec<_>>());
    assert!(started.elapsed() < 20 * ms(10), "{:?}", started.elapsed());
    nothing_is_left(&cluster, &clients[0], "twenty hand-overs").await;
    assert_eq!(waiting(&cluster), 0);
}

/// A key's very first waiter gets the lock one round trip later than subsequent waiters do.
#[tokio::test(start_paused = true)]
async fn the_first_waiter_is_handed_the_lock() {
    for nodes in [1, 3, 5] {
        let (cluster, [redlock, other]) = start_delayed(nodes).await;
        let holder = redlock.acquire(KEY).await.unwrap();
        let first = waiter(&other, ms(9_000));
        tokio::time::sleep(ms(20)).await;

        let released = Instant::now();
        holder.release().await.unwrap();

        let (guard, granted) = first.await.unwrap().unwrap();
        assert!(granted - released <= ms(5), "{nodes} nodes: {:?}", granted - released);
        guard.release().await.unwrap();
        nothing_is_left(&cluster, &redlock, "a first waiter").await;
    }
}

/// A waiter that times out leaves the queue, and its error names the holder. It does not delay the
/// next waiter.
#[tokio::test(start_paused = true)]
async fn a_timed_out_waiter_leaves_the_queue() {
    let (cluster, [redlock]) = start_delayed(3).await;
    let holder = redlock.acquire(KEY).await.unwrap();
    let patient = waiter(&redlock, ms(9_000));
    let other = cluster.builder().build().await.unwrap();
    let short = waiter(&other, ms(700));

    let started = Instant::now();
    let error = short.await.unwrap().unwrap_err();

    assert!(started.elapsed() < ms(800), "{:?}", started.elapsed());
    assert!(matches!(error, AcquireError::TimedOut { .. }) && error.is_contention(), "{error}");
    assert_eq!(error.holder().map(|holder| holder.chars().count()), Some(17), "{error}");
    tokio::time::sleep(ms(5)).await;
    assert_eq!(waiting(&cluster), 1);
    holder.release().await.unwrap();
    let (guard, _) = patient.await.unwrap().unwrap();
    guard.release().await.unwrap();
    nothing_is_left(&cluster, &redlock, "a wait that ended").await;
}

#[tokio::test(start_paused = true)]
async fn callers_of_one_client_that_take_turns_get_no_hint_about_a_deadlock() {
    let (_cluster, [redlock]) = start_delayed(3).await;
    let (logs, _listening) = LogCapture::start();
    let take_turn = async |_| {
        let guard = redlock.lock(KEY).wait_forever().await.unwrap();
        tokio::time::sleep(ms(3_000)).await;
        guard.release().await.unwrap();
    };

    futures::future::join_all((0..8).map(take_turn)).await;

    assert!(!logs.text().contains("deadlock"), "{}", logs.text());
}

/// If a client waits for a lock that it holds itself, the error says so, and a long wait also logs
/// it. Neither happens for another client.
#[tokio::test(start_paused = true)]
async fn waiting_for_a_lock_held_by_the_same_client_is_reported() {
    let (_cluster, [redlock, other]) = start_delayed(3).await;
    let (logs, _listening) = LogCapture::start();
    let guard = redlock.lock(KEY).await.unwrap();

    let once = redlock.try_acquire(KEY).await.unwrap_err();
    let waited = redlock.lock(KEY).wait(ms(700)).await.unwrap_err();
    let others = other.lock(KEY).wait(ms(11_500)).await.unwrap_err();
    assert!(!logs.text().contains("holds itself"), "{}", logs.text());
    let long = redlock.lock(KEY).wait(ms(11_500)).await.unwrap_err();
    let passed_on = guard.into_parts().await.unwrap();
    let passed = redlock.try_acquire(KEY).await.unwrap_err();

    for own in [once, waited, long] {
        assert!(
            own.is_held_by_this_client() && own.to_string().contains("is held by this client"),
            "{own}"
        );
    }
    for foreign in [others, passed] {
        assert!(!foreign.is_held_by_this_client() && foreign.is_contention(), "{foreign}");
        assert!(foreign.to_string().contains("is held by another"), "{foreign}");
    }
    assert_eq!(logs.text().matches("holds itself").count(), 1, "{}", logs.text());
    redlock.resume(passed_on).await.unwrap().release().await.unwrap();
}

/// If a waiter is dropped at any moment around a hand-over, it passes the lock on. The next one has
/// it within a few round trips.
#[tokio::test(start_paused = true)]
async fn a_waiter_dropped_during_a_hand_over_passes_the_lock_on() {
    for micros in (0..8_000).step_by(250) {
        let (cluster, [redlock, other]) = start_delayed(5).await;
        let holder = redlock.acquire(KEY).await.unwrap();
        let dropped = waiter(&other, ms(9_000));
        tokio::time::sleep(ms(20)).await;
        let next = waiter(&redlock, ms(9_000));
        tokio::time::sleep(ms(20)).await;

        let released = Instant::now();
        drop(holder);
        tokio::time::sleep(Duration::from_micros(micros)).await;
        dropped.abort();
        drop(dropped.await);

        let (guard, granted) = next.await.unwrap().unwrap();
        let took = granted - released;
        assert!(took < ms(60), "dropped after {micros} µs: {took:?}");
        drop(guard);
        nothing_is_left(&cluster, &redlock, &format!("dropped after {micros} µs")).await;
        assert_eq!(waiting(&cluster), 0, "dropped after {micros} µs");
    }
}

/// An ordinary wait, woken by a release, is no reason for a warning.
#[tokio::test(start_paused = true)]
async fn an_ordinary_wait_logs_no_warning() {
    let cluster = cluster_of(3);
    let (logs, _listening) = LogCapture::start();
    let redlock = cluster.builder().build().await.unwrap();
    let holder = redlock.acquire(KEY).await.unwrap();
    let waiting = waiter(&redlock, ms(9_000));
    tokio::time::sleep(ms(50)).await;
    holder.release().await.unwrap();
    waiting.await.unwrap().unwrap().0.release().await.unwrap();
    assert!(!logs.text().contains("WARN"), "{}", logs.text());
}

/// Closing a client ends its waits and takes them out of the queue.
#[tokio::test(start_paused = true)]
async fn closing_removes_waiters_from_the_queue() {
    let (cluster, [redlock, other]) = start_delayed(3).await;
    let holder = redlock.acquire(KEY).await.unwrap();
    let waiters: Vec<_> = (0..5).map(|_| waiter(&other, ms(9_000))).collect();
    tokio::time::sleep(ms(50)).await;
    assert_eq!(waiting(&cluster), 5);

    other.close(ms(1_000)).await;

    for waiter in waiters {
        assert!(matches!(waiter.await.unwrap(), Err(AcquireError::Closed)));
    }
    assert_eq!(waiting(&cluster), 0);
    holder.release().await.unwrap();
}

/// The queue's node is dead, or has come back. In both cases a waiter gets the lock within about a
/// second of its release.
#[tokio::test(start_paused = true)]
async fn a_dead_queue_node_delays_waiters_by_about_a_second() {
    for dead in 0..5 {
        let (cluster, [redlock, other]) = start_delayed(5).await;
        let holder = redlock.acquire(KEY).await.unwrap();
        let waiters = [&other, &redlock].map(|client| {
            let waiting = waiter(client, ms(30_000));
            tokio::spawn(async move { waiting.await.unwrap().unwrap().1 })
        });
        tokio::time::sleep(ms(100)).await;
        cluster.node(dead).crash();
        cluster.node(dead).wipe();
        tokio::time::sleep(ms(50)).await;

        let released = Instant::now();
        drop(holder);
        for waiter in waiters {
            let granted = waiter.await.unwrap();
            assert!(granted - released < ms(1_500), "node {dead}: {:?}", granted - released);
        }
        nothing_is_left(&cluster, &redlock, &format!("node {dead} dead")).await;
    }
}

/// If a server forbids wake-ups, waiters poll, and still get the lock in order.
#[tokio::test(start_paused = true)]
async fn waiters_poll_if_wake_ups_are_forbidden() {
    let cluster = cluster_of(3);
    cluster.nodes().iter().for_each(|node| node.forbid_wake_ups());
    let redlock = cluster.builder().build().await.unwrap();
    let holder = redlock.acquire(KEY).await.unwrap();
    let first = waiter(&redlock, ms(9_000));
    tokio::time::sleep(ms(20)).await;
    let second = waiter(&redlock, ms(9_000));
    tokio::time::sleep(ms(300)).await;
    let asked = || executed(&cluster);
    let before = asked();
    tokio::time::sleep(ms(1_000)).await;
    assert!(
        asked() - before >= 15,
        "the first asks every 50 ms, but both asked {} times",
        asked() - before
    );

    let released = Instant::now();
    drop(holder);
    let (guard, granted) = first.await.unwrap().unwrap();
    assert!(granted - released < ms(100), "{:?}", granted - released);
    let released = Instant::now();
    drop(guard);
    let (_, granted) = second.await.unwrap().unwrap();
    assert!(granted - released < ms(200), "{:?}", granted - released);
}

/// Wake-ups may become forbidden while a client waits. It polls from its next connection on, so the
/// hand-over is as fast as for a client that began to wait afterwards.
#[tokio::test(start_paused = true)]
async fn a_waiter_notices_that_wake_ups_are_forbidden() {
    for moment in 0..10 {
        let (cluster, [redlock, other]) = start_delayed(3).await;
        let holder = other.acquire(KEY).await.unwrap();
        let waiting = waiter(&redlock, ms(60_000));
        tokio::time::sleep(ms(300)).await;
        cluster.nodes().iter().for_each(|node| node.forbid_wake_ups());
        cluster.nodes().iter().for_each(|node| node.crash());
        tokio::time::sleep(ms(5)).await;
        cluster.heal();
        tokio::time::sleep(ms(2_000 + 100 * moment)).await;

        let released = Instant::now();
        drop(holder);

        let (_, granted) = waiting.await.unwrap().unwrap();
        assert!(granted - released < ms(100), "moment {moment}: {:?}", granted - released);
    }
}

/// The waiter's connections end just before the release. It finds the lock by its next poll.
#[tokio::test(start_paused = true)]
async fn a_lost_wake_up_delays_a_waiter_by_about_a_second() {
    let (cluster, [redlock]) = start_delayed(3).await;
    let routes: Vec<_> = cluster.nodes().iter().map(MemoryNode::route).collect();
    let other = Redlock::builder().nodes(&routes).without_restart_delay().build().await.unwrap();
    let holder = redlock.acquire(KEY).await.unwrap();
    let waiting = waiter(&other, ms(9_000));
    tokio::time::sleep(ms(50)).await;

    let released = Instant::now();
    routes.iter().for_each(|route| route.set_link(Link::Reset));
    drop(holder);
    tokio::time::sleep(ms(5)).await;
    routes.iter().for_each(|route| route.set_link(Link::Open));

    let (_, granted) = waiting.await.unwrap().unwrap();
    assert!(granted - released < ms(1_100), "{:?}", granted - released);
}

/// A waiter that is not polled keeps its place and its vote for some hundred milliseconds. It does
/// not keep the lock from the other waiters of its client, even if it is never polled again.
#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_not_polled_does_not_stall_its_client() {
    for (stalled, limit) in [(1, ms(2_000)), (2, ms(3_000))] {
        for released_after in (0..3_000).step_by(60) {
            let (cluster, [redlock, other]) = start_delayed(3).await;
            let holder = other.acquire(KEY).await.unwrap();
            let mut unpolled = Vec::new();
            for _ in 0..stalled {
                let request = redlock.lock(KEY).wait(ms(60_000));
                let mut waits = Box::pin(async move { request.await });
                assert!(tokio::time::timeout(ms(50), &mut waits).await.is_err());
                unpolled.push(waits);
            }
            let waiting = waiter(&redlock, ms(60_000));
            tokio::time::sleep(ms(50 + released_after)).await;

            let released = Instant::now();
            holder.release().await.unwrap();

            let (guard, granted) = waiting.await.unwrap().unwrap();
            let took = granted - released;
            assert!(
                took < limit,
                "{stalled} not polled, released after {released_after} ms: {took:?}"
            );
            guard.release().await.unwrap();
            drop(unpolled);
            nothing_is_left(&cluster, &redlock, "waiters that were not polled").await;
            assert_eq!(self::waiting(&cluster), 0);
        }
    }
}

/// The same holds if that waiter took the lead from one that had read its reply first.
#[tokio::test(start_paused = true)]
async fn an_unpolled_future_that_took_over_queue_polling_does_not_stall_others() {
    let (cluster, [redlock, other]) = start_delayed(3).await;
    let holder = other.acquire(KEY).await.unwrap();
    // From now on the client's acquires enter the queue at once.
    redlock.lock(KEY).wait(ms(20)).await.unwrap_err();
    let request = || Box::pin(redlock.lock(KEY).wait_forever().into_future());
    let (mut unpolled, mut waits) = (request(), request());
    assert!(polled_in_vain(&mut unpolled).await && polled_in_vain(&mut waits).await);
    tokio::time::sleep(ms(10)).await;
    assert_eq!(waiting(&cluster), 2);
    assert!(polled_in_vain(&mut waits).await && polled_in_vain(&mut unpolled).await);
    let waits = tokio::spawn(waits);
    tokio::time::sleep(ms(10)).await;

    holder.release().await.unwrap();

    let guard = tokio::time::timeout(ms(2_000), waits)
        .await
        .expect("another waiter leads")
        .unwrap()
        .unwrap();
    guard.release().await.unwrap();
    drop(unpolled);
    nothing_is_left(&cluster, &redlock, "a leader that was not polled").await;
}

/// A future that is kept and polled again keeps its place. One that is dropped and made again goes
/// to the end.
#[tokio::test(start_paused = true)]
async fn a_future_that_is_polled_again_keeps_its_queue_position() {
    for kept in [true, false] {
        let (_cluster, [redlock, other]) = start_delayed(3).await;
        let holder = other.acquire(KEY).await.unwrap();
        let acquire = || Box::pin(redlock.acquire(KEY));
        let mut first = acquire();
        assert!(tokio::time::timeout(ms(20), &mut first).await.is_err());
        let mut second = waiter(&other, ms(9_000));
        tokio::time::sleep(ms(20)).await;
        for _ in 0..3 {
            if !kept {
                first = acquire();
            }
            assert!(tokio::time::timeout(ms(20), &mut first).await.is_err());
        }

        holder.release().await.unwrap();

        let guard = tokio::select! {
            guard = &mut first => (true, guard.unwrap()),
            guard = &mut second => (false, guard.unwrap().unwrap().0),
        };
        assert_eq!(guard.0, kept);
    }
}

/// If another library holds the lock, waiters poll slowly, and get the lock when it expires at the
/// latest.
#[tokio::test(start_paused = true)]
async fn a_lock_held_by_another_library_is_waited_for() {
    let (cluster, [redlock]) = start_delayed(3).await;
    cluster.nodes().iter().for_each(|node| node.put(KEY, b"foreign", Some(ms(3_000))));
    let waiting = waiter(&redlock, ms(9_000));
    let started = Instant::now();
    tokio::time::sleep(ms(1_000)).await;
    let before = executed(&cluster);
    tokio::time::sleep(ms(1_000)).await;
    let looks = executed(&cluster) - before;
    // Ten polls, and one claim with its undo on each node, in case the key is a stray one.
    assert!((5..=18).contains(&looks), "{looks} looks in a second");

    let (guard, granted) = waiting.await.unwrap().unwrap();
    assert!(granted - started < ms(3_200), "{:?}", granted - started);
    drop(guard);

    tokio::time::sleep(ms(20)).await;
    cluster.nodes().iter().for_each(|node| node.put(KEY, b"foreign", None));
    let waiting = waiter(&redlock, ms(9_000));
    tokio::time::sleep(ms(500)).await;
    let deleted = Instant::now();
    cluster.nodes().iter().for_each(|node| assert!(node.forget(KEY)));
    let (_, granted) = waiting.await.unwrap().unwrap();
    assert!(granted - deleted < ms(150), "{:?}", granted - deleted);
}

#[tokio::test(start_paused = true)]
async fn idle_waiters_share_one_poll_a_second() {
    let (cluster, [redlock, other]) = start_delayed(3).await;
    let _holder = redlock.lock(KEY).without_keep_alive().await.unwrap();
    let waiters: Vec<_> = (0..500).map(|_| waiter(&other, ms(60_000))).collect();
    tokio::time::sleep(ms(1_000)).await;
    assert_eq!(waiting(&cluster), 500);

    let before = executed(&cluster);
    tokio::time::sleep(ms(5_000)).await;
    let looks = executed(&cluster) - before;

    assert!((4..=7).contains(&looks), "{looks} looks in five seconds");
    assert!(other.inspect(KEY).await.unwrap().waiting() == 500);
    drop(waiters);
}

/// A node lacks the holder's key, as after a restart or a contended acquire, and may be the one
/// with the queue. The holder must get it back although others wait, or the next failure of a node
/// would end its lock.
#[tokio::test(start_paused = true)]
async fn waiters_let_the_holder_restore_its_key_and_keep_their_order() {
    for (lacking, round_trip) in (0..3).flat_map(|node| [1, 20, 100].map(|delay| (node, ms(delay))))
    {
        let cluster = MemoryCluster::new(3);
        cluster.nodes().iter().for_each(|node| node.delay(round_trip));
        let clients: [Redlock; 5] = build_clients(|| cluster.builder()).await;
        let mut guard = clients[0].lock(KEY).await.unwrap();
        tokio::time::sleep(round_trip).await;
        assert!(cluster.node(lacking).forget(KEY));
        let mut waiters = Vec::new();
        for client in &clients[1..] {
            waiters.push(waiter(client, ms(120_000)));
            tokio::time::sleep(ms(500)).await;
        }
        tokio::time::sleep(ms(30_000)).await;

        let holders: Vec<_> = cluster.nodes().iter().map(|node| node.holder(KEY)).collect();
        assert!(holders.iter().all(|holder| *holder == holders[0]), "{round_trip:?}: {holders:?}");
        for next in waiters {
            guard.release().await.unwrap();
            let turn = tokio::time::timeout(4 * round_trip, next).await.expect("the next in order");
            guard = turn.unwrap().unwrap().0;
        }
    }
}

/// Another library's release wakes nobody, so the first waiter checks every 100 ms, even if the
/// queue node lacks the key.
#[tokio::test(start_paused = true)]
async fn a_foreign_release_is_noticed_whichever_node_lacks_the_key() {
    for (lacking, hold) in (0..3).flat_map(|node| (1..30).map(move |step| (node, ms(70 * step)))) {
        let cluster = MemoryCluster::new(3);
        let [client]: [Redlock; 1] = build_clients(|| cluster.builder()).await;
        cluster.nodes().iter().for_each(|node| node.put(KEY, b"foreign", Some(ms(2_500))));
        assert!(cluster.node(lacking).forget(KEY));
        let next = waiter(&client, ms(10_000));
        tokio::time::sleep(hold).await;

        for index in (0..3).filter(|index| *index != lacking) {
            assert!(cluster.node(index).forget(KEY));
        }
        let turn = tokio::time::timeout(ms(105), next).await;
        assert!(matches!(turn, Ok(Ok(Ok(_)))), "node {lacking} lacks the key, held for {hold:?}");
    }
}

/// Each waiter is first only briefly, or the link is slow. The key is still back well within one
/// restart delay.
#[tokio::test(start_paused = true)]
async fn the_holder_restores_its_key_while_waiters_come_and_go() {
    for (round_trip, arrivals) in [(1, 100), (20, 500), (100, 2_000), (300, 60_000)] {
        for lacking in 0..3 {
            let cluster = MemoryCluster::new(3);
            cluster.nodes().iter().for_each(|node| node.delay(ms(round_trip)));
            let [holder, other] = build_clients(|| cluster.builder()).await;
            let guard = holder.lock(KEY).await.unwrap();
            tokio::time::sleep(ms(round_trip)).await;
            let owner = cluster.node(lacking).holder(KEY);
            assert!(cluster.node(lacking).forget(KEY));
            let crowd = tokio::spawn(async move {
                loop {
                    drop(waiter(&other, ms(3 * arrivals)));
                    tokio::time::sleep(ms(arrivals)).await;
                }
            });

            tokio::time::sleep(ms(12_000)).await;
            assert_eq!(
                cluster.node(lacking).holder(KEY),
                owner,
                "node {lacking} at {round_trip} ms"
            );
            crowd.abort();
            guard.release().await.unwrap();
        }
    }
}

/// The holder got the lock while all nodes were up. Then one fails, and it may be the one with the
/// queue.
#[tokio::test(start_paused = true)]
async fn a_release_wakes_a_waiter_that_has_failed_over() {
    for failed in 0..3 {
        let (cluster, [holder, other]) = start_delayed(3).await;
        let guard = holder.lock(KEY).await.unwrap();
        let next = waiter(&other, ms(60_000));
        tokio::time::sleep(ms(100)).await;
        cluster.node(failed).crash();
        tokio::time::sleep(ms(5_500)).await;

        guard.release().await.unwrap();
        let turn = tokio::time::timeout(ms(20), next).await;
        assert!(matches!(turn, Ok(Ok(Ok(_)))), "node {failed} is down");
    }
}
