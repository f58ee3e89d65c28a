//! Searches every order of actions for one group and two clients.
//!
//! States are compared with times relative to now, so the search covers histories of any length and
//! with any number of locks. Only the changes of the topology are limited.

use std::time::Duration;

use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::Reply;
use redquorum::protocol::nodes::group::{Reading, Request, Step, Term};

use super::monitor::{Bug, Setup};
use super::servers::{Change, Server, first_history};
use super::world::{Action, Confirming, Connection, Route, World};
use crate::search::Frontier;

/// A confirmation lasts two ticks and a lock three. The extra millisecond covers the protocol's
/// 2 ms of rounding, so that each wait ends on the first tick that is safe and no slack hides a
/// mistake.
const TICK: Duration = Duration::from_millis(1_501);

/// After this many ticks, nothing depends on an age.
const MAX_AGE: u64 = 5;

/// Client 0 may move to another server and extend its lock. Client 1 stays with the first primary.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    pub name: &'static str,
    pub setup: Setup,
    /// The changes of the topology, which happen in this order at any times.
    pub changes: &'static [Change],
    /// How many arbitrary changes may follow.
    pub any_changes: usize,
    /// Whether those include backups, and restarts from a snapshot.
    pub has_maintenance: bool,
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
    let (first, mut search) = (World::new(scope.setup, 1, 2, bug), Search::default());
    let key = fingerprint(&first, 0);
    let mut frontier = Frontier::new((first, 0), key);
    let (actions, any_change) = (client_actions(scope), all_changes(scope));
    while let Some((world, changes)) = frontier.pop() {
        if world.has_two_holders() {
            search.violation = Some(frontier.path());
            break;
        }
        let next_changes = match scope.changes.get(changes..=changes) {
            None if changes < scope.changes.len() + scope.any_changes => &any_change[..],
            listed => listed.unwrap_or_default(),
        };
        let next_changes =
            next_changes.iter().map(|change| (Action::Change(0, *change), changes + 1));
        for (action, changes) in actions.iter().map(|action| (*action, changes)).chain(next_changes)
        {
            if !world.allows(action) {
                continue;
            }
            let next = successor(&world, action, scope);
            let mover = &next.clients[0].connections[0];
            let lease =
                next.clients[0].lease.as_ref().filter(|_| mover.server != 0 && next.holds(0));
            let has_succeeded = lease.is_some_and(|lease| !lease.round().granted().is_empty());
            search.saw_grant_by_successor |= has_succeeded && action == Action::Acquire(0);
            search.saw_lock_survive |= has_succeeded
                && action == Action::Extend(0)
                && next.now < mover.monitor.confirmation.grants_from;
            let key = fingerprint(&next, changes);
            frontier.push(action, (next, changes), key);
        }
    }
    Search { states: frontier.seen.len(), ..search }
}

fn all_changes(scope: Scope) -> Vec<Change> {
    let servers = scope.setup.servers;
    let of_server = |server| {
        let maintenance = [Change::Restore(server), Change::Backup(server)];
        let follows = (0..servers).map(move |primary| Change::Follow(server, primary));
        follows
            .chain([Change::Promote(server), Change::Cut(server), Change::Prune(server)])
            .chain(maintenance.into_iter().filter(move |_| scope.has_maintenance))
    };
    (0..servers).flat_map(of_server).collect()
}

fn client_actions(scope: Scope) -> Vec<Action> {
    let [mover, stayer] = [0, 1].map(|client| Route { client, node: 0 });
    let mut actions = vec![Action::Wait(TICK), Action::Confirm(mover), Action::Confirm(stayer)];
    actions.extend([
        Action::Acquire(0),
        Action::Extend(0),
        Action::Acquire(1),
        Action::StepCall(stayer),
    ]);
    actions.extend((0..scope.setup.servers).map(|server| Action::Connect(mover, server)));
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

/// Everything on which the future of a world depends, with times relative to now and counters
/// relative to the server's.
struct Fingerprint<'a> {
    world: &'a World,
    parts: Vec<u8>,
}

fn fingerprint(world: &World, changes: usize) -> Vec<u8> {
    let mut fingerprint = Fingerprint { world, parts: Vec::with_capacity(96) };
    fingerprint.add([changes as u64]);
    world.groups[0].servers.iter().for_each(|server| fingerprint.server(server));
    (0..world.clients.len()).for_each(|client| fingerprint.client(client));
    fingerprint.parts
}

fn ticks(time: Duration) -> u64 {
    (time.as_nanos() as u64).div_ceil(TICK.as_nanos() as u64).min(MAX_AGE)
}

