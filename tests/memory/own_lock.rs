//! Work that asks for a lock which it holds itself fails at once. No other request does.

use std::time::Duration;

use anyhow::Result;
use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, Guard, InvalidRequest, LockRequest, Once, Redlock};
use tokio::time::{Instant, sleep};

use crate::runtime::support::start;

const SECOND: Duration = Duration::from_secs(1);

#[track_caller]
fn assert_names_own_lock<T: std::fmt::Debug>(result: Result<T, AcquireError>, own: &str) {
    let error = result.unwrap_err();
    let AcquireError::Invalid(InvalidRequest::HeldByOwnWork { key, .. }) = &error else {
        panic!("{error:?}")
    };
    assert_eq!(key.to_string(), own);
    assert!(error.is_held_by_this_client() && !error.is_contention());
}

async fn fails_at_once(outer: LockRequest<impl Guard>, inner: LockRequest<impl Guard>) {
    let began = Instant::now();
    let result = outer.with(async |_| inner.await).await.unwrap();

    assert_names_own_lock(result, "app:k");
    assert!(began.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_would_wait_for_its_own_work_fails_at_once() {
    let redlock = MemoryCluster::new(3).builder().prefix("app:").build().await.unwrap();
    let (lock, shared) = (|| redlock.lock("k"), redlock.rw_lock("k"));

    fails_at_once(lock(), lock()).await;
    fails_at_once(lock(), lock().wait_forever()).await;
    fails_at_once(lock(), redlock.lock_all(["z", "k", "a"])).await;
    fails_at_once(redlock.lock_all(["z", "k", "a"]), lock()).await;
    fails_at_once(shared.read(), shared.write()).await;
    fails_at_once(shared.write(), shared.read()).await;
    fails_at_once(shared.write(), shared.write()).await;
    fails_at_once(lock(), redlock.election("k").campaign("me")).await;
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_found_through_inner_calls_and_by_a_job() {
    let (_cluster, [redlock]) = start(3).await;
    let job = redlock.lock("k").once_per("today", 100 * SECOND);
    let inner = redlock.lock("inner").run_to_completion(async |_| anyhow::Ok(job.begin().await));

    let result = redlock.lock("k").run_to_completion(|_| inner).await.unwrap();

    assert_names_own_lock(result, "k");
}

#[test]
fn blocking_work_does_not_wait_for_itself() {
    let redlock = MemoryCluster::new(3).builder().build_blocking().unwrap();

    let result = redlock.with_lock("k", |_| redlock.lock("k").wait(SECOND).acquire()).unwrap();

    assert_names_own_lock(result, "k");
}

#[tokio::test(start_paused = true)]
async fn a_try_for_the_own_lock_is_contention() {
    let (_cluster, [redlock]) = start(3).await;
    let lock = || redlock.lock("k");
    let work = async |_: &_| anyhow::Ok(());

    let tries = redlock.with_lock("k", async |_| {
        assert!(lock().without_waiting().await.unwrap_err().is_contention());
        assert!(lock().wait(Duration::ZERO).await.unwrap_err().is_contention());
        assert_eq!(lock().try_run(work).await.unwrap(), None);
        assert_eq!(lock().wait(SECOND).try_run(work).await.unwrap(), None);
        let job = lock().once_per("today", 100 * SECOND).without_waiting();
        assert_eq!(job.run(async |_| anyhow::Ok(())).await.unwrap(), Once::InProgress);
    });
    tries.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_read_within_a_read_and_a_second_permit_are_granted() {
    let (_cluster, [redlock]) = start(3).await;
    let (shared, pool) = (redlock.rw_lock("k"), redlock.semaphore("pool", 2));
    let rivals_permit = pool.acquire().await.unwrap();
    tokio::spawn(async move {
        sleep(5 * SECOND).await;
        drop(rivals_permit);
    });

    let read = shared.read().with(async |_| shared.read().await.is_ok());
    let permit = pool.acquire().with(async |_| pool.acquire().await.is_ok());

    assert!(read.await.unwrap() && permit.await.unwrap());
}

#[tokio::test(start_paused = true)]
#[expect(clippy::async_yields_async, reason = "the task must be awaited outside the work")]
async fn siblings_and_spawned_tasks_wait_for_their_turn() {
    let (_cluster, [redlock]) = start(3).await;
    let turn = |redlock: Redlock| async move {
        redlock.with_lock("k", async |_| sleep(SECOND).await).await.is_ok()
    };

    let (spawned, sibling) = tokio::join!(
        redlock.with_lock("k", async |_| {
            let task = tokio::spawn(turn(redlock.clone()));
            sleep(SECOND).await;
            task
        }),
        turn(redlock.clone()),
    );

    assert!(sibling && spawned.unwrap().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn the_same_name_is_another_lock_for_a_client_of_other_nodes() {
    let (_cluster, [here]) = start(3).await;
    let (_others, [there]) = start(3).await;

    let inner = here.with_lock("k", async |_| there.lock("k").await).await.unwrap();

    assert!(inner.is_ok(), "{inner:?}");
}
