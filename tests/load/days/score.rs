//! Counts how often each check failed, and compares that with `bounds.txt`.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

/// Each is named after its failure.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Check {
    TwoHolders,
    /// A renewed lock was lost although `docs/safety.md` does not allow it.
    LostLock,
    FallingToken,
    StuckCall,
    EarlyEnd,
    UnexpectedError,
    FalseInspection,
    FalseResume,
    FalseCleanClose,
    /// From here on, a check may have a bound.
    KeyLeftBehind,
    FalseRefusalOfTry,
    FalseRefusalOfWait,
    /// A false refusal of a job or of a minimum hold.
    SkippedJob,
    OutageCalledHeld,
    FalseOutage,
    FalseOverload,
    FalseUncleanClose,
    UndecidedResume,
    IdleLock,
    Overtake,
    OvertakeByTry,
    LateAnswer,
    SlowFreeLock,
}

/// What a call met. Each has bounds of its own, or the common shortfalls of faults would hide a rare one of calm days.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Conditions {
    Calm,
    Slow,
    Kill,
    Minority,
    Outage,
}

/// The bounds hold for this many days, and in proportion for more.
pub const DAYS: u64 = 4_000;

#[derive(Default)]
struct Count {
    /// The calls that could have met the shortfall, and those that did.
    exposed: u64,
    calls: u64,
    /// The first case of each day.
    days: BTreeMap<u64, String>,
}

#[derive(Default)]
pub struct Score {
    counts: BTreeMap<(Check, Conditions), Count>,
    pub days: u64,
    pub grants: u64,
    pub commands: u64,
}

/// The numbers behind these two words in `bounds.txt`.
fn bounds(words: &str) -> Option<Vec<f64>> {
    let mut lines = include_str!("bounds.txt").lines().map(str::split_whitespace);
    let line = lines.find(|line| line.clone().take(2).eq(words.split(' ')))?;
    Some(line.skip(2).map(|number| number.parse().expect("a number")).collect())
}

impl Score {
    pub fn add(&mut self, seed: u64, check: Check, conditions: Conditions, failure: Option<String>) {
        let count = self.counts.entry((check, conditions)).or_default();
        count.exposed += 1;
        if let Some(failure) = failure {
            count.calls += 1;
            count.days.entry(seed).or_insert(failure);
        }
    }

    fn commands_per_grant(&self) -> f64 {
        self.commands as f64 / self.grants as f64
    }

    /// What is above its bound, with examples.
    pub fn excesses(&self) -> String {
        let scale = (self.days as f64 / DAYS as f64).max(1.0);
        let mut report = String::new();
        for ((check, conditions), count) in &self.counts {
            let name = format!("{check:?} {conditions:?}");
            let scale = if *check < Check::KeyLeftBehind { 0.0 } else { scale };
            let bound = bounds(&name).or_else(|| bounds(&format!("Other {conditions:?}"))).expect("a bound");
            if count.calls as f64 > scale * bound[0] || count.days.len() as f64 > scale * bound[1] {
                writeln!(report, "{name} is above its bound:").unwrap();
                for (seed, failure) in count.days.iter().take(5) {
                    writeln!(report, "  day {seed}: {failure}").unwrap();
                }
            }
        }
        if self.days >= DAYS && self.commands_per_grant() > bounds("Commands PerGrant").expect("a bound")[0] {
            report.push_str("The commands per grant are above their bound.\n");
        }
        report
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:28} {:>7} {:>9} {:>8} {:>6}", "shortfall", "calls", "of", "%", "days")?;
        for ((check, conditions), Count { exposed, calls, days }) in
            self.counts.iter().filter(|(_, it)| it.calls > 0)
        {
            let name = format!("{check:?} {conditions:?}");
            let percent = 100.0 * *calls as f64 / *exposed as f64;
            writeln!(f, "{name:28} {calls:7} {exposed:9} {percent:8.3} {:6}", days.len())?;
        }
        write!(
            f,
            "{} days, {} grants, {:.1} commands per grant",
            self.days,
            self.grants,
            self.commands_per_grant()
        )
    }
}
