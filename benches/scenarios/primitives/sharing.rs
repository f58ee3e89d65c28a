//! Multi-key locks, semaphores and read-write locks.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use harness::ServerSet;
use redquorum::Redlock;
use redquorum_bench::settings::Settings;
use tokio::time::sleep;

use super::{Fallible, connect, distant, in_round_trips, latency, ms, percentile, report, worker};

const HOLD: Duration = ms(20);

pub fn multi_key(settings: &Settings) -> crate::Outcome {
    report(async |cluster| {
        let (far, _proxies) = distant(cluster, ms(10)).await?;
        let ten = async || latency(far.lock_all((0..10).map(|key| format!("free:{key}")))).await;
        let ratio = in_round_trips(&far, 10 * settings.rounds, ten).await?;

        let lines = worker::gather(cluster, 4, "pairs", 12 * settings.contention.as_millis() as u64).await?;
        let (timeouts, holds): (Vec<_>, Vec<_>) = lines.into_iter().partition(Vec::is_empty);
        let overlaps =
            holds.windows(2).filter(|pair| pair[0][0] == pair[1][0] && pair[1][1] < pair[0][2]).count();
        Ok(vec![
            ("ten free keys to one key, p50 at a 10 ms round trip", ratio, "≤ 1.2"),
            ("8 tasks in 4 processes on pairs of 10 keys: holds", (holds.len() / 2).to_string(), ""),
            ("overlaps, timeouts", format!("{overlaps}, {}", timeouts.len()), "0, 0"),
        ])
    })
}

pub fn semaphore(settings: &Settings) -> crate::Outcome {
    report(async |cluster| {
        let (in_use, most, busy) = (Cell::new(0), Cell::new(0), Cell::new(Duration::ZERO));
        let clients = clients(cluster).await?;
        let end = Instant::now() + settings.contention;
        sixteen_loops(&clients, end, async |redlock| {
            let permit = redlock.semaphore("pool", 5).acquire().await?;
            let from = Instant::now();
            in_use.set(in_use.get() + 1);
            most.set(most.get().max(in_use.get()));
            sleep(HOLD).await;
            in_use.set(in_use.get() - 1);
            busy.set(busy.get() + Instant::now().min(end).saturating_duration_since(from));
            Ok(permit.release().await?)
        })
        .await?;
        let result = format!("{:.2}; {}", busy.get().div_duration_f64(settings.contention), most.get());
        Ok(vec![("16 tasks on 5 permits, 20 ms holds: mean in use; most", result, "≥ 4.5; 5")])
    })
}

pub fn rw_lock(settings: &Settings) -> crate::Outcome {
    report(async |cluster| {
        let (far, _proxies) = distant(cluster, ms(10)).await?;
        let read =
            in_round_trips(&far, 10 * settings.rounds, async || latency(far.rw_lock("free").read()).await)
                .await?;

        let (clients, writer) = (clients(cluster).await?, connect(cluster.urls()).await?.rw_lock("busy"));
        let end = Instant::now() + 2 * settings.contention;
        let readers = sixteen_loops(&clients, end, async |redlock| {
            Ok(redlock.rw_lock("busy").read().with(async |_| sleep(HOLD).await).await?)
        });
        let writes = async {
            let mut waits = Vec::new();
            while Instant::now() < end {
                sleep(HOLD.mul_f64(rand::random_range(0.0..3.0))).await;
                waits.push(latency(writer.write()).await?);
            }
            Ok(percentile(waits, 99).div_duration_f64(HOLD))
        };
        let ((), wait) = tokio::try_join!(readers, writes)?;
        Ok(vec![
            ("uncontended read, in round trips of 10 ms", read, "1"),
            ("a writer among 16 readers: p99 wait, in holds of 20 ms", format!("{wait:.2}"), "≤ 5"),
        ])
    })
}

async fn clients(cluster: &ServerSet) -> Fallible<Vec<Redlock>> {
    try_join_all((0..4).map(|_| connect(cluster.urls()))).await
}

async fn sixteen_loops(
    clients: &[Redlock],
    end: Instant,
    turn: impl AsyncFn(&Redlock) -> Fallible<()>,
) -> Fallible<()> {
    let task = async |redlock| {
        while Instant::now() < end {
            turn(redlock).await?;
        }
        Ok(())
    };
    try_join_all(clients.iter().cycle().take(16).map(task)).await.map(drop)
}
