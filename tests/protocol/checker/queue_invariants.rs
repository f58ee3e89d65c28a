//! The invariants of a scope with a wait queue: a free key goes to the first live waiter, and every
//! waiter eventually gets the lock, even if all wake-ups are lost.

use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::{ClientId, HolderValue, Operation, Owner, Reply};

use super::client::Summary;
use super::node::Node;
use super::scope::{NODES, Scope, client_of, name};
use super::state::{Event, State};
use super::state_invariants::Violation;
use super::world::World;
use crate::simulation::checks::invariants::Invariant;

/// All waiters must get the lock within this many steps. That allows each of them one reservation
/// that expires unnoticed, and a poll that finds the next one.
const SOON: u8 = 8;

/// The waiter that must get a node's free key next, and all waiters in its queue.
pub struct Turn {
    first: Option<Owner>,
    waiting: Vec<Owner>,
}

impl Turn {
    /// The invariant that is violated if the key is now reserved for `holder`, if any.
    pub fn broken_by(self, holder: Option<&HolderValue>) -> Option<Violation> {
        let Self { first, waiting } = self;
        let whose = |owner: Owner| name(client_of(owner));
        let turn = first.map(whose);
        match (holder, first) {
            (None, None) => None,
            (None, Some(first)) => Some((
                Invariant::ReleaseHandsOver,
                format!("the key stays free, and {} waits", whose(first)),
            )),
            (Some(HolderValue::Owner(owner)), _) if Some(*owner) == first => None,
            (Some(HolderValue::Owner(owner)), _) if waiting.contains(owner) => Some((
                Invariant::FirstComeFirstServed,
                format!("{} has the vote at the turn of {turn:?}", whose(*owner)),
            )),
            (Some(holder), _) => Some((
                Invariant::HandedOnlyToTheQueue,
                format!("{holder:?} has the vote, and does not wait"),
            )),
        }
    }
}

/// The waiter for which this operation must reserve the key; `None` if it reserves nothing. That is
/// the first in the queue whose client is alive and did not let its last reservation expire. While
/// that waiter yields, polls must leave the key free, and only a hand-over reserves it.
pub fn whose_turn(
    node: &mut Node,
    scope: &Scope,
    operation: &Operation,
    now: Instant,
) -> Option<Turn> {
    let key = scope.key();
    let holder = node.store.holder(&key, now).map(|holder| holder.value);
    let queue = node.store.queue_record(&key, now);
    let mut entries: Vec<_> =
        queue.entries.iter().map(|(owner, client, score)| (*score, *owner, *client)).collect();
    let (hung, asks) = match operation {
        Operation::HandOver { owner, .. }
            if holder.is_none() || holder == Some(HolderValue::Owner(*owner)) =>
        {
            entries.retain(|(_, entry, _)| entry != owner);
            (queue.last.filter(|(last, _)| last != owner), None)
        }
        Operation::Queue { owner, client, rename_from, score, .. } if holder.is_none() => {
            let own = |entry: Owner| entry == *owner || Some(entry) == *rename_from;
            match entries.iter_mut().find(|(_, entry, _)| own(*entry)) {
                Some((_, entry, _)) => *entry = *owner,
                None => entries.push((score.unwrap_or(u64::MAX), *owner, *client)),
            }
            entries.sort_unstable();
            (queue.last, Some(*client))
        }
        _ => return None,
    };
    let lives = |client: ClientId| {
        let polled = queue.last_polls.iter().any(|poll| poll.client == client);
        let hangs = hung.is_some_and(|(_, hung)| hung == client);
        Some(client) == asks || polled && !hangs && !node.gone.contains(&client)
    };
    let yields = |client: ClientId| match operation {
        Operation::Queue { yields, .. } if Some(client) == asks => *yields,
        Operation::Queue { .. } => queue
            .last_polls
            .iter()
            .any(|poll| poll.client == client && poll.at * 1_000_000 > now.as_nanos()),
        _ => false,
    };
    // A node learns of a client's death by waking it, which it does not try during a yield.
    let first = entries.iter().find(|(.., client)| lives(*client) || yields(*client));
    let first = first.filter(|(.., client)| !yields(*client)).map(|(_, entry, _)| *entry);
    Some(Turn { first, waiting: entries.iter().map(|(_, entry, _)| *entry).collect() })
}

/// Whether a release that frees the key reports the node's waiters, if there are any. A client that
/// came through the queue is exempt: it hands over directly, or gives up a reservation and stays
/// queued.
pub fn hears_of_waiters(
    node: &mut Node,
    scope: &Scope,
    operation: &Operation,
    had_key: bool,
    reply: &Reply,
    now: Instant,
) -> bool {
    let Operation::Release { owner, .. } = operation else { return true };
    let freed = had_key && node.store.holder(&scope.key(), now).is_none();
    let waited = scope.clients[client_of(*owner)].waits;
    !freed
        || waited
        || *reply == Reply::Awaited
        || node.store.in_queue(&scope.key(), now).is_empty()
}

impl World {
    /// Builds the initial state: the first client holds the lock, and the others wait in order.
    pub(super) fn queue_up(&mut self, mut first: State) -> State {
        let programs = self.scope().clients;
        for client in
            (0..programs.len() as u8).filter(|client| !programs[usize::from(*client)].resumes)
        {
            let mut next = Some(Event::Try(client));
            while let Some(event) = next {
                first = self.go_on(&first, event).expect("nothing goes wrong");
                next = self.under_way(&first);
            }
        }
        first
    }

    /// The event that delivers a reply or executes a request, if any is in flight.
    fn under_way(&self, state: &State) -> Option<Event> {
        let wires =
            (0..self.clients()).flat_map(|client| (0..NODES).map(move |node| (client, node)));
        wires.into_iter().find_map(|(client, node)| {
            let (wire, name, place) = (self.wire(state, client, node), client as u8, node as u8);
            let answer = wire.replies.first().map(|_| Event::Deliver(name, place));
            answer.or_else(|| wire.requests.first().map(|_| Event::Execute(name, place)))
        })
    }

    /// Checks liveness from this state: with no further fault, but every wake-up lost, each waiter
    /// gets the lock within [`SOON`] steps.
    pub(super) fn serves_all(&mut self, from: State) -> Result<(), Violation> {
        let (mut state, mut way) = (from, Vec::new());
        let last = from.rest().step + SOON;
        while !self.served.contains(&state) {
            way.push(state);
            let clients = 0..self.clients();
            let summary: Vec<_> = clients.map(|client| *self.summary(&state, client)).collect();
            let holder = summary.iter().position(Summary::holds);
            let waits = summary.iter().position(|summary| summary.waits);
            let event = self.under_way(&state);
            let event = event.or_else(|| holder.map(|client| Event::Drop(client as u8)));
            let event = event.or_else(|| waits.map(|client| Event::TimeOut(client as u8)));
            let Some(event) = event.or_else(|| {
                summary.iter().any(|summary| summary.waiter.is_some()).then_some(Event::Step)
            }) else {
                break;
            };
            if state.rest().step == last {
                let waiter =
                    summary.iter().position(|summary| summary.waiter.is_some()).map_or('?', name);
                return self.demand(Invariant::Progress, || Err(format!("{waiter} waits in vain")));
            }
            state = self.go_on(&state, event)?;
        }
        self.served.extend(way);
        Ok(())
    }
}
