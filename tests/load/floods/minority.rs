//! A minority of the nodes fails under each primitive, with the restart delay on.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::future::try_join_all;
use redquorum::Lost;
use redquorum::testing::MemoryNode;
use tokio::task::JoinSet;

use super::*;

for_each_primitive!(
    a_loss_leaves_the_keys_until_the_guard_is_dropped
    a_renewed_lock_on_a_bare_quorum_survives_one_of_its_nodes
    a_renewed_lock_on_a_bare_quorum_soon_survives_an_empty_restart
    a_lock_that_a_rival_without_restart_delay_has_won_is_lost
    a_lock_on_a_bare_quorum_is_extended_and_released_without_one_of_its_nodes
    a_renewed_lock_survives_reboots_in_quick_succession
    a_renewed_lock_on_a_bare_quorum_survives_beside_rivals_that_never_pause
    a_key_is_restored_beside_a_rival_on_a_timer
    a_stray_key_on_one_node_blocks_no_waiter
    a_renewed_lock_survives_a_rolling_restart_beside_rivals
);

/// Every key that a primitive here may lock.
const KEYS: [&str; 6] = ["k", "a", "z", "k:slot:0", "k:slot:1", "{k}:redquorum:gate"];

async fn start_delayed<const N: usize>(nodes: usize) -> (MemoryCluster, [Redlock; N]) {
    let cluster = MemoryCluster::new(nodes);
    cluster.nodes().iter().for_each(|node| node.set_age(10 * TTL));
    let clients =
        try_join_all((0..N).map(|_| cluster.builder().restart_delay(TTL).build())).await.unwrap();
    (cluster, clients.try_into().unwrap())
}

/// Acquires on the first three of five nodes only, like the winner of a race.
async fn on_a_bare_quorum<G: Guard>(cluster: &MemoryCluster, request: LockRequest<G>) -> G {
    let others = &cluster.nodes()[3..];
    others.iter().for_each(|node| KEYS.iter().for_each(|key| node.put(key, b"rival", None)));
    let guard = request.await.unwrap();
    sleep(ms(1)).await;
    others.iter().for_each(|node| KEYS.iter().for_each(|key| _ = node.forget(key)));
    guard
}

async fn a_loss_leaves_the_keys_until_the_guard_is_dropped<G: Guard>(make: Make<G>) {
    let (cluster, [redlock, rival]) = start_delayed(5).await;
    let guard = on_a_bare_quorum(&cluster, make(&redlock).without_keep_alive()).await;
    let key = guard.locks()[0].key().clone();
    sleep(ms(1_000)).await;
    let promised = guard.remaining();

    cluster.node(0).wipe();
    assert_eq!(guard.lost().await, Lost::Forgotten);
    let refused = rival.lock(&key).wait(promised - ms(1_000)).await;
    assert!(refused.is_err(), "a rival started {:?} before the promised end", ms(1_000));

    drop(guard);
    let (next, took) = timed(rival.lock(&key)).await;
    assert!(next.is_ok() && took < ms(100), "{next:?} after {took:?}");
}

async fn a_renewed_lock_on_a_bare_quorum_survives_one_of_its_nodes<G: Guard>(make: Make<G>) {
    for fail in [MemoryNode::crash, MemoryNode::hang, MemoryNode::lose_replies] {
        let (cluster, [redlock]) = start_delayed(5).await;
        let guard = on_a_bare_quorum(&cluster, make(&redlock)).await;

        fail(cluster.node(0));
        sleep(3 * TTL).await;
        assert!(guard.is_valid(), "{}", guard.lost().await);
        guard.release().await.unwrap();
    }
}

async fn a_renewed_lock_on_a_bare_quorum_soon_survives_an_empty_restart<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start_delayed(5).await;
    let guard = on_a_bare_quorum(&cluster, make(&redlock)).await;
    sleep(ms(210)).await;

    cluster.node(0).wipe();
    sleep(3 * TTL).await;

    assert!(guard.is_valid(), "{}", guard.lost().await);
}

/// Other libraries have no restart delay, so the node that lost the key gives them a majority at
/// once.
async fn a_lock_that_a_rival_without_restart_delay_has_won_is_lost<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start_delayed(5).await;
    let guard = on_a_bare_quorum(&cluster, make(&redlock)).await;
    let key = guard.locks()[0].key();

    cluster.node(0).wipe();
    [0, 3, 4].into_iter().for_each(|node| cluster.node(node).put(key, b"rival", Some(TTL)));
    let (lost, took) = timed(guard.lost()).await;

    assert!(lost == Lost::TakenOver && took < ms(100), "{lost} after {took:?}");
    assert!(guard.release().await.is_err());
}

