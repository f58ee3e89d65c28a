//! Latency against load on five nodes, measured by `redquorum bench --rate`.

use std::process::Command;

use harness::ServerSet;
use redquorum_bench::nodes::N;
use redquorum_bench::settings::Settings;

/// Builds the CLI, unless `REDQUORUM_CLI` names it.
pub fn run(settings: &Settings) -> crate::Outcome {
    let cluster = ServerSet::start(N);
    let mut cli = std::env::var_os("REDQUORUM_CLI").map(Command::new).unwrap_or_else(|| {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["run", "--quiet", "--release", "--package", "redquorum-cli", "--"]);
        cargo
    });
    let rates = if settings.quick { "100,1000" } else { "1000,2000,4000,8000,16000,32000" };
    let duration = format!("{}ms", (settings.section * settings.rounds as u32).as_millis().max(100));
    let status = cli
        .args(["--nodes", &cluster.urls().join(","), "bench", "--rate", rates, "--duration", &duration])
        .status()?;
    status.success().then_some(()).ok_or(format!("redquorum bench ended with {status}").into())
}
