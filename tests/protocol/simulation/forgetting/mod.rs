//! Servers lose their data, and living clients put back what they know.
//!
//! In the main world every restart delay covers every TTL, and a loss of data excuses a repeated
//! job. These two small worlds demand more: `tombstones.rs` for a rival whose delay is too short,
//! and `records.rs` for jobs. `REDQUORUM_FROM` sets the first seed.

mod records;

use std::fmt::Debug;

use super::engine::runner::env_number;

const SEEDS: u64 = 2_000;

/// Runs the history of a seed, with an injected bug or none.
type History<B, V> = fn(u64, Option<B>) -> Result<(), V>;

fn assert_every_seed_passes<B, V: Debug>(history: History<B, V>) {
    let first = env_number("REDQUORUM_FROM").unwrap_or(0);
    for seed in first..first + SEEDS {
        if let Err(violation) = history(seed, None) {
            panic!("seed {seed}: {violation:?}");
        }
    }
}

fn assert_all_are_caught<B: Copy + Debug, V: Copy + Debug + PartialEq>(
    history: History<B, V>,
    bugs: &[(B, V)],
) {
    let is_missed = |(bug, expected): &&(B, V)| {
        !(0..SEEDS).any(|seed| history(seed, Some(*bug)) == Err(*expected))
    };
    let missed: Vec<_> = bugs.iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "{missed:?}");
}

#[test]
fn known_records_return_and_deleted_ones_do_not_under_every_seed() {
    assert_every_seed_passes(records::run);
}

#[test]
fn every_injected_bug_about_records_is_caught() {
    assert_all_are_caught(records::run, records::BUGS);
}
