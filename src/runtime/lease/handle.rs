//! Where a guard keeps its lease's driver: behind a mutex, which it shares with the renewal task.
//!
//! The task wakes watchers and waiters while it holds this mutex. Some executors run a woken task
//! at once, on the same thread, and that task may use the guard. So a guard never waits for the
//! mutex inside the renewal task.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::driver::Driver;
use super::renewal::{Order, Renewer, Slot};
use crate::clock::Clock;
use crate::node::redis::LINGER;
use crate::protocol::lock::Ttl;
use crate::protocol::lock::lease::Event;
use crate::protocol::lock::renewal::Renewal;
use crate::runtime::epoch::watched::{Lost, Watched};

/// A guard's handle on its lease. Dropping it releases the lock.
pub(crate) struct LeaseHandle {
    slot: Arc<Slot>,
    watched: Arc<Watched>,
}

impl LeaseHandle {
    /// Registers a lease as held by this client. With `renew_to`, the renewal task keeps extending
    /// it to that TTL.
    pub(crate) fn new(
        renewer: &Arc<Renewer>,
        mut driver: Box<Driver>,
        renew_to: Option<Ttl>,
    ) -> Self {
        let schedule = renew_to.map(|ttl| Renewal::new(driver.lease(), ttl, driver.jitter()));
        let due = schedule.map(|schedule| schedule.adoption_due(driver.lease()));
        let watched = driver.watched().clone();
        let started = driver.lease().round().started();
        driver.register();
        let slot = Slot::new(renewer, driver, schedule.is_some());
        match schedule.zip(due) {
            Some((schedule, due)) => renewer.renew(&slot, schedule, due),
            None => drop(renewer.unrenewed.lock().insert(slot.id, Arc::downgrade(&slot))),
        }
        // `check_all` stores its time first, so either its order covers this lease or the lease
        // sees that time.
        if started < renewer.data_loss_seen() {
            renewer.check(&slot);
        }
        Self { slot, watched }
    }

    /// The lease's published validity.
    pub(crate) fn watched(&self) -> &Arc<Watched> {
        &self.watched
    }

    /// `None` if the driver is in use.
    pub(crate) fn with_driver<T>(&self, read: impl FnOnce(&Driver) -> T) -> Option<T> {
        self.slot.lock_for_guard()?.as_deref().map(read)
    }

    /// Extends the lease to `ttl` now. `None` if the lease is auto-renewed, and the renewal task
    /// has ended or does not respond. `reply_timeout` is that of one round.
    ///
    /// # Cancellation safety
    ///
    /// If the future is dropped, the extension and the renewal continue.
    pub(crate) async fn extend(
        &mut self,
        ttl: Ttl,
        reply_timeout: Duration,
        clock: &Clock,
    ) -> Option<Event> {
        if !self.slot.is_renewed {
            let mut borrowed = Borrowed { driver: self.take().await, slot: &self.slot };
            let driver = borrowed.driver.as_mut()?;
            driver.take_answers();
            driver.mutate(|lease, clock| lease.extend(ttl, clock.now()));
            return Some(driver.event().await);
        }
        let (result_sender, event) = oneshot::channel();
        self.slot.renewer.order(Order::Extend { id: self.slot.id, ttl, result_sender });
        // Allow for two rounds: with too many extensions in flight, this one has to wait for others
        // to finish.
        let longest = reply_timeout.saturating_mul(2).saturating_add(LINGER);
        tokio::select! {
            biased;
            event = event => event.ok(),
            () = clock.pause(longest) => None,
        }
    }

    /// Takes the driver out of the slot, so that the renewal task sends nothing more for it. This
    /// waits only if it is polled inside that task.
    pub(crate) async fn take(&self) -> Option<Box<Driver>> {
        loop {
            if let Some(mut locked) = self.slot.lock_for_guard() {
                return locked.take();
            }
            let (sender, unlocked) = oneshot::channel();
            self.slot.renewer.order(Order::Ping(sender));
            let _ = unlocked.await;
        }
    }

    /// Like dropping the handle, but waits for a renewal task on another thread instead of leaving
    /// the release to it.
    pub(crate) fn release_now(self) {
        let driver = self.slot.lock_for_guard().and_then(|mut locked| locked.take());
        drop(driver);
    }
}

impl Drop for LeaseHandle {
    fn drop(&mut self) {
        self.slot.renewer.forget(&self.slot);
        // Release here if possible, because the runtime may end before the renewal task runs again.
        let driver = self.slot.driver.try_lock().map(|mut locked| locked.take());
        if self.slot.is_renewed || driver.is_none() {
            // End the validity before the release, which may be sent later by the task. One that
            // has run out is a loss.
            self.watched.expire_by(self.slot.renewer.clock.now());
            self.watched.end(Lost::Released);
        }
        drop(driver);
        if Arc::strong_count(&self.slot) > 1 {
            self.slot.renewer.order(Order::Release { id: self.slot.id });
        }
    }
}

/// A driver that returns to its slot when this value is dropped.
struct Borrowed<'a> {
    driver: Option<Box<Driver>>,
    slot: &'a Arc<Slot>,
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        let Some(driver) = self.driver.take() else { return };
        let started = driver.lease().round().started();
        // The task wakes nobody while it holds an empty slot, so this cannot deadlock.
        *self.slot.driver.lock() = Some(driver);
        // The task may have found the slot empty when it wanted to check the lease.
        let renewer = &self.slot.renewer;
        if started < renewer.data_loss_seen() || Arc::strong_count(self.slot) > 1 {
            renewer.check(self.slot);
        }
    }
}
