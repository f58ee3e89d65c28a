//! The order of the backlog's requests for each key.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};

use super::Ticket;

/// The entries that an empty table keeps room for. The rest of a burst's memory is freed.
const IDLE_CAPACITY: usize = 1_024;

/// Most keys have one request, which costs one lookup in a table. A tree of all would cost a cache miss on each level.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct KeyOrder {
    first: HashMap<u64, Ticket>,
    later: BTreeSet<(u64, Ticket)>,
}

impl KeyOrder {
    /// The oldest ticket for a key.
    pub(super) fn first(&self, key: u64) -> Option<Ticket> {
        self.first.get(&key).copied()
    }

    pub(super) fn insert(&mut self, key: u64, ticket: Ticket) {
        let first = self.first.entry(key).or_insert(ticket);
        if *first != ticket {
            self.later.insert((key, ticket.max(*first)));
            *first = ticket.min(*first);
        }
    }

    pub(super) fn remove(&mut self, key: u64, ticket: Ticket) {
        let Entry::Occupied(mut first) = self.first.entry(key) else { return };
        if *first.get() != ticket {
            self.later.remove(&(key, ticket));
        } else if let Some(&(_, next)) = self.later.range((key, ticket)..=(key, Ticket(u64::MAX))).next() {
            self.later.remove(&(key, next));
            first.insert(next);
        } else {
            first.remove();
        }
        if self.first.is_empty() {
            self.first.shrink_to(IDLE_CAPACITY);
        }
    }
}
