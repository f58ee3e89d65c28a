//! Each rule of `every`. The protocol's unit tests have the exact times.

use std::future::pending;

use anyhow::{Result, bail};
use futures::FutureExt;
use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{AcquireError, Error, InvalidRequest, LockRequest, Once, OnceGuard, Redlock};
use tokio::task::JoinHandle;

use super::*;
use crate::runtime::support::start;

/// The test clock starts at the beginning of such a period.
const INTERVAL: Duration = Duration::from_secs(100);

/// Starts an instance whose runs the journal records, and lets it reach the queue.
async fn spawn_timer<F: Future<Output = Result<()>> + Send + 'static>(
    request: LockRequest,
    host: &'static str,
    journal: &Journal,
    work: impl FnOnce() -> F + Clone + Send + 'static,
) -> JoinHandle<Result<(), Error>> {
    let journal = journal.clone();
    let work = async move |guard: Arc<OnceGuard>| {
        journal.record(host, guard.period().parse()?, work()).await
    };
    let task = tokio::spawn(request.every(INTERVAL, work));
    sleep(SECOND / 10).await;
    task
}

async fn one_second() -> Result<()> {
    sleep(SECOND).await;
    Ok(())
}

/// The period of each run, counted from the first.
fn periods(runs: &[Entry]) -> Vec<u64> {
    runs.iter().map(|run| run.number - runs[0].number).collect()
}

