//! The holder learns of a loss in time, whatever the connections do.

use std::time::Duration;

use futures::FutureExt as _;
use redquorum::testing::{ManualClock, MemoryCluster};
use redquorum::{ExtendError, Lost, ReleaseError};

use super::support::{KEY, start};

/// Invariant (rule 8): with all nodes hung, the loss is reported by the end of validity, and at
/// most 5 ms before it.
#[tokio::test(start_paused = true)]
async fn loss_is_reported_by_expiry_when_all_nodes_hang() {
    let (cluster, [redlock]) = start(3).await;
    let guard = redlock.acquire(KEY).await.unwrap();
    cluster.nodes().iter().for_each(|node| node.hang());
    let acquired = tokio::time::Instant::now();
    let validity = guard.remaining();

    assert_eq!(guard.lost().await, Lost::Expired);

    let told = acquired.elapsed();
    assert!(
        told <= validity && told + Duration::from_millis(5) >= validity,
        "{told:?} of {validity:?}"
    );
}

/// An extension moves the moment of loss. Tasks that watch for it need not do anything.
#[tokio::test(start_paused = true)]
async fn an_extension_postpones_the_lost_signal() {
    let (_cluster, [redlock]) = start(3).await;
    let mut guard = redlock.lock(KEY).without_keep_alive().await.unwrap();
    let acquired = tokio::time::Instant::now();
    let lost = tokio::spawn({
        let lost = guard.lost();
        async move {
            lost.await;
            acquired.elapsed()
        }
    });
    tokio::time::sleep(Duration::from_secs(5)).await;

    guard.extend(Duration::from_secs(10)).await.unwrap();

    let told = lost.await.unwrap();
    assert!(told > Duration::from_millis(14_800) && told < Duration::from_secs(15), "{told:?}");
    assert!(matches!(
        guard.extend(Duration::from_secs(10)).await,
        Ok(()) | Err(ExtendError::Expired { .. })
    ));
}

/// Invariant (rule 8): `lost()` resolves before the first byte of the release leaves.
#[tokio::test(start_paused = true)]
async fn the_lost_future_resolves_before_the_release_is_sent() {
    let (cluster, [redlock]) = start(3).await;
    let guard = redlock.acquire(KEY).await.unwrap();
    let mut lost = std::pin::pin!(guard.lost());
    assert!(lost.as_mut().now_or_never().is_none());
    let executed = cluster.node(0).executed();

    drop(guard);

    assert_eq!(lost.as_mut().now_or_never(), Some(Lost::Released));
    assert_eq!(cluster.node(0).executed(), executed, "the node's task has not even run");
}

/// If a majority lacks the holder's value, the lock is lost. Both the extension and the `lost()`
/// futures report that at once.
#[tokio::test(start_paused = true)]
async fn a_key_missing_on_a_majority_is_a_loss() {
    let (cluster, [redlock]) = start(3).await;
    let mut guard = redlock.acquire(KEY).await.unwrap();
    let lost = tokio::spawn(guard.lost());
    cluster.node(0).forget(KEY);
    cluster.node(1).put(KEY, b"rival", None);

    let error = guard.extend(Duration::from_secs(10)).await.unwrap_err();

    assert!(matches!(error, ExtendError::Lost { .. }), "{error}");
    assert_eq!(lost.await.unwrap(), Lost::Forgotten);
    assert!(!guard.is_valid());
    assert!(matches!(guard.release().await, Err(ReleaseError::Expired { .. })));
    assert_eq!(
        cluster.node(1).holder(KEY).as_deref(),
        Some("\"rival\""),
        "another's key is not touched"
    );
    assert_eq!(cluster.node(2).holder(KEY), None, "the rest of ours is gone");
}

/// An extension sets the key again on a node that had lost it, once a quorum confirmed.
#[tokio::test(start_paused = true)]
async fn extension_restores_a_missing_key() {
    let (cluster, [redlock]) = start(5).await;
    let mut guard = redlock.acquire(KEY).await.unwrap();
    cluster.node(0).wipe();
    cluster.node(1).wipe();

    guard.extend(Duration::from_secs(10)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
    // The late replies of a confirmed extension are read at the next one.
    guard.extend(Duration::from_secs(10)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;

    assert!(cluster.nodes().iter().all(|node| node.holder(KEY).is_some()));
}

/// Invariant (rule 1): the time in which the machine was suspended counts for the validity. The
/// process only sees that the clock has jumped, and needs no network call to know of the loss.
#[tokio::test]
async fn system_suspend_counts_against_validity() {
    let clock = ManualClock::new();
    let cluster = MemoryCluster::with_clock(3, clock.clone());
    let redlock = cluster.builder().ttl(Duration::from_secs(30)).build().await.unwrap();
    let rival = cluster.builder().build().await.unwrap();
    let guard = redlock.acquire(KEY).await.unwrap();
    let lost = tokio::spawn(guard.lost());
    let executed: Vec<_> = cluster.nodes().iter().map(|node| node.executed()).collect();

    clock.advance(Duration::from_secs(600));

    assert!(!guard.is_valid());
    assert_eq!(lost.await.unwrap(), Lost::Expired);
    let after: Vec<_> = cluster.nodes().iter().map(|node| node.executed()).collect();
    assert_eq!(executed, after, "known without asking any node");
    let theirs = rival.try_acquire(KEY).await.unwrap();
    assert!(matches!(guard.release().await, Err(ReleaseError::TakenOver { .. })));
    assert!(theirs.is_valid() && cluster.nodes().iter().all(|node| node.holder(KEY).is_some()));
}
