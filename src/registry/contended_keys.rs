//! A client's contended keys, behind a mutex. Lookups skip the mutex while no key is contended.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::avoided_nodes::AvoidedNodes;
use crate::protocol::lock::NodeId;
use crate::protocol::lock::message::{Key, Reply};
use crate::protocol::waiting::contended_keys;
use crate::protocol::waiting::possible_waiters::PossibleWaiters;

#[derive(Debug)]
pub(crate) struct ContendedKeys {
    /// The number of keys, readable without the mutex.
    count: AtomicUsize,
    /// The attempts in flight, by the hash of their key.
    attempts: Box<[AtomicU32]>,
    keys: Mutex<contended_keys::ContendedKeys>,
    possible_waiters: Mutex<PossibleWaiters>,
    pub(crate) avoided_nodes: AvoidedNodes,
}

impl Default for ContendedKeys {
    fn default() -> Self {
        let attempts = (0..1_024).map(|_| AtomicU32::new(0)).collect();
        Self {
            count: AtomicUsize::new(0),
            attempts,
            keys: Mutex::default(),
            possible_waiters: Mutex::default(),
            avoided_nodes: AvoidedNodes::default(),
        }
    }
}

/// A guard that counts one attempt as in flight until the guard is dropped.
pub(crate) struct Attempt {
    keys: Arc<ContendedKeys>,
    bucket: usize,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.keys.attempts[self.bucket].fetch_sub(1, Ordering::Relaxed);
    }
}

impl ContendedKeys {
    pub(crate) fn attempt(self: &Arc<Self>, key: &Key) -> Attempt {
        let bucket = self.bucket(key);
        self.attempts[bucket].fetch_add(1, Ordering::Relaxed);
        Attempt { keys: self.clone(), bucket }
    }

    /// The number of undecided attempts for the key. Keys with the same hash count together.
    pub(crate) fn attempts_in_flight(&self, key: &Key) -> u32 {
        self.attempts[self.bucket(key)].load(Ordering::Relaxed)
    }

    fn bucket(&self, key: &Key) -> usize {
        key.quick_hash() as usize % self.attempts.len()
    }

    /// See [`contended_keys::ContendedKeys::note`].
    pub(crate) fn note(&self, key: &Key, node: NodeId) {
        self.change(|keys| keys.note(key, node));
    }

    /// See [`contended_keys::ContendedKeys::contains`].
    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.count.load(Ordering::Relaxed) > 0 && self.lock().contains(key)
    }

    /// See [`contended_keys::ContendedKeys::released`].
    pub(crate) fn released(&self, key: &Key, node: NodeId, reply: &Reply) {
        // Only these two replies can add a key. For the others, skip the mutex if there is no key to remove.
        if matches!(reply, Reply::Awaited | Reply::HandedOver) || self.count.load(Ordering::Relaxed) > 0 {
            self.change(|keys| keys.released(key, node, reply));
        }
    }

    fn change(&self, change: impl FnOnce(&mut contended_keys::ContendedKeys)) {
        let mut keys = self.lock();
        change(&mut keys);
        self.count.store(keys.count(), Ordering::Relaxed);
    }

    pub(crate) fn possible_waiters(&self) -> MutexGuard<'_, PossibleWaiters> {
        self.possible_waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, contended_keys::ContendedKeys> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
