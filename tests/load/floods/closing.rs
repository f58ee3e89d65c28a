//! Closing a client that has more keys to release than its queues take.

use redquorum::protocol::lock::in_doubt::MAX_CLEANUPS_PER_NODE;

use super::*;

#[tokio::test(start_paused = true)]
async fn close_fails_while_the_keys_of_dropped_cleanups_exist() {
    let cluster = MemoryCluster::new(1);
    let redlock = cluster.builder().build().await.unwrap();
    let mut guards = Vec::new();
    for key in 0..=MAX_CLEANUPS_PER_NODE {
        guards.push(redlock.acquire(key.to_string()).await.unwrap());
    }
    cluster.node(0).crash();
    sleep(Duration::from_millis(10)).await;
    drop(guards);
    sleep(Duration::from_millis(10)).await;
    cluster.heal();

    let is_clean = redlock.close(Duration::from_secs(5)).await;
    assert_eq!((is_clean, cluster.node(0).keys().len()), (false, 1));

    sleep(Duration::from_secs(12)).await;
    assert!(redlock.close(Duration::ZERO).await, "the key has expired");
}
