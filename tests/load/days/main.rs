//! The shipped client against an ideal lock, on ordinary days. A seed draws the day, and the same seed always gives the same
//! history.
//!
//! - `REDQUORUM_DAYS`: the number of seeds. `REDQUORUM_FROM`: the first of them.
//! - `REDQUORUM_DAY`: replays this one seed, and prints all its calls and shortfalls. `RUST_LOG` adds the clients' logs.

mod allowances;
mod checker;
mod history;
mod plan;
mod run;
mod score;

use std::io::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use self::checker::{Verdict, check};
use self::history::History;
use self::plan::Plan;
use self::run::{DAY_BEGAN, run};
use self::score::{Check, DAYS, Score};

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

fn failures(history: &History) -> Vec<Verdict> {
    check(history).into_iter().filter(|verdict| verdict.failure.is_some()).collect()
}

fn replay(seed: u64) {
    let logs = tracing_subscriber::fmt().with_env_filter(EnvFilter::from_default_env());
    logs.with_timer(TimeOfDay).init();
    let plan = Plan::draw(seed);
    println!(
        "{:?}\n{:?}\n{:?}\n{:?}",
        (&plan.distances, &plan.ttls),
        plan.slow_spell,
        plan.faults,
        (&plan.kill, &plan.closes)
    );
    let history = run(plan);
    history.calls.iter().for_each(|call| println!("{call}"));
    for Verdict { check, conditions, failure } in failures(&history) {
        println!("{check:?} {conditions:?}: {}", failure.unwrap());
    }
}

#[test]
fn the_client_behaves_like_a_fair_lock_on_every_day() {
    if let Some(seed) = env_number("REDQUORUM_DAY") {
        return replay(seed);
    }
    let first = env_number("REDQUORUM_FROM").unwrap_or(0);
    let days = env_number("REDQUORUM_DAYS").unwrap_or(DAYS);
    let next = AtomicU64::new(first);
    let score = Mutex::new(Score::default());
    let work = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < first + days
        {
            let history = run(Plan::draw(seed));
            let verdicts = check(&history);
            let mut score = score.lock().unwrap();
            score.days += 1;
            score.grants += history.calls.iter().filter(|call| call.hold().is_some()).count() as u64;
            score.commands += history.commands;
            verdicts.into_iter().for_each(|it| score.add(seed, it.check, it.conditions, it.failure));
        }
    };
    thread::scope(|scope| {
        (0..thread::available_parallelism().map_or(1, usize::from)).for_each(|_| drop(scope.spawn(work)));
    });

    let score = score.into_inner().unwrap();
    // Past the capture of output, so that a run that passes shows its score too.
    writeln!(std::io::stdout(), "{score}").unwrap();
    let report = score.excesses();
    let replay =
        "cargo test --profile simulation -p redquorum-load-tests --test days every_day -- --nocapture";
    assert!(report.is_empty(), "{report}To replay one: REDQUORUM_DAY=<seed> {replay}");
    assert!(score.grants > days, "next to nothing was granted in {days} days");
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
        let violations = failures(&run(Plan::basic(seed)));
        assert!(violations.is_empty(), "day {seed}: {violations:?}");
    }
}

/// In each, a release missed a node that was away, and its client had another call for that lock when the node returned.
#[test]
fn a_released_key_is_not_counted_against_a_later_call() {
    for seed in [2_200_003_208, 2_200_006_624, 2_400_005_159] {
        let violations = failures(&run(Plan::draw(seed)));
        assert!(violations.iter().all(|it| it.check != Check::KeyLeftBehind), "day {seed}: {violations:?}");
    }
}

/// A caller gave up between two claims, and a later caller of its client made the second.
#[test]
fn a_reservation_that_passes_to_a_later_caller_is_not_left_behind() {
    let violations = failures(&run(Plan::draw(1_798_770_444)));
    assert!(violations.iter().all(|it| it.check != Check::KeyLeftBehind), "{violations:?}");
}

/// The key on the queue node belongs to another try, or to a dead client. A try that yielded to it would leave the lock free
/// for those that it has refused.
#[test]
fn tries_yield_only_to_real_waiters() {
    for seed in [1_798_771_786, 1_798_771_573, 1_798_769_407] {
        let violations = failures(&run(Plan::draw(seed)));
        assert!(violations.iter().all(|it| it.check != Check::SkippedJob), "day {seed}: {violations:?}");
    }
}
