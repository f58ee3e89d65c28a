//! How long calls take if nodes fail, or a limit is reached.

use std::time::Duration;

use clients::{NEVER, ms, timed};
use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{AcquireError, BuildError, Redlock, ReleaseError};
use tokio::time::sleep;

use super::support::{KEY, Weather, holders};

const REPLY_TIMEOUT: Duration = ms(200);
const FAULTS: [fn(&MemoryNode); 3] =
    [MemoryNode::hang, MemoryNode::lose_replies, MemoryNode::crash];

async fn start() -> (MemoryCluster, Redlock) {
    let cluster = MemoryCluster::new(5);
    let redlock = cluster.builder().reply_timeout(REPLY_TIMEOUT).build().await.unwrap();
    (cluster, redlock)
}

/// The calls go on while the nodes become suspect, and are disconnected.
#[tokio::test(start_paused = true)]
async fn a_failed_minority_delays_no_call() {
    for fault in FAULTS {
        let (cluster, redlock) = start().await;
        cluster.minority().iter().for_each(fault);

        for key in 0..20 {
            let (result, took) = timed(redlock.with_lock(format!("k{key}"), async |_| ())).await;
            assert!(result.is_ok() && took.is_zero(), "{result:?} after {took:?}");
            sleep(ms(100)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_majority_costs_each_call_one_reply_timeout() {
    let (cluster, redlock) = start().await;
    let held = redlock.acquire("held").await.unwrap();
    let lost = redlock.lock("lost").ttl(ms(500)).without_keep_alive().await.unwrap();
    lost.lost().await;
    cluster.majority().iter().for_each(MemoryNode::hang);

    let calls = async { tokio::join!(redlock.try_acquire(KEY), held.release(), lost.release()) };
    let ((tried, held, lost), took) = timed(calls).await;

    assert!(matches!(tried, Err(AcquireError::NoQuorum { .. })), "{tried:?}");
    assert!(matches!(held, Err(ReleaseError::Unconfirmed { .. })), "{held:?}");
    assert!(matches!(lost, Err(ReleaseError::Expired { .. })), "{lost:?}");
    assert!((REPLY_TIMEOUT..REPLY_TIMEOUT + ms(5)).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_majority_fails_a_try_at_once_and_a_build_at_its_timeout() {
    let (cluster, redlock) = start().await;
    cluster.majority().iter().for_each(MemoryNode::crash);

    let (built, took) = timed(cluster.builder().connect_timeout(ms(700)).build()).await;
    assert!(
        matches!(built, Err(BuildError::NotConnected { .. })) && took == ms(700),
        "{built:?}, {took:?}"
    );

    let (tried, took) = timed(redlock.try_acquire(KEY)).await;
    assert!(
        matches!(tried, Err(AcquireError::NoQuorum { .. })) && took.is_zero(),
        "{tried:?}, {took:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_wait_limit_holds_when_no_node_replies() {
    for fault in FAULTS {
        let (cluster, redlock) = start().await;
        cluster.nodes().iter().for_each(fault);

        let (result, took) = timed(redlock.lock(KEY).wait(ms(1_000))).await;

        let Err(AcquireError::TimedOut { last, .. }) = &result else { panic!("{result:?}") };
        assert!(matches!(**last, AcquireError::NoQuorum { .. }), "{last:?}");
        assert!((ms(1_000)..=ms(1_000) + REPLY_TIMEOUT).contains(&took), "{took:?}");
        cluster.heal();
        drop(redlock.lock(KEY).wait(ms(1_000)).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_between_attempts_ends_at_the_wait_limit_or_at_close() {
    let cluster = MemoryCluster::new(3);
    let redlock =
        cluster.builder().without_wait_queue().retry_delay(NEVER, NEVER).build().await.unwrap();
    Weather::Contended.set(&cluster);
    let endless = tokio::spawn(redlock.lock(KEY).wait_forever().into_future());

    let (result, took) = timed(redlock.lock(KEY).wait(ms(1_000))).await;
    assert!(
        matches!(result, Err(AcquireError::TimedOut { .. })) && took == ms(1_000),
        "{result:?}, {took:?}"
    );

    let (ended, took) = timed(async { (redlock.close(NEVER).await, endless.await.unwrap()) }).await;
    assert!(
        matches!(ended, (true, Err(AcquireError::Closed))) && took < ms(5),
        "{ended:?}, {took:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn close_ends_at_its_deadline() {
    let (cluster, redlock) = start().await;
    cluster.node(0).hang();
    drop(redlock.acquire(KEY).await.unwrap());

    let (is_clean, took) = timed(redlock.close(ms(300))).await;

    assert!(!is_clean && (ms(300)..=ms(800)).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_missed_release_is_repeated_within_a_second_of_the_nodes_return() {
    for fault in [MemoryNode::hang, MemoryNode::crash] {
        let (cluster, redlock) = start().await;
        let guard = redlock.acquire(KEY).await.unwrap();
        sleep(ms(1)).await;
        fault(cluster.node(0));
        guard.release().await.unwrap();
        sleep(ms(7_000)).await;
        assert_eq!(holders(&cluster), 1);

        cluster.heal();
        sleep(ms(1_000)).await;

        assert_eq!(holders(&cluster), 0);
    }
}
