//! What waiting costs, for twelve clients at a round trip of 20 ms.
//!
//! A *turn* is the time from one grant to the next, if each holder releases at once. It should take two round trips: one to
//! release the lock and wake the next waiter, and one for that waiter to acquire it. Tasks of one client need only one, because
//! the next claim follows right behind the release. The measured time to acquire a free lock counts as one round trip.
//!
//! The row "a lock that had no waiter before" checks that the first hand-over of a lock is no slower than later ones. The rows
//! with 100 clients or permits vary widely, because clients, servers and proxies compete for CPU time.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use harness::{Proxy, ServerSet};
use redquorum::{Guard, LockRequest, Redlock};
use redquorum_bench::goal::Goal::{self, AtLeast, AtMost};
use redquorum_bench::settings::Settings;
use tokio::time::sleep;

use super::{Fallible, connect, distant, latency, ms, percentile, tabulate};

const ROUND_TRIP: Duration = ms(20);
const CLIENTS: usize = 12;

pub fn turns(settings: &Settings) -> crate::Outcome {
    let table = tabulate(async |cluster| {
        // The clients share the proxies, each of which is a thread.
        let (_first, proxies) = distant(cluster, ROUND_TRIP).await?;
        let clients =
            try_join_all((0..100).map(|_| connect(proxies.iter().map(Proxy::url).collect()))).await?;
        let hundred: Vec<_> = clients.iter().collect();
        let (twelve, time) = (&hundred[..CLIENTS], settings.contention);

        // The proxies add to the nominal round trip.
        let mut free = Vec::new();
        for _ in 0..5 * settings.rounds {
            free.push(latency(twelve[0].lock("free")).await?);
        }
        let round_trip = percentile(free, 50);
        let in_trips = |time: Duration| time.div_duration_f64(round_trip);

        let none = Duration::ZERO;
        let plain = turn(twelve, time, none, |_, it| it.lock("plain")).await?;
        let within = turn(&[twelve[0]; CLIENTS], time, none, |_, it| it.lock("within")).await?;
        let permit = turn(twelve, time, none, |_, it| it.semaphore("three", 3).acquire()).await?;
        let writer = turn(twelve, time, none, |_, it| it.rw_lock("writers").write()).await?;
        let pair = turn(twelve, time, none, |_, it| it.lock_all(["first", "second"])).await?;
        let mut first = Vec::new();
        for round in 0..5 * settings.rounds {
            first.push(first_hand_over(twelve[0], twelve[1], &format!("first:{round}")).await?);
        }
        let (mut few, mut many) = (Vec::new(), Vec::new());
        for _ in 0..settings.rounds {
            few.push(readers_enter(twelve).await?);
            many.push(readers_enter(&hundred).await?);
        }
        let readers = [few, many].map(|times| in_trips(percentile(times, 50)));
        let rates = [permits_to_locks(twelve, 8, time).await?, permits_to_locks(twelve, 100, time).await?];
        drop(clients);
        let idle = idle_commands(cluster, time).await?;
        let row = |measure, figure: f64, goal: Goal| (measure, format!("{figure:.2}"), goal.judge(&[figure]));
        Ok(vec![
            row("round trips per turn: a lock", in_trips(plain), AtMost(2.1)),
            row(
                "round trips per turn: a lock that had no waiter before",
                in_trips(percentile(first, 50)),
                AtMost(2.2),
            ),
            row("round trips per turn: twelve tasks of one client", in_trips(within), AtMost(1.2)),
            row("round trips per turn: one of three permits", in_trips(3 * permit), AtMost(2.3)),
            row("round trips per turn: a writer", in_trips(writer), AtMost(2.3)),
            row("round trips per turn: two keys", in_trips(pair), AtMost(2.3)),
            row("round trips from a writer's release until 12 clients read", readers[0], AtMost(4.0)),
            row("round trips from a writer's release until 100 clients read", readers[1], AtMost(4.0)),
            row("throughput of 8 permits, relative to 8 separate locks", rates[0], AtLeast(0.9)),
            row("throughput of 100 permits, relative to 100 separate locks", rates[1], AtLeast(0.9)),
            row("commands/s on the busiest node, 1,000 waiters on 256 permits", idle, AtMost(500.0)),
        ])
    })?;
    println!("{table}");
    Ok(())
}

