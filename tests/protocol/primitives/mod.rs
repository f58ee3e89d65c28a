//! Simulation and model checking of the primitives, beside plain locks.
//!
//! Both drive the shipped leases, decisions and store. They leave out what the plain lock's simulation covers: wait
//! queues, clock drift, and how a client notices a restart. `REDQUORUM_SEEDS` and `REDQUORUM_FROM` choose the seeds.

mod checker;
mod clients;
mod node;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use redquorum::protocol::lease::Terms;
use redquorum::protocol::quorum::Quorum;
use redquorum::protocol::timeout::Timeouts;
use redquorum::protocol::validity::{Drift, Ttl};

use crate::simulation::runner::env_number;

/// What must hold at all times.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Invariant {
    /// While a guard is valid, no other writer has its key or could get it. Readers exclude only writers.
    Exclusion,
    /// Waiting requests form no cycle.
    NoDeadlock,
    /// Nobody gets a key during its minimum hold.
    MinimumHold,
    /// Without data loss, a job does not run after a successful run has released its lock.
    RunsOnce,
    /// A holder record is never attributed to another holder.
    RightHolder,
    /// Each leader's term is above the earlier ones.
    TermsRise,
    /// Once its cleanups are settled, a released reader is on no node.
    Cleanup,
}

/// A bug that is injected to show that an invariant notices it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    ReaderShortensKey,
    ReaderDeletesSharedKey,
    ReaderExtendsWithoutMembership,
    ReaderCountsRestartedNode,
    ReaderCleanupIsExclusive,
    RevocationDeletesKey,
    WaitsHoldingLaterKey,
    CloseReleasesMinimumHold,
    OnceReleasesBeforeRecord,
}

const BUGS: [(Bug, Invariant); 9] = [
    (Bug::ReaderShortensKey, Invariant::Exclusion),
    (Bug::ReaderDeletesSharedKey, Invariant::Exclusion),
    (Bug::ReaderExtendsWithoutMembership, Invariant::Exclusion),
    (Bug::ReaderCountsRestartedNode, Invariant::Exclusion),
    (Bug::ReaderCleanupIsExclusive, Invariant::Cleanup),
    (Bug::RevocationDeletesKey, Invariant::Exclusion),
    (Bug::WaitsHoldingLaterKey, Invariant::NoDeadlock),
    (Bug::CloseReleasesMinimumHold, Invariant::MinimumHold),
    (Bug::OnceReleasesBeforeRecord, Invariant::RunsOnce),
];

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The longest TTL, which is also the restart delay.
const MAX_TTL: Duration = ms(200);

fn terms(quorum: Quorum, ttl: Duration) -> Terms {
    Terms {
        quorum,
        ttl: Ttl::unchecked(ttl),
        drift: Drift::default(),
        min_validity: ms(5),
        timeouts: Timeouts::fixed(ms(20)),
    }
}

#[test]
fn invariants_hold_under_every_seed() {
    let (first, count) =
        (env_number("REDQUORUM_FROM").unwrap_or(0), env_number("REDQUORUM_SEEDS").unwrap_or(1_000));
    let mut seen = BTreeSet::new();
    for seed in first..first + count {
        seen.extend(world::run(seed, None).unwrap_or_else(|broken| panic!("seed {seed} breaks {broken:?}")));
    }
    let expected = [
        "all keys",
        "already done",
        "leader seen",
        "minimum hold",
        "permit",
        "read through the gate",
        "revoked",
        "two readers",
    ];
    assert!(count < 100 || seen.iter().eq(&expected), "only {seen:?} happened");
}

#[test]
fn every_injected_bug_breaks_its_invariant() {
    for (bug, invariant) in BUGS {
        let found = (0..2_000).find_map(|seed| Some((seed, world::run(seed, Some(bug)).err()?)));
        println!("{bug:?}: {found:?}");
        assert_eq!(found.map(|(_, broken)| broken), Some(invariant), "{bug:?}");
    }
}
