//! Completed locks against offered load, beside rslock and the baseline
//! (`make bench PARTS=overload`).
//!
//! All clients get the same loads: multiples of this library's capacity, which is measured first in
//! a closed loop.

mod plot;

use std::alloc::System;
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use comparison::rslock::{Rslock, Tcp};
use redquorum_bench::baseline::Baseline;
use redquorum_bench::goal::Goal;
use redquorum_bench::load::{Callers, HOT_KEY, THIN_LINKS, Workload};
use redquorum_bench::locker::Locker;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::page;
use redquorum_bench::results::{BASELINE, OURS};
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::{Table, count};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The offered loads, as multiples of the capacity.
const LOADS: [f64; 5] = [0.5, 1.0, 2.0, 5.0, 10.0];
const RSLOCK: &str = "rslock";
const MEMORY_GOAL: Goal = Goal::AtMost(5_000.0);

type Fallible<T> = Result<T, Box<dyn Error>>;

/// The results of one workload.
struct Comparison {
    workload: Workload,
    capacity: f64,
    curves: Vec<Curve>,
}

/// The results of one library.
struct Curve {
    who: &'static str,
    /// Completed locks a second at each of [`LOADS`].
    served: Vec<f64>,
    bytes_per_call: f64,
}

#[derive(Clone, Copy)]
enum Measure {
    Capacity,
    ServedAt(f64),
    BytesPerCall,
}

fn main() -> ExitCode {
    redquorum_bench::ended("overload", run().map_err(|error| error.to_string()))
}

fn run() -> Fallible<()> {
    let settings =
        Settings::read(std::env::args().skip(1).filter(|argument| argument != "--bench"))?;
    println!("overload, on {}", redquorum_bench::nodes::version()?);
    // Free keys complete far more locks, so their rate is known sooner.
    let comparisons =
        [compare(THIN_LINKS, settings.contention / 2)?, compare(HOT_KEY, settings.contention)?];
    page::publish("overload-free-keys", &table(&comparisons[0], Goal::AtLeast(0.8)))?;
    page::publish("overload-hot-key", &table(&comparisons[1], Goal::AtLeast(0.9)))?;
    plot::draw(&comparisons, &page::folder()?.join("overload.svg"))?;
    println!("The plot is target/bench/overload.svg");
    Ok(())
}

fn compare(workload: Workload, length: Duration) -> Fallible<Comparison> {
    let capacity = measure(OURS, workload, Measure::Capacity, length)?;
    if capacity == 0.0 {
        return Err(format!("{}: no lock was completed in {length:?}", workload.name).into());
    }
    let mut curves = Vec::new();
    for who in [OURS, RSLOCK, BASELINE] {
        step(&format!("{}, {who}", workload.name));
        let served = LOADS
            .iter()
            .map(|load| measure(who, workload, Measure::ServedAt(load * capacity), length));
        let served = served.collect::<Fallible<_>>()?;
        curves.push(Curve {
            who,
            served,
            bytes_per_call: measure(who, workload, Measure::BytesPerCall, length)?,
        });
    }
    Ok(Comparison { workload, capacity, curves })
}

/// Takes one measurement with new servers, clients and runtime.
fn measure(who: &str, workload: Workload, what: Measure, length: Duration) -> Fallible<f64> {
    let nodes = workload.start_nodes();
    let urls = &nodes.urls;
    Ok(match who {
        OURS => {
            let connect = async || Ok(Ours::connect(urls, How::Plain).await?);
            measure_on(&Callers::connect(workload, true, connect)?, what, length)
        }
        RSLOCK => {
            // With its default, rslock gets far fewer locks of a hot key, and no more of free ones.
            let connect = async || Ok(Rslock::connect_with(urls, Tcp::NoDelay)?.without_retries());
            measure_on(&Callers::connect(workload, false, connect)?, what, length)
        }
        _ => {
            let connect = async || Ok(Baseline::connect(urls, None).await?);
            measure_on(&Callers::connect(workload, false, connect)?, what, length)
        }
    })
}

fn measure_on(callers: &Callers<impl Locker>, what: Measure, length: Duration) -> f64 {
    match what {
        Measure::Capacity => callers.capacity(length),
        Measure::ServedAt(rate) => callers.served_at(rate, length),
        Measure::BytesPerCall => callers.bytes_per_call(heap),
    }
}

/// The bytes that are allocated and not freed.
fn heap() -> f64 {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated as f64 - stats.bytes_deallocated as f64
}

/// `goal` is the share of its capacity that this library should serve under overload.
fn table(comparison: &Comparison, goal: Goal) -> Table {
    let Comparison { workload, capacity, curves } = comparison;
    let title = format!("{}: capacity {}/s", workload.name, count(*capacity));
    let loads = LOADS.map(|load| format!("locks/s at {load}×"));
    let heads = [&*title].into_iter().chain(loads.iter().map(String::as_str));
    let mut table =
        Table::new(heads.chain(["bytes per open call", "goals: share of capacity; bytes"]));
    for Curve { who, served, bytes_per_call } in curves {
        let mut row = vec![(*who).to_owned()];
        row.extend(served.iter().chain([bytes_per_call]).map(|figure| count(*figure)));
        if *who == OURS {
            let overloaded = LOADS.iter().zip(served).filter(|(load, _)| **load > 1.0);
            let shares: Vec<_> = overloaded.map(|(_, served)| served / capacity).collect();
            row.push(format!("{}; {}", goal.judge(&shares), MEMORY_GOAL.judge(&[*bytes_per_call])));
        }
        table.push(row);
    }
    table
}