async fn a_lock_on_a_bare_quorum_is_extended_and_released_without_one_of_its_nodes<G: Guard>(
    make: Make<G>,
) {
    for extends in [false, true] {
        let (cluster, [redlock]) = start_delayed(5).await;
        let mut guard = on_a_bare_quorum(&cluster, make(&redlock).without_keep_alive()).await;
        // The nodes without the key reply first.
        cluster.nodes()[1..3].iter().for_each(|node| node.delay(RTT));
        cluster.node(0).crash();
        sleep(ms(1_000)).await;

        if extends {
            guard.extend(TTL).await.unwrap();
            assert!(guard.remaining() > ms(9_500));
        }
        guard.release().await.unwrap();
    }
}

/// The rivals' failing attempts occupy the two other nodes nearly all the time.
async fn a_renewed_lock_on_a_bare_quorum_survives_beside_rivals_that_never_pause<G: Guard>(
    make: Make<G>,
) {
    let (cluster, [redlock, rival]) = start_delayed(5).await;
    let guard = on_a_bare_quorum(&cluster, make(&redlock)).await;
    cluster.nodes().iter().for_each(|node| node.delay(2 * RTT));
    cluster.nodes()[..2].iter().for_each(MemoryNode::hang);
    let mut rivals = JoinSet::new();
    for number in 0..30 {
        let (rival, key) = (rival.clone(), guard.locks()[0].key().clone());
        rivals.spawn(async move {
            while rival.try_acquire(&key).await.is_err() {
                sleep(ms(number % 7)).await;
            }
        });
        sleep(ms(1)).await;
    }

    sleep(TTL + ms(1_000)).await;
    assert!(guard.is_valid(), "{}", guard.lost().await);
    assert!(rivals.try_join_next().is_none());
}

/// Each failing attempt occupies the node for a round trip. A holder that retried in step with them
/// would meet one every time.
async fn a_key_is_restored_beside_a_rival_on_a_timer<G: Guard>(make: Make<G>) {
    for (round_trip, period) in [(ms(40), ms(100)), (ms(100), ms(200)), (ms(250), ms(500))] {
        for phase in 0..10 {
            let (cluster, [redlock, rival]) = start_delayed(3).await;
            let guard = make(&redlock).await.unwrap();
            let key = guard.locks()[0].key().clone();
            cluster.nodes().iter().for_each(|node| node.delay(round_trip));
            sleep(period * phase / 10).await;
            assert!(cluster.node(2).forget(&key));

            let (began, mut attempts) = (Instant::now(), JoinSet::new());
            while cluster.node(2).holder(&key) != cluster.node(0).holder(&key) {
                assert!(
                    began.elapsed() < 2 * TTL,
                    "not restored at a round trip of {round_trip:?}"
                );
                attempts.spawn(rival.lock(&key).wait(Duration::ZERO).into_future());
                sleep(period).await;
            }
            assert!(guard.is_valid());
        }
    }
}

/// Half of the remaining validity is less than a round trip by then.
#[tokio::test(start_paused = true)]
async fn a_lock_survives_if_a_slow_majority_returns_in_time_for_one_renewal() {
    let (cluster, [redlock]) = start_delayed(3).await;
    let guard = redlock.lock("k").await.unwrap();
    sleep(ms(1)).await;
    cluster.nodes()[..2].iter().for_each(MemoryNode::crash);
    sleep(ms(8_300)).await;

    cluster.node(1).heal();
    cluster.nodes().iter().for_each(|node| node.delay(ms(900)));
    sleep(TTL).await;

    assert!(guard.is_valid(), "{}", guard.report());
}

