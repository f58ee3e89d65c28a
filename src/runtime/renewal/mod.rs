//! The guards' side of automatic renewal. One task per client, in [`work`], extends all auto-renewed leases.
//!
//! [`renewal::Renewal`] decides when a lease is extended, and the lease whether that succeeded. The task starts the
//! extensions that are due at about the same time together, so that each node's pipeline can batch them.
//!
//! A dropped guard ends its lease's validity immediately. It releases the lease itself unless an extension is in progress;
//! then the task does, so that no extension follows the release. If the task's runtime is stalled, an explicit release takes
//! the lease back without it.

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
use crate::protocol::message::Owner;
use crate::protocol::renewal;
use crate::protocol::round::Round;
use crate::protocol::validity::Ttl;
use crate::runtime::shared::Counted;

/// Identifies an auto-renewed lease.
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
    GiveBack { id: LeaseId, done: oneshot::Sender<()> },
    Release { id: LeaseId },
    Close { any: oneshot::Sender<bool> },
}

/// An auto-renewed lease, shared by the renewal task and the guard. The guard only reads the driver or takes it out.
/// Dropping the last reference drops the driver, which releases the lock.
struct RenewedLease {
    driver: Mutex<Option<Driver>>,
    /// Makes `close` wait for the guard, even if the renewal task has ended with its runtime.
    counted: Mutex<Option<Counted>>,
}

impl RenewedLease {
    fn lock(&self) -> MutexGuard<'_, Option<Driver>> {
        // A panic in the protocol leaves the lease in a sound state, so poisoning can be ignored.
        self.driver.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the lease's entry in the client's lease count. Drop the driver first, so that its releases are queued before
    /// the count falls.
    fn take_count(&self) -> Option<Counted> {
        self.counted.lock().unwrap_or_else(PoisonError::into_inner).take()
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
    pub(crate) fn keep(self: &Arc<Self>, driver: Driver, counted: Counted, ttl: Ttl) -> RenewalHandle {
        let id = LeaseId(self.next.fetch_add(1, Ordering::Relaxed));
        let schedule = renewal::Renewal::new(driver.lease(), ttl, random());
        let watched = driver.watched().clone();
        let (driver, counted) = (Mutex::new(Some(driver)), Mutex::new(Some(counted)));
        let renewed = Arc::new(RenewedLease { driver, counted });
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

    /// The current round, with the replies so far.
    pub(crate) fn round(&self) -> Option<Round> {
        self.renewed.lock().as_ref().map(Driver::round)
    }

    /// The lease's owner.
    pub(crate) fn owner(&self) -> Option<Owner> {
        self.renewed.lock().as_ref().map(|driver| driver.lease().owner())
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

    /// Hands the releases to the nodes before returning. An extension may still follow them, but cannot recreate the key
    /// (rule 7).
    pub(crate) fn release_now(self) {
        drop(self.renewed.lock().take());
    }

    /// Takes the lease back from the renewal task, which sends nothing more for it. `None` if it is already gone.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future releases the lock.
    pub(crate) async fn take_back(self, clock: &Clock) -> Option<(Driver, Option<Counted>)> {
        // End the validity now, whatever the renewal task hears later.
        self.watched.over(Lost::Released);
        let (done, back) = oneshot::channel();
        let order = Order::GiveBack { id: self.id, done };
        // If the task has ended, nothing else uses the lease.
        if self.renewal.orders.send(order).is_ok() {
            tokio::select! {
                biased;
                _ = back => {}
                // The task's runtime is stalled. If it resumes, it finds the lease gone.
                () = clock.pause(LINGER) => {}
            }
        }
        let driver = self.renewed.lock().take()?;
        Some((driver, self.renewed.take_count()))
    }
}

impl Drop for RenewalHandle {
    fn drop(&mut self) {
        // End the validity before the release, which may be sent later by the task.
        self.watched.over(Lost::Released);
        // Release here if possible, because the runtime may end before the renewal task runs again. That is safe while no
        // extension is in progress: none can then follow the release.
        if let Ok(mut renewed) = self.renewed.driver.try_lock() {
            drop(renewed.take_if(|driver| driver.lease().reply_deadline().is_none()));
        }
        let _ = self.renewal.orders.send(Order::Release { id: self.id });
    }
}

/// The renewal task's receiver.
pub(crate) struct Orders(mpsc::UnboundedReceiver<Order>);
