//! Keeps new waiters inside the client while a queue node is slow.
//!
//! Entries for a hot key can saturate that one node, which a quorum's delay does not show. They would slow down every
//! hand-over, although a few entries of each client are enough to use all turns. So the others are *deferred*, and enter in
//! order as those leave or the node recovers.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use crate::protocol::message::{Key, Owner};
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::quorum::NodeId;
use crate::protocol::time::Instant;

/// A key needs this many of a client's waiters in its queue, beyond those that can be served at once.
pub const SPARE_WAITERS: usize = 3;

/// About as many readers as one release wakes.
const READERS_AT_ONCE: usize = 256;

/// How long waiters are deferred after a slow reply.
const SLOW_FOR: Duration = Duration::from_secs(1);

/// At this interval one deferred waiter of each key enters anyway, as those ahead of it may no longer be polled.
const TRICKLE_INTERVAL: Duration = Duration::from_secs(1);

/// Counts a client's waiters for each key on all nodes together, so that a move between nodes lets no more enter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deferral {
    spare_waiters: usize,
    slow_until: Instant,
    entered: HashMap<Key, usize>,
    /// Only the keys that have deferred waiters. Those are ordered by [`Arrival`].
    deferred: BTreeMap<Key, BTreeMap<Arrival, (Owner, NodeId)>>,
    next_arrival: Arrival,
    trickle_at: Instant,
}

/// A waiter's number. It is deferred for as long as that is listed under its key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Arrival(u64);

impl Deferral {
    pub fn new(spare_waiters: usize) -> Self {
        let (slow_until, entered, deferred, next_arrival, trickle_at) = Default::default();
        Self { spare_waiters, slow_until, entered, deferred, next_arrival, trickle_at }
    }

    pub fn handle_slow_reply(&mut self, now: Instant) {
        self.slow_until = now.after(SLOW_FOR);
    }

    /// Counts a waiter that is about to enter on `node`, or defers it. One that `is_new` has no position yet.
    pub fn add(&mut self, key: &Key, owner: Owner, node: NodeId, is_new: bool, now: Instant) -> Arrival {
        let arrival = self.next_arrival;
        self.next_arrival.0 += 1;
        if is_new && (self.deferred.contains_key(key) || !self.has_room(key, owner, now)) {
            if self.deferred.is_empty() {
                self.trickle_at = now.after(TRICKLE_INTERVAL);
            }
            self.deferred.entry(key.clone()).or_default().insert(arrival, (owner, node));
        } else {
            *self.entered.entry(key.clone()).or_default() += 1;
        }
        arrival
    }

    pub fn is_deferred(&self, key: &Key, arrival: Arrival) -> bool {
        self.deferred.get(key).is_some_and(|deferred| deferred.contains_key(&arrival))
    }

    /// Call this once for each waiter, whether it has entered or not.
    pub fn remove(&mut self, key: &Key, arrival: Arrival) {
        let was_deferred = self.take(key, arrival).is_some();
        if !was_deferred && let Some(entered) = self.entered.get_mut(key) {
            *entered -= 1;
            if *entered == 0 {
                self.entered.remove(key);
            }
        }
    }

    /// The key's first deferred waiter, if it may enter now.
    pub fn admit(&mut self, key: &Key, now: Instant) -> Option<(Owner, NodeId)> {
        let (_, &(owner, _)) = self.deferred.get(key)?.first_key_value()?;
        if self.has_room(key, owner, now) { self.admit_first(key) } else { None }
    }

    pub fn poll_timeout(&self) -> Option<Instant> {
        (!self.deferred.is_empty()).then_some(self.trickle_at)
    }

    /// The waiters that enter because [`TRICKLE_INTERVAL`] has passed.
    pub fn handle_timeout(&mut self, now: Instant) -> Vec<(Key, (Owner, NodeId))> {
        if now < self.trickle_at {
            return Vec::new();
        }
        self.trickle_at = now.after(TRICKLE_INTERVAL);
        let keys: Vec<Key> = self.deferred.keys().cloned().collect();
        keys.into_iter().filter_map(|key| self.admit_first(&key).map(|waiter| (key, waiter))).collect()
    }

    fn has_room(&self, key: &Key, newcomer: Owner, now: Instant) -> bool {
        let served_at_once = match OwnerKind::of(newcomer) {
            OwnerKind::Plain | OwnerKind::Writer => 1,
            OwnerKind::QueuedReader => READERS_AT_ONCE,
            OwnerKind::QueuedForPermit { last_slot } => usize::from(last_slot) + 1,
        };
        now >= self.slow_until
            || self.entered.get(key).is_none_or(|count| *count < served_at_once + self.spare_waiters)
    }

    fn admit_first(&mut self, key: &Key) -> Option<(Owner, NodeId)> {
        let (&arrival, _) = self.deferred.get(key)?.first_key_value()?;
        *self.entered.entry(key.clone()).or_default() += 1;
        self.take(key, arrival)
    }

    fn take(&mut self, key: &Key, arrival: Arrival) -> Option<(Owner, NodeId)> {
        let deferred = self.deferred.get_mut(key)?;
        let waiter = deferred.remove(&arrival);
        if deferred.is_empty() {
            self.deferred.remove(key);
        }
        waiter
    }
}
