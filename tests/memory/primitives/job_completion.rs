//! A job under `run_to_completion` outlives its caller, but not its lock.

use std::future::pending;
use std::sync::Arc;

use anyhow::{Result, bail};
use redquorum::{Error, JobResult, Once, OnceGuard, OnceRequest};
use tokio::time::timeout;

use super::*;

fn job(redlock: &Redlock) -> OnceRequest {
    redlock.lock("k").once_per("today", 100 * TTL)
}

async fn last_result(redlock: &Redlock) -> JobResult {
    redlock.history("k").await.unwrap().remove(0).result
}

#[tokio::test(start_paused = true)]
async fn the_period_is_done_after_a_success_only() {
    let (cluster, [first, second]) = start().await;
    let period = async |guard: Arc<OnceGuard>| anyhow::Ok(guard.period());

    let failed: Result<Once<()>> = job(&first).run_to_completion(async |_| bail!("secret")).await;
    assert_eq!(failed.unwrap_err().to_string(), "secret");
    let recorded = format!("{:?}", last_result(&second).await);
    assert!(recorded.contains("an error of type anyhow::Error"), "{recorded}");

    let ran = job(&second).run_to_completion(period).await.unwrap();
    assert!(matches!(&ran, Once::Ran { output, recorded: true, .. } if output == "today"));
    assert_eq!(job(&first).run_to_completion(period).await.unwrap(), Once::AlreadyDone);
    assert!(keys(&cluster).is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_job_finishes_and_is_recorded_after_its_caller_has_left() {
    let (_cluster, [first, second]) = start().await;
    let work = async |_| {
        sleep(3 * TTL).await;
        anyhow::Ok(())
    };

    assert!(timeout(SECOND, job(&first).run_to_completion(work)).await.is_err());

    assert_eq!(job(&second).run_to_completion(work).await.unwrap(), Once::AlreadyDone);
}

#[tokio::test(start_paused = true)]
async fn a_loss_drops_long_work_and_lets_short_work_count() {
    for (length, is_done) in [(4 * SECOND, true), (Duration::MAX, false)] {
        let (cluster, [first, second]) = start().await;
        let work = async move |guard: Arc<OnceGuard>| {
            cluster.nodes().iter().for_each(|node| _ = node.forget("k"));
            guard.lost().await;
            _ = timeout(length, pending::<()>()).await;
            Ok::<_, Error>(())
        };

        let (result, took) = timed(job(&first).run_to_completion(work)).await;

        assert!(result.unwrap_err().is_lost() && took < TTL + SECOND, "{took:?}");
        let next = job(&second).run_to_completion(async |_| anyhow::Ok(())).await.unwrap();
        assert_eq!(next == Once::AlreadyDone, is_done);
    }
}
