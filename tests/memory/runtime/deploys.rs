//! A closing client lets running work finish, with its inner locks, and refuses all other requests.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use harness::LogCapture;
use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, ChangeError, Error, Guard, LeaderError, LockRequest, Redlock};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::support::{spawn_close, start};

const SECOND: Duration = Duration::from_secs(1);
const DEADLINE: Duration = Duration::from_secs(20);
const REFUSED: &str = "running work was refused a lock";

/// Starts work under the lock `outer`, which makes the inner request after `delay`. Returns once
/// that work runs.
async fn start_work(
    redlock: &Redlock,
    delay: Duration,
    inner: LockRequest<impl Guard>,
) -> JoinHandle<Result<(), Error>> {
    let task = tokio::spawn(redlock.lock("outer").run_to_completion(async move |_| {
        sleep(delay).await;
        inner.run_to_completion(|_| sleep(SECOND).map(Ok)).await
    }));
    sleep(SECOND / 10).await;
    task
}

fn is_closed<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(Error::Acquire(AcquireError::Closed)))
}

async fn is_served_in_the_first_half<G: Guard>(inner: fn(&Redlock) -> LockRequest<G>) {
    let (cluster, [redlock]) = start(3).await;
    let work = start_work(&redlock, 9 * SECOND, inner(&redlock)).await;

    let began = Instant::now();
    assert!(redlock.close(DEADLINE).await);

    work.await.unwrap().unwrap();
    assert!(began.elapsed() < 11 * SECOND, "`close` ends with the work");
    assert!(cluster.nodes().iter().all(|node| node.keys().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn running_work_gets_an_inner_lock_of_each_kind() {
    is_served_in_the_first_half(|redlock| redlock.lock("inner")).await;
    is_served_in_the_first_half(|redlock| redlock.lock("inner").without_waiting()).await;
    is_served_in_the_first_half(|redlock| redlock.lock_all(["a", "b"])).await;
    is_served_in_the_first_half(|redlock| redlock.semaphore("pool", 2).acquire()).await;
    is_served_in_the_first_half(|redlock| redlock.rw_lock("shared").read()).await;
    is_served_in_the_first_half(|redlock| redlock.rw_lock("shared").write()).await;
}

#[tokio::test(start_paused = true)]
async fn running_work_keeps_its_place_in_a_queue_that_other_callers_must_leave() {
    let (_cluster, [redlock, rival]) = start(3).await;
    let held = rival.lock("inner").await.unwrap();
    let spawn_outermost = || tokio::spawn(redlock.lock("inner").into_future());
    let earlier = spawn_outermost();
    let work = start_work(&redlock, SECOND / 20, redlock.lock("inner")).await;
    let later = spawn_outermost();
    sleep(SECOND).await;

    let closing = spawn_close(&redlock, DEADLINE);
    sleep(SECOND / 100).await;
    assert!(earlier.is_finished() && later.is_finished());
    sleep(5 * SECOND).await;
    drop(held);

    work.await.unwrap().unwrap();
    assert!(closing.await.unwrap());
    for outermost in [earlier, later] {
        assert!(matches!(outermost.await.unwrap(), Err(AcquireError::Closed)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_in_the_second_half_is_reported_with_both_locks() {
    // The request comes too late, or it is still waiting.
    for (delay, is_held) in [(11 * SECOND, false), (SECOND, true)] {
        let (logs, _capture) = LogCapture::start();
        let (_cluster, [redlock, rival]) = start(3).await;
        let _held = rival.lock(if is_held { "inner" } else { "other" }).await.unwrap();
        let work = start_work(&redlock, delay, redlock.lock("inner")).await;

        assert!(!redlock.close(DEADLINE).await);

        assert!(is_closed(&work.await.unwrap()));
        let text = logs.text();
        let warning = text.lines().find(|line| line.contains(REFUSED)).expect("a warning");
        assert!(warning.starts_with("WARN") && warning.ends_with("key=outer inner_key=inner"));
    }
}

#[tokio::test(start_paused = true)]
#[expect(clippy::async_yields_async, reason = "the task must be awaited outside the work")]
async fn work_that_asks_again_and_again_draws_one_warning() {
    let (logs, _capture) = LogCapture::start();
    let (_cluster, [redlock]) = start(3).await;
    let work = redlock.with_lock("outer", async |_| {
        let closing = spawn_close(&redlock, DEADLINE);
        sleep(11 * SECOND).await;
        for name in ["a", "b", "c"] {
            assert!(matches!(redlock.lock(name).await, Err(AcquireError::Closed)));
        }
        closing
    });

    assert!(!work.await.unwrap().await.unwrap());
    assert_eq!(logs.text().matches(REFUSED).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_long_job_with_a_lock_for_each_customer_stops_between_two_of_them() {
    for seconds_before_close in 1..=7 {
        let (_cluster, [redlock]) = start(3).await;
        let half_done = Arc::new(AtomicU32::new(0));
        let (client, count) = (redlock.clone(), half_done.clone());
        let job = tokio::spawn(redlock.lock("job").run_to_completion(async move |_| {
            for customer in 0.. {
                let count = count.clone();
                let bill = async move |_| {
                    count.fetch_add(1, Relaxed);
                    sleep(7 * SECOND).await;
                    Ok::<_, Error>(count.fetch_sub(1, Relaxed))
                };
                client.lock(format!("customer:{customer}")).run_to_completion(bill).await?;
            }
            Ok(())
        }));
        sleep(seconds_before_close * SECOND).await;

        assert!(!redlock.close(DEADLINE).await);

        assert!(is_closed(&job.await.unwrap()));
        assert_eq!(half_done.load(Relaxed), 0);
    }
}

#[tokio::test(start_paused = true)]
#[expect(clippy::async_yields_async, reason = "the task must be awaited outside the work")]
async fn only_work_under_a_lock_of_the_closing_client_is_served() {
    let (_cluster, [redlock, other]) = start(3).await;
    let guard = redlock.lock("kept").await.unwrap();
    let parts = other.lock("passed").await.unwrap().into_parts().await.unwrap();
    let election = redlock.election("leader");
    let is_refused = |result| matches!(result, Err(AcquireError::Closed));

    let work = redlock.with_lock("outer", async |_| {
        let closing = spawn_close(&redlock, DEADLINE);
        redlock.closing().await;
        assert!(is_refused(tokio::spawn(redlock.lock("k").into_future()).await.unwrap()));
        assert!(election.leader().await.is_ok() && redlock.resume(parts).await.is_ok());
        closing
    });
    let closing = work.await.unwrap();

    assert!(is_refused(redlock.lock("k").await));
    assert!(is_refused(other.with_lock("outer", async |_| redlock.lock("k").await).await.unwrap()));
    assert!(matches!(election.leader().await, Err(LeaderError::Closed)));
    drop(guard);
    assert!(closing.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_request_in_the_backlog_fails_at_once_unless_it_is_running_work() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().max_in_flight(1).build().await.unwrap();
    let [first, second] = ["first", "second"].map(|name| {
        let inner = redlock.lock(format!("in-{name}")).run_to_completion(async |_| Ok(()));
        let work = async |_| -> Result<()> { sleep(SECOND).then(|()| inner).await };
        tokio::spawn(redlock.lock(name).run_to_completion(work))
    });
    sleep(SECOND / 2).await;
    cluster.nodes().iter().for_each(|node| node.delay(SECOND / 2));
    sleep(SECOND * 6 / 10).await;
    let outermost = tokio::spawn(redlock.lock("k").into_future());
    sleep(SECOND / 100).await;

    let closing = spawn_close(&redlock, DEADLINE);
    sleep(SECOND / 100).await;

    assert!(matches!(outermost.now_or_never(), Some(Ok(Err(AcquireError::Closed)))));
    assert!(first.await.unwrap().is_ok() && second.await.unwrap().is_ok());
    assert!(closing.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn work_from_before_a_change_of_nodes_is_served_on_the_new_ones() {
    let (cluster, [redlock]) = start(5).await;
    let (old, new) = (cluster.nodes(), &cluster.nodes()[..3]);
    let work = start_work(&redlock, 5 * SECOND, redlock.lock("inner")).await;
    let mut change = std::pin::pin!(redlock.change_nodes(old, new));
    assert!(tokio::time::timeout(SECOND, &mut change).await.is_err());
    assert!(!redlock.is_closing() && redlock.closing().now_or_never().is_none());

    let closing = spawn_close(&redlock, DEADLINE);

    assert!(matches!(change.await, Err(ChangeError::Closed)) && !work.is_finished());
    work.await.unwrap().unwrap();
    assert!(closing.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn closing_resolves_when_close_begins_on_any_clone() {
    let (_cluster, [redlock]) = start(3).await;
    let _guard = redlock.lock("k").await.unwrap();
    let signal = tokio::spawn(redlock.closing());
    sleep(SECOND).await;
    assert!(!signal.is_finished() && !redlock.is_closing());

    let closing = spawn_close(&redlock, DEADLINE);
    sleep(SECOND / 100).await;

    assert!(signal.is_finished() && redlock.is_closing() && !closing.is_finished());
}

#[test]
fn a_client_whose_runtime_has_ended_is_closing() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let redlock = runtime.block_on(MemoryCluster::new(3).builder().build()).unwrap();

    drop(runtime);

    assert!(redlock.is_closing() && redlock.closing().now_or_never().is_some());
}

#[test]
fn blocking_work_gets_its_inner_lock() {
    let redlock = MemoryCluster::new(3).builder().build_blocking().unwrap();
    let (begin, begun) = mpsc::channel();

    std::thread::scope(|scope| {
        let work = scope.spawn(|| {
            redlock.with_lock("outer", |_| {
                begin.send(()).unwrap();
                harness::eventually_blocking(60 * SECOND, "close begins", || redlock.is_closing());
                redlock.with_lock("inner", |_| ())
            })
        });
        begun.recv().unwrap();

        assert!(redlock.close(600 * SECOND));
        work.join().unwrap().unwrap().unwrap();
    });
}
