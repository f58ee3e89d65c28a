//! What a lock costs in the working tree, beside the previous release and rslock.
//! `scripts/bench-previous.sh` builds and runs it.
//!
//! The previous release's columns follow the goals, so that the manual does not show them.

#![forbid(unsafe_code)]

mod counted;
mod instructions;
mod permits;
mod rates;
mod releases;
mod times;

use std::process::ExitCode;

use redquorum_bench::measure::runtime;
use redquorum_bench::nodes::{N, Nodes};
use redquorum_bench::page::publish;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::Table;

use releases::{Current, Previous, Release};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match &arguments[..] {
        [flag, rest @ ..] if flag == counted::CHILD => counted::child(rest),
        _ => runtime("multi-thread").block_on(compare(arguments)),
    };
    redquorum_bench::ended("previous", result.map_err(|error| error.to_string()))
}

async fn compare(arguments: Vec<String>) -> Result<()> {
    let settings = Settings::read(arguments.into_iter())?;
    let nodes = Nodes::start()?;
    publish("peak-rate", &rates::compare(&nodes, &settings).await?)?;
    // The manual does not show these two.
    println!("{}", times::compare(&nodes.urls(N), &settings).await?);
    println!("{}", instructions::compare(&nodes)?);

    let server = &nodes.healthy()[0];
    let mut costs = Table::new(["cost of one lock", Current::NAME, "goal", Previous::NAME]);
    for row in permits::compare(server).await? {
        costs.push(row);
    }
    Ok(publish("costs", &costs)?)
}
