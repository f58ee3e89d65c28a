//! A model checker: runs the library's protocol through every order of events in a small scope.
//!
//! The simulation samples random histories, so it finds likely bugs. This search is breadth-first,
//! and tries every event that is possible in each state. An invariant that passes therefore holds
//! in the whole scope, and the trace of a violation is a shortest one.
//!
//! The default scopes are searched completely. In the larger scopes of `make soak`, the search
//! stops after two million states. The following command prints the number of states in each scope,
//! and `REDQUORUM_SCOPE=queue` selects scopes by name.
//!
//! ```text
//! cargo test --profile simulation -p redquorum-protocol-tests checker:: -- --nocapture
//! ```
//!
//! No scope has these cases, which only the simulation samples:
//!
//! - clock drift, and retries after a split vote;
//! - queues of primitives, a failing queue node, and several waiters in one client;
//! - a lost connection while a client fences, queues or resumes.
//!
//! The search uses symmetry and partial-order reduction. States are equal if they differ only in
//! measured latencies or in the votes of failed attempts. Most scopes for primitives other than the
//! plain lock deliver each reply right after its request.

mod client;
mod coverage;
mod explore;
mod host;
mod inject;
mod interning;
mod node;
mod queue_invariants;
mod reduction;
mod restarts;
mod scope;
mod scopes;
mod state;
mod state_invariants;
mod symmetry;
mod trace;
mod transitions;
mod wire;
mod witness;
mod world;

use std::collections::BTreeSet;

use explore::{Search, search};
use scope::Scope;
use scopes::{Size, bugs, scopes};
use world::World;

/// The most states searched per scope. That covers a small scope, and the shallowest states of a
/// full one.
const MOST: usize = 2_000_000;

/// Searches the scopes, and fails with a trace if an invariant does not hold.
fn search_all(size: Size) {
    let mut all = 0;
    let only = std::env::var("REDQUORUM_SCOPE").unwrap_or_default();
    for (scope, must_see) in
        scopes(size).into_iter().filter(|(scope, _)| scope.name.contains(&only))
    {
        let (mut world, began) = (World::new(scope), std::time::Instant::now());
        let found =
            search(&mut world, if size == Size::Full { crate::soak_size(MOST) } else { MOST });
        assert!(found.violation.is_none(), "{}: {}", scope.name, found.trace.join("\n"));
        let Search { events, depth, exhausted, .. } = found;
        let (states, took) = (found.reached.len(), began.elapsed());
        let reached = if exhausted { "all of it," } else { "up to" };
        println!(
            "{:<28} {states:>10} states {events:>10} events, {reached} {depth} deep {took:>8.1?}",
            scope.name
        );
        all += states;
        if !exhausted {
            assert_eq!(size, Size::Full, "{}: not all of it was searched", scope.name);
            // The search stopped early, so the required events may lie deeper. The small scopes
            // check them.
            continue;
        }
        let missing: Vec<_> =
            must_see.into_iter().filter(|seen| !world.sights.has(*seen)).collect();
        assert!(
            missing.is_empty(),
            "{}: never seen: {missing:?}, only {:?}",
            scope.name,
            world.sights
        );
    }
    assert!(all > 0, "no scope's name contains {only:?}");
    println!("{all} states");
}

/// Every invariant holds in every state of each scope, and each scope's required events occur.
#[test]
fn every_invariant_holds_in_the_small_scopes() {
    search_all(Size::Small);
}

/// The same for the full scopes, which takes minutes and several gigabytes.
#[test]
#[ignore = "takes minutes: make soak"]
fn every_invariant_holds_in_the_large_scopes() {
    search_all(Size::Full);
}

/// Each injected bug that a scope can express is caught by its invariant.
#[test]
fn the_model_checker_catches_every_injected_bug() {
    let mut unnoticed = Vec::new();
    for (bug, scope) in bugs() {
        let scope = Scope { broken: Some(bug), ..scope };
        let found = search(&mut World::new(scope), MOST);
        match found.violation {
            Some((invariant, _)) => {
                println!("\n{}, by {invariant:?}, after {} events:", bug.name(), found.depth);
                found.trace.iter().for_each(|line| println!("  {line}"));
            }
            None => unnoticed.push(bug.name()),
        }
    }
    assert!(unnoticed.is_empty(), "not found: {unnoticed:?}");
}

/// The symmetry reduction is sound: the renamed state of a client or node does not depend on the
/// path that led to it.
#[test]
fn symmetry_reduction_is_sound() {
    // A queue or a second list tells the nodes apart, so those scopes are searched without
    // renaming.
    for (scope, _) in scopes(Size::Small)
        .into_iter()
        .filter(|(scope, _)| scope.steps < 2 && !scope.queue && !scope.joint)
    {
        let mut world = World::new(scope);
        search(&mut world, 2_000);
        assert!(world.check_names() > 200, "{}: next to nothing was compared", scope.name);
    }
}

/// The reductions lose nothing: a search without them reaches the same observable states, with and
/// without a queue.
#[test]
fn reductions_preserve_the_observable_states() {
    let scopes = scopes(Size::Small);
    let queue = scopes.iter().find(|(scope, _)| scope.queue).expect("a scope with a queue").0;
    for scope in
        [Scope { cuts: &[], ..scopes[0].0 }, Scope { clients: &queue.clients[..2], ..queue }]
    {
        let seen = |is_unreduced: bool| {
            let mut world = World::new(Scope { is_unreduced, steps: 0, ..scope });
            let found = search(&mut world, MOST);
            assert!(found.exhausted, "{}", scope.name);
            let outside: BTreeSet<_> =
                found.reached.iter().map(|state| world.outside(state)).collect();
            (outside, world.sights, found.reached.len())
        };
        let (short, long) = (seen(false), seen(true));

        assert_eq!(short.1, long.1);
        assert!(long.2 > 10 * short.2, "{} and {} states", short.2, long.2);
        assert_eq!(short.0, long.0);
    }
}
