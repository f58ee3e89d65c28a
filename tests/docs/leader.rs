use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;
use redquorum::{Leadership, Redlock};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const LONGEST_STEP: Duration = Duration::from_secs(5);

async fn lead_or_stand_by(redlock: Redlock, host: String, shutdown: CancellationToken) {
    while !shutdown.is_cancelled() {
        let stop = shutdown.clone();
        let request = redlock.election("outbox").campaign(&host);
        let leading = request.run_to_completion(async move |leadership| {
            // A panic becomes an error, so that this loop goes on.
            let result = AssertUnwindSafe(lead(&leadership, &stop)).catch_unwind().await;
            result.unwrap_or_else(|_| anyhow::bail!("the leader's work has panicked"))
        });

        // At shutdown, a standby stops here. A leader's work goes on until `lead` returns.
        if let Some(Err(error)) = shutdown.run_until_cancelled(leading).await {
            eprintln!("not leading: {error:#}");
            sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn lead(leadership: &Leadership, shutdown: &CancellationToken) -> anyhow::Result<()> {
    while leadership.remaining() > LONGEST_STEP && !shutdown.is_cancelled() {
        relay_next_message().await?;
    }
    Ok(())
}

// The code above is the sample of `docs/primitives.md`, without its stand-in for the work.

async fn relay_next_message() -> anyhow::Result<()> {
    sleep(Duration::from_secs(1)).await;
    crate::bad_record::process();
    Ok(())
}

#[test]
fn the_page_shows_this_sample() {
    let (sample, _) = include_str!("leader.rs").split_once("\n//").expect("the comment");
    assert!(include_str!("../../docs/primitives.md").contains(sample));
}

/// Waits until this host leads, and returns its term.
async fn term_of(observer: &Redlock, host: &str) -> u64 {
    for _ in 0..600 {
        let leader = observer.election("outbox").leader().await.ok().flatten();
        if let Some(leader) = leader.filter(|leader| leader.value == host) {
            return leader.term;
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("{host} does not lead within a minute");
}

#[tokio::test(start_paused = true)]
async fn a_standby_takes_over_when_the_leader_shuts_down() {
    let cluster = redquorum::testing::MemoryCluster::new(3);
    let first = cluster.builder().build().await.expect("connected");
    let second = cluster.builder().build().await.expect("connected");
    let shutdown = CancellationToken::new();
    tokio::spawn(lead_or_stand_by(first.clone(), "first".into(), shutdown.clone()));
    term_of(&second, "first").await;
    tokio::spawn(lead_or_stand_by(second.clone(), "second".into(), CancellationToken::new()));

    shutdown.cancel();

    assert!(first.close(Duration::from_secs(20)).await);
    term_of(&second, "second").await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_lost_its_lock_campaigns_again() {
    let cluster = redquorum::testing::MemoryCluster::new(1);
    let redlock = cluster.builder().build().await.expect("connected");
    tokio::spawn(lead_or_stand_by(redlock.clone(), "only".into(), CancellationToken::new()));
    let lost_term = term_of(&redlock, "only").await;

    cluster.node(0).crash();
    sleep(Duration::from_secs(30)).await;
    cluster.node(0).heal();

    assert!(term_of(&redlock, "only").await > lost_term);
}

#[tokio::test(start_paused = true)]
async fn somebody_leads_again_after_each_instance_has_panicked() {
    let cluster = redquorum::testing::MemoryCluster::new(3);
    crate::bad_record::set_bad_for(Duration::from_secs(5));
    for host in ["a", "b", "c"] {
        let redlock = cluster.builder().build().await.expect("connected");
        tokio::spawn(lead_or_stand_by(redlock, host.into(), CancellationToken::new()));
    }

    sleep(Duration::from_secs(30)).await;

    let outcomes = crate::bad_record::outcomes();
    assert!(outcomes.panics >= 3 && outcomes.successes > 0, "{outcomes:?}");
}
