//! Work that `run_to_completion` has started runs for as long as its lock lasts, whatever its
//! caller does.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use harness::LogCapture;
use redquorum::testing::{ManualClock, MemoryCluster, MemoryNode};
use redquorum::{Error, LockGuard, LockRequest, Lost};
use tokio::runtime::Builder;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::{sleep, timeout};
use tracing::{Instrument, Span};

use crate::runtime::support::{KEY, Weather, cancelled_after, holders, start};

const SECOND: Duration = Duration::from_secs(1);
/// Several times the default TTL.
const WORK: Duration = Duration::from_secs(60);
const CALLER_LEFT: &str = "failed after its caller had left";

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Stage {
    #[default]
    NotStarted,
    Started,
    EndedUnderLock,
    EndedAfterLoss,
}

/// Work that takes [`WORK`], and shows how far it got.
#[derive(Default)]
struct Work(Arc<Mutex<Stage>>);

impl Work {
    fn under(&self, request: LockRequest) -> impl Future<Output = Result<(), Error>> + use<> {
        let stage = self.0.clone();
        request.run_to_completion(async move |guard| {
            *stage.lock().unwrap() = Stage::Started;
            sleep(WORK).await;
            *stage.lock().unwrap() =
                if guard.is_valid() { Stage::EndedUnderLock } else { Stage::EndedAfterLoss };
            Ok(())
        })
    }

    fn stage(&self) -> Stage {
        *self.0.lock().unwrap()
    }
}

/// Drops the call after a second.
async fn hang_up(call: impl Future) {
    assert!(timeout(SECOND, call).await.is_err(), "the call ended first");
}

async fn fails(_guard: Arc<LockGuard>) -> anyhow::Result<()> {
    sleep(WORK).await;
    anyhow::bail!("a secret")
}

async fn panics(_guard: Arc<LockGuard>) -> Result<(), Error> {
    sleep(WORK).await;
    panic!("a secret")
}

#[tokio::test(start_paused = true)]
async fn the_result_is_returned_after_the_release() {
    let (logs, _capturing) = LogCapture::start();
    let (cluster, [redlock]) = start(1).await;
    cluster.node(0).delay(SECOND / 100);

    assert_eq!(redlock.lock(KEY).run_to_completion(async |_| anyhow::Ok(7)).await.unwrap(), 7);
    assert_eq!(holders(&cluster), 0);
    assert_eq!(
        redlock.lock(KEY).run_to_completion(fails).await.unwrap_err().to_string(),
        "a secret"
    );
    assert_eq!(holders(&cluster), 0);
    assert!(!logs.text().contains(CALLER_LEFT));
}

