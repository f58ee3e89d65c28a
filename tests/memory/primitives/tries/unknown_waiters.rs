//! A try that has won its quorum still yields to a waiter of which its client knew nothing. A free
//! key does not pay for that.

use super::*;

/// The round trip to a node that is the last to reply, but no further away than the others by much.
const LAST: Duration = ms(3);
const OTHERS: Duration = ms(2);

/// What the trying client did before the lock was handed to a waiter.
#[derive(Clone, Copy, Debug)]
enum Before {
    /// It released the lock itself, and has no reply yet.
    Released,
    /// It handed the lock to an earlier waiter, and later found the queue empty.
    SawWaiters,
}

/// Lets `client` hand the lock to `other`, and then find the queue empty.
async fn see_waiter<G: Guard>(make: Make<G>, client: &Redlock, other: &Redlock) {
    let held = make(client).await.unwrap();
    let waiter = waiting(make(other)).await;
    drop(held);
    drop(waiter.await.unwrap());
    sleep(SECOND).await;
    drop(make(client).await.unwrap());
    sleep(SECOND).await;
}

/// Whether the try takes the lock while a distant waiter is being woken.
async fn try_overtakes<G: Guard>(
    make: Make<G>,
    before: Before,
    round_trips: [Duration; 3],
) -> bool {
    let cluster = MemoryCluster::with_seed(3, 1);
    let (near, _) = client_at(&cluster, round_trips, TTL).await;
    let (other, _) = client_at(&cluster, NEAR, TTL).await;
    let (distant, _) = client_at(&cluster, [ms(100); 3], TTL).await;
    if let Before::SawWaiters = before {
        see_waiter(make, &near, &other).await;
    }
    let held = make(if let Before::Released = before { &near } else { &other }).await.unwrap();
    let waiter = tokio::spawn(make(&distant).into_future());
    sleep(ms(400)).await;
    drop(held);

    let overtook = match make(&near).without_waiting().await {
        Ok(_) => true,
        Err(error) if error.is_contention() => false,
        Err(error) => panic!("{error}"),
    };

    let (granted, took) = timed(waiter).await;
    assert!(granted.unwrap().is_ok() && took <= SECOND, "{took:?}");
    overtook
}

