//! The restart delay on nodes in memory, with exact times.

use std::time::Duration;

use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, NodeVote, Outcome, Redlock, RedlockBuilder};
use tokio::time::Instant;

use harness::LogCapture;

use super::support::start;

const TTL: Duration = Duration::from_secs(10);

/// TTL × (1 + drift) + 2 ms.
const GUARD: Duration = Duration::from_millis(10_102);

fn delayed(cluster: &MemoryCluster) -> RedlockBuilder {
    cluster.builder().restart_delay(TTL)
}

async fn client(cluster: &MemoryCluster) -> Redlock {
    delayed(cluster).build().await.unwrap()
}

/// An acquire sleeps exactly until the restart delay of the Q-th node ends, and asks each node once
/// before and once after.
#[tokio::test(start_paused = true)]
async fn acquire_sleeps_until_a_quorum_can_vote() {
    let cluster = MemoryCluster::new(5);
    for (index, node) in cluster.nodes().iter().enumerate() {
        node.set_age(Duration::from_secs(index as u64));
    }
    let started = Instant::now();
    let redlock = client(&cluster).await;

    let guard = redlock.acquire("k").await.unwrap();

    // The third oldest has been up for two seconds.
    let waited = started.elapsed();
    let expected = GUARD - Duration::from_secs(2);
    assert!(waited >= expected && waited <= expected + Duration::from_millis(100), "{waited:?}");
    // A set and its undo, and a set.
    assert!(cluster.nodes().iter().all(|node| node.executed() <= 3));
    let delayed = guard.report();
    assert!(
        delayed
            .nodes()
            .iter()
            .filter(|node| matches!(node.outcome, Outcome::TooYoung { .. }))
            .count()
            <= 2
    );
    guard.release().await.unwrap();
}

/// If the wait is shorter than the restart delay, the error comes at once and gives the remaining
/// delay. The same holds for a single attempt.
#[tokio::test(start_paused = true)]
async fn a_wait_shorter_than_the_restart_delay_fails_at_once() {
    let cluster = MemoryCluster::new(3);
    let redlock = client(&cluster).await;
    let started = Instant::now();

    let once = redlock.try_acquire("k").await;
    let short = redlock.lock("k").wait(GUARD - Duration::from_millis(100)).await;

    assert_eq!(started.elapsed(), Duration::ZERO);
    for error in [once.unwrap_err(), short.unwrap_err()] {
        let AcquireError::NodesTooYoung { remaining, .. } = &error else { panic!("{error}") };
        assert_eq!(*remaining, Some(GUARD), "{error}");
        assert!(!error.is_contention() && error.holder().is_none());
    }
}

/// If a node returns with its data, the client stops waiting for the nodes that lost theirs.
#[tokio::test(start_paused = true)]
async fn a_node_that_returns_with_its_data_ends_the_wait() {
    let cluster = MemoryCluster::new(3);
    for node in &cluster.nodes()[1..] {
        node.set_age(GUARD);
    }
    cluster.node(2).crash();
    let redlock = client(&cluster).await;
    let started = Instant::now();
    let acquiring = tokio::spawn({
        let redlock = redlock.clone();
        async move { redlock.acquire("k").await }
    });
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!acquiring.is_finished());

    cluster.node(2).heal();
    let guard = acquiring.await.unwrap().unwrap();

    assert!(started.elapsed() < Duration::from_secs(4), "{:?}", started.elapsed());
    drop(guard);
}

