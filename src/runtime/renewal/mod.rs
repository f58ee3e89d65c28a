//! The guards' side of automatic renewal. One task per client, in [`work`], extends all auto-renewed leases.
//!
//! [`renewal::Renewal`] decides when a lease is extended, and the lease whether that succeeded. The task starts the
//! extensions that are due at about the same time together, so that each node's pipeline can batch them.
//!
//! The task sends a lease's extensions only while it holds that lease's mutex. So a guard can take the driver out and
//! release the lock at any time, without waiting for the task: no extension starts after that.

pub(crate) mod work;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::random;
use tokio::sync::{mpsc, oneshot};

pub(crate) use self::work::run;
use super::driver::Driver;
use super::loss::{Lost, Watched};
use crate::clock::Clock;
use crate::node::redis::LINGER;
use crate::protocol::lease::Event;
use crate::protocol::renewal;
use crate::protocol::validity::Ttl;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct LeaseId(u64);

/// The sender of orders to a client's renewal task.
#[derive(Debug)]
pub(crate) struct Renewal {
    orders: mpsc::UnboundedSender<Order>,
    next: AtomicU64,
}

/// A guard's request to the renewal task. Their number is bounded by the number of guards.
enum Order {
    Renew { id: LeaseId, renewed: Arc<RenewedLease>, schedule: renewal::Renewal },
    Extend { id: LeaseId, ttl: Ttl, result_sender: oneshot::Sender<Event> },
    Release { id: LeaseId },
    Close { any: oneshot::Sender<bool> },
}

/// An auto-renewed lease, shared by the renewal task and the guard. The guard only reads the driver or takes it out.
/// Dropping the last reference drops the driver, which releases the lock.
struct RenewedLease(Mutex<Option<Driver>>);

impl RenewedLease {
    fn lock(&self) -> MutexGuard<'_, Option<Driver>> {
        // A panic in the protocol leaves the lease in a sound state, so poisoning can be ignored.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard's handle on an auto-renewed lease. Dropping it releases the lock.
pub(crate) struct RenewalHandle {
    id: LeaseId,
    renewed: Arc<RenewedLease>,
    watched: Arc<Watched>,
    renewal: Arc<Renewal>,
}

impl Renewal {
    /// Creates the sender, and the receiver for [`run`].
    pub(crate) fn channel() -> (Arc<Self>, Orders) {
        let (orders, receiver) = mpsc::unbounded_channel();
        (Arc::new(Self { orders, next: AtomicU64::new(0) }), Orders(receiver))
    }

    /// Hands a held lease to the renewal task, which keeps extending it to `ttl`.
    pub(crate) fn keep(self: &Arc<Self>, driver: Driver, ttl: Ttl) -> RenewalHandle {
        let id = LeaseId(self.next.fetch_add(1, Ordering::Relaxed));
        let schedule = renewal::Renewal::new(driver.lease(), ttl, random());
        let watched = driver.watched().clone();
        let renewed = Arc::new(RenewedLease(Mutex::new(Some(driver))));
        let order = Order::Renew { id, renewed: renewed.clone(), schedule };
        // If the client's runtime has ended, the lease simply expires.
        let _ = self.orders.send(order);
        RenewalHandle { id, renewed, watched, renewal: self.clone() }
    }

    /// Releases every auto-renewed lease, and any that is added later. Returns whether there were any.
    pub(crate) async fn close(&self) -> bool {
        let (any, closed) = oneshot::channel();
        let _ = self.orders.send(Order::Close { any });
        closed.await.unwrap_or(false)
    }
}

impl RenewalHandle {
    /// The lease's published validity.
    pub(crate) fn watched(&self) -> &Arc<Watched> {
        &self.watched
    }

    pub(crate) fn with_driver<T>(&self, read: impl FnOnce(&Driver) -> T) -> Option<T> {
        self.renewed.lock().as_ref().map(read)
    }

    /// Extends the lease to `ttl` now. `None` if the renewal task has ended or does not respond. `reply_timeout` is
    /// that of one round.
    ///
    /// # Cancellation safety
    ///
    /// If the future is dropped, the extension and the renewal continue.
    pub(crate) async fn extend(&self, ttl: Ttl, reply_timeout: Duration, clock: &Clock) -> Option<Event> {
        let (result_sender, event) = oneshot::channel();
        self.renewal.orders.send(Order::Extend { id: self.id, ttl, result_sender }).ok()?;
        // Allow for two rounds: with too many extensions in flight, this one has to wait for others to finish.
        let longest = reply_timeout.saturating_mul(2).saturating_add(LINGER);
        tokio::select! {
            biased;
            event = event => event.ok(),
            () = clock.pause(longest) => None,
        }
    }

    /// Takes the lease back from the renewal task, which sends nothing more for it.
    pub(crate) fn take_back(self) -> Option<Driver> {
        self.renewed.lock().take()
    }
}

impl Drop for RenewalHandle {
    fn drop(&mut self) {
        // End the validity before the release, which may be sent later by the task.
        self.watched.over(Lost::Released);
        // Release here if possible, because the runtime may end before the renewal task runs again. Do not wait for the
        // mutex: the task may hold it on this thread, while it wakes or drops the guard's owner.
        if let Ok(mut renewed) = self.renewed.0.try_lock() {
            *renewed = None;
        }
        let _ = self.renewal.orders.send(Order::Release { id: self.id });
    }
}

/// The renewal task's receiver.
pub(crate) struct Orders(mpsc::UnboundedReceiver<Order>);