#[tokio::test(start_paused = true)]
async fn staggered_instances_run_the_job_once_in_each_interval() {
    let (logs, _capture) = LogCapture::start();
    let began = Instant::now();
    let (_cluster, instances) = start::<3>(3).await;
    let journal = Journal::default();
    for (redlock, host) in instances.iter().zip(["a", "b", "c"]) {
        spawn_timer(redlock.lock("k"), host, &journal, one_second).await;
        sleep(INTERVAL / 3).await;
    }

    sleep(29 * INTERVAL - 5 * SECOND).await;

    let runs = journal.entries();
    assert_eq!(periods(&runs), Vec::from_iter(0..30));
    assert_eq!(runs[0].number, 1_700_000_000 / INTERVAL.as_secs());
    assert!(runs.iter().all(|run| (run.began - began).as_secs() % INTERVAL.as_secs() <= 10));
    assert!(["a", "b", "c"].iter().all(|host| runs.iter().any(|run| run.host == *host)));
    assert_eq!(warnings(&logs), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_standby_takes_over_a_failed_run_whatever_its_wait() {
    for panics in [false, true] {
        let (logs, _capture) = LogCapture::start();
        let (_cluster, [a, b]) = start(3).await;
        let journal = Journal::default();
        let failing = async move || {
            sleep(INTERVAL / 2).await;
            assert!(!panics, "a bad record");
            bail!("a secret")
        };
        let timer = spawn_timer(a.lock("k"), "a", &journal, failing).await;
        spawn_timer(b.lock("k").without_waiting(), "b", &journal, one_second).await;

        sleep(INTERVAL - 5 * SECOND).await;

        let runs = journal.entries();
        assert!(periods(&runs) == [0, 0] && runs[1].host == "b", "{runs:#?}");
        assert!(runs[1].began - runs[0].ended.unwrap() < SECOND / 10 && !timer.is_finished());
        let warnings = warnings(&logs);
        let why = if panics { "it panicked" } else { "a secret" };
        assert!(matches!(&warnings[..], [only] if only.contains(why)), "{warnings:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_instance_retries_ever_more_slowly_and_stores_no_error_text() {
    let (_cluster, [a]) = start(3).await;
    let journal = Journal::default();
    spawn_timer(a.lock("k"), "a", &journal, async || bail!("a secret")).await;

    let runs = journal.until(7).await;

    let pauses = runs.array_windows().map(|[run, next]| (next.began - run.began).as_secs());
    assert_eq!(Vec::from_iter(pauses), [1, 2, 4, 8, 10, 10]);
    let history = format!("{:?}", a.history("k").await.unwrap());
    assert!(history.contains("of type anyhow::Error") && !history.contains("secret"), "{history}");
}

#[tokio::test(start_paused = true)]
async fn max_hold_ends_a_hung_run_and_a_standby_repeats_it() {
    let (_cluster, [a, b]) = start(3).await;
    let journal = Journal::default();
    spawn_timer(a.lock("k").max_hold(2 * TTL), "a", &journal, pending).await;
    spawn_timer(b.lock("k"), "b", &journal, one_second).await;

    let runs = journal.until(2).await;

    assert!(periods(&runs) == [0, 0] && runs[1].host == "b", "{runs:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_standby_warns_only_once_two_periods_have_ended_during_another_run() {
    let (logs, _capture) = LogCapture::start();
    let (_cluster, [a, b]) = start(3).await;
    let hung = a.lock("k").await.unwrap();
    let journal = Journal::default();
    spawn_timer(b.lock("k"), "b", &journal, one_second).await;

    sleep(INTERVAL * 3 / 2).await;
    assert_eq!(warnings(&logs), [""; 0]);
    sleep(INTERVAL).await;
    assert!(matches!(&warnings(&logs)[..], [only] if only.contains("two periods in a row")));
    drop(hung);

    // The missed periods are not made up for.
    let runs = journal.until(2).await;
    assert_eq!(runs[0].number, 1_700_000_000 / INTERVAL.as_secs() + 2);
}

#[tokio::test(start_paused = true)]
async fn an_outage_draws_one_warning_a_minute_and_the_job_runs_after_it() {
    let (cluster, [a]) = start(3).await;
    let (logs, _capture) = LogCapture::start();
    let (run, mut runs) = tokio::sync::mpsc::unbounded_channel();
    cluster.nodes().iter().for_each(MemoryNode::crash);
    tokio::spawn(a.lock("k").every(SECOND, async move |_| run.send(())));

    sleep(150 * SECOND).await;
    cluster.heal();

    assert!(runs.is_empty() && runs.recv().await.is_some());
    assert_eq!(logs.text().matches("`every` has not got its lock").count(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_run_finishes_at_close_or_when_its_loop_is_dropped() {
    for is_dropped in [false, true] {
        let (_cluster, [a, b]) = start(3).await;
        let (journal, inner) = (Journal::default(), a.lock("inner"));
        let work = || sleep(2 * TTL).then(|()| inner.run_to_completion(async |_| Ok(())));
        let timer = spawn_timer(a.lock("k"), "a", &journal, work).await;
        let standby = spawn_timer(b.lock("k"), "b", &journal, one_second).await;

        if is_dropped {
            timer.abort();
        } else {
            assert!(a.close(DEADLINE).await);
            timer.await.unwrap().unwrap();
        }
        sleep(3 * TTL).await;

        assert!(matches!(journal.entries()[..], [Entry { is_finished: true, .. }]));
        assert!(b.close(SECOND).await);
        tokio::time::timeout(SECOND, standby).await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_periods_are_shared_with_a_job_that_numbers_its_intervals() {
    let (_cluster, [a, b]) = start(3).await;
    let by_hand = async |redlock: &Redlock, period: u64| {
        let job = redlock.lock("k").once_per(period.to_string(), 3 * INTERVAL).without_waiting();
        job.run(async |_| anyhow::Ok(())).await.unwrap()
    };
    let first = 1_700_000_000 / INTERVAL.as_secs();
    assert!(matches!(by_hand(&b, first).await, Once::Ran { .. }));
    let journal = Journal::default();

    spawn_timer(a.lock("k"), "a", &journal, one_second).await;

    assert_eq!(journal.until(1).await[0].number, first + 1);
    sleep(2 * SECOND).await;
    assert_eq!(by_hand(&b, first + 1).await, Once::AlreadyDone);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_timer_fails_at_once_with_a_logged_error() {
    let (logs, _capture) = LogCapture::start();
    let a = MemoryCluster::new(3).builder().build().await.unwrap();
    let refusal = async |name: &str, interval| {
        let timer = a.lock(name).every(interval, async |_| anyhow::Ok(()));
        match tokio::time::timeout(SECOND, timer).await {
            Ok(Err(Error::Invalid(why) | Error::Acquire(AcquireError::Invalid(why)))) => why,
            other => panic!("{other:?}"),
        }
    };

    for interval in [Duration::ZERO, SECOND / 2, SECOND * 3 / 2] {
        assert!(matches!(refusal("k", interval).await, InvalidRequest::Interval { .. }));
    }
    let endless = refusal("k", Duration::from_secs(u64::MAX)).await;
    assert!(matches!(endless, InvalidRequest::PeriodRetention { .. }));
    refusal("", SECOND).await;

    assert_eq!(warnings(&logs).iter().filter(|line| line.starts_with("ERROR")).count(), 5);
}
