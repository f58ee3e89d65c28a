//! The shipped client against an ideal lock, on ordinary days. A seed draws the day, and the same seed always gives the same
//! history.
//!
//! - `REDQUORUM_DAYS`: the number of seeds. `REDQUORUM_FROM`: the first of them.
//! - `REDQUORUM_DAY`: replays this one seed, and prints all its calls. `RUST_LOG` adds the clients' logs.

mod allowances;
mod checker;
mod history;
mod plan;
mod run;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use self::checker::{Violation, check};
use self::history::History;
use self::plan::Plan;
use self::run::{DAY_BEGAN, run};

const DAYS: u64 = 5_000;

/// Stamps each log line with the time of the day, which is zero while the clients connect.
struct TimeOfDay;

impl FormatTime for TimeOfDay {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        write!(line, "{:.3}", DAY_BEGAN.get().map_or(0.0, |began| began.elapsed().as_secs_f64()))
    }
}

fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}

fn describe(seed: u64, history: &History, Violation { invariant, call, detail }: &Violation) -> String {
    format!("day {seed}: {invariant:?}: {detail}\n    {}", history.calls[*call])
}

fn replay(seed: u64) {
    let logs = tracing_subscriber::fmt().with_env_filter(EnvFilter::from_default_env());
    logs.with_timer(TimeOfDay).init();
    let plan = Plan::draw(seed);
    println!("{:?}\n{:?}\n{:?}\n{:?}", plan.distances, plan.slow_spell, plan.restarts, plan.closes);
    let history = run(plan);
    history.calls.iter().for_each(|call| println!("{call}"));
    let violations = check(&history);
    violations.iter().for_each(|violation| println!("{}", describe(seed, &history, violation)));
    assert!(violations.is_empty());
}

#[test]
fn the_client_behaves_like_a_fair_lock_on_every_day() {
    if let Some(seed) = env_number("REDQUORUM_DAY") {
        return replay(seed);
    }
    let first = env_number("REDQUORUM_FROM").unwrap_or(0);
    let days = env_number("REDQUORUM_DAYS").unwrap_or(DAYS);
    let (next, grants) = (AtomicU64::new(first), AtomicU64::new(0));
    // For each invariant, the first violation of each day.
    let found = Mutex::new(BTreeMap::<_, BTreeMap<u64, String>>::new());
    let work = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < first + days
        {
            let history = run(Plan::draw(seed));
            let granted = history.calls.iter().filter(|call| call.hold().is_some());
            grants.fetch_add(granted.count() as u64, Ordering::Relaxed);
            for violation in check(&history) {
                let mut found = found.lock().unwrap();
                let days = found.entry(violation.invariant).or_default();
                days.entry(seed).or_insert_with(|| describe(seed, &history, &violation));
            }
        }
    };
    thread::scope(|scope| {
        (0..thread::available_parallelism().map_or(1, usize::from)).for_each(|_| drop(scope.spawn(work)));
    });

    let mut report = String::new();
    for (invariant, days) in found.into_inner().unwrap() {
        writeln!(report, "{invariant:?} is broken on {} days:", days.len()).unwrap();
        days.values().take(20).for_each(|violation| writeln!(report, "  {violation}").unwrap());
    }
    let replay =
        "cargo test --profile simulation -p redquorum-load-tests --test days every_day -- --nocapture";
    assert!(report.is_empty(), "{report}To replay one: REDQUORUM_DAY=<seed> {replay}");
    assert!(grants.into_inner() > days, "next to nothing was granted in {days} days");
}

#[test]
fn the_same_seed_gives_the_same_day() {
    for seed in 0..100 {
        assert!(run(Plan::draw(seed)) == run(Plan::draw(seed)), "day {seed}");
    }
}

/// In the first, a newcomer's releases did not show it the queue. In the second, two callers of one client passed the lock
/// between themselves. Another plan draws other days from these seeds.
#[test]
fn two_rare_days_starve_no_waiter() {
    for seed in [51_139, 30_002_810] {
        let violations = check(&run(Plan::draw(seed)));
        assert!(violations.is_empty(), "day {seed}: {violations:?}");
    }
}
