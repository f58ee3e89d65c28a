use axum::http::StatusCode;
use redquorum::Redlock;

#[derive(Debug, thiserror::Error)]
enum WorkError {
    #[error(transparent)]
    Lock(#[from] redquorum::Error),
    #[error("the work failed: {0}")]
    Work(StatusCode),
}

impl From<WorkError> for StatusCode {
    fn from(error: WorkError) -> Self {
        eprintln!("{error:#}");
        match error {
            WorkError::Work(status) => status,
            // The work did not start.
            WorkError::Lock(redquorum::Error::Acquire(_)) => Self::SERVICE_UNAVAILABLE,
            // The work may be half done.
            WorkError::Lock(_) => Self::INTERNAL_SERVER_ERROR,
        }
    }
}

async fn pay_invoice(redlock: &Redlock, id: u64) -> Result<(), StatusCode> {
    let work = async move |_guard| pay_if_unpaid(id).await.map_err(WorkError::Work);
    Ok(redlock.lock(format!("invoice:{id}")).run_to_completion(work).await?)
}

// The code above is the sample in the rustdoc of `Error`, without its stand-in for the work.

use std::time::Duration;

use redquorum::testing::MemoryCluster;
use tokio::time::{sleep, timeout};

const WORK: Duration = Duration::from_secs(30);
const GOOD_INVOICE: u64 = 1;
const BAD_INVOICE: u64 = 2;

async fn pay_if_unpaid(id: u64) -> Result<(), StatusCode> {
    sleep(WORK).await;
    if id == BAD_INVOICE { Err(StatusCode::PAYMENT_REQUIRED) } else { Ok(()) }
}

#[test]
fn the_rustdoc_shows_this_sample() {
    let (sample, _) = include_str!("foreign_errors.rs").split_once("\n//").expect("the comment");
    let source = include_str!("../../src/client/error/any.rs");
    assert!(source.replace("/// ", "").replace("///", "").contains(sample));
}

#[tokio::test(start_paused = true)]
async fn the_status_tells_a_failure_from_a_refusal_and_a_loss() {
    let cluster = MemoryCluster::new(1);
    let redlock = cluster.builder().build().await.expect("connected");
    assert_eq!(pay_invoice(&redlock, GOOD_INVOICE).await, Ok(()));
    assert_eq!(pay_invoice(&redlock, BAD_INVOICE).await, Err(StatusCode::PAYMENT_REQUIRED));

    let crash = async {
        sleep(Duration::from_secs(1)).await;
        cluster.node(0).crash();
    };
    let (lost, ()) = tokio::join!(pay_invoice(&redlock, GOOD_INVOICE), crash);
    let refused = pay_invoice(&redlock, GOOD_INVOICE).await;

    assert_eq!(lost, Err(StatusCode::INTERNAL_SERVER_ERROR));
    assert_eq!(refused, Err(StatusCode::SERVICE_UNAVAILABLE));
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_a_hang_up_is_logged() {
    let (log, _capturing) = harness::LogCapture::start();
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.expect("connected");

    timeout(WORK / 2, pay_invoice(&redlock, BAD_INVOICE)).await.expect_err("the caller hangs up");
    sleep(WORK).await;

    assert!(log.text().contains("failed after its caller had left"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_job_is_run_again() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.expect("connected");
    let run_job = async |id| {
        let job = redlock.lock("billing").once_per("2027-01-31", 100 * WORK);
        job.run(async |_guard| pay_if_unpaid(id).await.map_err(WorkError::Work)).await
    };

    let first = run_job(BAD_INVOICE).await;
    let second = run_job(GOOD_INVOICE).await.expect("a quorum");

    assert!(second.output().is_some(), "{second:?}");
    assert!(matches!(first, Err(WorkError::Work(StatusCode::PAYMENT_REQUIRED))), "{first:?}");
}
