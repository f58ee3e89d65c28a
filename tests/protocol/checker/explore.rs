//! Every state of a scope, the nearest first: so what is found is found by the shortest way.

use super::state::{Event, State};
use super::state_invariants::Violation;
use super::trace::joined;
use super::world::World;
use crate::search::{Frontier, Set};

/// The result of a search.
#[derive(Debug, Default)]
pub struct Search {
    pub reached: Set<State>,
    pub events: u64,
    /// The number of events that lead to the violation, or else to the last state.
    pub depth: usize,
    /// Whether every reachable state was expanded.
    pub exhausted: bool,
    pub violation: Option<Violation>,
    /// The trace of the violation.
    pub trace: Vec<String>,
}

/// Expands every state of the scope, or the nearest `limit` states.
pub fn search(world: &mut World, limit: usize) -> Search {
    let first = world.first();
    let first = world.fold(&first).0;
    let (mut frontier, mut search, mut events) =
        (Frontier::new(first, first), Search::default(), Vec::new());
    while frontier.expanded < limit
        && let Some(state) = frontier.pop()
    {
        world.events(&state, &mut events);
        for &event in &events {
            search.events += 1;
            let checked = world.successor(&state, event).and_then(|after| {
                let folded = world.fold(&after).0;
                if frontier.push(event, folded, folded) { world.check(after) } else { Ok(()) }
            });
            if let Err(violation) = checked {
                let path = [frontier.path(), vec![event]].concat();
                return Search {
                    violation: Some(violation),
                    depth: path.len(),
                    trace: replay(world, path),
                    ..search
                };
            }
        }
    }
    let (depth, exhausted) = (frontier.path().len(), frontier.expanded == frontier.seen.len());
    Search { depth, exhausted, reached: frontier.seen, ..search }
}

/// What happened on the way to a violation, told.
fn replay(world: &mut World, way: Vec<Event>) -> Vec<String> {
    world.transitions.trace = Some(Vec::new());
    let mut state = world.first();
    for event in way {
        // The way leads over states that stand for others: told is one history, with one name for
        // each.
        let (_, turn) = world.fold(&state);
        let event = world.turn_back(event, turn);
        match world.happen(&state, event) {
            Ok(after) => state = after,
            Err((invariant, detail)) => {
                world.transitions.record(|| format!("{invariant:?} is broken: {detail}"))
            }
        }
    }
    joined(world.transitions.trace.take().unwrap_or_default())
}
