//! One address, the servers that come and go behind it, and three clients that judge them with the
//! shipped [`Judge`](redquorum::protocol::nodes::judge::Judge).
//!
//! A history lasts some minutes, in which replicas join, leave and are promoted, a balancer gains a
//! second server, the marker is forbidden, data is lost or evicted, and clients pause or restart.
//! No lock may get two holders, and no job may run twice. Then every cause ends, and the world
//! demands *recovery*: each running client is served, as a new one is.
//!
//! `faults.rs` avoids the cases that `docs/safety.md` lists as undetected, and says so at each.
//! `REDQUORUM_FROM` sets the first seed.

mod actions;
mod bugs;
mod client;
mod evictions;
mod faults;
mod server;
mod world;

use std::ops::Range;

use self::bugs::Bug;
use self::world::{Violation, World};
use super::engine::runner::env_number;

const SEEDS: u64 = 4_000;

/// The first history that breaks an invariant, with its last steps.
fn first_violation(seeds: Range<u64>) -> Option<String> {
    seeds.into_iter().find_map(|seed| {
        let mut world = World::new(seed, None);
        let violation = world.run().err()?;
        Some(format!("{}\nseed {seed}: {violation:?}", world.story()))
    })
}

#[test]
fn clients_are_safe_and_recover_under_every_seed() {
    let first = env_number("REDQUORUM_FROM").unwrap_or(0);
    if let Some(story) = first_violation(first..first + SEEDS) {
        panic!("{story}");
    }
}

#[test]
fn every_injected_bug_about_set_ups_is_caught() {
    // One bug can break several invariants, and some need a rare history.
    let is_missed = |(bug, expected): &&(Bug, Violation)| {
        !(0..10 * SEEDS).any(|seed| World::new(seed, Some(*bug)).run() == Err(*expected))
    };
    let missed: Vec<_> = bugs::ALL.iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "{missed:?}");
}
