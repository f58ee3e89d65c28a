//! Scheduled jobs: the shipped `Job` machine against `Store` nodes, with lost and late calls,
//! crashes, pauses and data loss.
//!
//! The lock is an ideal lease here. The main simulation runs jobs under the real one, but there no
//! record expires, and data loss excuses a second start.

mod group;
mod invariants;
mod world;

use std::collections::BTreeSet;

use self::invariants::Invariant;
use self::world::{Bug, World};

const SEEDS: u64 = 1_000;

#[test]
fn job_invariants_hold_under_faults() {
    let mut seen = BTreeSet::new();
    for seed in 0..SEEDS {
        let witness = World::new(seed, None).run();
        assert_eq!(witness.violation, None, "seed {seed}");
        seen.extend(witness.seen);
    }
    let expected =
        ["done", "exhausted", "in progress", "repair", "start", "start unrecorded", "unknown"];
    assert_eq!(Vec::from_iter(seen), expected);
}

#[test]
fn every_injected_job_bug_is_caught() {
    for (bug, invariant) in [
        (Bug::StartsBeforeTheRecord, Invariant::StartsWithinLimit),
        (Bug::CountCanFall, Invariant::StartsWithinLimit),
        (Bug::ReadsBeforeConnecting, Invariant::NoStartAfterSuccess),
        (Bug::FailureCountsAsSuccess, Invariant::SkipsHaveAReason),
        (Bug::RepairRenewsRetention, Invariant::RecordsExpire),
    ] {
        let is_found =
            (0..SEEDS).any(|seed| World::new(seed, Some(bug)).run().violation == Some(invariant));
        assert!(is_found, "{bug:?} went unnoticed");
    }
}
