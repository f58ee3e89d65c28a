//! Transferring a lock that passed from one task of a client to another. The second task claims
//! without waiting for the queue node, so that node may still send it a wake-up, or keep its queue
//! entry.

use clients::{builder, client, connected, held_on_all, ms, until_waiting};
use harness::{Mode, Proxy, ServerSet};

const QUEUE: &str = "locks:{locks:k}:redquorum:line";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_wake_up_leaves_a_transferred_lock_alone() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let giver = client(proxies.iter().map(Proxy::url)).await;
    let other = client(cluster.urls()).await;
    let guard = held_on_all(&other, "k").await;
    let first = tokio::spawn(giver.lock("k").into_future());
    until_waiting(&other, "k", 1).await;
    let second = tokio::spawn(giver.lock("k").into_future());
    until_waiting(&other, "k", 2).await;
    let queue_node = cluster.iter().position(|server| server.exists(QUEUE)).expect("a queue");
    drop(guard);
    let first = first.await.expect("no panic").expect("handed over");

    proxies[queue_node].replies(Mode::Hold);
    drop(first);
    let second = second.await.expect("no panic").expect("handed over");
    let parts = second.into_parts().await.expect("held");
    let resumed = other.resume(parts).await.expect("resumed");
    proxies[queue_node].pass();
    tokio::time::sleep(ms(1_000)).await;

    assert_eq!(cluster[queue_node].get("locks:k"), resumed.value());
}

#[tokio::test]
async fn a_transferred_lock_leaves_no_queue_entry() {
    let cluster = ServerSet::start(1);
    let proxy = Proxy::start(&cluster[0]);
    // On its own thread, the client may send the first release before the others can join it.
    let giver = connected(builder([proxy.url()]).on_current_runtime()).await;
    let batch = futures::future::try_join_all(["k", "a", "b"].map(|key| giver.acquire(key)))
        .await
        .expect("free");
    let second = tokio::spawn(giver.lock("k").into_future());
    until_waiting(&giver, "k", 1).await;
    // With late replies, the claim arrives before the hand-over that follows a batched release.
    proxy.replies(Mode::Delay(ms(20)));
    drop(batch);
    let second = second.await.expect("no panic").expect("handed over");
    assert!(cluster[0].exists(QUEUE));

    let parts = second.into_parts().await.expect("held");

    let mut queue_keys = cluster[0].keys();
    queue_keys.retain(|key| key.starts_with("locks:{locks:k}"));
    assert!(parts.is_portable() && queue_keys.is_empty(), "{parts:?}, {queue_keys:?}");
}
