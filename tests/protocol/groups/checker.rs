//! Searches every order of actions for one group and two clients.
//!
//! States are compared with times relative to now, so the search covers histories of any length and with any number of
//! locks. Only the changes of the topology are limited.

use std::hash::RandomState;
use std::time::Duration;

use redquorum::protocol::group::Term;
use redquorum::protocol::message::Reply;
use redquorum::protocol::time::Instant;

use super::world::{Action, Bug, Confirming, Route, SERVERS, World};
use crate::search::Frontier;

/// A confirmation lasts two ticks and a lock three. The extra millisecond covers the protocol's 2 ms of rounding, so that each
/// wait ends on the first tick that is safe and no slack hides a mistake.
const TICK: Duration = Duration::from_millis(1_501);

/// After this many ticks, nothing depends on an age.
const MAX_AGE: u64 = 5;

/// Client 0 may move to another server and extend its lock. Client 1 stays with the first primary.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    pub name: &'static str,
    /// The changes of the topology, which happen in this order at any times.
    pub changes: &'static [Action],
    /// How many arbitrary changes may follow.
    pub any_changes: usize,
    /// Whether time may pass within client 1's confirmations.
    pub slow_confirmations: bool,
    /// Whether time may pass within client 1's calls.
    pub slow_calls: bool,
}

/// The result of a search.
#[derive(Debug, Default)]
pub struct Search {
    pub states: usize,
    /// A shortest history with two holders.
    pub violation: Option<Vec<Action>>,
    /// Whether a lock was acquired on a promoted server.
    pub saw_grant_by_successor: bool,
    /// Whether a lock was extended on a promoted server while that could not grant new ones.
    pub saw_lock_survive: bool,
}

pub fn search(scope: Scope, bug: Option<Bug>) -> Search {
    let (first, mut search) = (World::new(1, 2, bug), Search::default());
    let key = fingerprint(&first, 0);
    let mut frontier = Frontier::<_, _, _, RandomState>::new((first, 0), key);
    let (actions, any_change) = (client_actions(scope), all_changes());
    while let Some((world, changes)) = frontier.pop() {
        if world.has_two_holders() {
            search.violation = Some(frontier.path());
            break;
        }
        let next_changes = match scope.changes.get(changes..=changes) {
            None if changes < scope.changes.len() + scope.any_changes => &any_change[..],
            listed => listed.unwrap_or_default(),
        };
        let next_changes = next_changes.iter().map(|change| (*change, changes + 1));
        for (action, changes) in actions.iter().map(|action| (*action, changes)).chain(next_changes) {
            if !world.allows(action) {
                continue;
            }
            let next = successor(&world, action, scope);
            let mover = &next.clients[0].connections[0];
            let lease = next.clients[0].lease.as_ref().filter(|_| mover.server != 0 && next.holds(0));
            let has_succeeded = lease.is_some_and(|lease| !lease.round().granted().is_empty());
            search.saw_grant_by_successor |= has_succeeded && action == Action::Acquire(0);
            search.saw_lock_survive |=
                has_succeeded && action == Action::Extend(0) && next.now < mover.confirmation.grants_from;
            let key = fingerprint(&next, changes);
            frontier.push(action, (next, changes), key);
        }
    }
    Search { states: frontier.seen.len(), ..search }
}

fn all_changes() -> Vec<Action> {
    let of_server = |server| {
        let follows = (0..SERVERS).map(move |primary| Action::Follow { node: 0, server, primary });
        follows.chain([Action::Promote { node: 0, server }, Action::Cut { node: 0, server }])
    };
    (0..SERVERS).flat_map(of_server).collect()
}

fn client_actions(scope: Scope) -> Vec<Action> {
    let [mover, stayer] = [0, 1].map(|client| Route { client, node: 0 });
    let mut actions = vec![Action::Wait(TICK), Action::Confirm(mover), Action::Confirm(stayer)];
    actions.extend([Action::Acquire(0), Action::Extend(0), Action::Acquire(1), Action::StepCall(stayer)]);
    actions.extend((0..SERVERS).map(|server| Action::Connect(mover, server)));
    actions.extend(scope.slow_confirmations.then_some(Action::StepConfirmation(stayer)));
    actions
}

fn successor(world: &World, action: Action, scope: Scope) -> World {
    let mut next = world.clone();
    match action {
        Action::Acquire(1) if scope.slow_calls => next.apply(action),
        Action::Acquire(client) | Action::Extend(client) => next.apply_at_once(client, action),
        _ => next.apply(action),
    }
    next
}

/// Everything on which the future of a world depends.
fn fingerprint(world: &World, changes: usize) -> Vec<u8> {
    let ticks = |time: Duration| (time.as_nanos().div_ceil(TICK.as_nanos()) as u64).min(MAX_AGE);
    let left = |end: Instant| ticks(end.since(world.now));
    let age = |start: Instant| ticks(world.now.since(start));
    let term = |record: Option<Term>, history, links: u64| match record.filter(|term| term.history == history)
    {
        Some(term) => [1 + links - term.links, age(Instant::from_nanos(term.since * 1_000))],
        None => [0, 0],
    };
    let mut parts = vec![changes as u64];
    for server in &world.groups[0] {
        let key = server.key.filter(|(_, expiry)| world.now < *expiry);
        let holder = key.and_then(|(owner, _)| {
            world
                .clients
                .iter()
                .position(|client| client.lease.as_ref().is_some_and(|it| it.owner() == owner))
        });
        parts.extend([key.map_or(0, |(_, expiry)| left(expiry)), holder.map_or(0, |it| it as u64 + 1)]);
        parts.extend([server.follows.map_or(0, |primary| primary as u64 + 1), server.is_linked.into()]);
        parts.extend(term(server.record.filter(|_| server.follows.is_none()), server.history, server.links));
    }
    for client in &world.clients {
        let connection = &client.connections[0];
        // An expired confirmation only matters to a bug that applies it to a round in flight.
        let round =
            client.lease.as_ref().filter(|_| connection.call.is_some()).map(|lease| lease.round().started());
        let confirmation = Some(connection.confirmation).filter(|it| round.unwrap_or(world.now) < it.until);
        parts.push(confirmation.is_some().into());
        let confirmation = confirmation.unwrap_or_default();
        parts.extend([confirmation.until, confirmation.grants_from, confirmation.extends_from].map(left));
        parts.push(connection.server as u64);
        parts.extend(match connection.confirming {
            None => [0; 5],
            Some(Confirming::Sent(sent, request)) => {
                [1, age(sent), request.acks, request.record.is_some().into(), 0]
            }
            Some(Confirming::Executed(it)) => {
                let [links, since] = term(it.record, it.history, it.syncs);
                [2 + it.acks, age(it.sent), age(Instant::from_nanos(it.time * 1_000)), links, since]
            }
        });
        parts.extend(match client.lease.as_ref().map(|lease| (lease.validity(), lease.round().started())) {
            None => [0, 0],
            Some((None, started)) => [3 + u64::from(started < confirmation.grants_from), age(started)],
            Some((Some(validity), _)) => [2, left(validity.until())],
        });
        parts.push(match &connection.call {
            None => 0,
            Some((_, None)) => 1,
            Some((_, Some(reply))) => 2 + u64::from(*reply == Reply::Granted),
        });
    }
    parts.into_iter().map(|part| part as u8).collect()
}
