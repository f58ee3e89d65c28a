//! A client that sees data loss checks its held locks at once, renewed or not.

use std::time::Duration;

use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{LockGuard, Lost, Redlock};
use tokio::time::{Instant, sleep};

use super::support::{KEY, holders};

const TTL: Duration = Duration::from_secs(55);

/// Far below the shortest interval between renewals or retries.
const AT_ONCE: Duration = Duration::from_millis(50);

/// Old nodes, and a lock that has been held on them for a second.
async fn holding(nodes: usize, is_renewed: bool) -> (MemoryCluster, Redlock, LockGuard) {
    let cluster = MemoryCluster::new(nodes);
    cluster.nodes().iter().for_each(|node| node.set_age(10 * TTL));
    let redlock = cluster.builder().ttl(TTL).restart_delay(TTL).build().await.unwrap();
    let request = redlock.lock(KEY);
    let guard = if is_renewed { request } else { request.without_keep_alive() }.await.unwrap();
    sleep(Duration::from_secs(1)).await;
    (cluster, redlock, guard)
}

async fn restart(nodes: &[MemoryNode]) {
    nodes.iter().for_each(MemoryNode::crash);
    sleep(AT_ONCE).await;
    nodes.iter().for_each(MemoryNode::wipe);
    nodes.iter().for_each(MemoryNode::heal);
    sleep(AT_ONCE).await;
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_a_majority_is_reported_at_once() {
    for (nodes, is_renewed) in [(1, false), (1, true), (5, false), (5, true)] {
        let (cluster, _redlock, guard) = holding(nodes, is_renewed).await;

        restart(cluster.majority()).await;

        assert!(!guard.is_valid(), "{nodes} nodes, renewed: {is_renewed}");
        assert_eq!(guard.lost().await, Lost::Forgotten);
        let values = cluster.nodes().iter().map(|node| node.holder(KEY).expect("a value"));
        assert_eq!(values.filter(|it| it.contains("revoked:")).count(), nodes / 2 + 1);
        drop(guard);
        sleep(AT_ONCE).await;
        assert_eq!(holders(&cluster), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_lost_on_a_minority_is_restored_at_once() {
    for is_renewed in [false, true] {
        let (cluster, redlock, guard) = holding(5, is_renewed).await;

        for node in 0..2 {
            // Its reply comes after the verdict.
            cluster.node(node).wipe();
            cluster.node(node).delay(AT_ONCE / 5);
            sleep(AT_ONCE).await;
            assert_eq!((holders(&cluster), guard.is_valid()), (5, true), "renewed: {is_renewed}");
        }

        guard.release().await.unwrap();
        assert!(redlock.close(TTL).await && holders(&cluster) == 0);
    }
}

#[tokio::test(start_paused = true)]
async fn restoring_keys_after_a_restart_does_not_extend_the_lock() {
    let (cluster, _redlock, guard) = holding(5, false).await;
    let deadline = Instant::now() + guard.remaining();
    let expiry = Instant::now() + cluster.node(0).remaining(KEY).unwrap();

    sleep(TTL / 2).await;
    restart(cluster.minority()).await;
    let executed = cluster.node(0).executed();

    assert_eq!((holders(&cluster), Instant::now() + guard.remaining()), (5, deadline));
    assert_eq!(guard.lost().await, Lost::Expired);
    tokio::time::sleep_until(expiry + AT_ONCE / 5).await;
    assert_eq!((holders(&cluster), cluster.node(0).executed()), (0, executed));
}

/// Without a quorum of replies the lock stays valid, and the check is repeated.
#[tokio::test(start_paused = true)]
async fn restoring_a_lost_key_is_retried_until_a_quorum_replies() {
    let (cluster, _redlock, guard) = holding(3, false).await;
    cluster.nodes()[1..].iter().for_each(MemoryNode::crash);

    restart(&cluster.nodes()[..1]).await;
    assert!(guard.is_valid() && cluster.node(0).holder(KEY).is_none());
    cluster.heal();
    sleep(TTL / 10).await;

    assert_eq!((holders(&cluster), guard.is_valid()), (3, true));
}

/// The grants of a round may be older than a loss that the client sees before the round ends.
#[tokio::test(start_paused = true)]
async fn a_key_lost_during_a_round_is_restored_after_the_round() {
    for is_extension in [false, true] {
        let (cluster, redlock, mut guard) = holding(3, false).await;
        cluster.nodes()[1..].iter().for_each(|node| node.delay(AT_ONCE / 5));
        let round = async {
            match is_extension {
                true => guard.extend(TTL).await.unwrap(),
                false => guard = redlock.acquire("other").await.unwrap(),
            }
        };

        tokio::join!(round, async {
            sleep(AT_ONCE / 10).await;
            cluster.node(0).wipe();
        });
        sleep(AT_ONCE).await;

        assert!(
            cluster.node(0).holder(guard.key().as_bytes()).is_some(),
            "extension: {is_extension}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn close_waits_for_a_guard_whose_keys_were_restored_after_a_restart() {
    let (cluster, redlock, mut guard) = holding(3, false).await;
    restart(cluster.minority()).await;
    guard.extend(TTL).await.unwrap();

    let closing = super::support::spawn_close(&redlock, TTL / 2);
    sleep(AT_ONCE).await;

    assert!(guard.is_valid() && !closing.is_finished());
    drop(guard);
    assert!(closing.await.unwrap());
}
