//! Running a job once: `once_per` and `hold_at_least`.

use redquorum::{Once, OnceStart};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

async fn run(request: LockRequest, period: &'static str) -> Once<()> {
    // Spawned, which also shows that the future is `Send`.
    let job = request.once_per(period, DAY).run(async |_| anyhow::Ok(()));
    tokio::spawn(job).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_a_success_marks_a_period_done_until_its_retention_ends() {
    let (_cluster, [redlock]) = start().await;
    let job = || redlock.lock("job");
    let failed = job().once_per("1", DAY).run(async |_| Err::<(), _>(anyhow::anyhow!("failed")));
    assert_eq!(failed.await.unwrap_err().to_string(), "failed");
    assert!(matches!(run(job(), "1").await, Once::Ran { recorded: true, .. }));
    assert!(matches!(run(job(), "2").await, Once::Ran { .. }));

    sleep(DAY - TTL).await;
    assert_eq!(run(job(), "1").await, Once::AlreadyDone);
    sleep(TTL).await;
    assert!(matches!(run(job(), "1").await, Once::Ran { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cancelled_during_its_work_stays_due() {
    let (_cluster, [redlock]) = start().await;
    let job = redlock.lock("job").once_per("1", DAY);
    let endless = job.clone().run(async |_| std::future::pending::<anyhow::Result<()>>().await);
    tokio::time::timeout(SECOND, endless).await.unwrap_err();

    let next = job.run(async |guard| anyhow::Ok(guard.attempt())).await.unwrap();

    assert_eq!(next.into_output(), Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_run_in_progress_is_reported_or_waited_for() {
    let (_cluster, [a, b]) = start().await;
    let Ok(OnceStart::Due(guard)) = a.lock("job").once_per("1", DAY).begin().await else {
        panic!("not due")
    };
    let (seen, took) = timed(run(b.lock("job").without_waiting(), "1")).await;
    assert!(seen == Once::InProgress && took <= 5 * RTT, "{took:?}");
    let waiter = tokio::spawn(run(b.lock("job").wait_forever(), "1"));

    sleep(5 * TTL).await;
    assert!(guard.mark_done().await);
    assert_eq!(run(b.lock("job"), "1").await, Once::AlreadyDone);
    drop(guard);
    assert_eq!(waiter.await.unwrap(), Once::AlreadyDone);
}

#[tokio::test(start_paused = true)]
async fn a_split_vote_does_not_skip_the_job() {
    let (cluster, [redlock]) = start().await;
    cluster.node(4).crash();
    cluster.minority().iter().for_each(|node| node.put("job", b"another loser", Some(ms(100))));
    assert!(matches!(run(redlock.lock("job").without_waiting(), "1").await, Once::Ran { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_for_the_restart_delay_of_new_nodes() {
    let redlock = MemoryCluster::new(3).builder().restart_delay(TTL).build().await.unwrap();
    assert!(matches!(run(redlock.lock("job"), "1").await, Once::Ran { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_success_record_on_one_slow_node_is_honoured_and_copied_to_the_others() {
    let (cluster, [redlock]) = start().await;
    let _ = run(redlock.lock("job"), "1").await;
    cluster.node(0).delay(5 * RTT);
    for forgetful in [&cluster.nodes()[1..], &cluster.nodes()[..1]] {
        forgetful.iter().for_each(|node| node.wipe());
        assert_eq!(run(redlock.lock("job"), "1").await, Once::AlreadyDone);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_does_not_run_if_the_record_cannot_be_read() {
    let (cluster, [redlock]) = start().await;
    let begun = tokio::spawn(redlock.lock("job").once_per("1", DAY).begin());
    sleep(2 * RTT + RTT / 2).await;
    cluster.majority().iter().for_each(|node| node.crash());
    assert!(matches!(begun.await.unwrap(), Err(AcquireError::PeriodUnknown { .. })));
}

#[tokio::test(start_paused = true)]
async fn writing_the_success_record_is_retried_before_the_lock_is_released() {
    for (outage, expected) in [(TTL / 4, true), (2 * TTL, false)] {
        let (cluster, [redlock]) = start().await;
        let work = async move |_: &_| {
            cluster.majority().iter().for_each(|node| node.crash());
            tokio::spawn(async move {
                sleep(outage).await;
                cluster.heal();
            });
            anyhow::Ok(())
        };
        let outcome = redlock.lock("job").once_per("1", DAY).run(work).await;
        assert!(
            matches!(outcome, Ok(Once::Ran { recorded, .. }) if recorded == expected),
            "{outcome:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn closing_the_client_does_not_cut_a_minimum_hold_short() {
    let (cluster, [redlock]) = start().await;
    let request = |key| redlock.lock(key).hold_at_least(TTL / 2);
    drop(request("dropped").await.unwrap());
    let _held = request("held").await.unwrap();
    assert!(request("parts").await.unwrap().into_parts().await.is_err());

    redlock.close(ms(100)).await;
    sleep(TTL / 2).await;
    assert_eq!(keys(&cluster), ["dropped", "held", "parts"]);
}

#[tokio::test(start_paused = true)]
async fn hold_at_least_does_not_apply_to_a_failed_acquire() {
    let (cluster, [redlock]) = start().await;
    let _held = redlock.acquire("b").await.unwrap();
    redlock.lock_all(["a", "b"]).hold_at_least(TTL / 2).without_waiting().await.unwrap_err();
    assert_eq!(keys(&cluster), ["b"]);
}

#[tokio::test(start_paused = true)]
async fn change_nodes_waits_for_hold_at_least() {
    let (cluster, [redlock]) = start().await;
    drop(redlock.lock("k").hold_at_least(TTL / 2).await.unwrap());
    let (changed, took) = timed(redlock.change_nodes(cluster.nodes(), cluster.majority())).await;
    assert!(changed.is_ok() && took >= TTL / 2, "{took:?}");
}
