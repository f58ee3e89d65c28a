//! The state that only some leases need, and the minimum hold.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use super::Driver;
use super::record::Record;
use crate::protocol::lock::Instant;

#[derive(Default)]
pub(super) struct Extras {
    pub(super) record: Option<Record>,
    /// Where a postponed release runs.
    runtime: Option<Handle>,
}

impl Driver {
    /// Sets a minimum hold of `duration` from now, capped at the lock's current validity. If the
    /// driver is dropped earlier, a task on `runtime` releases the lock when the minimum hold ends.
    pub(crate) fn hold_at_least(&mut self, duration: Duration, runtime: &Handle) {
        self.lease.hold_until(self.epoch.clock.now().after(duration));
        self.extras.get_or_insert_default().runtime = Some(runtime.clone());
        if let Some(until) = self.release_postponed() {
            // `change_nodes` must wait for the minimum hold, even after the guard is dropped.
            self.epoch.open_work.note_transfer(until);
        }
    }

    /// The end of the minimum hold, if it is still ahead.
    pub(crate) fn release_postponed(&self) -> Option<Instant> {
        self.extras.as_ref().and_then(|_| self.lease.release_postponed(self.epoch.clock.now()))
    }

    /// During a minimum hold, passes the lease to a task that releases it when the hold ends. The
    /// task does not keep the client alive: if the client is gone by then, the keys are left to
    /// expire.
    pub(super) fn postpone_release(&mut self) {
        let Some(until) = self.release_postponed() else { return };
        let Some(runtime) = self.extras.take().and_then(|extras| extras.runtime) else { return };

        let lease = self.lease.clone();
        let owner = lease.owner();
        self.epoch.open_work.minimum_holds.lock().insert(owner, until);
        self.mutate(|lease, _| lease.transfer());
        let mailbox = self.mailbox.take();
        let hold = std::mem::take(&mut self.hold);

        let epoch = Arc::downgrade(&self.epoch);
        let clock = self.epoch.clock.clone();
        let shutdown = self.epoch.shutdown.clone();
        crate::task::spawn(
            &runtime,
            Box::pin(async move {
                if shutdown.run_until_cancelled(clock.sleep_until(until)).await.is_none() {
                    return;
                }
                let Some(epoch) = epoch.upgrade() else { return };
                // Dropping a driver releases its lease.
                let mut driver = Self::new(lease, hold, epoch.clone());
                driver.mailbox = mailbox;
                drop(driver);
                epoch.open_work.minimum_holds.lock().remove(&owner);
            }),
        );
    }
}