async fn assert_yields<G: Guard>(make: Make<G>, before: Before) {
    for last in 0..3 {
        assert!(
            !try_overtakes(make, before, except(last, LAST, OTHERS)).await,
            "node {last} replies last"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_right_behind_its_own_release_yields() {
    assert_yields(|client| client.lock("k"), Before::Released).await;
    assert_yields(|client| client.lock("k").fenced(), Before::Released).await;
    assert_yields(|client| client.lock_all(["k", "l"]), Before::Released).await;
    assert_yields(|client| client.semaphore("k", 1).acquire(), Before::Released).await;
    assert_yields(|client| client.rw_lock("k").write(), Before::Released).await;
}

#[tokio::test(start_paused = true)]
async fn a_try_for_a_key_that_has_recently_had_waiters_yields() {
    assert_yields(|client| client.lock("k"), Before::SawWaiters).await;
    assert_yields(|client| client.lock_all(["k", "l"]), Before::SawWaiters).await;
    assert_yields(|client| client.semaphore("k", 1).acquire(), Before::SawWaiters).await;
    assert_yields(|client| client.rw_lock("k").write(), Before::SawWaiters).await;
}

/// None of the queue node's replies arrives before the try has its quorum.
async fn assert_awaits_a_stalled_queue_node<G: Guard>(make: Make<G>) {
    for stalled in 0..3 {
        let cluster = MemoryCluster::with_seed(3, 1);
        let (near, routes) = client_at(&cluster, [OTHERS; 3], TTL).await;
        let (distant, _) = client_at(&cluster, [ms(100); 3], TTL).await;
        let held = make(&near).await.unwrap();
        let waiter = tokio::spawn(make(&distant).into_future());
        sleep(ms(400)).await;
        routes[stalled].set_distance(2 * OTHERS);
        held.release().await.unwrap();

        let tried = make(&near).without_waiting().await;

        assert!(tried.is_err_and(|error| error.is_contention()), "node {stalled}");
        assert!(waiter.await.unwrap().is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn a_try_awaits_the_reply_to_its_own_release_if_the_queue_node_stalls() {
    assert_awaits_a_stalled_queue_node(|client| client.lock("k")).await;
    assert_awaits_a_stalled_queue_node(|client| client.semaphore("k", 1).acquire()).await;
}

/// The time and the commands of 20 tries for a free key, each right behind the last one's release.
async fn cost_of_a_loop<G: Guard>(make: Make<G>, round_trips: [Duration; 3]) -> (Duration, u64) {
    let cluster = MemoryCluster::with_seed(3, 1);
    let (redlock, _) = client_at(&cluster, round_trips, TTL).await;
    sleep(ms(100)).await;
    let executed = || cluster.nodes().iter().map(MemoryNode::executed).sum::<u64>();
    let (began, before) = (Instant::now(), executed());
    for _ in 0..20 {
        drop(make(&redlock).without_waiting().await.unwrap());
    }
    let took = began.elapsed();
    sleep(ms(100)).await;
    (took, executed() - before)
}

#[tokio::test(start_paused = true)]
async fn a_loop_of_tries_for_a_free_key_awaits_only_a_quorum() {
    for (node, slower) in
        (0..3).flat_map(|node| [OTHERS, ms(10), ms(40)].map(|slower| (node, slower)))
    {
        let round_trips = except(node, slower, OTHERS);
        let expected = (20 * OTHERS, 20 * 2 * 3);
        let lock = cost_of_a_loop(|client| client.lock("k"), round_trips).await;
        let permit = cost_of_a_loop(|client| client.semaphore("k", 2).acquire(), round_trips).await;
        assert_eq!([lock, permit], [expected; 2], "node {node} at {slower:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_node_that_has_just_hung_delays_a_loop_of_tries_only_once() {
    for node in 0..3 {
        let cluster = MemoryCluster::with_seed(3, 1);
        let (redlock, _) = client_at(&cluster, [OTHERS; 3], TTL).await;
        cluster.node(node).hang();
        let mut delay = Duration::ZERO;
        for _ in 0..500 {
            let (guard, took) = timed(redlock.try_acquire("k")).await;
            assert!(guard.is_ok() && took <= ms(25), "node {node}: {guard:?} after {took:?}");
            delay += took - OTHERS;
        }
        assert!(delay <= ms(25), "node {node}: {delay:?}");
    }
}

/// The times of a try beside a key on each node in turn, such as that of a client that was killed
/// during its attempt.
async fn times_beside_a_leftover(has_seen_waiter: bool) -> Vec<Duration> {
    let mut times = Vec::new();
    for node in 0..3 {
        let cluster = MemoryCluster::with_seed(3, 1);
        let (redlock, _) = client_at(&cluster, [RTT; 3], TTL).await;
        let (other, _) = client_at(&cluster, NEAR, TTL).await;
        if has_seen_waiter {
            see_waiter(|client| client.lock("k"), &redlock, &other).await;
        }
        let _leftover = other.try_acquire("k").await.unwrap();
        for other in (0..3).filter(|other| *other != node) {
            cluster.node(other).forget("k");
        }

        let (guard, took) = timed(redlock.try_acquire("k")).await;

        assert!(guard.unwrap().is_valid());
        times.push(took);
    }
    times.sort();
    times
}

#[tokio::test(start_paused = true)]
async fn a_key_on_the_queue_node_costs_a_try_a_round_trip_only_after_recent_waiters() {
    assert_eq!(times_beside_a_leftover(false).await, [RTT; 3]);
    assert_eq!(times_beside_a_leftover(true).await, [RTT, RTT, 2 * RTT]);
}
