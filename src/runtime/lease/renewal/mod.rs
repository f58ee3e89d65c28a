//! The guards' side of automatic renewal. One task per client, in [`work`], extends all auto-renewed leases. After data
//! loss it also checks the others; until then it does not know them.
//!
//! [`renewal::Renewal`] decides when a lease is extended, and the lease whether that succeeded. The task starts the
//! extensions that are due at about the same time together, so that each node's pipeline can batch them.
//!
//! The task sends a lease's extensions only while it holds that lease's [`Slot`]. So a guard can take the driver out and
//! release the lock at any time, without waiting for the task: no extension starts after that.

mod slot;
pub(crate) mod work;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use self::slot::LeaseId;
pub(crate) use self::slot::Slot;
pub(crate) use self::work::run;
use super::driver::Driver;
use crate::clock::Clock;
use crate::node::redis::LINGER;
use crate::protocol::lock::lease::Event;
use crate::protocol::lock::renewal;
use crate::protocol::lock::{Instant, Ttl};
use crate::runtime::epoch::watched::{Lost, Watched};

/// The sender of orders to a client's renewal task.
pub(crate) struct Renewal {
    orders: mpsc::UnboundedSender<Order>,
    clock: Clock,
    next: AtomicU64,
    /// The guards' slots that are not renewed. The task knows the others.
    unrenewed: Mutex<BTreeMap<LeaseId, Weak<Slot>>>,
    /// In nanoseconds: rounds that started before this time may have preceded a loss of data.
    data_loss_seen: AtomicU64,
}

/// A request to the renewal task. Their number is bounded by the number of guards.
enum Order {
    Renew {
        slot: Arc<Slot>,
        schedule: renewal::Renewal,
    },
    Extend {
        id: LeaseId,
        ttl: Ttl,
        result_sender: oneshot::Sender<Event>,
    },
    /// Check this lease, whether it is renewed or not.
    Check {
        slot: Arc<Slot>,
        seen: Instant,
    },
    /// Check every renewed lease, and these others.
    CheckAll {
        unrenewed: Vec<Arc<Slot>>,
        seen: Instant,
    },
    /// Drop this sender while no slot is locked.
    Ping(oneshot::Sender<()>),
    Release {
        id: LeaseId,
    },
    Close {
        any: oneshot::Sender<bool>,
    },
}

/// A guard's handle on its lease. Dropping it releases the lock.
pub(crate) struct LeaseHandle {
    slot: Arc<Slot>,
    watched: Arc<Watched>,
}

impl Renewal {
    /// Creates the sender, and the receiver for [`run`].
    pub(crate) fn channel(clock: Clock) -> (Arc<Self>, Orders) {
        let (orders, receiver) = mpsc::unbounded_channel();
        let renewal = Self {
            orders,
            clock,
            next: AtomicU64::new(0),
            unrenewed: Mutex::default(),
            data_loss_seen: AtomicU64::new(0),
        };
        (Arc::new(renewal), Orders(receiver))
    }

    /// Registers a lease as held by this client. With `renew_to`, the renewal task keeps extending it to that TTL.
    pub(crate) fn hold(self: &Arc<Self>, mut driver: Driver, renew_to: Option<Ttl>) -> LeaseHandle {
        let id = LeaseId(self.next.fetch_add(1, Ordering::Relaxed));
        let schedule = renew_to.map(|ttl| renewal::Renewal::new(driver.lease(), ttl, driver.jitter()));
        let watched = driver.watched().clone();
        let started = driver.lease().round().started();
        driver.register();
        let driver = Mutex::new(Some(driver));
        let slot = Arc::new(Slot { id, is_renewed: schedule.is_some(), renewal: self.clone(), driver });
        match schedule {
            Some(schedule) => self.order(Order::Renew { slot: slot.clone(), schedule }),
            None => drop(self.unrenewed().insert(id, Arc::downgrade(&slot))),
        }
        // `check_all` stores its time first, so either its order covers this lease or the lease sees that time.
        if started < self.data_loss_seen() {
            self.check(&slot);
        }
        LeaseHandle { slot, watched }
    }

    /// Checks every held lease, because a node may have lost data.
    pub(crate) fn check_all(&self, now: Instant) {
        // A round that started at the same clock reading may have come first.
        self.data_loss_seen.store(now.after(Duration::from_nanos(1)).as_nanos(), Ordering::SeqCst);
        let unrenewed = self.unrenewed().values().filter_map(Weak::upgrade).collect();
        self.order(Order::CheckAll { unrenewed, seen: self.data_loss_seen() });
    }

