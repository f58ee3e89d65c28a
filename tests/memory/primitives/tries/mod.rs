//! A single attempt is true first, fair second, and quick third.

mod unknown_waiters;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use redquorum::testing::MemoryNode;
use redquorum::testing::hooks::Link;

use super::*;

const NEAR: [Duration; 3] = [Duration::ZERO; 3];

/// How long a key is reserved for a waiter, on near nodes.
const RESERVATION: Duration = ms(500);

/// A client with these round trips to the three nodes, and its routes.
async fn client_at(
    cluster: &MemoryCluster,
    round_trips: [Duration; 3],
    ttl: Duration,
) -> (Redlock, Vec<MemoryNode>) {
    let routes: Vec<_> = cluster.nodes().iter().map(MemoryNode::route).collect();
    routes
        .iter()
        .zip(round_trips)
        .for_each(|(route, round_trip)| route.set_distance(round_trip / 2));
    let redlock =
        Redlock::builder().nodes(&routes).ttl(ttl).without_restart_delay().build().await.unwrap();
    redlock.inspect("first").await.unwrap();
    (redlock, routes)
}

/// Round trips of `others`, except to one node.
fn except(node: usize, round_trip: Duration, others: Duration) -> [Duration; 3] {
    std::array::from_fn(|index| if index == node { round_trip } else { others })
}

/// Queues waiters behind a near client, which then releases the lock and asks for it in a loop,
/// each time for `wait`. Returns how often the near client got the lock before all waiters had it.
async fn overtakes<G: Guard>(
    make: Make<G>,
    waiters: usize,
    round_trips: [Duration; 3],
    ttl: Duration,
    wait: Duration,
) -> usize {
    let cluster = MemoryCluster::new(3);
    let (near, _) = client_at(&cluster, NEAR, TTL).await;
    // Of two permits, this one expires first.
    let _other_permit = near.try_acquire("k:slot:1").await.unwrap();
    let held = make(&near).await.unwrap();
    let served = Arc::new(AtomicUsize::new(0));
    for _ in 0..waiters {
        let (waiter, _) = client_at(&cluster, round_trips, ttl).await;
        let served = served.clone();
        tokio::spawn(async move {
            let guard = make(&waiter).wait_forever().await.unwrap();
            served.fetch_add(1, Ordering::Relaxed);
            guard.release().await.unwrap();
        });
    }
    sleep(SECOND).await;
    held.release().await.unwrap();

    let mut overtakes = 0;
    while served.load(Ordering::Relaxed) < waiters && overtakes < 50 {
        sleep(ms(1)).await;
        if let Ok(guard) = make(&near).wait(wait).await {
            overtakes += usize::from(served.load(Ordering::Relaxed) < waiters);
            sleep(ms(20)).await;
            guard.release().await.unwrap();
        }
    }
    overtakes
}