/// Here the rivals leave no gap at all, so the holder must have the slot handed to it.
#[tokio::test(start_paused = true)]
async fn a_permit_without_a_quorum_queues_for_its_slot() {
    let (cluster, [redlock, rival]) = start_delayed(5).await;
    let permit = on_a_bare_quorum(&cluster, redlock.semaphore("k", 1).acquire()).await;
    let others = &cluster.nodes()[3..];
    cluster.node(0).crash();
    let on_others = Redlock::builder().nodes(others).without_restart_delay().build().await.unwrap();
    let displacing = on_others.semaphore("k", 1).acquire().await.unwrap();
    sleep(TTL / 2).await;
    assert!(others.iter().all(|node| node.waiting("k:slot:0") == 1));

    displacing.release().await.unwrap();
    assert!(on_others.try_acquire("k:slot:0").await.is_err(), "the next rival got the slot");
    sleep(TTL).await;
    assert!(permit.is_valid(), "{}", permit.lost().await);

    let waiter = waiting(rival.semaphore("k", 1).acquire()).await;
    drop(permit);
    let (next, took) = timed(waiter).await;
    assert!(next.is_ok() && took < ms(100), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn the_cause_of_a_loss_names_the_nodes_that_rivals_occupy() {
    let (cluster, [redlock]) = start_delayed(3).await;
    cluster.node(2).put("k", b"rival", None);
    let work = async |_: &_| -> Result<(), redquorum::Error> {
        cluster.node(0).crash();
        std::future::pending().await
    };
    let error = redlock.run("k", work).await.unwrap_err();
    assert!(error.to_string().contains("another client has the key on n3"), "{error}");
}

/// The last extension finds the key free, but no time is left to restore and confirm it.
#[tokio::test(start_paused = true)]
async fn the_cause_of_a_loss_names_a_rival_that_has_just_left() {
    for early in (0..=400).step_by(50) {
        let (cluster, [redlock]) = start_delayed(3).await;
        cluster.node(2).put("k", b"rival", Some(TTL - ms(early)));
        let work = async |_: &_| -> Result<(), redquorum::Error> {
            cluster.nodes().iter().for_each(|node| node.delay(ms(400)));
            cluster.node(0).crash();
            sleep(2 * TTL).await;
            Ok(())
        };
        let error = redlock.run("k", work).await.unwrap_err();
        assert!(error.to_string().contains("another client has the key on n3"), "{error}");
    }
}

async fn a_stray_key_on_one_node_blocks_no_waiter<G: Guard>(make: Make<G>) {
    for node in 0..5 {
        let (cluster, [redlock, holder]) = start().await;
        KEYS.iter().for_each(|key| cluster.node(node).put(key, b"stray", Some(100 * TTL)));
        let held = holder.lock_all(["k", "k:slot:0", "k:slot:1"]).await.unwrap();
        let waiter = waiting(make(&redlock)).await;

        drop(held);
        let (guard, took) = timed(waiter).await;
        assert!(guard.is_ok() && took < ms(2_500), "{took:?} with the key on node {node}");
    }
}

async fn a_renewed_lock_survives_reboots_in_quick_succession<G: Guard>(make: Make<G>) {
    for offset in 0..8 {
        let (cluster, [redlock]) = start_delayed(3).await;
        let guard = make(&redlock).await.unwrap();
        sleep(offset * ms(400)).await;

        for node in cluster.nodes() {
            node.crash();
            sleep(ms(12_000)).await;
            node.heal();
            sleep(ms(1_000)).await;
        }
        assert!(guard.is_valid(), "{}", guard.lost().await);
    }
}

async fn a_renewed_lock_survives_a_rolling_restart_beside_rivals<G: Guard>(make: Make<G>) {
    for wait in [Duration::ZERO, ms(1_000), 100 * TTL] {
        let (cluster, [redlock, rival]) = start_delayed(3).await;
        let guard = make(&redlock).await.unwrap();
        cluster.nodes().iter().for_each(|node| node.delay(4 * RTT));
        let key = guard.locks()[0].key().clone();
        let is_shared = cluster.node(0).holder(&key).is_some_and(|value| value.contains("readers"));
        let other_permit = rival.semaphore("k", 2).acquire().await.unwrap();
        let mut rivals = JoinSet::new();
        for _ in 0..8 {
            let (rival, key) = (rival.clone(), key.clone());
            rivals.spawn(async move {
                loop {
                    let is_refused = match &key[..] {
                        _ if is_shared => rival.rw_lock("k").write().wait(wait).await.is_err(),
                        [.., b'0' | b'1'] => {
                            rival.semaphore("k", 2).acquire().wait(wait).await.is_err()
                        }
                        key => rival.lock(key).wait(wait).await.is_err(),
                    };
                    assert!(is_refused, "a rival got the lock, with a wait of {wait:?}");
                }
            });
            sleep(ms(5)).await;
        }

        for node in cluster.nodes() {
            node.wipe();
            sleep(TTL + ms(1_000)).await;
        }
        assert!(guard.is_valid() && other_permit.is_valid(), "lost beside waits of {wait:?}");
        assert!(rivals.try_join_next().is_none());
    }
}

/// The locks per second that eight clients complete on one key, with 8 ms of work and one node
/// 100 ms away.
async fn contended_rate(slow: usize) -> u32 {
    let (cluster, clients) = start_delayed::<8>(5).await;
    cluster.nodes().iter().for_each(|node| node.delay(ms(1)));
    cluster.node(slow).delay(ms(100));
    let completed = Arc::new(AtomicU32::new(0));
    let mut workers = JoinSet::new();
    for redlock in clients {
        let completed = completed.clone();
        workers.spawn(async move {
            loop {
                redlock.with_lock("k", async |_| sleep(ms(8)).await).await.unwrap();
                completed.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    sleep(ms(5_000)).await;
    completed.store(0, Ordering::Relaxed);
    sleep(ms(5_000)).await;
    completed.load(Ordering::Relaxed) / 5
}

/// One of the five nodes ranks first for the key's queue.
#[tokio::test(start_paused = true)]
async fn a_slow_node_does_not_slow_the_queue_that_it_would_keep() {
    let mut rates = Vec::new();
    for slow in 0..5 {
        rates.push(contended_rate(slow).await);
    }
    let best = *rates.iter().max().unwrap();
    assert!(best > 80 && rates.iter().all(|rate| rate * 10 >= best * 8), "{rates:?}");
}
