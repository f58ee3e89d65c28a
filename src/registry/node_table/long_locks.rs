//! Shares the protocol's [`LongLocks`] between a client's requests and its nodes' tasks.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::NodeTable;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::Key;
use crate::protocol::nodes::restart::{Eligibility, LongLocks, RestartDelay};
use crate::sync::Mutex;

#[derive(Debug, Default)]
pub(super) struct SharedLongLocks {
    /// A copy of [`LongLocks::matters_until`], so that most grants need no mutex.
    matters_until: AtomicU64,
    locks: Mutex<LongLocks>,
}

impl SharedLongLocks {
    fn matter(&self, now: Instant) -> bool {
        now.as_nanos() < self.matters_until.load(Ordering::Acquire)
    }
}

impl NodeTable {
    /// Records that a node has shown another client's lock with this remaining TTL.
    pub(crate) fn note_long_lock(
        &self,
        key: &Key,
        remaining: Duration,
        delay: RestartDelay,
        now: Instant,
    ) {
        let mut locks = self.long_locks.locks.lock();
        locks.handle_holder(key, remaining, delay, now);
        self.long_locks.matters_until.store(locks.matters_until().as_nanos(), Ordering::Release);
    }

    /// Records that this client has acquired `key`.
    pub(crate) fn forget_long_lock(&self, key: &Key, now: Instant) {
        if self.long_locks.matter(now) {
            self.long_locks.locks.lock().handle_acquired(key);
        }
    }

    /// Lengthens a node's restart delay if `key` was seen to outlast it.
    pub(crate) fn cover_long_lock(
        &self,
        key: &Key,
        eligibility: Eligibility,
        now: Instant,
    ) -> Eligibility {
        if !self.long_locks.matter(now) {
            return eligibility;
        }
        self.long_locks.locks.lock().apply(key, eligibility)
    }
}
