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
mod checks;
mod client;
mod coverage;
mod evictions;
mod faults;
mod jobs;
mod server;
mod world;

use self::bugs::Bug;
use self::coverage::Coverage;
use self::world::{Violation, World};
use super::engine::runner::env_number;

const SEEDS: u64 = 5_000;

#[test]
fn clients_are_safe_and_recover_under_every_seed() {
    let first = env_number("REDQUORUM_FROM").unwrap_or(0);
    let mut seen = Coverage::default();
    for seed in first..first + SEEDS {
        let mut world = World::new(seed, None);
        if let Err(violation) = world.run() {
            panic!("{}\nseed {seed}: {violation:?}", world.story());
        }
        seen.merge(&world.seen);
    }
    assert_eq!(seen.missing(), [""; 0], "never seen");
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
