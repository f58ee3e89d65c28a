//! What a Prometheus recorder adds to the client's CPU time.
//!
//! A process cannot remove its recorder, so the rounds with and without one cannot alternate. The machine's speed may
//! change between them, so the client's time is taken relative to the servers' in the same round. The baseline, which records
//! nothing, shows the noise that is left.

use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use redquorum_bench::baseline::Baseline;
use redquorum_bench::goal::Goal;
use redquorum_bench::measure::{Entrant, compare};
use redquorum_bench::nodes::N;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::{BASELINE, OURS, Row, median};
use redquorum_bench::settings::Settings;
use redquorum_bench::table;

/// How often the recorder sorts its samples into buckets. An exporter does so every five seconds, but each round should
/// pay for its own.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(50);

pub fn run(settings: &Settings) -> crate::Outcome {
    let measure = |situation| {
        compare(&[1, 64], settings, async |nodes| {
            Ok(vec![
                Entrant::new(BASELINE, situation, N, Baseline::connect(&nodes.urls(N), None).await?),
                Entrant::new(OURS, situation, N, Ours::connect(&nodes.urls(N), How::Plain).await?),
            ])
        })
    };
    let without = measure("no recorder")?;
    let recorder =
        PrometheusBuilder::new().set_buckets(&[0.001, 0.01, 0.1, 1.0, 10.0])?.install_recorder()?;
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(UPKEEP_INTERVAL);
            recorder.run_upkeep();
        }
    });
    let with = measure("a recorder")?;
    println!("{}\n{}", table::cycles(&without), table::cycles(&with));
    for ([baseline_before, before], [baseline, after]) in without.as_chunks().0.iter().zip(with.as_chunks().0)
    {
        let cost = relative_cpu(after) / relative_cpu(before);
        println!(
            "{}, {} tasks: {cost:.2} times the CPU (goal {}); the baseline took {:.2} times",
            after.runtime,
            after.tasks,
            Goal::AtMost(1.1).judge(&[cost]),
            relative_cpu(baseline) / relative_cpu(baseline_before)
        );
    }
    Ok(())
}

fn relative_cpu(row: &Row) -> f64 {
    median(row.rounds.iter().map(|round| round.cpu / round.served).collect())
}
