//! The mutex through which a guard and the renewal task share a held lease's driver.
//!
//! The task wakes watchers and waiters while it holds this mutex. Some executors run a woken task at once, on the same
//! thread, and that task may use the guard. So a guard never waits for the mutex inside the renewal task.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use super::Renewal;
use crate::runtime::lease::driver::Driver;

tokio::task_local! {
    /// Set while this thread polls a renewal task.
    pub(super) static IN_RENEWAL_TASK: ();
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct LeaseId(pub(super) u64);

/// A held lease. The slot is empty while the guard uses the driver itself, and once it has taken it for good.
pub(crate) struct Slot {
    pub(super) id: LeaseId,
    pub(super) is_renewed: bool,
    /// The orders of the renewal task of the lease's epoch.
    pub(super) renewal: Arc<Renewal>,
    pub(super) driver: Mutex<Option<Driver>>,
}

pub(super) type Locked<'a> = MutexGuard<'a, Option<Driver>>;

impl Slot {
    pub(super) fn lock(&self) -> Locked<'_> {
        // A panic in the protocol leaves the lease in a sound state, so poisoning can be ignored.
        self.driver.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn try_lock(&self) -> Option<Locked<'_>> {
        match self.driver.try_lock() {
            Ok(locked) => Some(locked),
            Err(TryLockError::Poisoned(error)) => Some(error.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Locks the slot for its guard. `None` if the renewal task may hold the mutex on this thread.
    pub(super) fn lock_for_guard(&self) -> Option<Locked<'_>> {
        if IN_RENEWAL_TASK.try_with(|()| ()).is_ok() { self.try_lock() } else { Some(self.lock()) }
    }
}
