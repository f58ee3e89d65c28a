//! In-memory nodes, as a user's tests see them.

use std::time::Duration;

use redquorum::Redlock;
use redquorum::testing::MemoryCluster;

/// A client of a subset of the nodes uses their clock too, so its locks end when their keys expire.
#[tokio::test(start_paused = true)]
async fn a_client_of_a_node_subset_shares_the_cluster_clock() {
    let cluster = MemoryCluster::new(4);
    let redlock = Redlock::builder().nodes(&cluster.nodes()[..3]).without_restart_delay();
    let redlock = redlock.ttl(Duration::from_secs(5)).build().await.expect("nodes");

    let guard = redlock.lock("k").without_keep_alive().await.expect("free");
    tokio::time::sleep(Duration::from_millis(4_960)).await;
    assert!(!guard.is_valid() && cluster.node(0).holder("k").is_some());
    tokio::time::sleep(Duration::from_secs(1)).await;

    assert!(cluster.node(0).holder("k").is_none());
}

/// A fencing token is as long as one from real nodes. A column that is too narrow for it fails in
/// tests already.
#[tokio::test(start_paused = true)]
async fn in_memory_tokens_have_as_many_digits_as_real_ones() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.expect("nodes");

    let guard = redlock.lock("k").fenced().await.expect("free");

    let token = guard.fencing_token().expect("a token").as_u64();
    assert_eq!(token.to_string().len(), 16, "microseconds since 1970");
}

#[tokio::test(start_paused = true)]
async fn a_nodes_first_eviction_loses_no_lock_and_pauses_none() {
    let cluster = MemoryCluster::new(1);
    let builder = cluster.builder().restart_delay(Duration::from_secs(10));
    let redlock = builder.build().await.unwrap();
    let mut guard = redlock.lock("k").await.unwrap();
    let reader = redlock.rw_lock("rw").read().await.unwrap();

    assert!(cluster.node(0).evict("k") && cluster.node(0).evict("rw"));

    drop(redlock.try_acquire("other").await.unwrap());
    for name in ["k", "rw"] {
        assert!(redlock.try_acquire(name).await.unwrap_err().is_contention(), "{name}");
    }
    guard.extend(Duration::from_secs(10)).await.unwrap();
    reader.release().await.unwrap();
}
