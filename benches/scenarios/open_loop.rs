//! Latency against load on five nodes, measured by `redquorum bench --rate`.
//!
//! That command starts acquires at a fixed rate, and counts each latency from when it was due.
//! Beyond the machine's capacity, latency grows for as long as the load lasts. Up to 1,000 calls
//! are in flight here, so more of them share a write than with the 64 tasks of the peak rate.

use std::process::{Command, Stdio};

use harness::ServerSet;
use redquorum_bench::nodes::N;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{Table, count, time};
use serde_json::Value;

/// Builds the CLI, unless `REDQUORUM_CLI` names it.
pub fn run(settings: &Settings) -> crate::Outcome {
    let cluster = ServerSet::start(N);
    let cli = crate::cli::program()?;
    let rates = if settings.quick { "100,1000" } else { "1000,2000,4000,8000,16000,32000" };
    let duration = format!("{}ms", settings.contention.as_millis().max(100));
    let output = Command::new(cli)
        .args([
            "--json",
            "--nodes",
            &cluster.urls().join(","),
            "bench",
            "--rate",
            rates,
            "--duration",
            &duration,
        ])
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("redquorum bench ended with {}", output.status).into());
    }
    let result: Value = serde_json::from_slice(&output.stdout)?;
    let number = |value: &Value| value.as_f64().unwrap_or(f64::NAN);
    let mut table =
        Table::new(["acquires a second", "granted a second", "p50", "p99", "p99.9", "longest"]);
    for rate in result["rates"].as_array().ok_or("redquorum bench reported no rates")? {
        let rates = ["per_second", "achieved_per_second"].map(|field| count(number(&rate[field])));
        let times = ["p50_ms", "p99_ms", "p99_9_ms", "max_ms"]
            .map(|field| time(number(&rate["latency"][field]) * 1e3));
        table.push(rates.into_iter().chain(times));
    }
    println!("{table}");
    Ok(())
}
