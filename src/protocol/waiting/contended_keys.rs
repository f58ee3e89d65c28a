//! The keys that a client has recently seen contended.
//!
//! A client learns of a queue only by meeting it. So while many clients are new to a busy key, they
//! can take a third of its turns.
//!
//! A request for such a key enters the queue directly instead of barging ahead of the waiters. A
//! wrong hint costs one command.

use std::collections::HashMap;

use crate::protocol::lock::NodeId;
use crate::protocol::lock::lease::UNDO;
use crate::protocol::lock::message::{CallId, Key, Reply};
use crate::protocol::primitives::slots::Semaphore;

/// The most keys remembered, about half a megabyte. On overflow an arbitrary one is evicted.
const MAX_KEYS: usize = 4_096;

/// With this many attempts of one client in flight for a key, further acquisitions enter the queue
/// directly. Otherwise a burst of requests would split the votes among themselves, and keep those
/// for other keys in the backlog.
pub const MAX_DIRECT_ATTEMPTS: u32 = 16;

/// Interprets a queue node's reply to a release as a hint for [`ContendedKeys::released`].
///
/// If the queue node lacked the holder's key, this client has probably overtaken a waiter with a
/// reservation there, which that waiter may have yielded since. The client then queues next time.
/// The release of a failed attempt counts only if the node reports waiters. A client whose tries
/// are all refused has no other way to learn of them.
pub fn as_hint(call: CallId, reply: &Reply) -> &Reply {
    match reply {
        Reply::HeldWithWaiters(_) => &Reply::Awaited,
        Reply::Held(_) | Reply::NotOurs | Reply::Absent if call != UNDO => &Reply::Awaited,
        _ => reply,
    }
}

/// The contended keys of one client, each with the node of its queue.
#[derive(Debug, Default)]
pub struct ContendedKeys(HashMap<Key, NodeId>);

impl ContendedKeys {
    /// Notes that the key has or had waiters on this node.
    pub fn note(&mut self, key: &Key, node: NodeId) {
        if let Some(noted) = self.0.get_mut(key) {
            *noted = node;
            return;
        }
        if self.0.len() >= MAX_KEYS
            && let Some(any) = self.0.keys().next().cloned()
        {
            self.0.remove(&any);
        }
        self.0.insert(key.clone(), node);
    }

    /// Whether the next acquisition of this key should enter the queue at once.
    pub fn contains(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    /// Updates whether the key counts as contended, from a node's reply to a release. Only the node
    /// that hosts the key's queue can report that there are no waiters.
    pub fn released(&mut self, key: &Key, node: NodeId, reply: &Reply) {
        if !matches!(reply, Reply::Awaited | Reply::HandedOver | Reply::Granted) {
            return;
        }
        // For a semaphore's slot, update two keys: requests for a permit look up the semaphore's
        // queue key, and plain locks look up the slot's key.
        let semaphore = Semaphore::of_slot(key).map(|(queue, _)| queue);
        for key in semaphore.iter().chain([key]) {
            if *reply != Reply::Granted {
                self.note(key, node);
            } else if self.0.get(key) == Some(&node) {
                self.0.remove(key);
            }
        }
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Key {
        Key::new(number.to_le_bytes())
    }

    /// A key is contended from a hand-over until a release finds the queue empty.
    #[test]
    fn a_key_is_contended_from_a_hand_over_until_its_queue_is_empty() {
        let mut contended_keys = ContendedKeys::default();
        let here = NodeId::new(0);
        let elsewhere = NodeId::new(1);
        contended_keys.released(&key(1), here, &Reply::HandedOver);
        contended_keys.released(&key(2), here, &Reply::Granted);
        assert!(contended_keys.contains(&key(1)) && !contended_keys.contains(&key(2)));
        assert_ne!(contended_keys.count(), 0);
        contended_keys.released(&key(3), here, &Reply::Awaited);
        assert!(contended_keys.contains(&key(3)));
        contended_keys.released(&key(3), here, &Reply::Granted);

        contended_keys.released(&key(1), here, &Reply::Absent);
        contended_keys.released(&key(1), elsewhere, &Reply::Granted);
        assert!(contended_keys.contains(&key(1)));
        contended_keys.released(&key(1), here, &Reply::Granted);
        assert!(!contended_keys.contains(&key(1)) && contended_keys.count() == 0);
    }

    #[test]
    fn a_not_ours_reply_hints_at_waiters_unless_it_answers_an_undo() {
        assert_eq!(as_hint(CallId(1), &Reply::NotOurs), &Reply::Awaited);
        assert_eq!(as_hint(UNDO, &Reply::NotOurs), &Reply::NotOurs);
        assert_eq!(as_hint(CallId(1), &Reply::Absent), &Reply::Awaited);
    }

    /// If a key's waiters have moved to another node, only that node's "no waiters" reply clears
    /// the hint.
    #[test]
    fn only_the_current_queue_node_can_mark_a_key_as_uncontended() {
        let mut contended_keys = ContendedKeys::default();
        contended_keys.note(&key(1), NodeId::new(0));
        contended_keys.note(&key(1), NodeId::new(1));
        contended_keys.released(&key(1), NodeId::new(0), &Reply::Granted);
        assert!(contended_keys.contains(&key(1)));
        contended_keys.released(&key(1), NodeId::new(1), &Reply::Granted);
        assert_eq!(contended_keys.count(), 0);
    }

    /// Rule 10: the number of remembered keys is bounded.
    #[test]
    fn the_number_of_contended_keys_is_bounded() {
        let mut contended_keys = ContendedKeys::default();
        (0..MAX_KEYS).for_each(|number| contended_keys.note(&key(number), NodeId::new(0)));
        assert_eq!(contended_keys.count(), 4_096);
        (MAX_KEYS..3 * MAX_KEYS)
            .for_each(|number| contended_keys.note(&key(number), NodeId::new(0)));
        assert_eq!(contended_keys.count(), MAX_KEYS);
        assert!(contended_keys.contains(&key(3 * MAX_KEYS - 1)));
    }
}
