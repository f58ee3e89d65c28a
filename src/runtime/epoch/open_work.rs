//! What an epoch has yet to finish, for `close`, a change of nodes and the end of the program.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use tokio::sync::watch;

use super::watched::{Lost, Watched};
use crate::node::Node;
use crate::protocol::lock::holder_view::HolderView;
use crate::protocol::lock::in_doubt::CleanupCounts;
use crate::protocol::lock::message::{HolderValue, Key, Owner};
use crate::protocol::lock::{Instant, QuickMap};
use crate::registry::CleanupChannel;
use crate::sync::Mutex;

/// The locks that guards hold, by owner.
pub(crate) type Held = Arc<Mutex<QuickMap<Owner, HeldLock>>>;

/// A lock that a guard holds, or held until its validity ended.
pub(crate) struct HeldLock {
    key: Key,
    watched: Arc<Watched>,
    /// The [`OpenWork::id`] of the epoch in which it was acquired.
    epoch: usize,
}

impl HeldLock {
    fn is_released(&self) -> bool {
        self.watched.view() == HolderView::Over(Lost::Released)
    }
}

/// An epoch's leases, minimum holds, calls and cleanups. Each of these can leave the next behind,
/// which is counted before its predecessor ends. So a check misses nothing if it reads them in this
/// order.
pub(crate) struct OpenWork {
    /// Leases that are being acquired or held.
    pub(crate) leases: AtomicUsize,
    /// The locks that this client's guards hold, in all epochs. Errors use this to report that the
    /// client waits for a lock that it holds itself.
    pub(crate) held: Held,
    /// The latest deadline, in nanoseconds, of any lock that has outlived its guard because it was
    /// transferred or is in a minimum hold.
    pub(crate) transferred_until: AtomicU64,
    /// The latest deadline, in nanoseconds, of any lock whose work was cut off by its runtime.
    pub(crate) cut_off_until: AtomicU64,
    /// When the locks of dropped guards reach the end of their minimum holds. Each stays until its
    /// release has been sent.
    pub(crate) minimum_holds: Mutex<HashMap<Owner, Instant>>,
    pub(crate) nodes: Arc<[Node]>,
    pub(crate) cleanups: Arc<CleanupChannel>,
    pub(crate) balance: watch::Receiver<CleanupCounts>,
}

impl OpenWork {
    /// Records that a lock outlives its guard until this time.
    pub(crate) fn note_transfer(&self, until: Instant) {
        self.transferred_until.fetch_max(until.as_nanos(), Ordering::SeqCst);
    }

    /// Records that a lock is left to expire at this time, because its work was cut off.
    pub(crate) fn note_cut_off(&self, until: Instant) {
        self.cut_off_until.fetch_max(until.as_nanos(), Ordering::SeqCst);
        self.note_transfer(until);
    }

    /// The latest deadline of a lock that has outlived its guard.
    pub(crate) fn transferred_until(&self) -> Instant {
        Instant::from_nanos(self.transferred_until.load(Ordering::SeqCst))
    }

    /// Whether any lock of this epoch is being acquired, is held, or has outlived its guard. A lost
    /// lock does not count, even if its guard still exists.
    pub(crate) fn has_locks(&self, now: Instant) -> bool {
        let (leases, over) = {
            let held = self.held.lock();
            let here =
                held.values().filter(|lock| lock.epoch == self.id()).map(|lock| &lock.watched);
            let over: Vec<_> =
                here.filter(|watched| watched.lost_by(now).is_some()).cloned().collect();
            // Read the count while holding the mutex. A lease is removed from the map before the
            // count is decremented, so every lease in `over` is still counted.
            (self.leases.load(Ordering::SeqCst), over)
        };
        // Call `expire_by` only after unlocking, because it wakes watchers.
        let ended = over.iter().filter(|watched| watched.expire_by(now)).count();
        leases > ended || now < self.transferred_until()
    }

    fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Whether a guard of this client holds the lock with this value.
    pub(crate) fn holds(&self, value: &HolderValue) -> bool {
        matches!(value, HolderValue::Owner(owner) if self.held.lock().contains_key(owner))
    }

    /// Records that this client holds the lock of `owner`, until its entry is removed from `held`.
    pub(crate) fn register(&self, owner: Owner, key: Key, watched: Arc<Watched>) {
        self.held.lock().insert(owner, HeldLock { key, watched, epoch: self.id() });
    }

    /// Whether no lease, call or cleanup is open, no minimum hold ends by `until`, and no cleanup
    /// was discarded.
    pub(crate) fn is_idle(&self, until: Instant) -> bool {
        self.only_cleanups_remain(until)
            && !self.cleanups.were_left()
            && self.balance.borrow().open == 0
    }

    /// Whether keys may exist that nothing will delete: those of minimum holds, of work that was
    /// cut off, and of cleanups that did not fit into their queue.
    pub(crate) fn leaves_keys_to_expire(&self, now: Instant) -> bool {
        !self.minimum_holds.lock().is_empty()
            || now.as_nanos() < self.cut_off_until.load(Ordering::SeqCst)
            || now < self.balance.borrow().dropped_keys_until
    }

    /// Whether the release of every dropped guard has had its reply, or must wait for a node that
    /// is away.
    pub(crate) fn has_sent_releases(&self, tasks_have_ended: bool) -> bool {
        let has_cleaned_up = || self.cleanups.under_way() == 0 && self.balance.borrow().open == 0;
        !self.has_unsent_releases()
            && self.nodes.iter().all(Node::is_idle)
            && (has_cleaned_up() || tasks_have_ended || !self.nodes.iter().all(Node::is_usable))
    }

    /// Whether a dropped guard has left its release to the renewal task, which was using the lease.
    pub(crate) fn has_unsent_releases(&self) -> bool {
        self.held.lock().values().any(HeldLock::is_released)
    }

    /// Whether a guard or a request still has a lease.
    pub(crate) fn has_unreleased_leases(&self) -> bool {
        let held = self.held.lock();
        !held.values().all(HeldLock::is_released) || self.leases.load(Ordering::SeqCst) > held.len()
    }

    /// The keys of this client's guards, whether valid or lost.
    pub(crate) fn guarded_keys(&self) -> Vec<Key> {
        let held = self.held.lock();
        held.values().filter(|lock| !lock.is_released()).map(|lock| lock.key.clone()).collect()
    }

    /// The keys of this epoch's valid guards.
    pub(crate) fn valid_keys(&self, now: Instant) -> Vec<Key> {
        let held = self.held.lock();
        let here = held.values().filter(|lock| lock.epoch == self.id());
        here.filter(|lock| lock.watched.lost_by(now).is_none())
            .map(|lock| lock.key.clone())
            .collect()
    }

    /// Whether any guard of this client is valid.
    pub(crate) fn holds_valid_locks(&self, now: Instant) -> bool {
        self.held.lock().values().any(|lock| lock.watched.lost_by(now).is_none())
    }

    /// Whether only cleanups remain, and their nodes have been silent for a key's whole lifetime.
    pub(crate) fn only_silent_nodes_remain(&self, until: Instant, now: Instant) -> bool {
        let CleanupCounts { open, worth_waiting, .. } = *self.balance.borrow();
        self.only_cleanups_remain(until) && open > 0 && worth_waiting <= now
    }

    /// Whether nothing is outstanding except cleanups in the janitor's queue, and minimum holds
    /// that outlast `until`.
    fn only_cleanups_remain(&self, until: Instant) -> bool {
        self.leases.load(Ordering::SeqCst) == 0
            && self.minimum_holds.lock().values().all(|end| *end > until)
            && self.nodes.iter().all(Node::is_idle)
            && self.cleanups.under_way() == 0
    }
}