/// The mean time between two grants, with one task for each entry of `clients`. Counting starts when all tasks contend.
async fn turn<G: Guard>(
    clients: &[&Redlock],
    time: Duration,
    hold: Duration,
    request: impl Fn(usize, &Redlock) -> LockRequest<G>,
) -> Fallible<Duration> {
    let from = Instant::now() + 30 * ROUND_TRIP;
    let (counted, grants) = (from..from + time, Cell::new(0));
    let task = async |(task, redlock): (usize, &&Redlock)| -> Fallible<()> {
        while Instant::now() < counted.end {
            let guard = request(task, redlock).await?;
            grants.set(grants.get() + u32::from(counted.contains(&Instant::now())));
            if !hold.is_zero() {
                sleep(hold).await;
            }
            guard.release().await?;
        }
        Ok(())
    };
    try_join_all(clients.iter().enumerate().map(task)).await?;
    Ok(time.checked_div(grants.get()).ok_or("no request was granted")?)
}

/// The time from the release of a lock that was free until its only waiter holds it.
async fn first_hand_over(holder: &Redlock, waiter: &Redlock, key: &str) -> Fallible<Duration> {
    let guard = holder.lock(key).await?;
    let release = async {
        sleep(10 * ROUND_TRIP).await;
        let released = Instant::now();
        guard.release().await?;
        Fallible::Ok(released)
    };
    let wait = async { Ok((waiter.lock(key).await?, Instant::now())) };
    let (released, (next, granted)) = tokio::try_join!(release, wait)?;
    next.release().await?;
    Ok(granted.saturating_duration_since(released))
}

/// The rate of a semaphore over that of as many plain locks, with three tasks for each and holds of two round trips.
async fn permits_to_locks(clients: &[&Redlock], permits: usize, time: Duration) -> Fallible<f64> {
    // Neighbours share a plain lock, so they belong to different clients.
    let tasks: Vec<_> = clients.iter().copied().cycle().take(3 * permits).collect();
    let hold = 2 * ROUND_TRIP;
    let locks = turn(&tasks, time, hold, |task, it| it.lock(format!("lock:{}", task / 3))).await?;
    let pool = turn(&tasks, time, hold, |_, it| it.semaphore(format!("pool:{permits}"), permits).acquire());
    Ok(locks.div_duration_f64(pool.await?))
}

/// The time from a writer's release until a waiting reader of each client holds the lock.
async fn readers_enter(clients: &[&Redlock]) -> Fallible<Duration> {
    let name = format!("readers:{}", clients.len());
    let writer = clients[0].rw_lock(name.as_str()).write().await?;
    let release = async {
        sleep(50 * ROUND_TRIP).await;
        let released = Instant::now();
        writer.release().await?;
        Fallible::Ok(released)
    };
    let readers = async {
        let reads = clients.iter().map(|it| it.rw_lock(name.as_str()).read().into_future());
        Ok((try_join_all(reads).await?, Instant::now()))
    };
    let (released, (guards, entered)) = tokio::try_join!(release, readers)?;
    try_join_all(guards.into_iter().map(Guard::release)).await?;
    Ok(entered.saturating_duration_since(released))
}

/// The commands that the busiest node executes in a second, including those of scripts, while one client's tasks wait.
async fn idle_commands(cluster: &ServerSet, time: Duration) -> Fallible<f64> {
    let holder = Redlock::builder().nodes(cluster.urls()).ttl(Duration::from_secs(60)).build().await?;
    let mut held = Vec::new();
    for _ in 0..256 {
        held.push(holder.semaphore("full", 256).acquire().await?);
    }
    let full = connect(cluster.urls()).await?.semaphore("full", 256);
    let waiters = try_join_all((0..1_000).map(|_| full.acquire().into_future()));
    let commands = || -> Option<Vec<f64>> {
        cluster.iter().map(|node| node.info("stats", "total_commands_processed")?.parse().ok()).collect()
    };
    let rate = async {
        sleep(Duration::from_secs(4)).await;
        let (before, from) = (commands()?, Instant::now());
        sleep(time.min(Duration::from_secs(10))).await;
        let most = commands()?.iter().zip(before).map(|(after, before)| after - before).fold(0.0, f64::max);
        Some(most / from.elapsed().as_secs_f64())
    };
    tokio::select! {
        ended = waiters => Err(format!("the waiters stopped waiting: {:?}", ended.err()).into()),
        rate = rate => Ok(rate.ok_or("a node does not report its commands")?),
    }
}
