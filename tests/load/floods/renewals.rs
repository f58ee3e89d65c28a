//! Thousands of renewed locks on one client.

use futures::future::join_all;
use redquorum::LockGuard;
use redquorum::testing::MemoryNode;

use super::*;

async fn acquire_many_renewed(redlock: &Redlock, count: u64) -> Vec<LockGuard> {
    let mut guards = Vec::new();
    for i in 0..count {
        guards.push(redlock.lock(format!("k{i}")).await.unwrap());
    }
    guards
}

/// Work that stops when it is told frees its lock, also with more locks than a node takes requests
/// at once.
#[tokio::test(start_paused = true)]
async fn close_releases_ten_thousand_renewed_locks() {
    let cluster = MemoryCluster::new(3);
    cluster.nodes().iter().for_each(|node| node.delay(ms(1)));
    let redlock = cluster.builder().build().await.unwrap();
    for guard in acquire_many_renewed(&redlock, 10_000).await {
        tokio::spawn(async move { guard.lost().await });
    }
    let began = Instant::now();

    assert!(redlock.close(SECOND).await);

    assert!(began.elapsed() <= SECOND + Duration::from_millis(500), "{:?}", began.elapsed());
    assert_eq!(redlock.pending_cleanups(), 0);
    assert!(cluster.nodes().iter().all(|node| node.keys().is_empty()));
}

/// Ten thousand auto-renewed locks reach a node in groups of ten or more, which its pipeline can
/// batch, even if all were acquired at once. None is lost.
#[tokio::test(start_paused = true)]
async fn ten_thousand_renewed_locks_batch_their_requests() {
    const LOCKS: u64 = 10_000;
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.unwrap();
    let guards = acquire_many_renewed(&redlock, LOCKS).await;
    let executed = || cluster.nodes().iter().map(MemoryNode::executed).sum::<u64>();
    for _ in 0..3 {
        let mut groups = 0;
        // One TTL, in steps of the timers' resolution.
        for _ in 0..10_000 {
            let before = executed();
            sleep(Duration::from_millis(1)).await;
            groups += u64::from(executed() != before);
        }
        // Each lock is extended at least three times in a TTL.
        assert!((1..=3 * LOCKS / 10).contains(&groups), "{groups} groups");
        assert!(guards.iter().all(LockGuard::is_valid));
    }
}

/// However many extensions are under way, a node has room for releases.
#[tokio::test(start_paused = true)]
async fn a_backlog_of_extensions_does_not_block_releases() {
    let cluster = MemoryCluster::new(3);
    let seconds = Duration::from_secs;
    let redlock =
        cluster.builder().ttl(seconds(30)).reply_timeout(seconds(9)).build().await.unwrap();
    let mut guards = acquire_many_renewed(&redlock, 5_000).await;
    // All are due between the seventh second and the tenth.
    cluster.nodes().iter().for_each(|node| node.delay(seconds(3)));
    sleep(Duration::from_millis(9_800)).await;

    let released = join_all(guards.drain(..200).map(LockGuard::release)).await;

    assert!(
        released.iter().all(Result::is_ok),
        "{:?}",
        released.iter().find(|released| released.is_err())
    );
}