    fn check(&self, slot: &Arc<Slot>) {
        self.order(Order::Check { slot: slot.clone(), seen: self.data_loss_seen() });
    }

    fn unrenewed(&self) -> MutexGuard<'_, BTreeMap<LeaseId, Weak<Slot>>> {
        self.unrenewed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn data_loss_seen(&self) -> Instant {
        Instant::from_nanos(self.data_loss_seen.load(Ordering::SeqCst))
    }

    /// Reports every auto-renewed lease as lost, and any that is added later. Returns whether there were any.
    pub(crate) async fn close(&self) -> bool {
        let (any, closed) = oneshot::channel();
        self.order(Order::Close { any });
        closed.await.unwrap_or(false)
    }

    /// Does nothing if the client's runtime has ended. Its leases then simply expire.
    fn order(&self, order: Order) {
        let _ = self.orders.send(order);
    }
}

impl LeaseHandle {
    /// The lease's published validity.
    pub(crate) fn watched(&self) -> &Arc<Watched> {
        &self.watched
    }

    /// `None` if the driver is in use.
    pub(crate) fn with_driver<T>(&self, read: impl FnOnce(&Driver) -> T) -> Option<T> {
        self.slot.lock_for_guard()?.as_ref().map(read)
    }

    /// Extends the lease to `ttl` now. `None` if the lease is auto-renewed, and the renewal task has ended or does not
    /// respond. `reply_timeout` is that of one round.
    ///
    /// # Cancellation safety
    ///
    /// If the future is dropped, the extension and the renewal continue.
    pub(crate) async fn extend(&mut self, ttl: Ttl, reply_timeout: Duration, clock: &Clock) -> Option<Event> {
        if !self.slot.is_renewed {
            let mut borrowed = Borrowed { driver: self.take().await, slot: &self.slot };
            let driver = borrowed.driver.as_mut()?;
            driver.take_answers();
            driver.mutate(|lease, clock| lease.extend(ttl, clock.now()));
            return Some(driver.event().await);
        }
        let (result_sender, event) = oneshot::channel();
        self.slot.renewal.order(Order::Extend { id: self.slot.id, ttl, result_sender });
        // Allow for two rounds: with too many extensions in flight, this one has to wait for others to finish.
        let longest = reply_timeout.saturating_mul(2).saturating_add(LINGER);
        tokio::select! {
            biased;
            event = event => event.ok(),
            () = clock.pause(longest) => None,
        }
    }

    /// Takes the driver out of the slot, so that the renewal task sends nothing more for it. This waits only if it is
    /// polled inside that task.
    pub(crate) async fn take(&self) -> Option<Driver> {
        loop {
            if let Some(mut locked) = self.slot.lock_for_guard() {
                return locked.take();
            }
            let (sender, unlocked) = oneshot::channel();
            self.slot.renewal.order(Order::Ping(sender));
            let _ = unlocked.await;
        }
    }

    /// Like dropping the handle, but waits for a renewal task on another thread instead of leaving the release to it.
    pub(crate) fn release_now(self) {
        let driver = self.slot.lock_for_guard().and_then(|mut locked| locked.take());
        drop(driver);
    }
}

impl Drop for LeaseHandle {
    fn drop(&mut self) {
        if !self.slot.is_renewed {
            self.slot.renewal.unrenewed().remove(&self.slot.id);
        }
        // Release here if possible, because the runtime may end before the renewal task runs again.
        let driver = self.slot.try_lock().map(|mut locked| locked.take());
        if self.slot.is_renewed || driver.is_none() {
            // End the validity before the release, which may be sent later by the task. One that has run out is a loss.
            self.watched.has_ended(self.slot.renewal.clock.now());
            self.watched.over(Lost::Released);
        }
        drop(driver);
        if Arc::strong_count(&self.slot) > 1 {
            self.slot.renewal.order(Order::Release { id: self.slot.id });
        }
    }
}

/// A driver that returns to its slot when this value is dropped.
struct Borrowed<'a> {
    driver: Option<Driver>,
    slot: &'a Arc<Slot>,
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        let Some(driver) = self.driver.take() else { return };
        let started = driver.lease().round().started();
        // The task wakes nobody while it holds an empty slot, so this cannot deadlock.
        *self.slot.lock() = Some(driver);
        // The task may have found the slot empty when it wanted to check the lease.
        let renewal = &self.slot.renewal;
        if started < renewal.data_loss_seen() || Arc::strong_count(self.slot) > 1 {
            renewal.check(self.slot);
        }
    }
}

/// The renewal task's receiver.
pub(crate) struct Orders(mpsc::UnboundedReceiver<Order>);
