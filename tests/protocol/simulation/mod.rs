//! Simulation of the protocol: the real leases and cleanups over the real stores, in a world
//! generated from one seed.
//!
//! There is no real clock, socket or task, only a queue of events in true time, which no client or
//! node can read. Each history begins with faults, and the invariants of `checks/` are checked at
//! every step. Then all faults end. Every task must now get its lock, and no key may remain.
//!
//! A seed determines a whole *history*: 1 to 7 nodes, 1 to 5 clients, the features that they use,
//! and every delay and fault. Messages are lost or delayed, processes pause or crash, nodes lose
//! data, clocks go wrong, and callers cancel. A tenth of the histories have groups as nodes.
//!
//! There are two smaller worlds. `setups/` has one address, on a scale of minutes, for the rules by
//! which a client judges a server, and for the records of a job. `markers.rs` has three nodes, and
//! clients that come and go. All three drive the shipped judge through `node_client/`.
//!
//! A run of at least 10,000 seeds, the default, also fails if a situation never occurred, such as a
//! split vote.
//!
//! On the random seeds of `make fresh-seeds`, the run tolerates 4 histories in 50,000 in which
//! waiters are out of order or keep waking each other.
//!
//! ```text
//! REDQUORUM_SEED=4711 cargo test --profile simulation -p redquorum-protocol-tests \
//!     simulation::every_invariant -- --nocapture
//! ```
//!
//! That command replays one seed. A change to the code can alter a seed's history, so turn each
//! finding into a unit test. `checks/mod.rs` says how to add an invariant.
//!
//! - `REDQUORUM_SEEDS`: the number of seeds of the ordinary run. `REDQUORUM_FROM`: the first of
//!   them.
//! - `REDQUORUM_SEED`: replays this one seed with its trace, with `REDQUORUM_BROKEN` under that
//!   injected bug.
//!
//! The model must respect these points, or it reports violations that the protocol does not have:
//!
//! - A resumed node executes buffered commands before those still in flight on the same connection.
//! - A cleanup's deadline is judged by the send that took effect, not by the last one.
//! - An owner is not settled while one of its queue polls is in flight.
//! - A node that reserves its key for the same waiter twice has made one reservation.
//! - A node between the two commands of a fenced set has not closed that connection.
//! - No client can notice a foreign delete between those two commands.
//!
//! A holder may rely on any deadline that its guard has ever reported, so a lock counts as held
//! until the latest of them.
//!
//! Queue order and the use of free permits are checked only in histories without faults. If a
//! client's clock was paused, the invariants ignore that client until it has had a chance to detect
//! the pause. They also accept that a failover undoes a deletion or a revocation.

pub mod checks;
mod client;
pub mod engine;
pub mod injection;
mod markers;
mod node_client;
mod nodes;
mod rare_histories;
mod server_side;
mod setups;
pub mod workload;

use std::io::Write;

use engine::runner::{env_number, replay, run_seeds};
use engine::trace::Trace;
use engine::world::World;
use injection::bugs;

use crate::features::Feature;

/// Seeds of the ordinary run. `make soak` runs many more.
const SEEDS: u64 = 10_000;

/// At most one of so many histories has a shortfall. Fresh seeds may have twice as many, and the
/// fixed ones none.
const SEEDS_PER_SHORTFALL: u64 = 25_000;

/// Every invariant holds in every history, under all faults that the protocol must survive, all
/// coverage events occur, and each pair of features acts on the same key.
#[test]
fn every_invariant_holds_under_every_seed() {
    if let Some(seed) = env_number("REDQUORUM_SEED") {
        for range in ["REDQUORUM_SEEDS", "REDQUORUM_FROM"] {
            assert!(
                std::env::var_os(range).is_none(),
                "REDQUORUM_SEED replays one seed, so unset it or {range}"
            );
        }
        return replay(seed);
    }
    assert!(
        std::env::var_os("REDQUORUM_BROKEN").is_none(),
        "REDQUORUM_BROKEN needs REDQUORUM_SEED"
    );
    let first = env_number("REDQUORUM_FROM").unwrap_or(0);
    let count = env_number("REDQUORUM_SEEDS").unwrap_or(SEEDS);
    let run = run_seeds(first..first + count, None);

    println!("{}", run.summary());
    for failure in &run.failures {
        // Past the capture of output, so that a run that passes shows what it has tolerated.
        writeln!(std::io::stdout(), "seed {}: {:?}", failure.seed, failure.violation).unwrap();
    }
    let tolerated = if first == 0 { 0 } else { 2 * count.div_ceil(SEEDS_PER_SHORTFALL) };
    let shortfalls = run.failures.iter().filter(|it| it.violation.invariant.is_shortfall()).count();
    writeln!(
        std::io::stdout(),
        "shortfalls from seed {first}: {shortfalls} ({tolerated} are tolerated)"
    )
    .unwrap();
    let broken_promise =
        run.failures.iter().find(|failure| !failure.violation.invariant.is_shortfall());
    if let Some(failure) = broken_promise.or(run.failures.get(tolerated as usize)) {
        panic!("{}", failure.explain());
    }
    let missing = run.counters.missing();
    assert!(count < SEEDS || missing.is_empty(), "never seen in {count} histories: {missing:#?}");
    // A history has either a semaphore or a read-write lock.
    let apart = run.meetings.missing();
    assert!(
        count < SEEDS || apart == [(Feature::Semaphore, Feature::ReadWrite)],
        "never on one key: {apart:?}"
    );
}

/// Each injected bug is caught by the checker of its invariant.
#[test]
fn every_injected_bug_is_caught() {
    const MOST_SEEDS: u64 = 2_000;
    let mut unnoticed = Vec::new();
    for (bug, name, what) in bugs::ALL {
        let run = run_seeds(0..MOST_SEEDS, Some(*bug));
        match run.failures.first() {
            Some(failure) => {
                println!(
                    "{:>6} seeds  {name}: {what} Found by {:?}",
                    failure.seed + 1,
                    bug.invariant()
                )
            }
            None => unnoticed.push(*name),
        }
    }
    assert!(unnoticed.is_empty(), "not noticed within {MOST_SEEDS} seeds: {unnoticed:?}");
}

/// One seed gives one history: the same each time, with the trace on or off.
#[test]
fn the_same_seed_gives_the_same_history() {
    for seed in 0..50 {
        let mut worlds = [true, true, false].map(|on| World::new(seed, None, Trace::new(on)));
        for world in &mut worlds {
            world.run();
        }

        let [first, second, untraced] = &worlds;
        assert!(first.trace.lines().len() > 100, "seed {seed} has next to no history");
        assert_eq!(first.trace.lines(), second.trace.lines(), "seed {seed}");
        assert_eq!((first.now, first.counters), (untraced.now, untraced.counters), "seed {seed}");
    }
}