/// The compiler's check of `Send` is known to stumble over the lifetime in a boxed error.
#[tokio::test(start_paused = true)]
async fn a_call_with_a_boxed_error_needs_no_annotation_and_can_be_spawned() {
    type BoxError = Box<dyn std::error::Error + Send + Sync>;
    async fn credit(account: &str, _guard: &LockGuard) -> Result<usize, BoxError> {
        yield_now().await;
        Ok(account.len())
    }
    async fn handler(request: LockRequest, account: String) -> Result<usize, BoxError> {
        Ok(1 + request.run_to_completion(async move |guard| credit(&account, &guard).await).await?)
    }
    let (_cluster, [redlock]) = start(3).await;

    assert_eq!(
        tokio::spawn(handler(redlock.lock(KEY), "abc".to_owned())).await.unwrap().unwrap(),
        4
    );
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_while_it_waits_causes_no_work() {
    let (cluster, [redlock, rival]) = start(3).await;
    let held = rival.acquire(KEY).await.unwrap();
    let work = Work::default();

    hang_up(work.under(redlock.lock(KEY))).await;
    drop(held);
    sleep(SECOND).await;

    assert_eq!((work.stage(), holders(&cluster)), (Stage::NotStarted, 0));
}

#[tokio::test(start_paused = true)]
async fn a_drop_at_any_await_leaves_all_of_the_work_or_none() {
    let mut stages = Vec::new();
    for polls in 0.. {
        let (cluster, [redlock]) = start(5).await;
        Weather::Slow.set(&cluster);
        let work = Work::default();
        // Wakes itself, so that the drop directly follows the last poll, and can precede the task's
        // first.
        let mut call = Box::pin(work.under(redlock.lock(KEY)));
        let mut polled = 0;
        let counted = std::future::poll_fn(move |cx| {
            polled += 1;
            if polled == polls {
                cx.waker().wake_by_ref();
            }
            call.poll_unpin(cx)
        });
        if cancelled_after(polls, counted).await.is_some() {
            break;
        }

        assert!(redlock.close(2 * WORK).await && holders(&cluster) == 0, "after {polls} polls");
        stages.push(work.stage());
    }

    stages.dedup();
    assert_eq!(stages, [Stage::NotStarted, Stage::EndedUnderLock]);
}

#[tokio::test(start_paused = true)]
async fn the_lock_outlives_the_caller_its_client_and_an_ignored_guard() {
    let (cluster, [redlock]) = start(3).await;

    hang_up(redlock.lock(KEY).run_to_completion(|_| sleep(WORK).map(anyhow::Ok))).await;
    drop(redlock);

    sleep(WORK - 2 * SECOND).await;
    assert_eq!(holders(&cluster), 3);
    sleep(2 * SECOND).await;
    assert_eq!(holders(&cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn the_work_runs_in_the_callers_span() {
    let _subscribed = tracing::subscriber::set_default(tracing_subscriber::registry());
    let (_cluster, [redlock]) = start(3).await;
    let span = tracing::info_span!("request");

    let call = redlock.lock(KEY).run_to_completion(async |_| anyhow::Ok(Span::current().id()));

    assert_eq!(call.instrument(span.clone()).await.unwrap(), Some(span.id().unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_loss_is_reported_with_its_cause_and_ends_the_work() {
    let (cluster, [redlock]) = start(3).await;
    let work = Work::default();
    let call = tokio::spawn(work.under(redlock.lock(KEY)));
    sleep(SECOND).await;

    cluster.majority().iter().for_each(MemoryNode::crash);

    let result = call.await.unwrap();
    assert!(
        matches!(result, Err(Error::Lost { reason: Lost::Expired, cause: Some(_), .. })),
        "{result:?}"
    );
    assert_eq!(work.stage(), Stage::Started);
}

#[tokio::test]
async fn work_does_not_start_if_its_lock_ends_before_its_task_runs() {
    let clock = ManualClock::new();
    let redlock = MemoryCluster::with_clock(1, clock.clone()).builder().build().await.unwrap();
    let busy = Builder::new_current_thread().build().unwrap();
    let work = Work::default();
    let mut call = pin!(work.under(redlock.lock(KEY)));
    {
        let _entered = busy.enter();
        assert!(call.as_mut().now_or_never().is_none());
    }
    while busy.metrics().num_alive_tasks() == 0 {
        yield_now().await;
        assert!(call.as_mut().now_or_never().is_none());
    }

    clock.advance(WORK);
    spawn_blocking(move || busy.block_on(yield_now())).await.unwrap();

    assert!(matches!(call.await, Err(Error::Lost { .. })));
    assert_eq!(work.stage(), Stage::NotStarted);
}

#[tokio::test(start_paused = true)]
async fn max_hold_ends_the_lock_and_the_work() {
    let (_cluster, [redlock, rival]) = start(3).await;
    let work = Work::default();
    let call = tokio::spawn(work.under(redlock.lock(KEY).max_hold(5 * SECOND)));
    sleep(SECOND).await;

    let _next = rival.acquire(KEY).await.unwrap();

    assert!(call.is_finished());
    assert!(matches!(call.await.unwrap(), Err(Error::Lost { reason: Lost::MaxHoldReached, .. })));
    assert_eq!(work.stage(), Stage::Started);
}

#[tokio::test(start_paused = true)]
async fn close_waits_for_work_whose_caller_has_left() {
    let (_cluster, [redlock]) = start(3).await;
    let work = Work::default();
    hang_up(work.under(redlock.lock(KEY))).await;

    assert!(redlock.close(2 * WORK).await);

    assert_eq!(work.stage(), Stage::EndedUnderLock);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_of_close_ends_the_lock_and_then_the_work() {
    let (cluster, [redlock]) = start(3).await;
    let work = Work::default();
    let call = tokio::spawn(work.under(redlock.lock(KEY)));
    sleep(SECOND).await;

    assert!(!redlock.close(SECOND).await);

    assert_eq!(holders(&cluster), 3);
    assert!(matches!(call.await.unwrap(), Err(Error::Lost { reason: Lost::Closed, .. })));
    assert_eq!(work.stage(), Stage::Started);
}

#[tokio::test(start_paused = true)]
async fn a_clone_of_the_guard_keeps_the_lock_after_the_call() {
    let (cluster, [redlock]) = start(3).await;
    let (stop, stopped) = std::sync::mpsc::channel();
    let call = redlock.lock(KEY).run_to_completion(async move |guard| {
        anyhow::Ok(spawn_blocking(move || stopped.recv().map(|()| guard)))
    });
    let thread = call.await.unwrap();

    // The paused clock stands still while that thread runs.
    stop.send(()).unwrap();
    let guard = thread.await.unwrap().unwrap();
    sleep(WORK).await;
    assert!(guard.is_valid() && holders(&cluster) == 3);

    drop(guard);
    sleep(SECOND).await;
    assert_eq!(holders(&cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn a_minimum_hold_outlasts_the_call() {
    let (cluster, [redlock]) = start(3).await;

    redlock
        .lock(KEY)
        .hold_at_least(3 * SECOND)
        .run_to_completion(async |_| anyhow::Ok(()))
        .await
        .unwrap();

    sleep(2 * SECOND).await;
    assert_eq!(holders(&cluster), 3);
    sleep(2 * SECOND).await;
    assert_eq!(holders(&cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn a_release_fails_the_call_only_if_it_reveals_a_loss() {
    let ending_with = async |fault: fn(&MemoryNode)| {
        let (cluster, [redlock]) = start(1).await;
        let work = async move |_| {
            fault(cluster.node(0));
            Ok::<_, Error>(7)
        };
        redlock.lock(KEY).run_to_completion(work).await
    };

    assert_eq!(ending_with(MemoryNode::hang).await.unwrap(), 7);
    let forgotten = ending_with(|node| assert!(node.forget(KEY))).await;
    assert!(matches!(forgotten, Err(Error::Lost { reason: Lost::Forgotten, .. })), "{forgotten:?}");
}

#[tokio::test(start_paused = true)]
async fn a_panic_frees_the_lock_and_reaches_the_caller() {
    let (logs, _capturing) = LogCapture::start();
    let (cluster, [redlock]) = start(3).await;

    let panic =
        tokio::spawn(redlock.lock(KEY).run_to_completion(panics)).await.unwrap_err().into_panic();

    assert_eq!(panic.downcast_ref(), Some(&"a secret"));
    sleep(SECOND).await;
    assert_eq!(holders(&cluster), 0);
    assert!(!logs.text().contains(CALLER_LEFT));
}

#[tokio::test(start_paused = true)]
async fn a_failure_that_no_caller_takes_is_logged_without_its_text() {
    let (logs, _capturing) = LogCapture::start();
    let (_cluster, [redlock]) = start(3).await;

    hang_up(Work::default().under(redlock.lock("succeeds"))).await;
    hang_up(redlock.lock("fails").run_to_completion(fails)).await;
    hang_up(redlock.lock("panics").run_to_completion(panics)).await;
    hang_up(Work::default().under(redlock.lock("loses").max_hold(5 * SECOND))).await;
    let mut unread = Box::pin(redlock.lock("unread").run_to_completion(fails));
    hang_up(&mut unread).await;
    assert!(redlock.close(2 * WORK).await);
    drop(unread);

    let text = logs.text();
    let failures: Vec<_> =
        text.lines().filter_map(|line| Some(line.split_once(CALLER_LEFT)?.1.trim())).collect();
    let expected = [
        "key=loses why=lock \"loses\" was lost: the lock was held for its longest time (max_hold)",
        "key=fails why=it returned an error",
        "key=panics why=it panicked, or its runtime shut down",
        "key=unread why=it returned an error",
    ];
    assert_eq!(failures, expected);
    assert!(!text.contains("secret"), "{text}");
}