impl Fingerprint<'_> {
    fn add(&mut self, parts: impl IntoIterator<Item = u64>) {
        self.parts.extend(parts.into_iter().map(|part| part as u8));
    }

    fn left(&self, end: Instant) -> u64 {
        ticks(end.since(self.world.now))
    }

    fn age(&self, start: Instant) -> u64 {
        ticks(self.world.now.since(start))
    }

    fn age_of_date(&self, micros: u64) -> u64 {
        self.age(Instant::from_nanos(micros * 1_000))
    }

    fn server(&mut self, server: &Server) {
        let World { now, clients, groups, .. } = self.world;
        let key = server.key.filter(|(_, expiry)| now < expiry);
        let holds = |owner| {
            clients.iter().position(|it| it.lease.as_ref().is_some_and(|it| it.owner() == owner))
        };
        let holder = key.and_then(|(owner, _)| holds(owner));
        self.add([
            key.map_or(0, |(_, expiry)| self.left(expiry)),
            holder.map_or(0, |it| it as u64 + 1),
        ]);

        let history = server.counters.history;
        let first_with_history =
            groups[0].servers.iter().position(|it| it.counters.history == history);
        self.add([
            server.is_primary.into(),
            first_with_history.unwrap_or(0) as u64,
            (history == first_history()).into(),
        ]);
        self.add([self.age(server.started), server.links.len() as u64]);
        for link in &server.links {
            self.add([
                link.replica.map_or(0, |it| it as u64 + 1),
                self.age(link.started),
                link.is_syncing.into(),
            ]);
        }
        self.term(server.record.filter(|_| server.is_primary), server);
    }

    fn term(&mut self, term: Option<Term>, server: &Server) {
        let Some(term) = term.filter(|term| term.history == server.counters.history) else {
            return self.add([0]);
        };
        self.add([1, server.counters.syncs.wrapping_sub(term.links), self.age_of_date(term.since)]);
        self.add(term.verified.map_or([0, 0], |verified| {
            let old_links =
                server.links.iter().filter(|link| link.id <= verified.newest_link).count();
            [1 + u64::from(verified.full_syncs == server.counters.full_syncs), old_links as u64]
        }));
    }

    fn client(&mut self, client: usize) {
        let client = &self.world.clients[client];
        let connection = &client.connections[0];
        // An expired confirmation only matters to a bug that applies it to a round in flight.
        let round = client
            .lease
            .as_ref()
            .filter(|_| connection.call.is_some())
            .map(|it| it.round().started());
        let confirmation = Some(connection.monitor.confirmation)
            .filter(|it| round.unwrap_or(self.world.now) < it.until);
        self.add([confirmation.is_some().into(), connection.server as u64]);
        let confirmation = confirmation.unwrap_or_default();
        self.add(
            [confirmation.until, confirmation.grants_from, confirmation.extends_from]
                .map(|it| self.left(it)),
        );
        self.confirmer(connection);
        self.add(
            match client.lease.as_ref().map(|lease| (lease.validity(), lease.round().started())) {
                None => [0, 0],
                Some((None, started)) => {
                    [3 + u64::from(started < confirmation.grants_from), self.age(started)]
                }
                Some((Some(validity), _)) => [2, self.left(validity.until())],
            },
        );
        self.add([match &connection.call {
            None => 0,
            Some((_, None)) => 1,
            Some((_, Some(reply))) => 2 + u64::from(*reply == Reply::Granted),
        }]);
    }

    fn confirmer(&mut self, connection: &Connection) {
        let server = &self.world.groups[0].servers[connection.server];
        let (step, retries, first_seen) = connection.monitor.confirmer.progress();
        // It only matters while it is earlier than the record's date.
        let recorded = server.record.filter(|term| term.history == server.counters.history);
        let first_seen = first_seen.filter(|(history, seen)| {
            *history == server.counters.history && recorded.is_none_or(|term| *seen < term.since)
        });
        self.add([retries.into(), first_seen.map_or(0, |(_, seen)| 1 + self.age_of_date(seen))]);
        let Request { record, acks, .. } = connection.monitor.confirmer.request();
        self.add([acks]);
        self.term(record, server);
        self.add(match step {
            Step::Verify { counters, uptime, .. } => [
                1 + server.counters.syncs.wrapping_sub(counters.syncs) * 8 + counters.syncing,
                uptime.map_or(0, |it| 1 + ticks(it)),
            ],
            Step::Read | Step::Record(_) => [0, 0],
        });
        match &connection.confirming {
            None => self.add([0]),
            Some(Confirming::Sent(sent, _)) => self.add([1, self.age(*sent)]),
            Some(Confirming::Executed(Reading {
                sent,
                links,
                acks,
                replicas,
                counters,
                record,
                time,
                ..
            })) => {
                self.add([2, self.age(*sent), self.age_of_date(*time), *acks, *replicas]);
                self.add([server.counters.syncs.wrapping_sub(counters.syncs), counters.syncing]);
                self.add(links.iter().flatten().map(|link| 1 + ticks(link.age)).chain([0]));
                self.term(*record, server);
            }
        }
    }
}
