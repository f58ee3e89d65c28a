//! How long each kind of call takes for one caller, at its peak rate and at an ordinary one.

use std::time::{Duration, Instant};

use comparison::rslock::{Rslock, Tcp};
use redquorum_bench::locker::Locker;
use redquorum_bench::results::median;
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::{Table, time};

use crate::Result;
use crate::rates::WholeCall;
use crate::releases::{Call, Current, Previous, Release};

/// For 100 calls a second. Each call then finds the caches cold, and the threads asleep.
pub const ORDINARY_PAUSE: Duration = Duration::from_millis(10);

pub async fn compare(urls: &[String], settings: &Settings) -> Result<Table> {
    let heads = ["call", "calls/s", "median", "against rslock", "goal", Previous::NAME];
    let mut table = Table::new(heads);
    let rslock = WholeCall(Rslock::connect_with(urls, Tcp::NoDelay)?);

    for call in [Call::Run, Call::ToCompletion, Call::Nested, Call::Blocking] {
        step(&format!("the time of {}", call.name()));
        let previous = Previous::connect(urls, call).await?;
        let current = Current::connect(urls, call).await?;
        let locks = if call == Call::Nested { 2.0 } else { 1.0 };

        for (rate, pause) in [("peak", Duration::ZERO), ("100", ORDINARY_PAUSE)] {
            let (mut micros, mut current_ratios, mut previous_ratios) = (vec![], vec![], vec![]);
            for _ in 0..settings.rounds {
                let of_rslock = locks * median_micros(&rslock, pause, settings).await?;
                previous_ratios.push(median_micros(&previous, pause, settings).await? / of_rslock);
                let of_current = median_micros(&current, pause, settings).await?;
                current_ratios.push(of_current / of_rslock);
                micros.push(of_current);
            }
            table.push([
                call.name().to_owned(),
                rate.to_owned(),
                time(median(micros)),
                format!("{:.2}", median(current_ratios)),
                String::new(),
                format!("{:.2}", median(previous_ratios)),
            ]);
        }
        previous.close().await;
        current.close().await;
    }
    Ok(table)
}

/// One round, in a task as a handler would be.
async fn median_micros(client: &impl Locker, pause: Duration, settings: &Settings) -> Result<f64> {
    let (client, end) = (client.clone(), Instant::now() + settings.section);
    let round = tokio::spawn(async move {
        let mut micros = Vec::new();
        while micros.is_empty() || Instant::now() < end {
            let key = format!("time:{}", micros.len());
            let began = Instant::now();
            client.acquire(&key).await?;
            micros.push(began.elapsed().as_secs_f64() * 1e6);
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
        Some(median(micros))
    });
    Ok(round.await?.ok_or("a free lock was refused")?)
}