/// A node that was wiped gives no lock to a second holder. Without the restart delay it does.
#[tokio::test(start_paused = true)]
async fn a_wiped_node_allows_no_second_holder() {
    for guards in [true, false] {
        let cluster = MemoryCluster::new(3);
        cluster.nodes().iter().for_each(|node| node.set_age(GUARD));
        cluster.node(2).crash();
        let redlock = client(&cluster).await;
        let held = redlock.try_acquire("k").await.unwrap();
        let promised = Instant::now() + held.remaining();
        cluster.node(2).heal();
        cluster.node(1).wipe();
        let rival =
            if guards { delayed(&cluster) } else { cluster.builder() }.build().await.unwrap();
        let vote = rival.nodes().swap_remove(1).vote;

        let result = rival.try_acquire("k").await;

        assert!(Instant::now() < promised);
        assert_eq!(result.is_err(), guards, "{result:?}");
        if guards {
            assert!(matches!(vote, NodeVote::TooYoung { remaining: Some(GUARD) }), "{vote:?}");
            // The second client has to wait for the whole TTL of the first one, and then gets the
            // lock.
            drop(result);
            let next = rival.lock("k").wait(GUARD + TTL).await.unwrap();
            assert!(Instant::now() >= promised && next.is_valid());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn closing_ends_the_wait_for_the_restart_delay() {
    let cluster = MemoryCluster::new(3);
    let redlock = client(&cluster).await;
    let acquiring = tokio::spawn({
        let redlock = redlock.clone();
        async move { redlock.acquire("k").await }
    });
    tokio::time::sleep(Duration::from_secs(1)).await;

    assert!(redlock.close(Duration::from_secs(1)).await);

    assert!(matches!(acquiring.await.unwrap(), Err(AcquireError::Closed)));
    assert!(cluster.nodes().iter().all(|node| node.keys().is_empty()));
}

/// A client may meet a lock whose TTL is longer than its restart delay. It then warns once, whether
/// it waits for the lock or inspects it. If the delay covers the lock, there is no warning.
#[tokio::test(start_paused = true)]
async fn a_restart_delay_shorter_than_a_ttl_causes_one_warning() {
    let cluster = MemoryCluster::new(3);
    cluster.nodes().iter().for_each(|node| node.set_age(4 * GUARD));
    cluster
        .nodes()
        .iter()
        .for_each(|node| node.put("k", b"9F86D081884C7D659A2FEAA0C55AD015", Some(2 * TTL)));
    for (guard, waits, times) in [(TTL, true, 1), (TTL, false, 1), (2 * TTL, true, 0)] {
        let (logs, _listening) = LogCapture::start();
        let redlock = cluster.builder().restart_delay(guard).build().await.unwrap();
        for _ in 0..2 {
            if waits {
                redlock.lock("k").wait(Duration::from_millis(300)).await.unwrap_err();
            } else {
                redlock.inspect("k").await.unwrap();
            }
        }
        let told = logs.text().matches("longer than the restart delay").count();
        assert_eq!(told, times, "guard {guard:?}, waits: {waits}: {}", logs.text());
    }
}

/// A client has a quorum only while a majority of its nodes is connected and may vote.
#[tokio::test(start_paused = true)]
async fn has_quorum_requires_a_majority_that_can_vote() {
    let (cluster, [redlock]) = start(3).await;
    assert!(redlock.has_quorum());

    cluster.node(0).crash();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(redlock.has_quorum(), "two of three");

    cluster.node(1).crash();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!redlock.has_quorum(), "one of three");

    cluster.heal();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(redlock.has_quorum(), "three again");

    let too_young =
        cluster.builder().restart_delay(Duration::from_secs(3600)).build().await.unwrap();
    assert!(!too_young.has_quorum(), "connected, and none of them may vote");
}

/// No waiter attempts during the delay, and the lock is held for longer than their default wait of
/// 30 s.
#[tokio::test(start_paused = true)]
async fn a_restart_delay_is_added_to_the_default_wait_of_every_queued_caller() {
    let cluster = MemoryCluster::new(3);
    cluster.nodes().iter().for_each(|node| node.set_age(2 * GUARD));
    let redlock = client(&cluster).await;
    let holder = client(&cluster).await;
    let held = holder.lock("k").await.unwrap();
    let mut callers = tokio::task::JoinSet::new();
    let served = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    for caller in 0..5 {
        let (redlock, served) = (redlock.clone(), served.clone());
        callers.spawn(async move {
            let guard = redlock.acquire("k").await?;
            served.lock().unwrap().push(caller);
            guard.release().await.unwrap();
            Ok::<(), AcquireError>(())
        });
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    cluster.nodes().iter().for_each(|node| node.set_age(Duration::ZERO));
    tokio::time::sleep(Duration::from_secs(35)).await;
    held.release().await.unwrap();

    for result in callers.join_all().await {
        result.unwrap();
    }
    assert!(served.lock().unwrap().is_sorted(), "{served:?}");
}
