//! The keys that a client has recently seen contended.
//!
//! A client learns of a queue only by meeting it. So while many clients are new to a busy key, they
//! can take a third of its turns.
//!
//! A request for such a key enters the queue directly instead of barging ahead of the waiters. A
//! wrong hint costs one command, so a hint lasts until the queue is found empty.
//! [`PossibleWaiters`](super::possible_waiters::PossibleWaiters) has the weaker clues, which
//! expire, and only make a try wait for the queue node's reply.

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

/// What a node's reply to a release says about the key's queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QueueHint {
    Waiters,
    NoWaiters,
    Unknown,
}

impl QueueHint {
    /// Interprets the reply to a lease's `call`.
    ///
    /// If the queue node lacked the holder's key, this client has probably overtaken a waiter with
    /// a reservation there, which that waiter may have yielded since. The client then queues next
    /// time. The release of a failed attempt counts only if the node reports waiters. A client
    /// whose tries are all refused has no other way to learn of them.
    pub fn of_call(call: CallId, reply: &Reply) -> Self {
        match reply {
            Reply::HeldWithWaiters(_) => Self::Waiters,
            Reply::Held(_) | Reply::NotOurs | Reply::Absent if call != UNDO => Self::Waiters,
            _ => Self::of_success(reply),
        }
    }

    /// Interprets only the replies to a release that has found its key.
    pub fn of_success(reply: &Reply) -> Self {
        match reply {
            Reply::Awaited | Reply::HandedOver => Self::Waiters,
            Reply::Granted => Self::NoWaiters,
            _ => Self::Unknown,
        }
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
    pub fn released(&mut self, key: &Key, node: NodeId, hint: QueueHint) {
        if hint == QueueHint::Unknown {
            return;
        }
        // For a semaphore's slot, update two keys: requests for a permit look up the semaphore's
        // queue key, and plain locks look up the slot's key.
        let semaphore = Semaphore::of_slot(key).map(|(queue, _)| queue);
        for key in semaphore.iter().chain([key]) {
            if hint == QueueHint::Waiters {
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

    fn hint(reply: &Reply) -> QueueHint {
        QueueHint::of_success(reply)
    }

    /// A key is contended from a hand-over until a release finds the queue empty.
    #[test]
    fn a_key_is_contended_from_a_hand_over_until_its_queue_is_empty() {
        let mut contended_keys = ContendedKeys::default();
        let here = NodeId::new(0);
        let elsewhere = NodeId::new(1);
        contended_keys.released(&key(1), here, hint(&Reply::HandedOver));
        contended_keys.released(&key(2), here, hint(&Reply::Granted));
        assert!(contended_keys.contains(&key(1)) && !contended_keys.contains(&key(2)));
        assert_ne!(contended_keys.count(), 0);
        contended_keys.released(&key(3), here, hint(&Reply::Awaited));
        assert!(contended_keys.contains(&key(3)));
        contended_keys.released(&key(3), here, hint(&Reply::Granted));

        contended_keys.released(&key(1), here, hint(&Reply::Absent));
        contended_keys.released(&key(1), elsewhere, hint(&Reply::Granted));
        assert!(contended_keys.contains(&key(1)));
        contended_keys.released(&key(1), here, hint(&Reply::Granted));
        assert!(!contended_keys.contains(&key(1)) && contended_keys.count() == 0);
    }

    #[test]
    fn a_not_ours_reply_hints_at_waiters_unless_it_answers_an_undo() {
        assert_eq!(QueueHint::of_call(CallId(1), &Reply::NotOurs), QueueHint::Waiters);
        assert_eq!(QueueHint::of_call(UNDO, &Reply::NotOurs), QueueHint::Unknown);
        assert_eq!(QueueHint::of_call(CallId(1), &Reply::Absent), QueueHint::Waiters);
    }

    /// If a key's waiters have moved to another node, only that node's "no waiters" reply clears
    /// the hint.
    #[test]
    fn only_the_current_queue_node_can_mark_a_key_as_uncontended() {
        let mut contended_keys = ContendedKeys::default();
        contended_keys.note(&key(1), NodeId::new(0));
        contended_keys.note(&key(1), NodeId::new(1));
        contended_keys.released(&key(1), NodeId::new(0), hint(&Reply::Granted));
        assert!(contended_keys.contains(&key(1)));
        contended_keys.released(&key(1), NodeId::new(1), hint(&Reply::Granted));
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
