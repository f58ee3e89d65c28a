//! The keys that may have waiters although the client knows of none.
//!
//! A try for such a key gives the queue node a moment to reply, also after it has won its quorum.
//! Any other key is probably free, and must cost no more than a quorum's replies.
//!
//! A semaphore's slot that was released without any such clue is probably still free.

use std::time::Duration;

use crate::protocol::lock::message::{Key, Reply};
use crate::protocol::lock::{Instant, NodeId, NodeSet};
use crate::protocol::primitives::slots::Semaphore;

/// How long after its last waiter a key is expected to get another.
const WAITERS_RETURN_WITHIN: Duration = Duration::from_secs(10);

/// The size of each table. A key replaces any other at its index, which at worst lets one try
/// overtake.
const ENTRIES: usize = 64;

/// Why a key may have waiters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Clue {
    /// The key had waiters a moment ago.
    RecentWaiters,
    /// The client has released the key, and the node has yet to reply whether somebody waits.
    UnansweredRelease,
}

#[derive(Clone, Copy, Debug, Default)]
struct Release {
    /// See [`hash_of_queue`].
    queue: u64,
    answered_by: NodeSet,
    /// The nodes that had answered the previous release before this one. A loop must not await the
    /// others again and again.
    awaited: NodeSet,
    /// The key's number, if it is a semaphore's slot that no request has been given since.
    slot: Option<u8>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Waiters {
    /// See [`hash_of_queue`].
    queue: u64,
    expected_until: Instant,
}

/// One client's clues.
#[derive(Debug)]
pub struct PossibleWaiters {
    releases: [Release; ENTRIES],
    waiters: [Waiters; ENTRIES],
}

impl Default for PossibleWaiters {
    fn default() -> Self {
        Self { releases: [Release::default(); ENTRIES], waiters: [Waiters::default(); ENTRIES] }
    }
}

impl PossibleWaiters {
    /// Call this before the release of a held key is sent to `nodes`.
    pub fn releasing(&mut self, key: &Key, nodes: NodeSet) {
        let queue = hash_of_queue(key);
        let release = &mut self.releases[index(queue)];
        let awaited = if release.queue == queue { release.answered_by } else { nodes };
        let slot = key.as_slot().map(|(_, number)| number);
        *release = Release { queue, answered_by: NodeSet::EMPTY, awaited, slot };
    }

    /// Takes a node's reply to a release or an undo.
    pub fn released(&mut self, key: &Key, node: NodeId, reply: &Reply, now: Instant) {
        let queue = hash_of_queue(key);
        if self.releases[index(queue)].queue == queue {
            self.releases[index(queue)].answered_by.insert(node);
        }
        if matches!(reply, Reply::Awaited | Reply::HandedOver | Reply::HeldWithWaiters(_)) {
            self.waiters[index(queue)] =
                Waiters { queue, expected_until: now.after(WAITERS_RETURN_WITHIN) };
        }
    }

    /// Why the key may have waiters on this node.
    pub fn clue(&self, key: &Key, node: NodeId, now: Instant) -> Option<Clue> {
        let queue = hash_of_queue(key);
        let waiters = self.waiters[index(queue)];
        let release = self.releases[index(queue)];
        if waiters.queue == queue && now < waiters.expected_until {
            Some(Clue::RecentWaiters)
        } else if release.queue == queue && (release.awaited - release.answered_by).contains(node) {
            Some(Clue::UnansweredRelease)
        } else {
            None
        }
    }

    /// The slot that the client released last, for one request. There is none until the queue's
    /// `node` has replied, or if it had waiters, since the slot may then be on offer to one of
    /// them.
    pub fn take_free_slot(&mut self, queue: &Key, node: NodeId, now: Instant) -> Option<u8> {
        if self.clue(queue, node, now).is_some() {
            return None;
        }
        let queue = hash_of_queue(queue);
        let release = &mut self.releases[index(queue)];
        release.slot.take_if(|_| release.queue == queue && release.answered_by.contains(node))
    }
}

/// The hash of the key under which waiters queue for `key`.
fn hash_of_queue(key: &Key) -> u64 {
    Semaphore::queue_of(key).quick_hash()
}

fn index(hash: u64) -> usize {
    hash as usize % ENTRIES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;

    #[test]
    fn a_release_is_a_clue_until_its_reply_unless_the_node_has_missed_the_previous_one() {
        let (key, quick, hung) = (Key::new(*b"k"), NodeId::new(0), NodeId::new(1));
        let mut clues = PossibleWaiters::default();
        let of_both =
            |clues: &PossibleWaiters| [quick, hung].map(|node| clues.clue(&key, node, at(0)));

        clues.releasing(&key, NodeSet::first(2));
        clues.released(&key, quick, &Reply::Granted, at(0));
        assert_eq!(of_both(&clues), [None, Some(Clue::UnansweredRelease)]);

        clues.releasing(&key, NodeSet::first(2));
        assert_eq!(of_both(&clues), [Some(Clue::UnansweredRelease), None]);
    }

    #[test]
    fn a_released_slot_is_guessed_once_and_only_after_its_queue_was_found_empty() {
        let (semaphore, node) = (Semaphore::new(b"k", 9).unwrap(), NodeId::new(0));
        let mut clues = PossibleWaiters::default();
        let guess =
            |clues: &mut PossibleWaiters| clues.take_free_slot(semaphore.queue(), node, at(0));

        // The second release has no clue, because the node has missed the first.
        for _ in 0..2 {
            clues.releasing(&semaphore.slot(7), NodeSet::first(1));
            assert_eq!(guess(&mut clues), None);
        }
        clues.released(&semaphore.slot(7), node, &Reply::Granted, at(0));
        assert_eq!([guess(&mut clues), guess(&mut clues)], [Some(7), None]);

        clues.releasing(&semaphore.slot(7), NodeSet::first(1));
        clues.released(&semaphore.slot(7), node, &Reply::HandedOver, at(0));
        assert_eq!(guess(&mut clues), None);
    }

    #[test]
    fn a_hand_over_is_a_clue_for_ten_seconds_for_all_slots_of_its_semaphore_and_no_other_key() {
        let (semaphore, node) = (Semaphore::new(b"k", 2).unwrap(), NodeId::new(0));
        let mut clues = PossibleWaiters::default();
        clues.released(&semaphore.slot(0), node, &Reply::NotOurs, at(0));
        assert_eq!(clues.clue(&semaphore.slot(0), node, at(0)), None);

        clues.released(&semaphore.slot(0), node, &Reply::HandedOver, at(0));
        for other in (1..10 * ENTRIES).map(|number| Key::new(number.to_le_bytes())) {
            assert_eq!(clues.clue(&other, node, at(0)), None);
            clues.releasing(&other, NodeSet::first(1));
            clues.released(&other, node, &Reply::Granted, at(0));
        }

        assert_eq!(clues.clue(&semaphore.slot(1), node, at(9_999)), Some(Clue::RecentWaiters));
        assert_eq!(clues.clue(&semaphore.slot(1), node, at(10_000)), None);
    }
}
