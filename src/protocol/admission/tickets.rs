//! The requests that have a ticket, in the order of their arrival and by key.
//!
//! Under overload, every call enters and leaves under the client's one mutex. So this is a slab with linked lists, where
//! either step touches a few cache lines however long the backlog is.

use std::collections::HashMap;
use std::collections::hash_map::Entry as MapEntry;

use super::{Demand, Pass};
use crate::protocol::time::Instant;

/// The entries that an empty table keeps room for. The rest of a burst's memory is freed.
pub const IDLE_CAPACITY: usize = 1_024;

/// Identifies a request that waits for a pass.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket {
    /// Tells it from earlier tickets with the same slot.
    serial: u32,
    slot: u32,
}

impl Ticket {
    /// A small number that no other present ticket has.
    pub fn slot(self) -> usize {
        self.slot as usize
    }
}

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
    /// Indexed by [`BY_ARRIVAL`] and [`BY_KEY`].
    links: [Links; 2],
}

const BY_ARRIVAL: usize = 0;
const BY_KEY: usize = 1;

#[derive(Clone, Copy, Debug, Default)]
struct Links {
    previous: Option<u32>,
    next: Option<u32>,
}

/// The ends of a list that uses the entries' links number `LINKS`.
#[derive(Clone, Copy, Debug, Default)]
struct List<const LINKS: usize> {
    first: Option<u32>,
    last: Option<u32>,
}

impl<const LINKS: usize> List<LINKS> {
    fn push(&mut self, entries: &mut [Option<Entry>], slot: u32) {
        self.join(entries, self.last, Some(slot));
        self.join(entries, Some(slot), None);
    }

    fn remove(&mut self, entries: &mut [Option<Entry>], entry: &Entry) {
        self.join(entries, entry.links[LINKS].previous, entry.links[LINKS].next);
    }

    /// Makes two entries neighbours. `None` is an end of the list.
    fn join(&mut self, entries: &mut [Option<Entry>], previous: Option<u32>, next: Option<u32>) {
        match previous.and_then(|slot| entries.get_mut(slot as usize)?.as_mut()) {
            Some(entry) => entry.links[LINKS].next = next,
            None => self.first = next,
        }
        match next.and_then(|slot| entries.get_mut(slot as usize)?.as_mut()) {
            Some(entry) => entry.links[LINKS].previous = previous,
            None => self.last = previous,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Tickets {
    entries: Vec<Option<Entry>>,
    free_slots: Vec<u32>,
    serial: u32,
    deferred: List<BY_ARRIVAL>,
    waiting: List<BY_ARRIVAL>,
    waiting_by_key: HashMap<u64, List<BY_KEY>>,
    waiting_count: usize,
}

impl Tickets {
    pub(super) fn add(&mut self, demand: Demand, state: State) -> Ticket {
        self.serial = self.serial.wrapping_add(1);
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.entries.push(None);
            self.entries.len() as u32 - 1
        });
        let ticket = Ticket { serial: self.serial, slot };
        self.entries[ticket.slot()] = Some(Entry { ticket, demand, state, links: Default::default() });
        self.link(ticket, state);
        ticket
    }

    /// Moves a ticket behind the others of its new state.
    pub(super) fn set_state(&mut self, ticket: Ticket, state: State) {
        let Some(entry) = self.get(ticket) else { return };
        self.unlink(&entry);
        self.link(ticket, state);
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<State> {
        let entry = self.get(ticket)?;
        self.unlink(&entry);
        self.entries[ticket.slot()] = None;
        self.free_slots.push(ticket.slot);
        if self.free_slots.len() == self.entries.len() && self.entries.len() > IDLE_CAPACITY {
            *self = Self { serial: self.serial, ..Self::default() };
        }
        Some(entry.state)
    }

    pub(super) fn get(&self, ticket: Ticket) -> Option<Entry> {
        self.at(ticket.slot).filter(|entry| entry.ticket == ticket)
    }

    pub(super) fn oldest_deferred(&self) -> Option<Entry> {
        self.at(self.deferred.first?)
    }

    pub(super) fn oldest_waiting(&self) -> Option<Entry> {
        self.at(self.waiting.first?)
    }

    pub(super) fn newest_waiting(&self) -> Option<Entry> {
        self.at(self.waiting.last?)
    }

    /// Returns the first waiting request for the key of `chosen`, which the caller must admit. `chosen` takes over its
    /// position. Otherwise it would be chosen again, and all requests for its key would be admitted together and contend.
    pub(super) fn yield_to_first_for_key(&mut self, chosen: Entry) -> Option<Entry> {
        let first = self.at(self.waiting_by_key.get(&chosen.demand.key)?.first?)?;
        if first.ticket != chosen.ticket {
            self.waiting.remove(&mut self.entries, &chosen);
            let behind = self.get(first.ticket)?.links[BY_ARRIVAL].next;
            self.waiting.join(&mut self.entries, Some(first.ticket.slot), Some(chosen.ticket.slot));
            self.waiting.join(&mut self.entries, Some(chosen.ticket.slot), behind);
            self.entries[chosen.ticket.slot()].as_mut()?.state = first.state;
        }
        Some(first)
    }

    pub(super) fn waiting_count(&self) -> usize {
        self.waiting_count
    }

    fn at(&self, slot: u32) -> Option<Entry> {
        *self.entries.get(slot as usize)?
    }

    fn link(&mut self, ticket: Ticket, state: State) {
        let Some(Some(entry)) = self.entries.get_mut(ticket.slot()) else { return };
        entry.state = state;
        match state {
            State::Deferred => self.deferred.push(&mut self.entries, ticket.slot),
            State::Waiting { .. } => {
                self.waiting_by_key.entry(entry.demand.key).or_default().push(&mut self.entries, ticket.slot);
                self.waiting.push(&mut self.entries, ticket.slot);
                self.waiting_count += 1;
            }
            State::Admitted(_) => {}
        }
    }

    fn unlink(&mut self, entry: &Entry) {
        match entry.state {
            State::Deferred => self.deferred.remove(&mut self.entries, entry),
            State::Waiting { .. } => {
                if let MapEntry::Occupied(mut list) = self.waiting_by_key.entry(entry.demand.key) {
                    list.get_mut().remove(&mut self.entries, entry);
                    if list.get().first.is_none() {
                        list.remove();
                    }
                }
                self.waiting.remove(&mut self.entries, entry);
                self.waiting_count -= 1;
            }
            State::Admitted(_) => {}
        }
    }
}
