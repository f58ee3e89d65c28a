//! Replicas in three zones try for one lock on a common tick, and skip their work if they are refused.
//!
//! Each replica is next to one node, so each can win that one alone. Nobody works in such a tick, unless a client retries.
//!
//! redquorum does not wait for a holder here. The other clients use their defaults: rslock and redlock make three attempts with
//! pauses of up to 200 ms, and distributed-lock makes one. "Until the last refusal" is how long the slowest replica waits.

use std::time::Duration;

use comparison::rslock::Rslock;
use harness::{Mode, Proxy, ServerSet};
use redquorum_bench::goal::Goal;
use redquorum_bench::locker::Locker;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::{OURS, median};
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{Table, time};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::clients::{DistributedLock, OldRedlock};

const ZONES: usize = 3;

/// The round trip between zones, and the spread of the replicas' timers. Both are about 1 ms in practice. Only their ratio
/// decides who wins a node, and at that size the machine's own delays would decide instead.
const DISTANCE: Duration = Duration::from_millis(20);

/// Each tick has a key of its own, so ticks can overlap.
const TICK_INTERVAL: Duration = Duration::from_millis(25);

const GOAL: Goal = Goal::AtLeast(0.995);

pub async fn compare(settings: &Settings) -> Result<Table, String> {
    let ticks = if settings.quick { 20 } else { 200 };
    let mut table = Table::new([
        "client",
        "ticks with a winner",
        "with one node down",
        "until the last refusal, p50",
        "goal",
    ]);
    let ours =
        async |urls: &[String]| Ours::connect(urls, How::Once).await.map_err(|error| error.to_string());
    table.push(row(OURS, ticks, ours).await?);
    table.push(row("rslock", ticks, async |urls| Ok(Rslock::connect(urls, None))).await?);
    table.push(row("redlock", ticks, async |urls| Ok(OldRedlock::connect(urls, None))).await?);
    table.push(row("distributed-lock", ticks, DistributedLock::connect).await?);
    Ok(table)
}

async fn row<L: Locker>(
    who: &str,
    ticks: u32,
    connect: impl AsyncFn(&[String]) -> Result<L, String>,
) -> Result<Vec<String>, String> {
    let servers = ServerSet::start(ZONES);
    let (near, far) = (servers.proxies(), servers.proxies());
    for proxy in &far {
        proxy.requests(Mode::Delay(DISTANCE / 2));
        proxy.replies(Mode::Delay(DISTANCE / 2));
    }
    let mut replicas = Vec::new();
    for zone in 0..ZONES {
        let link = |node: usize| if node == zone { &near[node] } else { &far[node] };
        let replica = connect(&(0..ZONES).map(link).map(Proxy::url).collect::<Vec<_>>()).await?;
        // Some clients connect on first use.
        let held = replica
            .acquire(&format!("warm-up:{zone}"))
            .await
            .ok_or(format!("{who} cannot acquire a free key"))?;
        replica.release(held).await;
        replicas.push(replica);
    }
    // Until the clients that return at a quorum have their last connection.
    sleep(10 * DISTANCE).await;

    let (healthy, took) = measure(who, &replicas, "healthy", ticks).await?;
    for proxy in [&near[0], &far[0]] {
        proxy.refuse();
        proxy.reset();
    }
    let (degraded, _) = measure(who, &replicas, "degraded", ticks).await?;

    let [first, second] = [healthy, degraded].map(|share| format!("{:.1} %", 100.0 * share));
    let goal = if who == OURS { GOAL.judge(&[healthy, degraded]) } else { String::new() };
    Ok(vec![who.to_owned(), first, second, time(took), goal])
}

/// The share of ticks with a winner, and the median time in microseconds until all replicas have their result.
async fn measure<L: Locker>(who: &str, replicas: &[L], name: &str, ticks: u32) -> Result<(f64, f64), String> {
    let start = Instant::now();
    let run = |number| tick(replicas.to_vec(), format!("{name}:{number}"), start + number * TICK_INTERVAL);
    let results = (1..=ticks).map(run).collect::<JoinSet<_>>().join_all().await;
    if results.iter().any(|(winners, _)| *winners > 1) {
        return Err(format!("{who}: two replicas held the lock at once"));
    }
    let won = results.iter().filter(|(winners, _)| *winners == 1).count();
    let took = median(results.iter().map(|(_, took)| took.as_secs_f64() * 1e6).collect());
    Ok((won as f64 / f64::from(ticks), took))
}

/// The number of winners, and how long the slowest replica took. A winner holds the lock until all others have given up.
async fn tick<L: Locker>(replicas: Vec<L>, key: String, at: Instant) -> (usize, Duration) {
    let mut attempts = JoinSet::new();
    for replica in replicas {
        let (key, due) = (key.clone(), at + DISTANCE.mul_f64(rand::random()));
        attempts.spawn(async move {
            sleep_until(due).await;
            let held = replica.acquire(&key).await;
            (replica, held, due.elapsed())
        });
    }
    let (mut winners, mut slowest) = (0, Duration::ZERO);
    for (replica, held, took) in attempts.join_all().await {
        slowest = slowest.max(took);
        if let Some(held) = held {
            winners += 1;
            replica.release(held).await;
        }
    }
    (winners, slowest)
}
