//! `try_run` and `try_run_to_completion` skip their work if their own lock is held, and for no
//! other reason.

use std::time::Duration;

use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{AcquireError, Error, Guard, LockRequest};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

async fn must_not_run<G>(_guard: &G) -> Result<(), Error> {
    panic!("the work ran without its lock")
}

async fn is_skipped<G: Guard>(request: LockRequest<G>) -> Result<bool, Error> {
    let finished =
        request.clone().try_run_to_completion(async |guard| must_not_run(&guard).await).await?;
    Ok(finished.is_none() && request.try_run(must_not_run).await?.is_none())
}

#[tokio::test(start_paused = true)]
async fn a_free_lock_is_renewed_during_the_work_and_then_released() -> anyhow::Result<()> {
    let cluster = MemoryCluster::new(1);
    let redlock = cluster.builder().build().await?;

    let task = tokio::spawn(redlock.lock("k").try_run(async |guard| {
        sleep(60 * SECOND).await;
        anyhow::Ok(guard.is_valid())
    }));

    assert_eq!(task.await??, Some(true));
    assert_eq!(cluster.node(0).holder("k"), None);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn every_held_primitive_is_skipped_whatever_the_clients_wait() -> anyhow::Result<()> {
    let cluster = MemoryCluster::new(3);
    let rival = cluster.builder().build().await?;
    let _lock = rival.acquire("k").await?;
    let _permit = rival.semaphore("s", 1).acquire().await?;
    let redlock = cluster.builder().wait_forever().build().await?;

    timeout(SECOND, async {
        assert_eq!(redlock.try_run("k", must_not_run).await?, None);
        assert!(is_skipped(redlock.lock_all(["a", "k"])).await?);
        assert!(is_skipped(redlock.rw_lock("k").read()).await?);
        assert!(is_skipped(redlock.rw_lock("k").write()).await?);
        assert!(is_skipped(redlock.semaphore("s", 1).acquire()).await?);
        assert!(is_skipped(redlock.election("k").campaign("me")).await?);
        Ok(())
    })
    .await?
}

#[tokio::test(start_paused = true)]
async fn the_requests_own_wait_applies() -> anyhow::Result<()> {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await?;
    let _expiring = redlock.lock("k").ttl(3 * SECOND).without_keep_alive().await?;
    let request = redlock.lock("k").wait(2 * SECOND);

    let started = Instant::now();
    assert_eq!(request.clone().try_run(must_not_run).await?, None);
    assert!(started.elapsed() >= 2 * SECOND);

    assert_eq!(request.try_run(async |_| anyhow::Ok(7)).await?, Some(7));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn contention_inside_the_work_stays_an_error() -> Result<(), Error> {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await?;
    let _held = redlock.lock("inner").await?;

    let result = redlock.try_run("outer", async |_| redlock.run("inner", must_not_run).await).await;

    assert!(result.unwrap_err().is_contention());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_loss_and_an_outage_stay_errors() -> Result<(), Error> {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await?;

    let lost = redlock.try_run("k", async |_| -> Result<(), Error> {
        cluster.majority().iter().for_each(MemoryNode::crash);
        std::future::pending().await
    });
    assert!(matches!(lost.await, Err(Error::Lost { .. })));

    let refused = redlock.try_run("other", must_not_run).await;
    assert!(matches!(refused, Err(Error::Acquire(AcquireError::NoQuorum { .. }))), "{refused:?}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_retry_is_skipped_while_the_work_of_a_dropped_call_finishes() -> anyhow::Result<()> {
    let redlock = MemoryCluster::new(3).builder().build().await?;
    let (sender, ended_under_lock) = oneshot::channel();
    let call = redlock.lock("k").try_run_to_completion(async move |guard| {
        sleep(60 * SECOND).await;
        anyhow::Ok(sender.send(guard.is_valid()))
    });

    assert!(timeout(40 * SECOND, call).await.is_err());
    assert!(is_skipped(redlock.lock("k")).await?);

    let patient = redlock.lock("k").wait(30 * SECOND);
    assert_eq!(patient.try_run_to_completion(async |_| anyhow::Ok(7)).await?, Some(7));
    assert!(ended_under_lock.await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn finishing_work_reports_inner_contention_a_loss_and_an_outage() -> Result<(), Error> {
    let cluster = MemoryCluster::new(1);
    let redlock = cluster.builder().build().await?;
    let _held = redlock.lock("inner").await?;
    let inner = redlock.lock("inner");
    let nested =
        redlock.lock("k").try_run_to_completion(async |_| inner.await.map_err(Error::from));
    assert!(nested.await.unwrap_err().is_contention());

    let node = cluster.node(0).clone();
    let lost = redlock.lock("k").try_run_to_completion(async move |guard| {
        node.crash();
        Ok(guard.lost().await)
    });
    assert!(matches!(lost.await, Err(Error::Lost { .. })));

    let refused = is_skipped(redlock.lock("other")).await;
    assert!(matches!(refused, Err(Error::Acquire(AcquireError::NoQuorum { .. }))), "{refused:?}");
    Ok(())
}

#[test]
fn the_blocking_client_skips_only_for_its_own_held_lock() -> Result<(), Error> {
    let cluster = MemoryCluster::new(1);
    let redlock = cluster.builder().wait_forever().build_blocking()?;
    let work = |_: &_| Ok::<_, Error>(7);
    assert_eq!(redlock.try_run("k", work)?, Some(7));

    // The client waits for ever by default, so a call that waited would never return.
    let _held = redlock.try_acquire("k")?;
    assert_eq!(redlock.try_run("k", work)?, None);
    let nested = redlock.try_run("outer", |_| redlock.lock("k").without_waiting().run(work));
    assert!(nested.unwrap_err().is_contention());

    cluster.node(0).put("expiring", b"rival", Some(SECOND / 10));
    assert_eq!(redlock.lock("expiring").wait(30 * SECOND).try_run(work)?, Some(7));

    let lost = redlock.try_run("lost", |_| Ok(cluster.node(0).forget("lost")));
    assert!(matches!(lost, Err(Error::Lost { .. })), "{lost:?}");

    cluster.node(0).crash();
    assert!(matches!(
        redlock.try_run("other", work),
        Err(Error::Acquire(AcquireError::NoQuorum { .. }))
    ));
    Ok(())
}
