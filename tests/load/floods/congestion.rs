//! Nodes that are slow, because of the load or for another reason.

use std::sync::{Arc, Mutex};

use futures::FutureExt;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::traffic::{cycle, job, offer, scatter, work};
use super::*;

/// What 200 calls a second get if, after 2 s, each node's delay changes every 200 ms to that for a random number.
async fn served_with_delays(clients: usize, seconds: u32, delay: impl Fn(u64) -> Duration) -> Vec<u32> {
    let (cluster, redlocks) = nodes(clients, ms(1), Duration::ZERO).await;
    let load = offer(200, seconds, |key| {
        cycle(redlocks[scatter(key) % clients].lock(format!("k{key}")), 3 * SECOND)
    });
    let network = async {
        sleep(2 * SECOND).await;
        for step in 0..5 * (seconds as usize - 2) {
            for (index, node) in cluster.nodes().iter().enumerate() {
                node.delay(delay(scatter(3 * step + index) as u64));
            }
            sleep(ms(200)).await;
        }
    };
    tokio::join!(load, network).0
}

fn mean(served: &[u32]) -> u32 {
    served.iter().sum::<u32>() / served.len() as u32
}

#[tokio::test(start_paused = true)]
async fn nodes_that_become_distant_keep_their_rate() {
    for (clients, delay) in [(1, 180), (1, 800), (10, 500)] {
        let served = served_with_delays(clients, 14, |_| ms(delay)).await;
        assert!(mean(&served[4..7]) >= 120 && mean(&served[9..]) >= 195, "{served:?} at {delay} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn jitter_does_not_cost_the_rate() {
    for (clients, least, range) in [(1, 0, 300), (1, 200, 300), (10, 0, 500)] {
        let served = served_with_delays(clients, 14, |random| ms(least + random % range)).await;
        assert!(mean(&served[3..]) >= 180, "{served:?} at {least} ms and up to {range} more");
    }
}

#[tokio::test(start_paused = true)]
async fn the_rate_returns_even_at_a_distance_of_over_a_second() {
    let served = served_with_delays(1, 40, |_| ms(1_200)).await;
    assert!(mean(&served[35..]) >= 195, "{served:?}");
}

/// Its proven rate is then close to the capacity, or far above it.
#[tokio::test(start_paused = true)]
async fn a_busy_fleet_survives_more_load_and_less_capacity() {
    for (rate, spacing) in [(1_000, 1), (450, 2), (450, 5)] {
        let (cluster, clients) = nodes(20, ms(1), ms(1)).await;
        let held = clients[0].lock("held").keep_alive().await.unwrap();
        let call = |name, key| cycle(clients[scatter(key) % 20].lock(format!("{name}{key}")), ms(500));
        offer(450, 3, |key| call('a', key)).await;

        cluster.nodes().iter().for_each(|node| node.space_requests(ms(spacing)));
        let served = offer(rate, 14, |key| call('b', key)).await;
        let capacity = 500 / spacing as u32;
        assert!(held.is_valid() && mean(&served[6..]) >= capacity * 8 / 10, "{served:?} of {capacity}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_weak_node_builds_no_backlog_and_can_replace_a_failed_one() {
    let (cluster, clients) = nodes(1, ms(1), Duration::ZERO).await;
    cluster.node(0).space_requests(ms(3));
    let load = offer(500, 20, |key| cycle(clients[0].lock(format!("k{key}")), SECOND));
    let holder = async {
        let mut held = Vec::new();
        for key in 0..10 {
            sleep(ms(800)).await;
            held.push(clients[0].lock(format!("held{key}")).keep_alive().await.unwrap());
        }
        cluster.node(1).crash();
        held
    };
    let (served, held) = tokio::join!(load, holder);
    assert!(held.iter().all(|guard| guard.is_valid()));
    assert!(mean(&served[1..8]) >= 495 && mean(&served[10..]) >= 130, "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn jobs_build_no_backlog_on_a_weak_node() {
    let (cluster, clients) = nodes(1, ms(1), Duration::ZERO).await;
    cluster.node(0).space_requests(ms(3));
    let served = offer(100, 6, |key| job(clients[0].lock(format!("k{key}")))).await;
    assert!(mean(&served[2..]) >= 90, "{served:?}");

    cluster.node(1).crash();
    let (guard, took) = timed(clients[0].acquire("other")).await;
    assert!(guard.is_ok() && took < 2 * SECOND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn requests_that_waited_for_silent_nodes_do_not_return_all_at_once() {
    let (cluster, clients) = nodes(1, ms(1), ms(1)).await;
    let stall = async {
        sleep(2 * SECOND).await;
        cluster.nodes().iter().for_each(|node| node.hang());
        sleep(ms(1_500)).await;
        cluster.heal();
        cluster.nodes().iter().for_each(|node| node.space_requests(ms(1)));
    };
    let load = offer(1_500, 7, |key| cycle(clients[0].lock(format!("k{key}")), TTL));
    let (served, ()) = tokio::join!(load, stall);
    assert!(served[4..].iter().all(|count| *count >= 450), "{served:?} of 500");
}

#[tokio::test(start_paused = true)]
async fn the_polls_for_many_keys_leave_room_for_renewals() {
    let (cluster, clients) = nodes(1, ms(1), Duration::ZERO).await;
    let held = clients[0].lock("held").keep_alive().await.unwrap();
    let mut waiters = JoinSet::new();
    for key in 0..900 {
        cluster.nodes().iter().for_each(|node| node.put(format!("k{key}"), &[b'A'; 32], Some(100 * TTL)));
        waiters.spawn(clients[0].lock(format!("k{key}")).wait(100 * TTL).into_future());
        sleep(ms(1)).await;
    }

    cluster.nodes().iter().for_each(|node| node.space_requests(ms(10)));
    sleep(2 * TTL).await;
    assert!(held.is_valid() && waiters.try_join_next().is_none());
}

#[tokio::test(start_paused = true)]
async fn patient_waiters_do_not_saturate_their_queue_node() {
    let (_cluster, clients) = nodes(10, ms(1), ms(3)).await;
    let held = clients[0].lock("held").ttl(2 * SECOND).keep_alive().await.unwrap();
    let hot = offer(900, 8, |call| work(clients[scatter(call) % 10].lock("k"), 100 * TTL));
    let others = offer(10, 8, |key| cycle(clients[key % 10].lock(format!("k{key}")), ms(500)));
    let (hot, others) = tokio::join!(hot, others);
    assert!(held.is_valid() && mean(&hot[3..]) >= 30 && mean(&others[3..]) >= 9, "{hot:?} and {others:?}");
}

/// A client that holds the key "k" on nodes that have just become slow.
async fn slowed_holder() -> (MemoryCluster, Redlock, redquorum::LockGuard) {
    let (cluster, mut clients) = nodes(1, ms(1), Duration::ZERO).await;
    let held = clients[0].lock("k").keep_alive().await.unwrap();
    sleep(ms(10)).await;
    cluster.nodes().iter().for_each(|node| node.delay(ms(40)));
    (cluster, clients.remove(0), held)
}

fn queued(cluster: &MemoryCluster) -> usize {
    cluster.nodes().iter().map(|node| node.waiting("k")).sum()
}

#[tokio::test(start_paused = true)]
async fn deferred_waiters_keep_their_order_and_all_enter_once_the_node_is_quick() {
    let (cluster, redlock, held) = slowed_holder().await;
    let (order, mut waiters) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    for number in 0..200 {
        let order = order.clone();
        let request = redlock.lock("k").into_future();
        waiters.spawn(request.map(move |guard| order.lock().unwrap().push(guard.map(|_| number).ok())));
        sleep(ms(if number == 0 { 200 } else { 1 })).await;
    }
    assert_eq!(queued(&cluster), 4);

    drop(held);
    sleep(ms(500)).await;
    let served = order.lock().unwrap().len();
    assert!(served >= 10 && queued(&cluster) <= 5, "{served} served, {} queued", queued(&cluster));

    cluster.nodes().iter().for_each(|node| node.delay(ms(20)));
    sleep(ms(1_400)).await;
    assert!(queued(&cluster) > 100, "{}", queued(&cluster));
    waiters.join_all().await;
    assert_eq!(*order.lock().unwrap(), (0..200).map(Some).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn waiters_that_are_no_longer_polled_do_not_block_a_deferred_one() {
    let (cluster, redlock, held) = slowed_holder().await;
    let mut unpolled = Vec::new();
    for _ in 0..4 {
        let mut request = Box::pin(redlock.lock("k").into_future());
        assert!(timeout(ms(200), &mut request).await.is_err());
        unpolled.push(request);
    }
    let deferred = tokio::spawn(cycle(redlock.lock("k"), 5 * SECOND));
    sleep(ms(200)).await;
    assert_eq!(queued(&cluster), 4);

    drop(held);
    assert!(deferred.await.unwrap());
}
