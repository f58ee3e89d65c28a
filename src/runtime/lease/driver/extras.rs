//! The optional features of a held lease: a holder record, and a minimum hold.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use super::Driver;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Auxiliary, Data, HOLDER_SUFFIX, Key, Reply, auxiliary_key};
use crate::protocol::primitives::holder::HolderRecord;
use crate::runtime::query::broadcast::Broadcast;

#[derive(Default)]
pub(super) struct Extras {
    record: Option<(Key, Arc<[u8]>)>,
    /// Where a postponed release runs.
    runtime: Option<Handle>,
}

impl Driver {
    /// Publishes the holder's metadata, now and after each extension.
    pub(crate) fn describe(&mut self, metadata: &str) {
        self.set_record(metadata, false);
    }

    /// Publishes the metadata for a key whose request still waits for another key, unless a record is already set.
    pub(crate) fn describe_as_waiting(&mut self, metadata: &str) {
        if self.extras.is_none() {
            self.set_record(metadata, true);
        }
    }

    /// Overwrites the published record with a placeholder that matches no owner.
    pub(crate) fn withdraw_description(&mut self) {
        if let Some((key, _)) = self.extras.as_mut().and_then(|extras| extras.record.take()) {
            let write = Auxiliary::WriteRecord { value: (*b"-").into(), ttl: self.lease.longest_ttl() };
            Broadcast::send(&self.epoch, self.epoch.quorum.all(), &key, write);
        }
    }

    fn set_record(&mut self, metadata: &str, is_waiting: bool) {
        let token = self.lease.fencing_token();
        let acquired = self.epoch.clock.wall_micros() / 1_000;
        let record = HolderRecord { token, acquired, metadata: metadata.to_owned(), is_waiting };
        let key = auxiliary_key(self.lease.key(), &self.epoch.config.prefix, HOLDER_SUFFIX);
        self.extras.get_or_insert_default().record = Some((key, record.encode(self.lease.owner()).into()));
        self.publish();
    }

    /// Reads the holder record that another process stored for this owner, and keeps publishing it.
    pub(crate) async fn adopt_record(&mut self) {
        let epoch = &*self.epoch;
        let owner = self.lease.owner();
        let key = auxiliary_key(self.lease.key(), &epoch.config.prefix, HOLDER_SUFFIX);
        let find = |replies: &[Reply]| {
            replies.iter().find_map(|reply| match reply {
                Reply::Data(Data::Record(stored)) => {
                    HolderRecord::decode(stored, owner).map(|_| stored.clone())
                }
                _ => None,
            })
        };
        let read = Broadcast::send(epoch, epoch.quorum.all(), &key, Auxiliary::ReadRecord);
        let record = find(&read.until(|replies| find(replies).is_some()).await);
        self.extras.get_or_insert_default().record = record.map(|record| (key, record));
        self.publish();
    }

    pub(super) fn publish(&self) {
        if let Some((key, value)) = self.extras.as_ref().and_then(|extras| extras.record.as_ref()) {
            let write = Auxiliary::WriteRecord { value: value.clone(), ttl: self.lease.longest_ttl() };
            Broadcast::send(&self.epoch, self.epoch.quorum.all(), key, write);
        }
    }

    /// Sets a minimum hold of `duration` from now, capped at the lock's current validity. If the driver is dropped
    /// earlier, a task on `runtime` releases the lock when the minimum hold ends.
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

    /// During a minimum hold, passes the lease to a task that releases it when the hold ends. The task does not keep
    /// the client alive: if the client is gone by then, the keys are left to expire.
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
                let mut driver = Self::new(lease, hold, epoch.clone());
                driver.mailbox = mailbox;
                drop(driver);
                epoch.open_work.minimum_holds.lock().remove(&owner);
            }),
        );
    }
}
