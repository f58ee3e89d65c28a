//! `once_per`: standing by, limits on attempts, repairs and history.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::future::join_all;
use redquorum::{Error, JobResult, Once, OnceRequest, OnceStart};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

fn job(redlock: &Redlock, period: &str) -> OnceRequest {
    redlock.lock("job").once_per(period, DAY)
}

/// Runs work that takes a second, and returns the number of its attempt.
async fn run(request: OnceRequest, succeeds: bool) -> io::Result<Once<u32>> {
    let work = async move |guard: &redquorum::OnceGuard| {
        sleep(ms(1_000)).await;
        if succeeds { Ok(guard.attempt()) } else { Err(io::Error::other("the work failed")) }
    };
    // Spawned, which also shows that the future is `Send`.
    tokio::spawn(request.run(work)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn standby_instances_take_over_from_a_failed_one() {
    let (_cluster, [a, b, c]) = start().await;
    let later = async |redlock, millis| {
        sleep(ms(millis)).await;
        run(job(redlock, "1"), true).await.unwrap()
    };
    let (first, second, third) =
        tokio::join!(run(job(&a, "1"), false), later(&b, 200), later(&c, 400));

    assert_eq!(first.unwrap_err().to_string(), "the work failed");
    assert!(matches!(second, Once::Ran { output: 2, recorded: true, .. }), "{second:?}");
    assert_eq!(third, Once::AlreadyDone);
}

#[tokio::test(start_paused = true)]
async fn a_completed_period_is_skipped_while_another_period_runs() {
    let (_cluster, [redlock]) = start().await;
    let _ = run(job(&redlock, "1"), true).await.unwrap();
    let _running = job(&redlock, "2").begin().await.unwrap();

    let (skipped, took) = timed(run(job(&redlock, "1"), true)).await;
    assert!(skipped.unwrap() == Once::AlreadyDone && took < 2 * RTT, "{took:?}");
    assert_eq!(run(job(&redlock, "3"), true).await.unwrap(), Once::InProgress);
}

#[tokio::test(start_paused = true)]
async fn concurrent_hosts_respect_a_failing_jobs_attempt_limit() {
    for limit in [1, 2] {
        let (_cluster, hosts) = start::<6>().await;
        let starts = Arc::new(AtomicU32::new(0));
        let work = async |_: &_| {
            starts.fetch_add(1, Ordering::SeqCst);
            Err::<(), _>(Error::Acquire(AcquireError::Closed))
        };
        let errors =
            join_all(hosts.iter().map(|host| job(host, "1").attempts(limit).run(work))).await;

        let is_exhausted = |error: &&Result<_, _>| {
            matches!(error, Err(Error::Acquire(AcquireError::AttemptsExhausted { attempts, last: Some(last), .. }))
                if *attempts == limit && last.result == JobResult::Failed(format!("an error of type {}", std::any::type_name::<Error>())))
        };
        assert_eq!(starts.load(Ordering::SeqCst), limit);
        assert_eq!(errors.iter().filter(is_exhausted).count() as u32, 6 - limit, "{errors:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_crashed_attempt_counts_against_the_limit_unless_the_job_is_forced_to_rerun() {
    let (cluster, [redlock]) = start().await;
    let limited = || job(&redlock, "1").attempts(1);
    assert!(matches!(limited().begin().await, Ok(OnceStart::Due(_))));

    for forgetful in [&cluster.nodes()[1..], &cluster.nodes()[..1]] {
        sleep(TTL).await;
        forgetful.iter().for_each(|node| node.wipe());
        let error = limited().begin().await.unwrap_err();
        assert!(matches!(error, AcquireError::AttemptsExhausted { attempts: 1, .. }), "{error}");
    }
    assert!(matches!(run(limited().again(), true).await, Ok(Once::Ran { output: 2, .. })));
    assert!(run(limited().again(), false).await.is_err());
    assert_eq!(run(limited(), true).await.unwrap(), Once::AlreadyDone);
    let zero = job(&redlock, "1").attempts(0).begin().await;
    assert!(matches!(zero, Err(AcquireError::Invalid(InvalidRequest::ZeroAttempts))));
}

#[tokio::test(start_paused = true)]
async fn a_job_with_an_attempt_limit_does_not_start_unless_the_attempt_is_stored() {
    let (cluster, [redlock]) = start().await;
    let begun = tokio::spawn(job(&redlock, "1").attempts(1).begin());
    sleep(3 * RTT + RTT / 2).await;
    cluster.majority().iter().for_each(|node| node.crash());
    let begun = begun.await.unwrap();
    assert!(matches!(begun, Err(AcquireError::StartUnrecorded { .. })), "{begun:?}");
}

#[tokio::test(start_paused = true)]
async fn copying_records_to_wiped_nodes_does_not_extend_their_retention() {
    for succeeds in [true, false] {
        let (cluster, [redlock]) = start().await;
        let limited = || job(&redlock, "reused").attempts(1);
        let _ = run(limited(), succeeds).await;
        for node in cluster.nodes() {
            sleep(DAY / 6).await;
            node.wipe();
            assert!(!matches!(run(limited(), true).await, Ok(Once::Ran { .. })));
        }
        sleep(DAY / 6 + TTL).await;
        assert!(matches!(run(limited(), true).await, Ok(Once::Ran { output: 1, .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shorter_retention_shortens_no_record() {
    let (_cluster, [redlock]) = start().await;
    let brief = |period| redlock.lock("job").once_per(period, ms(5_000));
    let _ = run(job(&redlock, "done"), true).await;
    let _ = run(job(&redlock, "failed"), false).await;
    assert!(matches!(run(brief("done").again(), true).await, Ok(Once::Ran { output: 2, .. })));
    assert!(run(brief("failed"), false).await.is_err());
    let _ = run(brief("other"), true).await;

    sleep(DAY - ms(60_000)).await;
    assert_eq!(redlock.history("job").await.unwrap().len(), 3);
    assert_eq!(run(brief("done"), true).await.unwrap(), Once::AlreadyDone);
    let refused = brief("failed").attempts(2).begin().await;
    assert!(
        matches!(refused, Err(AcquireError::AttemptsExhausted { attempts: 2, .. })),
        "{refused:?}"
    );

    sleep(ms(120_000)).await;
    assert_eq!(redlock.history("job").await.unwrap(), []);
    assert!(matches!(run(brief("done"), true).await, Ok(Once::Ran { output: 1, .. })));
}

#[tokio::test(start_paused = true)]
async fn used_up_attempts_are_reported_while_another_period_runs() {
    let (_cluster, [redlock]) = start().await;
    let limited = |period, limit| job(&redlock, period).attempts(limit);
    assert!(run(limited("failed", 1), false).await.is_err());
    drop(limited("crashed", 1).begin().await.unwrap());
    let _running = limited("running", 1).begin().await.unwrap();

    for period in ["failed", "crashed"] {
        let refused = limited(period, 1).begin().await;
        assert!(
            matches!(refused, Err(AcquireError::AttemptsExhausted { attempts: 1, .. })),
            "{refused:?}"
        );
    }
    for (period, limit) in [("failed", 2), ("running", 1)] {
        assert!(
            matches!(
                limited(period, limit).wait(ms(60_000)).begin().await,
                Ok(OnceStart::InProgress)
            ),
            "{period}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_history_has_the_last_attempt_of_ten_periods() {
    let (cluster, [redlock]) = start().await;
    assert_eq!(redlock.history("job").await.unwrap(), []);
    for period in 1..=11 {
        let _ = run(job(&redlock, &period.to_string()), period != 11).await;
    }
    let named = redlock.lock("job").metadata("web-3\x1b").once_per("11", DAY);
    let Ok(OnceStart::Due(guard)) = named.begin().await else { panic!("not due") };
    assert_eq!(redlock.history("job").await.unwrap()[0].result, JobResult::Unknown);
    guard.mark_failed("no disk").await;

    let history = redlock.history("job").await.unwrap();
    assert_eq!(history[0].to_string(), r"attempt 2 by web-3\u{1b} failed: no disk");
    assert_eq!(
        (history.len(), &*history[9].period, &history[9].result),
        (10, "2", &JobResult::Succeeded)
    );
    let first = job(&redlock, "1").success().await.unwrap().unwrap();
    assert!(
        first.runner.starts_with(&format!("pid {} on ", std::process::id()))
            && first.ended_at.is_some()
    );
    cluster.majority().iter().for_each(|node| node.crash());
    assert!(redlock.history("job").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn hold_at_least_retries_a_split_vote_but_not_a_held_lock() {
    let (cluster, [redlock]) = start().await;
    let request = || redlock.lock("job").without_waiting().hold_at_least(TTL / 2);
    cluster.node(4).crash();
    cluster.minority().iter().for_each(|node| node.put("job", b"another loser", Some(ms(100))));
    drop(request().await.unwrap());

    let (refused, took) = timed(request()).await;
    assert!(refused.unwrap_err().is_contention() && took <= 4 * RTT, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn the_history_keeps_the_reason_for_a_failure() {
    let (_cluster, [redlock]) = start().await;
    let reported =
        job(&redlock, "1").run_reporting(async |_| Err::<(), _>(io::Error::other("disk full")));
    assert!(reported.await.is_err());
    let marked = job(&redlock, "2").run(async |guard| {
        guard.mark_failed("no input").await;
        Err::<(), _>(io::Error::other("secret"))
    });
    assert!(marked.await.is_err());

    let results: Vec<_> =
        redlock.history("job").await.unwrap().into_iter().map(|run| run.result).collect();
    assert_eq!(results, ["no input", "disk full"].map(|reason| JobResult::Failed(reason.into())));
}

#[tokio::test(start_paused = true)]
async fn a_repeated_period_keeps_the_retention_of_its_first_attempt() {
    let (_cluster, [redlock]) = start().await;
    let job = |seconds| redlock.lock("job").once_per("1", Duration::from_secs(seconds));
    assert!(run(job(90), false).await.is_err());
    assert_eq!(run(job(7), true).await.unwrap().into_output(), Some(2));

    sleep(ms(60_000)).await;
    assert_eq!(run(job(7), true).await.unwrap(), Once::AlreadyDone);
}

#[tokio::test(start_paused = true)]
async fn lock_options_can_be_set_after_once_per() {
    let (_cluster, [a, b]) = start().await;
    let OnceStart::Due(guard) = job(&a, "1").fenced().metadata("first").begin().await.unwrap()
    else {
        panic!("not due");
    };
    assert!(guard.fencing_token().is_some());
    assert_eq!(a.history("job").await.unwrap()[0].runner, "first");

    let (waited, took) = timed(run(job(&b, "1").wait(ms(2_000)), true)).await;
    assert!(
        waited.unwrap().output().is_none() && (ms(2_000)..ms(3_000)).contains(&took),
        "{took:?}"
    );
}
