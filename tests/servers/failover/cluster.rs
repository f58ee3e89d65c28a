//! One slot of a real Redis Cluster as a node.

use std::time::Duration;

use clients::ms;
use harness::{Proxy, Sharded, eventually};
use redquorum::{LockGuard, Redlock};

use super::{TIMEOUT, builder, endpoint, until_primary_is, use_every_primitive};

/// The default, which must be enough for a planned failover.
const TTL: Duration = Duration::from_secs(10);

async fn holder(url: String) -> (Redlock, LockGuard) {
    let redlock = builder(url)
        .ttl(TTL)
        .restart_delay(TTL)
        .prefix(Sharded::PREFIX)
        .build()
        .await
        .expect("connected");
    let guard = redlock.lock("k").await.expect("free");
    (redlock, guard)
}

/// Waits until the lock is renewed after this call, and returns whether that happened before it was
/// lost.
async fn is_renewed(guard: &LockGuard) -> bool {
    let deadline = || std::time::Instant::now() + guard.remaining();
    let before = deadline();
    eventually(TIMEOUT, "renewed or lost", || !guard.is_valid() || deadline() > before + ms(1_000))
        .await;
    guard.is_valid()
}

/// Fails over `count` times among the shard's three servers. Returns how often a lock with
/// `confirm=0` and one with `confirm=1` were lost.
async fn planned_failovers(count: usize) -> Option<[usize; 2]> {
    let clusters = [Sharded::start()?, Sharded::start()?];
    let url = |confirm: usize| format!("{}?confirm={confirm}", clusters[confirm].url());
    let (mut holders, mut lost) =
        (<[_; 2]>::from(tokio::join!(holder(url(0)), holder(url(1)))), [0; 2]);
    for round in 1..=count {
        // Back to an earlier primary, too.
        let next = [0, 1, 0, 2][round % 4];
        for (confirm, (cluster, (redlock, guard))) in clusters.iter().zip(&mut holders).enumerate()
        {
            cluster.fail_over(next);
            if !is_renewed(guard).await {
                lost[confirm] += 1;
                *guard = redlock.lock("k").await.expect("free again");
            }
            until_primary_is(redlock, &cluster[next]).await;
        }
    }
    Some(lost)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_keeps_its_lock_through_a_planned_failover_and_back() {
    assert!(matches!(planned_failovers(2).await, None | Some([0, 0])));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes"]
async fn no_lock_is_lost_in_many_planned_failovers() {
    let count = harness::soak_size(20);
    let lost = planned_failovers(count).await.expect("a server with cluster-port");
    println!(
        "locks lost in {count} planned failovers each, with confirm=0 and confirm=1: {lost:?}"
    );
    assert_eq!(lost, [0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_behind_a_proxy_keeps_its_lock_through_a_cluster_failover() {
    let Some(cluster) = Sharded::start() else { return };
    let proxy = Proxy::start(&cluster[0]);
    let (_redlock, guard) = holder(proxy.url() + "?confirm=0").await;

    proxy.leads_to(&cluster[1]);
    cluster.fail_over(1);

    assert!(is_renewed(&guard).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_keeps_its_lock_when_the_slot_is_migrated() {
    let Some(cluster) = Sharded::start() else { return };
    let (unconfirmed, confirmed) =
        (format!("{}?confirm=0", cluster.url()), format!("{}?confirm=1", cluster.url()));
    // Server 3 has no replica, so only the way back can be confirmed.
    let (redlock, guard) = holder(unconfirmed).await;

    cluster.migrate(0, 3);
    assert!(is_renewed(&guard).await);
    until_primary_is(&redlock, &cluster[3]).await;

    let next = builder(confirmed)
        .ttl(TTL)
        .restart_delay(TTL)
        .prefix(Sharded::PREFIX)
        .build()
        .await
        .expect("connected");
    cluster.migrate(3, 0);
    until_primary_is(&next, &cluster[0]).await;
    let parts = guard.into_parts().await.expect("held");
    let mut guard = loop {
        match next.resume(parts.clone()).await {
            Ok(guard) => break guard,
            Err(error) => {
                assert!(matches!(error, redquorum::ResumeError::Unconfirmed { .. }), "{error}")
            }
        }
        tokio::time::sleep(ms(100)).await;
    };
    guard.extend(TTL).await.expect("extended under confirmation");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_keeps_working_after_its_only_seed_dies() {
    let Some(cluster) = Sharded::start() else { return };
    let url = format!("redis+cluster://{}?confirm=0", endpoint(&cluster[0]));
    let redlock = builder(url).prefix(Sharded::PREFIX).build().await.expect("connected");

    // Two primaries cannot elect a successor, so one is forced, and the other replica must not
    // compete.
    cluster[2].command(&["CONFIG", "SET", "cluster-replica-no-failover", "yes"]);
    cluster[0].kill9();
    cluster[1].command(&["CLUSTER", "FAILOVER", "TAKEOVER"]);

    until_primary_is(&redlock, &cluster[1]).await;
    let _guard = redlock.acquire("k").await.expect("granted by the successor");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_primitive_works_on_a_cluster() {
    let Some(cluster) = Sharded::start() else { return };
    let builder =
        builder(format!("{}?confirm=1", cluster.url())).ttl(3 * TTL).prefix(Sharded::PREFIX);
    use_every_primitive(&builder.without_restart_delay().build().await.expect("connected")).await;
    assert_eq!(cluster[3].dbsize(), 0);
}
