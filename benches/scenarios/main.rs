//! `cargo bench -- [NAME…|all] [--quick] [SECONDS]` runs scenarios on local servers that it starts.
//! The default is `latency`.
//!
//! To add a scenario, write a file with a `run` function and list it in [`SCENARIOS`].

mod capacity;
mod cli;
mod cold_start;
mod confirm;
mod idle;
mod latency;
mod open_loop;
mod server_cost;
mod wide_area;

use std::error::Error;
use std::process::{Command, ExitCode};

use redquorum_bench::nodes;
use redquorum_bench::settings::Settings;

type Outcome = Result<(), Box<dyn Error>>;
type Scenario = fn(&Settings) -> Outcome;

const SCENARIOS: &[(&str, Scenario)] = &[
    ("latency", latency::run),
    ("capacity", capacity::run),
    ("open-loop", open_loop::run),
    ("idle", idle::run),
    ("server-cost", server_cost::run),
    ("confirm", confirm::run),
    ("wide-area", wide_area::run),
    ("cold-start", cold_start::run),
];

fn main() -> ExitCode {
    redquorum_bench::ended("bench", run(std::env::args().skip(1).collect()))
}

fn run(arguments: Vec<String>) -> Result<(), String> {
    // Cargo adds --bench.
    let arguments = arguments.into_iter().filter(|argument| argument != "--bench");
    let (names, options): (Vec<_>, Vec<_>) =
        arguments.partition(|it| it.starts_with(char::is_alphabetic));
    let settings = Settings::read(options.iter().cloned())?;
    let known: Vec<_> = SCENARIOS.iter().map(|(name, _)| *name).chain(["all"]).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(format!("unknown scenario {name:?}; choose from {}", known.join(", ")));
    }
    let is_chosen = |name| {
        names.iter().any(|it| it == name || it == "all") || names.is_empty() && name == "latency"
    };
    let chosen: Vec<_> = SCENARIOS.iter().filter(|(name, _)| is_chosen(*name)).collect();
    for (name, scenario) in &chosen {
        // Memory that one scenario freed would hide what the next one takes.
        if chosen.len() > 1 {
            let mut alone =
                Command::new(std::env::current_exe().map_err(|error| error.to_string())?);
            let status =
                alone.arg(name).args(&options).status().map_err(|error| error.to_string())?;
            status.success().then_some(()).ok_or(format!("{name} failed"))?;
            continue;
        }
        println!("\n{name}, on {}", nodes::version()?);
        scenario(&settings).map_err(|error| format!("{name}: {error:#}"))?;
    }
    if names.is_empty() {
        println!("More with `cargo bench -- NAME`: {}", known[1..].join(", "));
    }
    Ok(())
}
