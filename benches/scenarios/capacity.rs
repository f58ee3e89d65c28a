//! The client's memory for each lock and waiter, and whether a long queue or a simultaneous start
//! slows a hand-over.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use harness::{PREFIX, ServerSet};
use redquorum::Redlock;
use redquorum_bench::goal::Goal;
use redquorum_bench::memory::resident;
use redquorum_bench::page::publish;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::Table;

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

#[tokio::main(worker_threads = 2)]
pub async fn run(settings: &Settings) -> crate::Outcome {
    let (cluster, many) = (ServerSet::start(5), if settings.quick { 1_000 } else { 10_000 });
    let redlock =
        Redlock::builder().nodes(cluster.urls()).prefix(PREFIX).wait_forever().build().await?;
    let mut table = Table::new(["measure", "result", "goal"]);
    let mut row = |measure: &str, result: f64, decimals: usize, most: f64| {
        table.push([
            measure.to_owned(),
            format!("{result:.decimals$}"),
            Goal::AtMost(most).judge(&[result]),
        ]);
    };

    // The locks stay held, or the waiters would reuse their memory.
    let stored = || {
        cluster[0].info("memory", "used_memory").and_then(|it| it.parse().ok()).unwrap_or(f64::NAN)
    };
    let (before, stored_before) = (resident(), stored());
    let renewed =
        stream::iter(0..2 * many).map(|key| redlock.lock(format!("k{key}")).into_future());
    let guards: Vec<_> = renewed.buffer_unordered(64).try_collect().await?;
    tokio::time::sleep(Duration::from_secs(if settings.quick { 1 } else { 10 })).await;
    row(
        "client bytes per auto-renewed lock",
        (resident() - before) / guards.len() as f64,
        0,
        1024.0,
    );
    row("node bytes per lock", (stored() - stored_before) / guards.len() as f64, 0, 256.0);
    let (each, turns) = queue(&redlock, "long", many).await?;
    row("client bytes per waiter", each, 0, 4096.0);
    stream::iter(guards)
        .map(|guard| guard.release())
        .buffer_unordered(64)
        .try_collect::<()>()
        .await?;

    let long = hand_over(turns).await?;
    let short = hand_over(queue(&redlock, "short", 100).await?.1).await?;
    row(
        &format!("median hand-over time with {many} waiters, relative to 100 waiters"),
        long.div_duration_f64(short),
        2,
        2.0,
    );
    let first = first_grant(&cluster, many / 50).await?;
    row(
        "ms until one of 32 simultaneous requests has the lock, p99",
        first.as_secs_f64() * 1e3,
        1,
        50.0,
    );
    publish("capacity", &table)?;
    Ok(())
}

/// A held lock, and the tasks that wait for it. Each returns when it got its turn.
type Turns =
    (redquorum::LockGuard, Vec<tokio::task::JoinHandle<Result<Instant, redquorum::Error>>>);

fn take_turn(
    redlock: &Redlock,
    key: &str,
) -> tokio::task::JoinHandle<Result<Instant, redquorum::Error>> {
    let request = redlock.lock(key).into_future();
    tokio::spawn(async move {
        let (guard, granted) = (request.await?, Instant::now());
        // Boxed, so that it does not count as memory for waiting.
        Box::pin(guard.release()).await?;
        Ok(granted)
    })
}

/// Queues this many waiters behind a holder. Also returns the bytes that each takes.
async fn queue(redlock: &Redlock, key: &str, waiters: usize) -> Fallible<(f64, Turns)> {
    let (holder, before) = (redlock.lock(key).await?, resident());
    let tasks = (0..waiters).map(|_| take_turn(redlock, key)).collect();
    while (redlock.inspect(key).await?.waiting() as usize) < waiters {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(((resident() - before) / waiters as f64, (holder, tasks)))
}

/// The median time from one grant to the next, over the first thousand.
async fn hand_over((holder, tasks): Turns) -> Fallible<Duration> {
    holder.release().await?;
    let mut grants = try_join_all(tasks).await?.into_iter().collect::<Result<Vec<_>, _>>()?;
    grants.sort();
    let mut gaps: Vec<_> = grants.windows(2).take(1_000).map(|pair| pair[1] - pair[0]).collect();
    gaps.sort();
    Ok(gaps[gaps.len() / 2])
}

/// The 99th percentile of the time until one of 32 tasks in four clients has a new key that all ask
/// for at once.
async fn first_grant(cluster: &ServerSet, rounds: usize) -> Fallible<Duration> {
    let clients = try_join_all(
        (0..4).map(|_| Redlock::builder().nodes(cluster.urls()).prefix(PREFIX).build()),
    )
    .await?;
    let mut times = Vec::new();
    for round in 0..rounds {
        let (key, began) = (format!("start:{round}"), Instant::now());
        let tasks = clients.iter().cycle().take(32).map(|client| take_turn(client, &key));
        let grants = try_join_all(tasks).await?.into_iter().collect::<Result<Vec<_>, _>>()?;
        times.extend(grants.into_iter().min().map(|first| first - began));
    }
    times.sort();
    Ok(times[(times.len() * 99).div_ceil(100) - 1])
}
