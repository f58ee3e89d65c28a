//! Overload in a process that is short of processor time, with default settings.
//!
//! Calls for free keys arrive at a multiple of the capacity, which is the rate of tasks that lock in a loop. Meanwhile, the client
//! must keep renewing its held locks. "Served" is the rate of grants, as a share of the capacity.
//!
//! With the CPU as the bottleneck, throughput falls, because even a waiting call costs CPU time. Those rows vary severalfold
//! between runs. In the other rows, the network is the bottleneck, and unrelated threads keep all cores busy.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::try_join_all;
use redquorum::Redlock;
use redquorum_bench::goal::Goal;
use redquorum_bench::load::{Callers, LOOPBACK, PATIENT, THIN_LINKS, Workload};
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{Table, percent};

const HELD_LOCKS: usize = 100;
/// Shorter than a measurement, so that the held locks need their renewals.
const HELD_TTL: Duration = Duration::from_secs(2);
const LENGTH: Duration = Duration::from_secs(3);

/// The offered loads, as multiples of the capacity.
const LOADS: [f64; 2] = [2.0, 10.0];

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

pub fn run(settings: &Settings) -> crate::Outcome {
    let length = settings.contention.min(LENGTH);
    let mut table =
        Table::new(["bottleneck", "callers", "served at 2×", "at 10×", "held locks lost", "goal"]);
    compare(&mut table, "CPU", LOOPBACK, length)?;
    // These end with the scenario's process.
    for _ in 0..2 * std::thread::available_parallelism()?.get() {
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop()
            }
        });
    }
    compare(
        &mut table,
        "network, with a busy CPU",
        Workload { warm_up: Duration::ZERO, ..THIN_LINKS },
        length,
    )?;
    println!("{table}");
    Ok(())
}

fn compare(table: &mut Table, bottleneck: &str, workload: Workload, length: Duration) -> crate::Outcome {
    let (capacity, _) = measure(workload, |callers| callers.capacity(length))?;
    println!("{bottleneck}: {capacity:.0} locks a second");
    for (name, limit, goal) in
        [("wait", PATIENT, 0.9), ("cancel after 500 ms", Duration::from_millis(500), 0.8)]
    {
        let (mut shares, mut lost) = (Vec::new(), 0);
        for load in LOADS {
            let served = measure(Workload { limit, ..workload }, |callers| {
                callers.served_at(load * capacity, length)
            })?;
            shares.push(served.0 / capacity);
            lost += served.1;
        }
        let mut row = vec![bottleneck.to_owned(), name.to_owned()];
        row.extend(shares.iter().copied().map(percent));
        row.extend([format!("{lost} of {}", LOADS.len() * HELD_LOCKS), Goal::AtLeast(goal).judge(&shares)]);
        table.push(row);
    }
    Ok(())
}

/// Takes one measurement with new servers and a new client. Also returns how many of its held locks that cost.
fn measure(workload: Workload, rate: impl Fn(&Callers<Ours>) -> f64) -> Fallible<(f64, usize)> {
    let nodes = workload.start_nodes();
    let held = RefCell::new(Vec::new());
    let callers = Callers::connect(workload, true, async || {
        let redlock = Redlock::builder().nodes(&nodes.urls).build().await?;
        let hold = |key| redlock.lock(format!("held:{key}")).ttl(HELD_TTL).keep_alive().into_future();
        held.replace(try_join_all((0..HELD_LOCKS).map(hold)).await?);
        // As in `run`.
        Ok(Ours::from(redlock).used(How::Renewed))
    })?;
    let rate = rate(&callers);
    Ok((rate, held.take().iter().filter(|guard| !guard.is_valid()).count()))
}
