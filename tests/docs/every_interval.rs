use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redquorum::{Once, Redlock};

const INTERVAL: Duration = Duration::from_secs(10 * 60);

async fn start_refreshing(redlock: Redlock) -> anyhow::Result<()> {
    redlock.check_job("refresh").await?;
    tokio::spawn(keep_rates_fresh(redlock));
    Ok(())
}

async fn keep_rates_fresh(redlock: Redlock) {
    loop {
        // The task turns a panic into an error. Otherwise the panic would end this loop.
        match tokio::spawn(refresh_if_due(redlock.clone(), SystemTime::now())).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => eprintln!("the refresh failed: {error:#}"),
            Err(panic) => eprintln!("the refresh failed: {panic}"),
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

async fn refresh_if_due(redlock: Redlock, now: SystemTime) -> anyhow::Result<Once<()>> {
    let period = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / INTERVAL.as_secs();
    let job = redlock.lock("refresh").once_per(period.to_string(), 3 * INTERVAL);
    job.without_waiting().run(async |_guard| refresh_rates().await).await
}

// The code above is the sample of `docs/reference/jobs.md`, without its stand-in for the work.

async fn refresh_rates() -> anyhow::Result<()> {
    crate::bad_record::process();
    Ok(())
}

#[test]
fn the_page_shows_this_sample() {
    let (sample, _) = include_str!("every_interval.rs").split_once("\n//").expect("the comment");
    assert!(include_str!("../../docs/reference/jobs.md").contains(sample));
}

#[tokio::test(start_paused = true)]
async fn staggered_timers_run_the_job_once_in_each_interval() {
    let cluster = redquorum::testing::MemoryCluster::new(3);
    let mut instances = Vec::new();
    for _ in 0..3 {
        instances.push(cluster.builder().build().await.expect("connected"));
    }

    let mut runs = Vec::new();
    for (tick, redlock) in (0..12).zip(instances.iter().cycle()) {
        let outcome = refresh_if_due(redlock.clone(), UNIX_EPOCH + tick * INTERVAL / 3)
            .await
            .expect("a quorum");
        if outcome.output().is_some() {
            runs.push(tick);
        }
        tokio::time::sleep(INTERVAL / 3).await;
    }

    assert_eq!(runs, [0, 3, 6, 9]);
}

#[tokio::test(start_paused = true)]
async fn the_job_runs_again_after_each_instance_has_panicked() {
    let cluster = redquorum::testing::MemoryCluster::new(3);
    crate::bad_record::set_bad_for(Duration::from_secs(5));
    for _ in 0..3 {
        let redlock = cluster.builder().build().await.expect("connected");
        start_refreshing(redlock).await.expect("the nodes keep records");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    tokio::time::sleep(INTERVAL).await;

    let outcomes = crate::bad_record::outcomes();
    assert!(outcomes.panics == 3 && outcomes.successes > 0, "{outcomes:?}");
}
