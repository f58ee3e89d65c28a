//! The instructions that a call takes in all threads of its process, as Valgrind counts them.
//! Unlike a rate, they hardly depend on the machine.
//!
//! A lock's code runs once and is then evicted, so the misses of the instruction cache count too.

use std::io::ErrorKind;
use std::process::Command;

use redquorum_bench::nodes::Nodes;
use redquorum_bench::settings::step;
use redquorum_bench::table::{Table, count};

use crate::Result;
use crate::counted::{self, WORKLOADS, Workload};
use crate::releases::{Current, Previous, Release};

/// What one call costs.
struct Counts {
    instructions: f64,
    cache_misses: f64,
}

pub fn compare(nodes: &Nodes) -> Result<Table> {
    let mut table = Table::new([
        "call",
        "nodes",
        "tasks",
        "instructions",
        "cache misses",
        "goal",
        Previous::NAME,
        "its cache misses",
        "instructions against it",
    ]);
    if let Err(error) = Command::new("valgrind").arg("--version").output()
        && error.kind() == ErrorKind::NotFound
    {
        table.push(["needs valgrind".to_owned()]);
        return Ok(table);
    }

    for (number, workload) in WORKLOADS.iter().enumerate() {
        step(&format!("instructions of {}", workload.name()));
        let current = counts(Current::NAME, number, nodes)?;
        let mut row = vec![workload.name(), workload.nodes.to_string(), workload.tasks.to_string()];
        row.extend([rounded(current.instructions), count(current.cache_misses), String::new()]);
        if workload.suits_previous_release() {
            let previous = counts(Previous::NAME, number, nodes)?;
            row.extend([rounded(previous.instructions), count(previous.cache_misses)]);
            row.push(format!("{:.2}", current.instructions / previous.instructions));
        }
        table.push(row);
    }
    Ok(table)
}

fn rounded(instructions: f64) -> String {
    count((instructions / 100.0).round() * 100.0)
}

/// Runs the workload with this number under Callgrind.
fn counts(release: &str, number: usize, nodes: &Nodes) -> Result<Counts> {
    let workload: &Workload = &WORKLOADS[number];
    let folder = tempfile::tempdir()?;
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--fair-sched=yes", "--callgrind-out-file=profile"])
        // The same caches on every machine.
        .args(["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=8388608,16,64"])
        .arg(format!("--dump-before={}", counted::MARK))
        .arg(std::env::current_exe()?)
        .args([counted::CHILD, release, &number.to_string()])
        .args(nodes.urls(workload.nodes))
        .current_dir(folder.path())
        .status()?;
    if !status.success() {
        return Err(format!("{release} under valgrind: {status}").into());
    }

    // The second part lies between the two marks.
    let profile = std::fs::read_to_string(folder.path().join("profile.2"))?;
    let line = |label| profile.lines().find_map(|line| line.strip_prefix(label));
    let (Some(events), Some(totals)) = (line("events: "), line("totals: ")) else {
        return Err("the profile has no totals".into());
    };
    let for_one_call = |event: &str| -> Result<f64> {
        let total = events.split(' ').zip(totals.split(' ')).find(|(name, _)| *name == event);
        Ok(total.ok_or("an event was not counted")?.1.parse::<f64>()? / workload.calls() as f64)
    };
    Ok(Counts { instructions: for_one_call("Ir")?, cache_misses: for_one_call("I1mr")? })
}
