//! Nodes that are slow, because of the load or for another reason.

use std::sync::{Arc, Mutex};

use futures::FutureExt;
use tokio::task::JoinSet;

use super::traffic::{SUPPORTED_SPACING, cycle, job, offer, scatter, work};
use super::*;

/// What 200 calls a second get if, after 2 s, each node's delay changes every 200 ms to that for a
/// random number.
async fn served_with_delays(
    clients: usize,
    seconds: u32,
    delay: impl Fn(u64) -> Duration,
) -> Vec<u32> {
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
        assert!(
            mean(&served[4..7]) >= 120 && mean(&served[9..]) >= 195,
            "{served:?} at {delay} ms"
        );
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

/// Its usual load is then close to the capacity, or far above it.
#[tokio::test(start_paused = true)]
async fn a_busy_fleet_survives_more_load_and_less_capacity() {
    for (earlier_rate, rate) in [(1_800, 4_000), (3_600, 3_600), (9_000, 9_000)] {
        let (cluster, clients) = nodes(20, ms(1), Duration::ZERO).await;
        let held = clients[0].lock("held").await.unwrap();
        let call =
            |name, key| cycle(clients[scatter(key) % 20].lock(format!("{name}{key}")), ms(500));
        offer(earlier_rate, 3, |key| call('a', key)).await;

        cluster.nodes().iter().for_each(|node| node.space_requests(SUPPORTED_SPACING));
        let served = offer(rate, 14, |key| call('b', key)).await;
        assert!(held.is_valid() && mean(&served[6..]) >= 1_600, "{served:?} after {earlier_rate}");
    }
}

/// No client has more attempts in flight than its minimum. Such nodes are far weaker than the
/// supported ones.
#[tokio::test(start_paused = true)]
async fn a_fleet_on_very_weak_nodes_reports_its_losses_and_recovers() {
    let (cluster, clients) = nodes(20, ms(1), ms(5)).await;
    let held = clients[0].lock("held").ttl(2 * SECOND).await.unwrap();
    let call = |name, key| cycle(clients[scatter(key) % 20].lock(format!("{name}{key}")), ms(500));
    let watch = async {
        while held.is_valid() {
            assert!(
                cluster.nodes().iter().filter(|node| node.holder("held").is_some()).count() >= 2
            );
            sleep(ms(10)).await;
        }
        std::future::pending().await
    };
    let load = async {
        offer(450, 20, |key| call('a', key)).await;
        offer(50, 20, |key| call('b', key)).await
    };

    let served: Vec<u32> =
        tokio::select! { biased; served = load => served, never = watch => never };

    assert!(mean(&served[15..]) >= 49, "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn a_weak_node_builds_no_backlog_and_can_replace_a_failed_one() {
    let (cluster, clients) = nodes(1, ms(1), Duration::ZERO).await;
    cluster.node(0).space_requests(SUPPORTED_SPACING);
    let load = offer(6_000, 20, |key| cycle(clients[0].lock(format!("k{key}")), SECOND));
    let holder = async {
        let mut held = Vec::new();
        for key in 0..10 {
            sleep(ms(800)).await;
            held.push(clients[0].lock(format!("held{key}")).await.unwrap());
        }
        cluster.node(1).crash();
        held
    };
    let (served, held) = tokio::join!(load, holder);
    assert!(held.iter().all(|guard| guard.is_valid()));
    assert!(mean(&served[1..8]) >= 5_940 && mean(&served[10..]) >= 1_600, "{served:?}");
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
    let held = clients[0].lock("held").await.unwrap();
    let mut waiters = JoinSet::new();
    for key in 0..900 {
        cluster
            .nodes()
            .iter()
            .for_each(|node| node.put(format!("k{key}"), &[b'A'; 32], Some(100 * TTL)));
        waiters.spawn(clients[0].lock(format!("k{key}")).wait(100 * TTL).into_future());
        sleep(ms(1)).await;
    }

    cluster.nodes().iter().for_each(|node| node.space_requests(ms(10)));
    sleep(2 * TTL).await;
    assert!(held.is_valid() && waiters.try_join_next().is_none());
}

#[tokio::test(start_paused = true)]
async fn patient_waiters_do_not_saturate_their_queue_node() {
    let (_cluster, clients) = nodes(10, ms(1), SUPPORTED_SPACING).await;
    let held = clients[0].lock("held").ttl(2 * SECOND).await.unwrap();
    let hot = offer(3_000, 8, |call| work(clients[scatter(call) % 10].lock("k"), 100 * TTL));
    let others = offer(10, 8, |key| cycle(clients[key % 10].lock(format!("k{key}")), ms(500)));
    let (hot, others) = tokio::join!(hot, others);
    assert!(
        held.is_valid() && mean(&hot[3..]) >= 30 && mean(&others[3..]) >= 9,
        "{hot:?} and {others:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn waiters_keep_their_order_and_are_counted_after_the_nodes_have_moved_away() {
    let (cluster, clients) = nodes(3, ms(1), Duration::ZERO).await;
    let held = clients[0].lock("k").await.unwrap();
    for client in &clients {
        client.inspect("k").await.unwrap();
    }
    cluster.nodes().iter().for_each(|node| node.delay(ms(31)));
    let (order, mut waiters) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    for number in 0..200 {
        let order = order.clone();
        let request = clients[scatter(number) % 10 / 4].lock("k").into_future();
        waiters.spawn(
            request.map(move |guard| order.lock().unwrap().push(guard.map(|_| number).ok())),
        );
        sleep(ms(70)).await;
    }
    assert_eq!(clients[0].inspect("k").await.unwrap().waiting(), 200);

    drop(held);
    waiters.join_all().await;
    assert_eq!(*order.lock().unwrap(), (0..200).map(Some).collect::<Vec<_>>());
}
