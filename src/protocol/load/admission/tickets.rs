//! The requests that have a ticket, in the order of their arrival and by key.

use std::collections::{BTreeMap, BTreeSet};

use super::{Demand, Pass};
use crate::protocol::lock::Instant;

/// Identifies a request that waits for a pass. Later ones compare greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(u64);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// A retry that waits for the end of an outage, or for the next period.
    Deferred,
    /// In the backlog.
    Waiting { since: Instant },
    /// Its pass has come, and it has not taken it yet.
    Admitted(Pass),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) ticket: Ticket,
    pub(super) demand: Demand,
    pub(super) state: State,
    /// Orders the entries of one state.
    position: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Tickets {
    entries: BTreeMap<Ticket, Entry>,
    last_position: u64,
    deferred: BTreeSet<Ticket>,
    /// By position.
    waiting: BTreeMap<u64, Ticket>,
    waiting_by_key: BTreeSet<(u64, Ticket)>,
}

impl Tickets {
    pub(super) fn add(&mut self, demand: Demand, state: State) -> Ticket {
        self.last_position += 1;
        let ticket = Ticket(self.last_position);
        self.insert(Entry { ticket, demand, state, position: self.last_position });
        ticket
    }

    /// Moves a ticket behind the others of its new state.
    pub(super) fn set_state(&mut self, ticket: Ticket, state: State) {
        let Some(entry) = self.remove(ticket) else { return };
        self.last_position += 1;
        self.insert(Entry { state, position: self.last_position, ..entry });
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Entry> {
        let entry = self.entries.remove(&ticket)?;
        self.deferred.remove(&ticket);
        if self.waiting_by_key.remove(&(entry.demand.key, ticket)) {
            self.waiting.remove(&entry.position);
        }
        Some(entry)
    }

    pub(super) fn get(&self, ticket: Ticket) -> Option<Entry> {
        self.entries.get(&ticket).copied()
    }

    pub(super) fn oldest_deferred(&self) -> Option<Ticket> {
        self.deferred.first().copied()
    }

    pub(super) fn oldest_waiting(&self) -> Option<Entry> {
        self.get(*self.waiting.first_key_value()?.1)
    }

    pub(super) fn newest_waiting(&self) -> Option<Entry> {
        self.get(*self.waiting.last_key_value()?.1)
    }

    /// Returns the first waiting request for the key of `chosen`, which the caller must admit. The
    /// two swap positions. Otherwise `chosen` would be chosen again, and all requests for its key
    /// would be admitted together and contend.
    pub(super) fn yield_to_first_for_key(&mut self, chosen: Entry) -> Option<Entry> {
        let (_, first) = self.waiting_by_key.range((chosen.demand.key, Ticket(0))..).next()?;
        let first = self.get(*first)?;
        if first.ticket != chosen.ticket {
            self.insert(Entry { state: first.state, position: first.position, ..chosen });
            self.insert(Entry { state: chosen.state, position: chosen.position, ..first });
        }
        self.get(first.ticket)
    }

    pub(super) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    fn insert(&mut self, entry: Entry) {
        self.entries.insert(entry.ticket, entry);
        if entry.state == State::Deferred {
            self.deferred.insert(entry.ticket);
        } else if let State::Waiting { .. } = entry.state {
            self.waiting.insert(entry.position, entry.ticket);
            self.waiting_by_key.insert((entry.demand.key, entry.ticket));
        }
    }
}