#[tokio::test(start_paused = true)]
async fn a_loop_of_tries_overtakes_no_distant_waiter() {
    for round_trip in [ms(100), ms(200), ms(400)] {
        for wait in [Duration::ZERO, ms(1), ms(30)] {
            let count = overtakes(|client| client.lock("k"), 2, [round_trip; 3], TTL, wait).await;
            assert_eq!(count, 0, "at {round_trip:?}, with a wait of {wait:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_of_tries_overtakes_no_waiter_with_another_ttl() {
    for node in 0..3 {
        let round_trips = except(node, Duration::ZERO, ms(40));
        assert_eq!(
            overtakes(|client| client.lock("k"), 1, round_trips, 3 * TTL, Duration::ZERO).await,
            0
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_of_tries_overtakes_no_waiter_for_a_permit() {
    for node in 0..3 {
        let round_trips = except(node, Duration::ZERO, ms(40));
        assert_eq!(
            overtakes(
                |client| client.semaphore("k", 2).acquire(),
                1,
                round_trips,
                TTL,
                Duration::ZERO
            )
            .await,
            0
        );
    }
}

/// A release returns at a quorum, so the queue node still has the key when the other client tries.
#[tokio::test(start_paused = true)]
async fn clients_that_take_turns_are_not_refused_by_a_late_release() {
    for node in 0..3 {
        let cluster = MemoryCluster::new(3);
        let (near, _) = client_at(&cluster, NEAR, TTL).await;
        let (slower, _) = client_at(&cluster, except(node, ms(40), Duration::ZERO), TTL).await;
        for turn in 0..30 {
            for client in [&slower, &near] {
                let tried = client.try_acquire("k").await;
                let guard =
                    tried.unwrap_or_else(|error| panic!("turn {turn}, node {node}: {error}"));
                sleep(ms(30)).await;
                guard.release().await.unwrap();
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiters_key_that_its_release_missed_delays_a_try_by_one_reservation() {
    for wait in [Duration::ZERO, ms(1), ms(300)] {
        let cluster = MemoryCluster::new(3);
        let (redlock, _) = client_at(&cluster, [RTT; 3], TTL).await;
        let (other, routes) = client_at(&cluster, [RTT; 3], TTL).await;
        let held = redlock.try_acquire("k").await.unwrap();
        let waiter = waiting(other.lock("k")).await;
        let queue_node = routes.iter().find(|route| route.waiting("k") == 1).unwrap();
        drop(held);
        let guard = waiter.await.unwrap();
        queue_node.set_link(Link::Reset);
        guard.release().await.unwrap();

        let (granted, took) = timed(redlock.lock("k").wait(wait)).await;

        assert!(granted.is_ok(), "a wait of {wait:?}: {granted:?}");
        assert!(took <= RESERVATION + 2 * RTT, "a wait of {wait:?}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_came_from_the_queue_refuses_promptly_on_a_bare_quorum() {
    for (node, wait) in (0..3).flat_map(|node| [(node, Duration::ZERO), (node, ms(1))]) {
        let (cluster, clients) = nodes(2, RTT, Duration::ZERO).await;
        let held = clients[0].try_acquire("k").await.unwrap();
        let waiter = waiting(clients[1].lock("k")).await;
        drop(held);
        let _guard = waiter.await.unwrap();
        sleep(SECOND).await;
        cluster.node(node).forget("k");

        let (refused, took) = timed(clients[0].lock("k").wait(wait)).await;

        assert!(
            refused.unwrap_err().is_contention() && took <= 5 * RTT,
            "node {node}, {wait:?}: {took:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_takes_one_round_trip_although_the_queue_node_is_down() {
    // Each key has its own ranking of the nodes.
    for key in 0..30 {
        let (cluster, clients) = nodes(2, RTT, Duration::ZERO).await;
        let _held = clients[1].try_acquire([key]).await.unwrap();
        // This tells the client of a queue.
        clients[0].lock([key]).wait(SECOND).await.unwrap_err();
        cluster.node(0).crash();
        sleep(SECOND).await;

        let (refused, took) = timed(clients[0].try_acquire([key])).await;

        assert!(refused.unwrap_err().is_contention() && took == RTT, "key {key}: {took:?}");
    }
}

/// Waiting requests ask for all keys at once, so one that has lost the first key has the
/// second until its undo arrives.
#[tokio::test(start_paused = true)]
async fn the_winner_of_the_first_key_outlasts_a_losers_hold_on_the_second() {
    let (_cluster, [redlock, loser]) = start().await;
    let second = loser.try_acquire("b").await.unwrap();
    let tried = tokio::spawn(redlock.lock_all(["a", "b"]).without_waiting().into_future());
    sleep(2 * RTT).await;
    drop(second);

    assert!(tried.await.unwrap().unwrap().is_valid());
}

#[tokio::test(start_paused = true)]
async fn a_try_for_several_keys_asks_only_once_more_for_a_later_key_that_is_held() {
    // For the second key: the first key, two attempts, and the release of the first key. A pause
    // would show on near nodes.
    for (held, round_trips) in [("a", 1), ("b", 4)] {
        let (_cluster, clients) = nodes(2, ms(1), Duration::ZERO).await;
        let _held = clients[1].try_acquire(held).await.unwrap();

        let (refused, took) = timed(clients[0].lock_all(["a", "b"]).without_waiting()).await;

        assert!(
            refused.unwrap_err().is_contention() && took == round_trips * ms(1),
            "{held}: {took:?}"
        );
    }
}

/// An offer leaves its slot's key free, and a release of the other slot finds nobody in the queue.
#[tokio::test(start_paused = true)]
async fn a_loop_of_tries_for_a_spare_permit_leaves_a_waiter_its_slot() {
    let cluster = MemoryCluster::with_seed(3, 1);
    let (near, _) = client_at(&cluster, NEAR, TTL).await;
    let (distant, _) = client_at(&cluster, [ms(200); 3], TTL).await;
    let permits = near.semaphore("k", 2);
    let (offered, spare) = (permits.acquire().await.unwrap(), permits.acquire().await.unwrap());
    let waiter = tokio::spawn(distant.semaphore("k", 2).acquire().into_future());
    sleep(SECOND).await;
    let spare_slot = spare.slot();
    offered.release().await.unwrap();
    spare.release().await.unwrap();

    for _ in 0..30 {
        sleep(ms(5)).await;
        let permit = permits.try_acquire().await.unwrap();
        assert_eq!(permit.slot(), spare_slot);
        permit.release().await.unwrap();
    }

    assert_ne!(waiter.await.unwrap().unwrap().slot(), spare_slot);
}

/// A newcomer knows of no queue, and takes the lock for `hold` just after it was handed to a
/// distant waiter. Returns how often the newcomer's loop of tries then got the lock again before
/// the waiter.
async fn repeated_overtakes<W: Guard, T: Guard>(
    wait: Make<W>,
    take: Make<T>,
    round_trip: Duration,
    hold: Duration,
) -> usize {
    let cluster = MemoryCluster::with_seed(3, 1);
    let (holder, _) = client_at(&cluster, NEAR, TTL).await;
    let (newcomer, _) = client_at(&cluster, NEAR, TTL).await;
    let (distant, _) = client_at(&cluster, [round_trip; 3], TTL).await;
    let held = take(&holder).await.unwrap();
    let waiter = tokio::spawn(wait(&distant).into_future());
    sleep(ms(1_700)).await;
    held.release().await.unwrap();
    sleep(ms(5)).await;
    let first = take(&newcomer).without_waiting().await.unwrap();
    sleep(hold).await;
    first.release().await.unwrap();

    let mut overtakes = 0;
    while !waiter.is_finished() {
        sleep(ms(1)).await;
        if let Ok(guard) = take(&newcomer).without_waiting().await {
            overtakes += 1;
            sleep(ms(20)).await;
            guard.release().await.unwrap();
        }
    }
    waiter.await.unwrap().unwrap();
    overtakes
}

/// The holds end at each step of the waiter's claim: before it, during its retries, and after it
/// has failed.
async fn assert_one_overtake<W: Guard, T: Guard>(wait: Make<W>, take: Make<T>) {
    let mut failures = Vec::new();
    for round_trip in [ms(100), ms(200)] {
        for hold in (1..16).map(|step| step * round_trip * 9 / 20) {
            let count = repeated_overtakes(wait, take, round_trip, hold).await;
            failures
                .extend((count > 0).then(|| format!("{count} at {round_trip:?} after {hold:?}")));
        }
    }
    assert!(failures.is_empty(), "{failures:?}");
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_overtakes_a_waiter_for_a_lock_only_once() {
    assert_one_overtake(|client| client.lock("k"), |client| client.lock("k")).await;
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_overtakes_a_waiter_for_a_permit_only_once() {
    let permit: Make<_> = |client| client.semaphore("k", 1).acquire();
    assert_one_overtake(permit, permit).await;
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_overtakes_a_waiting_reader_only_once() {
    assert_one_overtake(|client| client.rw_lock("k").read(), |client| client.rw_lock("k").write())
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_overtakes_a_waiting_writer_only_once() {
    assert_one_overtake(|client| client.rw_lock("k").write(), |client| client.rw_lock("k").write())
        .await;
}

/// Each newcomer takes the offered slot, and its release renews the offer.
#[tokio::test(start_paused = true)]
async fn newcomers_do_not_keep_a_hung_waiters_offer_alive() {
    let cluster = MemoryCluster::with_seed(3, 1);
    let permit: Make<_> = |client| client.semaphore("k", 1).acquire();
    let (holder, _) = client_at(&cluster, NEAR, TTL).await;
    let (hung, routes) = client_at(&cluster, NEAR, TTL).await;
    let (next, _) = client_at(&cluster, NEAR, TTL).await;
    let held = permit(&holder).await.unwrap();
    let _first = waiting(permit(&hung)).await;
    let second = waiting(permit(&next)).await;
    routes.iter().for_each(|route| route.set_distance(TTL));
    held.release().await.unwrap();

    let mut newcomers = 0;
    while !second.is_finished() && newcomers < 50 {
        let (newcomer, _) = client_at(&cluster, NEAR, TTL).await;
        drop(permit(&newcomer).without_waiting().await);
        newcomers += 1;
        sleep(ms(200)).await;
    }

    assert!((3..=20).contains(&newcomers), "{newcomers}");
}

/// The lock is handed to the distant waiter 100 ms before the other wait ends. Some of these waits
/// poll in between.
#[tokio::test(start_paused = true)]
async fn a_long_wait_does_not_end_by_overtaking_a_claim() {
    for wait in (600..2_400).step_by(50).map(ms) {
        let cluster = MemoryCluster::with_seed(3, 1);
        let (holder, _) = client_at(&cluster, NEAR, TTL).await;
        let (near, _) = client_at(&cluster, NEAR, TTL).await;
        let (distant, _) = client_at(&cluster, [ms(200); 3], TTL).await;
        let held = holder.try_acquire("k").await.unwrap();
        let first = tokio::spawn(distant.lock("k").into_future());
        sleep(SECOND).await;
        let second = tokio::spawn(near.lock("k").wait(wait).into_future());
        sleep(wait - ms(100)).await;
        held.release().await.unwrap();

        assert!(
            second.await.unwrap().is_err_and(|error| error.is_contention()),
            "a wait of {wait:?}"
        );
        assert!(first.await.unwrap().is_ok());
    }
}

/// A third client holds the lock, so only its refusals can show the queue to the client that tries.
async fn assert_refusals_reveal_the_queue<W: Guard, T: Guard>(wait: Make<W>, take: Make<T>) {
    let cluster = MemoryCluster::with_seed(3, 1);
    let (holder, _) = client_at(&cluster, NEAR, TTL).await;
    let (near, _) = client_at(&cluster, NEAR, TTL).await;
    let (distant, _) = client_at(&cluster, [ms(100); 3], TTL).await;
    let held = take(&holder).await.unwrap();
    let waiter = tokio::spawn(wait(&distant).into_future());
    sleep(SECOND).await;
    assert!(take(&near).without_waiting().await.is_err());
    sleep(ms(5)).await;
    held.release().await.unwrap();
    sleep(ms(5)).await;

    assert!(take(&near).without_waiting().await.is_err_and(|error| error.is_contention()));
    assert!(waiter.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_refused_try_learns_of_waiters_for_a_lock() {
    assert_refusals_reveal_the_queue(|client| client.lock("k"), |client| client.lock("k")).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_try_learns_of_waiters_for_a_permit() {
    let permit: Make<_> = |client| client.semaphore("k", 1).acquire();
    assert_refusals_reveal_the_queue(permit, permit).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_try_learns_of_waiting_readers() {
    assert_refusals_reveal_the_queue(
        |client| client.rw_lock("k").read(),
        |client| client.rw_lock("k").write(),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_without_waiters_does_not_slow_the_next_try() {
    let (_cluster, [redlock, holder]) = start().await;
    let held = holder.try_acquire("k").await.unwrap();
    redlock.try_acquire("k").await.unwrap_err();
    held.release().await.unwrap();
    sleep(SECOND).await;

    let (granted, took) = timed(redlock.try_acquire("k")).await;

    assert!(granted.is_ok() && took == RTT, "{took:?}");
}
