//! Many seeds on all cores, and one seed with its trace.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::clock::TrueTime;
use super::trace::Trace;
use super::world::World;
use crate::features::Meetings;
use crate::simulation::checks::counters::Counters;
use crate::simulation::checks::invariants::Violation;
use crate::simulation::injection::bugs::Bug;

/// Each core stops after so many broken promises. One is enough to show an injected bug.
const MOST_FAILURES: usize = 10;

/// A seed whose history broke an invariant.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    pub violation: Violation,
    pub injected_bug: Option<Bug>,
}

/// The results of many seeds.
#[derive(Debug, Default)]
pub struct Run {
    pub histories: u64,
    pub operations: u64,
    pub grants: u64,
    pub faults: u64,
    /// The longest time after the last fault until every task had its lock, beyond the settling
    /// time, and its seed.
    pub longest_recovery: (TrueTime, u64),
    pub counters: Counters,
    pub meetings: Meetings,
    /// By seed.
    pub failures: Vec<Failure>,
    pub took: Duration,
}

/// Runs these seeds on all cores. See [`MOST_FAILURES`].
pub fn run_seeds(seeds: Range<u64>, injected_bug: Option<Bug>) -> Run {
    assert!(!seeds.is_empty(), "no seed to run: {seeds:?}");
    let began = Instant::now();
    let next = AtomicU64::new(seeds.start);
    let end = AtomicU64::new(seeds.end);
    let cores = thread::available_parallelism().map_or(1, |cores| cores.get());
    let mut total = Run::default();
    thread::scope(|scope| {
        let workers: Vec<_> =
            (0..cores).map(|_| scope.spawn(|| work(&next, &end, injected_bug))).collect();
        for worker in workers {
            total.merge(worker.join().expect("a history panicked"));
        }
    });
    total.took = began.elapsed();
    total
}

/// Takes seeds in turn. A core that stops ends the run for all higher seeds. So the lowest failing
/// seed is always found, however the cores share the work.
fn work(next: &AtomicU64, end: &AtomicU64, injected_bug: Option<Bug>) -> Run {
    let mut run = Run::default();
    loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= end.load(Ordering::Relaxed) {
            return run;
        }
        let mut world = World::new(seed, injected_bug, Trace::default());
        if let Some(violation) = world.run() {
            run.failures.push(Failure { seed, violation, injected_bug });
            let broken_promises =
                run.failures.iter().filter(|it| !it.violation.invariant.is_shortfall());
            if injected_bug.is_some() || broken_promises.count() == MOST_FAILURES {
                end.fetch_min(seed, Ordering::Relaxed);
            }
            continue;
        }
        run.histories += 1;
        run.operations += world.operations;
        run.grants += world.grants();
        run.faults += world.faults;
        run.longest_recovery = run.longest_recovery.max((world.recovery(), seed));
        run.counters.merge(&world.counters);
        world.features.iter().for_each(|features| run.meetings.add(*features));
    }
}

impl Run {
    fn merge(&mut self, other: Run) {
        self.histories += other.histories;
        self.operations += other.operations;
        self.grants += other.grants;
        self.faults += other.faults;
        self.longest_recovery = self.longest_recovery.max(other.longest_recovery);
        self.counters.merge(&other.counters);
        self.meetings.merge(&other.meetings);
        self.failures.extend(other.failures);
        self.failures.sort_by_key(|failure| failure.seed);
    }

    /// The figures of the run.
    pub fn summary(&self) -> String {
        let histories = self.histories.max(1);
        let seconds = self.took.as_secs_f64().max(0.001);
        format!(
            "{} histories in {seconds:.1} s ({:.0} a minute), on average {} node operations, {} grants, {} faults; \
             recovery at most {:.1} s over (seed {})\n{}{}",
            self.histories,
            self.histories as f64 / seconds * 60.0,
            self.operations / histories,
            self.grants / histories,
            self.faults / histories,
            self.longest_recovery.0 as f64 / 1e9,
            self.longest_recovery.1,
            self.counters.table(),
            self.meetings.table()
        )
    }
}

impl Failure {
    /// The trace, the broken invariant, and the command that repeats the history.
    pub fn explain(&self) -> String {
        const LINES: usize = 150;
        let mut world = World::new(self.seed, self.injected_bug, Trace::new(true));
        world.run();
        let bug = self
            .injected_bug
            .map(|bug| format!("REDQUORUM_BROKEN={} ", bug.name()))
            .unwrap_or_default();
        let Violation { invariant, at, detail } = &self.violation;
        format!(
            "{}\nseed {}: {invariant:?} is broken at {at} ns of true time: {detail}\nreplay: REDQUORUM_SEED={} {bug}\
             cargo test --profile simulation -p redquorum-protocol-tests every_seed -- --nocapture",
            world.trace.tail(LINES),
            self.seed,
            self.seed,
        )
    }
}

/// One seed with its whole trace, under an injected bug if one is named.
pub fn replay(seed: u64) {
    let injected_bug = std::env::var("REDQUORUM_BROKEN").ok();
    let injected_bug = injected_bug
        .map(|name| Bug::named(&name).unwrap_or_else(|| panic!("no bug is called {name}")));
    let mut world = World::new(seed, injected_bug, Trace::new(true));
    let violation = world.run();
    for line in world.trace.lines() {
        println!("{line}");
    }
    assert_eq!(violation, None, "seed {seed}");
}

/// A number from the environment.
pub fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}
