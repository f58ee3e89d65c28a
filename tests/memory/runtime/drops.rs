//! Guards that are dropped in every situation of a program.

use std::time::Duration;

use redquorum::testing::MemoryCluster;

use super::support::{KEY, nothing_is_left, start};
use harness::LogCapture;

#[tokio::test(start_paused = true)]
async fn dropping_a_guard_outside_a_runtime_releases() {
    let (cluster, [redlock]) = start(3).await;
    let guard = redlock.acquire(KEY).await.unwrap();

    std::thread::spawn(move || drop(guard)).join().unwrap();

    nothing_is_left(&cluster, &redlock, "plain thread").await;
}

#[tokio::test(start_paused = true)]
async fn completed_cleanups_cause_no_warning() {
    let (logs, _listening) = LogCapture::start();
    let (cluster, [redlock]) = start(3).await;
    cluster.node(1).crash();
    drop(redlock.acquire(KEY).await.unwrap());
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.node(1).heal();

    nothing_is_left(&cluster, &redlock, "a node was away").await;
    assert!(!logs.text().contains("left to their TTL"), "{}", logs.text());
}

#[tokio::test(start_paused = true)]
async fn dropping_a_guard_while_unwinding_releases() {
    let (cluster, [redlock]) = start(3).await;
    let guard = redlock.acquire(KEY).await.unwrap();

    let worker = tokio::spawn(async move {
        let _guard = guard;
        std::panic::resume_unwind(Box::new("the work failed"));
    });

    assert!(worker.await.unwrap_err().is_panic());
    nothing_is_left(&cluster, &redlock, "unwinding").await;
}

/// An aborted task releases what it held or was about to hold.
#[tokio::test(start_paused = true)]
async fn aborting_a_task_releases_its_lock() {
    let (cluster, [redlock]) = start(3).await;
    for millis in 0..20 {
        cluster.nodes().iter().for_each(|node| node.delay(Duration::from_millis(7)));
        let worker = tokio::spawn({
            let redlock = redlock.clone();
            async move {
                let _guard = redlock.acquire(KEY).await.unwrap();
                std::future::pending::<()>().await;
            }
        });
        tokio::time::sleep(Duration::from_millis(millis)).await;

        worker.abort();

        nothing_is_left(&cluster, &redlock, &format!("aborted after {millis} ms")).await;
    }
}

/// Guards that outlive their runtime, and clients too, are dropped without a panic and without a
/// hang.
#[test]
fn dropping_after_runtime_shutdown_neither_panics_nor_hangs() {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(2).build().unwrap();
    let (guard, redlock) = runtime.block_on(async {
        let redlock = MemoryCluster::new(3).builder().build().await.unwrap();
        (redlock.acquire(KEY).await.unwrap(), redlock)
    });

    drop(runtime);

    assert!(guard.is_valid(), "validity needs no runtime");
    drop(guard);
    drop(redlock);
}

/// A runtime can shut down at once while guards are held, waits go on and tasks watch for a loss.
#[test]
fn runtime_shuts_down_with_active_guards_and_waiters() {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(2).build().unwrap();
    runtime.block_on(async {
        let (cluster, [redlock]) = start(3).await;
        let guard = redlock.acquire(KEY).await.unwrap();
        tokio::spawn(guard.lost());
        tokio::spawn(async move {
            let _guard = guard;
            std::future::pending::<()>().await;
        });
        tokio::spawn(async move { redlock.lock(KEY).wait_forever().await.map(drop) });
        let is_queued = || cluster.nodes().iter().any(|node| node.waiting(KEY) > 0);
        harness::eventually(clients::SOON, "the waiter is queued", is_queued).await;
    });

    harness::ends("the shutdown", move || drop(runtime));
}

/// When the last handle is gone, the client's tasks end. Before that they write all releases that
/// were begun.
#[tokio::test(start_paused = true)]
async fn dropping_the_last_handle_ends_all_tasks() {
    let baseline = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let cluster = MemoryCluster::new(3);
    for round in 0..20 {
        let redlock = cluster.builder().build().await.unwrap();
        let guard = redlock.acquire(KEY).await.unwrap();
        let lost = guard.lost();
        if round % 3 == 0 {
            cluster.node(0).hang();
        }
        drop(redlock);
        drop(guard);
        assert_eq!(lost.await, redquorum::Lost::Released);

        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(
            tokio::runtime::Handle::current().metrics().num_alive_tasks(),
            baseline,
            "round {round}"
        );
        cluster.node(0).heal();
        assert!(cluster.nodes()[1..].iter().all(|node| node.keys().is_empty()), "round {round}");
        cluster.node(0).wipe();
    }
}

/// `close` waits for held guards until its deadline, and returns whether all cleanups completed.
#[tokio::test(start_paused = true)]
async fn close_waits_for_guards() {
    let (cluster, [redlock]) = start(3).await;
    let guard = redlock.acquire(KEY).await.unwrap();
    let worker = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(2)).await;
        guard.release().await
    });

    assert!(redlock.close(Duration::from_secs(5)).await, "all settled");

    worker.await.unwrap().unwrap();
    assert!(cluster.nodes().iter().all(|node| node.keys().is_empty()));

    let redlock = cluster.builder().without_keep_alive().build().await.unwrap();
    let guard = redlock.acquire(KEY).await.unwrap();
    assert!(!redlock.close(Duration::from_secs(1)).await, "a guard is still held");
    assert!(guard.is_valid(), "its validity stands");
}
