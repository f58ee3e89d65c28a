//! Counts what a cycle allocates on the heap, on five nodes.
//!
//! It is a program of its own, since counting costs time. It uses the current-thread runtime, on which nothing else runs. So
//! only the client's allocations are counted, with those of its connections.

use std::alloc::System;
use std::process::ExitCode;

use redquorum_bench::baseline::Baseline;
use redquorum_bench::locker::Locker;
use redquorum_bench::measure;
use redquorum_bench::nodes::{N, Nodes};
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::table::Table;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static COUNTING: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const CYCLES: usize = 2_000;

fn main() -> ExitCode {
    redquorum_bench::ended("allocations", run())
}

fn run() -> Result<(), String> {
    let nodes = Nodes::start()?;
    let urls = nodes.urls(N);
    let counted = measure::runtime("current-thread").block_on(async {
        let baseline = Baseline::connect(&urls, None).await.map_err(|error| error.to_string())?;
        let ours = Ours::connect(&urls, How::Plain).await.map_err(|error| error.to_string())?;
        Ok::<_, String>([
            (
                "the redis crate alone, ten commands",
                count(async |key| baseline.in_turn(key).await.expect("five healthy nodes")).await,
            ),
            ("baseline", count(async |key| cycle(&baseline, key).await).await),
            ("redquorum", count(async |key| cycle(&ours, key).await).await),
            ("redquorum, fenced", count(async |key| cycle(&ours.used(How::Fenced), key).await).await),
        ])
    })?;
    let mut table = Table::new(["client", "allocations per cycle"]);
    for (client, count) in counted {
        table.push([client.to_owned(), format!("{count:.1}")]);
    }
    println!("{table}");
    Ok(())
}

async fn cycle(locker: &impl Locker, key: &str) {
    let held = locker.acquire(key).await.expect("five healthy nodes");
    locker.release(held).await;
}

/// Allocations and reallocations for a cycle. As many cycles run before the count, so that all buffers have grown.
async fn count(cycle: impl AsyncFn(&str)) -> f64 {
    let mut before = 0;
    for half in 0..2 {
        before = so_far();
        for number in 0..CYCLES {
            // The key is written into a buffer, so that it is not counted.
            let mut key = [0; 24];
            let length = write_key(&mut key, half * CYCLES + number);
            cycle(std::str::from_utf8(&key[..length]).expect("digits")).await;
        }
        // The late answers of the last cycle.
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    (so_far() - before) as f64 / CYCLES as f64
}

fn so_far() -> usize {
    let stats = COUNTING.stats();
    stats.allocations + stats.reallocations
}

fn write_key(buffer: &mut [u8], number: usize) -> usize {
    use std::io::Write;
    let length = buffer.len();
    let mut rest = buffer;
    write!(rest, "bench:{number}").expect("a short number");
    length - rest.len()
}
