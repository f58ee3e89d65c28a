use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redquorum::{Error, Once, Redlock};

const INTERVAL: Duration = Duration::from_secs(10 * 60);

async fn refresh_if_due(redlock: &Redlock, now: SystemTime) -> Result<Once<()>, Error> {
    let period = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / INTERVAL.as_secs();
    let job = redlock.lock("refresh").once_per(period.to_string(), 3 * INTERVAL).without_waiting();
    job.run(async |_guard| {
        println!("refreshing the exchange rates");
        Ok(())
    })
    .await
}

// The code above is the sample of `docs/jobs.md`.

#[test]
fn the_page_shows_this_sample() {
    let (sample, _) = include_str!("every_interval.rs").split_once("\n//").expect("the comment");
    assert!(include_str!("../../docs/jobs.md").contains(sample));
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
        let outcome =
            refresh_if_due(redlock, UNIX_EPOCH + tick * INTERVAL / 3).await.expect("a quorum");
        if outcome.output().is_some() {
            runs.push(tick);
        }
        tokio::time::sleep(INTERVAL / 3).await;
    }

    assert_eq!(runs, [0, 3, 6, 9]);
}
