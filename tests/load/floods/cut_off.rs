//! What becomes of the waiters of a client that lacks a quorum.

use std::sync::{Arc, Mutex};

use redquorum::testing::MemoryNode;
use redquorum::testing::hooks::Link;
use tokio::task::JoinSet;

use super::*;

for_each_primitive!(
    waiters_without_a_quorum_send_nothing_until_it_returns
    every_end_of_a_wait_without_a_quorum_leaves_nothing_behind
    a_client_that_lacks_one_of_two_lists_delays_nobody
);

/// A holder of these keeps each primitive waiting.
const KEYS: [&str; 3] = ["k", "k:slot:0", "k:slot:1"];

/// Three nodes, and a client whose links can be cut.
struct Scene {
    cluster: MemoryCluster,
    healthy: Redlock,
    cut_off: Redlock,
    routes: Vec<MemoryNode>,
}

impl Scene {
    async fn start() -> Self {
        let (cluster, mut clients) = nodes(1, RTT, Duration::ZERO).await;
        cluster.nodes().iter().for_each(|node| node.set_age(100 * TTL));
        let routes: Vec<_> = cluster.nodes().iter().map(MemoryNode::route).collect();
        let cut_off = Redlock::builder().nodes(&routes).build().await.unwrap();
        Self { cluster, healthy: clients.remove(0), cut_off, routes }
    }

    fn set_links_except(&self, reached: usize, link: Link) {
        (0..3).filter(|node| *node != reached).for_each(|node| self.routes[node].set_link(link));
    }
}

/// Each attempt would occupy the node for a round trip, and another client may need that node for
/// its quorum.
async fn waiters_without_a_quorum_send_nothing_until_it_returns<G: Guard>(make: Make<G>) {
    for (reached, link) in (0..3).flat_map(|node| [(node, Link::Silent), (node, Link::Reset)]) {
        let scene = Scene::start().await;
        let held = scene.healthy.lock_all(KEYS).await.unwrap();
        let queued = waiting(make(&scene.cut_off)).await;
        scene.set_links_except(reached, link);
        let retrying = waiting(scene.cut_off.lock("free")).await;
        drop(held);
        sleep(TTL + 5 * SECOND).await;

        let executed = scene.cluster.node(reached).executed();
        sleep(5 * SECOND).await;
        assert_eq!(
            scene.cluster.node(reached).executed(),
            executed,
            "{link:?} but for node {reached}"
        );

        scene.set_links_except(reached, Link::Open);
        let (guards, took) = timed(futures::future::try_join(queued, retrying)).await;
        assert!(guards.is_ok() && took < SECOND, "{took:?}");
    }
}

#[derive(Clone, Copy, Debug)]
enum Ending {
    Timeout,
    Drop,
    Close,
}

/// One request has been in the queue, and one starts without a quorum.
async fn every_end_of_a_wait_without_a_quorum_leaves_nothing_behind<G: Guard>(make: Make<G>) {
    for ending in [Ending::Timeout, Ending::Drop, Ending::Close] {
        for reached in 0..3 {
            let scene = Scene::start().await;
            let held = scene.healthy.lock_all(KEYS).await.unwrap();
            let mut calls = JoinSet::new();
            for link in [Link::Open, Link::Reset] {
                scene.set_links_except(reached, link);
                sleep(RTT).await;
                calls.spawn(timed(make(&scene.cut_off).wait(2 * TTL).into_future()));
                sleep(10 * RTT).await;
            }
            drop(held);
            sleep(TTL + SECOND).await;

            match ending {
                Ending::Timeout => {
                    for (result, took) in calls.join_all().await {
                        assert!((2 * TTL..2 * TTL + 5 * RTT).contains(&took), "{took:?}");
                        assert_names_the_other_nodes(&result.unwrap_err(), reached);
                    }
                }
                Ending::Drop => calls.shutdown().await,
                Ending::Close => {
                    scene.cut_off.close(SECOND).await;
                    for (result, took) in calls.join_all().await {
                        assert!(
                            matches!(result, Err(AcquireError::Closed)) && took < 2 * TTL,
                            "{result:?}"
                        );
                    }
                }
            }
            scene.set_links_except(reached, Link::Open);
            sleep(SECOND).await;

            let (guard, took) = timed(make(&scene.healthy)).await;
            assert!(guard.is_ok() && took < 10 * RTT, "{took:?} after {ending:?}");
        }
    }
}

