//! The slots of a semaphore: their names, and the search for a free one. Each slot is an ordinary
//! lock.
//!
//! Counting permits on each node would be unsafe: with two permits on nodes A, B and C, three
//! clients can win AB, BC and AC.

use std::io::Write;

use super::nodes_where;
use super::owner::OwnerKind;
use crate::protocol::lock::Quorum;
use crate::protocol::lock::message::{
    Auxiliary, Data, Key, Operation, Owner, PERMITS_SUFFIX, Reply, SLOT_INFIX,
};

pub const MAX_PERMITS: usize = 256;

/// The keys of one semaphore.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Semaphore {
    queue: Key,
    last_slot: u8,
}

impl Semaphore {
    /// The semaphore of this name, which includes the client's prefix. `None` unless there are 1 to
    /// [`MAX_PERMITS`] permits.
    pub fn new(name: &[u8], permits: usize) -> Option<Self> {
        Some(Self {
            queue: Self::queue_key(name),
            last_slot: permits.checked_sub(1)?.try_into().ok()?,
        })
    }

    /// The key name that identifies the wait queue of the semaphore `name`. This key itself is
    /// never written.
    pub fn queue_key(name: &[u8]) -> Key {
        Key::new([name, PERMITS_SUFFIX].concat())
    }

    /// Reconstructs a semaphore from its queue key and a waiter's owner, which encodes the number
    /// of permits. `None` if `key` is not a semaphore's queue or `owner` is not waiting for a
    /// permit.
    pub fn of_waiter(key: &Key, owner: Owner) -> Option<Self> {
        match OwnerKind::of(owner) {
            OwnerKind::QueuedForPermit { last_slot } if key.ends_with(PERMITS_SUFFIX) => {
                Some(Self { queue: key.clone(), last_slot })
            }
            _ => None,
        }
    }

    /// The queue key of the semaphore that `key` is a slot of, and the slot's number.
    pub fn of_slot(key: &Key) -> Option<(Key, u8)> {
        key.as_slot().map(|(name, number)| (Self::queue_key(name), number))
    }

    /// The key under which waiters queue for `key`: its semaphore's if it is a slot, and otherwise
    /// `key` itself.
    pub fn queue_of(key: &Key) -> Key {
        Self::of_slot(key).map_or_else(|| key.clone(), |(queue, _)| queue)
    }

    /// The key under which the semaphore's waiters queue.
    pub fn queue(&self) -> &Key {
        &self.queue
    }

    pub fn slot(&self, number: u8) -> Key {
        let mut name = Vec::new();
        self.write_slot(number, &mut name);
        Key::new(name)
    }

    /// Visits the key of each slot, in one buffer for all.
    pub fn for_each_slot(&self, mut visit: impl FnMut(&[u8])) {
        let mut name = Vec::new();
        for number in self.slots() {
            self.write_slot(number, &mut name);
            visit(&name);
        }
    }

    fn write_slot(&self, number: u8, name: &mut Vec<u8>) {
        name.clear();
        // The queue's suffix is longer than any slot's.
        name.reserve(self.queue.len());
        name.extend_from_slice(self.queue.strip_suffix(PERMITS_SUFFIX).unwrap_or_default());
        name.extend_from_slice(SLOT_INFIX);
        // `to_string` would allocate for each slot of each poll. Writing to a `Vec` cannot fail.
        let _ = write!(name, "{number}");
    }

    /// The numbers of the semaphore's slots.
    pub fn slots(&self) -> std::ops::RangeInclusive<u8> {
        0..=self.last_slot
    }

    /// Asks a node which slots are taken.
    pub fn probe(&self) -> Operation {
        let request = Auxiliary::Probe(self.slots().map(|slot| self.slot(slot)).collect());
        Operation::Auxiliary { key: self.slot(0), request }
    }

    /// The slot that a uniform random number selects.
    pub fn random_slot(&self, random: u64) -> u8 {
        (random % (u64::from(self.last_slot) + 1)) as u8
    }

    /// The kind of owner with which waiters enter the semaphore's queue.
    pub fn waiter_kind(&self) -> OwnerKind {
        OwnerKind::QueuedForPermit { last_slot: self.last_slot }
    }

    /// Returns the slots that may be free, given each node's reply to a query of which slot keys
    /// exist. The slot most likely to be free comes last. A node that refuses the query is assumed
    /// to have all slots free.
    pub fn candidates(&self, quorum: Quorum, replies: &[Reply], random: u32) -> Vec<u8> {
        let ranked = self.slots().filter_map(|slot| {
            let taken = nodes_where(replies, |reply| {
                matches!(
                    reply,
                    Reply::Data(Data::Taken(taken))
                        if taken.get(usize::from(slot)) == Some(&true)
                )
            });
            // Clients that probe at the same time must not try the same slots in the same order.
            let shuffled = (u32::from(slot) ^ random).wrapping_mul(random | 1);
            quorum.is_reached_without(taken).then_some((taken.len(), shuffled, slot))
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_unstable();
        ranked.into_iter().rev().map(|(_, _, slot)| slot).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_recognised_by_its_exact_name() {
        let semaphore = Semaphore::new(b"a:slot:1", MAX_PERMITS).unwrap();
        for number in semaphore.slots() {
            assert_eq!(
                Semaphore::of_slot(&semaphore.slot(number)),
                Some((semaphore.queue().clone(), number))
            );
        }
        for other in
            ["a", "7", "a:slot:", "a:slot:01", "a:slot:256", "a:slot:-1", "a:slots:1", "a:slot:1 "]
        {
            assert_eq!(Semaphore::of_slot(&Key::new(other.as_bytes())), None, "{other}");
        }
    }
}