fn assert_names_the_other_nodes(error: &AcquireError, reached: usize) {
    let text = format!("{error:#}");
    assert!(!error.is_contention() && text.contains("no quorum"), "{text}");
    for node in (0..3).filter(|node| *node != reached) {
        let outcome = &error.report().unwrap().nodes()[node].outcome;
        assert!(matches!(outcome, redquorum::Outcome::NotSent(_)), "{text}");
        assert!(text.contains(&format!("memory-{}", node + 1)), "{text}");
    }
}

/// The queue may be on either list.
async fn a_client_that_lacks_one_of_two_lists_delays_nobody<G: Guard>(make: Make<G>) {
    for list in [0..3, 3..6] {
        let cluster = MemoryCluster::new(6);
        cluster.nodes().iter().for_each(|node| node.set_age(100 * TTL));
        let routes: Vec<_> = cluster.nodes().iter().map(MemoryNode::route).collect();
        let connect = async |nodes: &[MemoryNode]| {
            Redlock::builder().nodes(&nodes[..3]).next_nodes(&nodes[3..]).build().await.unwrap()
        };
        let healthy = connect(cluster.nodes()).await;
        let cut_off = connect(&routes).await;
        cluster.nodes().iter().for_each(|node| node.delay(RTT));
        let held = healthy.lock_all(KEYS).await.unwrap();
        for _ in 0..10 {
            drop(waiting(make(&cut_off)).await);
        }

        routes[list].iter().for_each(|route| route.set_link(Link::Reset));
        drop(held);
        sleep(TTL + 2 * SECOND).await;

        for _ in 0..20 {
            let (guard, took) = timed(healthy.lock_all(KEYS)).await;
            assert!(guard.is_ok() && took < 5 * RTT, "{took:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_that_stood_aside_return_to_their_places() {
    for reached in 0..3 {
        let scene = Scene::start().await;
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut calls = JoinSet::new();
        let held = scene.healthy.acquire("k").await.unwrap();
        for (number, client) in [&scene.cut_off, &scene.healthy].repeat(3).into_iter().enumerate() {
            let request = client.lock("k").wait(10 * TTL);
            let order = order.clone();
            calls.spawn(async move {
                let _guard = request.await.unwrap();
                order.lock().unwrap().push(number);
                sleep(5 * SECOND).await;
            });
            sleep(10 * RTT).await;
        }

        scene.set_links_except(reached, Link::Reset);
        drop(held);
        sleep(10 * RTT).await;
        assert_eq!(*order.lock().unwrap(), [1], "reaching node {reached}");

        sleep(7 * SECOND).await;
        scene.set_links_except(reached, Link::Open);
        calls.join_all().await;
        assert_eq!(*order.lock().unwrap(), [1, 3, 0, 2, 4, 5], "reaching node {reached}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_without_a_quorum_moves_with_its_client_to_nodes_that_it_reaches() {
    let cluster = MemoryCluster::new(6);
    cluster.nodes().iter().for_each(|node| node.set_age(100 * TTL));
    let (old, new) = cluster.nodes().split_at(3);
    let redlock = Redlock::builder().nodes(old).next_nodes(new).build().await.unwrap();
    new.iter().for_each(MemoryNode::crash);
    sleep(RTT).await;
    let standby = waiting(redlock.election("k").campaign("me")).await;

    let (changed, took) =
        timed(futures::future::join(redlock.change_nodes(old, []), standby)).await;

    assert!(matches!(changed, (Ok(()), Ok(_))) && took < SECOND, "{changed:?} after {took:?}");
}
