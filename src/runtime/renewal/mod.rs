//! The task that extends kept leases: one per client, for any number of them.
//!
//! It carries, and decides nothing: [`renewal::Renewal`] says when a lease is extended, the lease itself whether that succeeded and until
//! when the holder may act. Leases that are due together go to each node in one call. Here is what guards see of it; the task
//! itself is in [`work`].
//!
//! Everything that is sent for a kept lease is sent by this one task, in order. So no extension can follow the release of a
//! lease that its guard asked back or dropped (rule 2). If a guard says that the lease is over, that holds even before the
//! renewal hears it. A guard does not wait for a renewal whose runtime stands still: then it takes the lease itself.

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

/// Names a kept lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct LeaseId(u64);

/// The way to a client's renewal.
#[derive(Debug)]
pub(crate) struct Renewal {
    orders: mpsc::UnboundedSender<Order>,
    next: AtomicU64,
}

/// What guards ask of the renewal. Bounded by the guards there are.
enum Order {
    Keep { id: LeaseId, kept: Arc<RenewedLease>, keep: renewal::Renewal },
    Extend { id: LeaseId, ttl: Ttl, told: oneshot::Sender<Event> },
    GiveBack { id: LeaseId, given: oneshot::Sender<()> },
    LetGo { id: LeaseId },
    Close { any: oneshot::Sender<bool> },
}

/// A kept lease, as renewal and guard share it. Only the renewal changes it, until it has given it back; the guard looks at
/// it. The last of the two to drop it drops the driver, which releases the lock.
struct RenewedLease {
    driver: Mutex<Option<Driver>>,
    /// The client waits for it when it closes. It lasts as long as the guard, even if the renewal has ended with its runtime.
    counted: Mutex<Option<Counted>>,
}

impl RenewedLease {
    fn lock(&self) -> MutexGuard<'_, Option<Driver>> {
        // After a panic inside the protocol the lease is as before the change or after it. Both states are sound.
        self.driver.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Take the driver first: its releases are with the nodes before the client counts one lease less.
    fn take_count(&self) -> Option<Counted> {
        self.counted.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// A guard's hold on a kept lease. Dropping it releases the lock.
pub(crate) struct RenewalHandle {
    id: LeaseId,
    kept: Arc<RenewedLease>,
    watched: Arc<Watched>,
    renewal: Arc<Renewal>,
}

impl Renewal {
    /// The way to a renewal, and its end: for [`run`].
    pub(crate) fn channel() -> (Arc<Self>, Orders) {
        let (orders, receiver) = mpsc::unbounded_channel();
        (Arc::new(Self { orders, next: AtomicU64::new(0) }), Orders(receiver))
    }

    /// Hands a held lease to the renewal, which extends it to `ttl` again and again.
    pub(crate) fn keep(self: &Arc<Self>, driver: Driver, counted: Counted, ttl: Ttl) -> RenewalHandle {
        let id = LeaseId(self.next.fetch_add(1, Ordering::Relaxed));
        let keep = renewal::Renewal::new(driver.lease(), ttl, random());
        let watched = driver.watched().clone();
        let (driver, counted) = (Mutex::new(Some(driver)), Mutex::new(Some(counted)));
        let kept = Arc::new(RenewedLease { driver, counted });
        let order = Order::Keep { id, kept: kept.clone(), keep };
        // If the client's runtime is gone, there is no renewal, and the lease lives until its validity ends.
        let _ = self.orders.send(order);
        RenewalHandle { id, kept, watched, renewal: self.clone() }
    }

    /// Ends every kept lease, and accepts no new one. Returns when the releases have been handed to the nodes, and whether there
    /// were any.
    pub(crate) async fn close(&self) -> bool {
        let (any, closed) = oneshot::channel();
        let _ = self.orders.send(Order::Close { any });
        closed.await.unwrap_or(false)
    }
}

impl RenewalHandle {
    /// The term of the lease.
    pub(crate) fn watched(&self) -> &Arc<Watched> {
        &self.watched
    }

    /// The current round, with what has been answered so far.
    pub(crate) fn round(&self) -> Option<Round> {
        self.kept.lock().as_ref().map(Driver::round)
    }

    /// The owner under the keys.
    pub(crate) fn owner(&self) -> Option<Owner> {
        self.kept.lock().as_ref().map(|driver| driver.lease().owner())
    }

    /// Extends now, by this much. `None` if there is no longer a renewal, or if it does not answer: `reply_timeout` is that
    /// of one round.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future changes nothing: the extension goes on, and the lease is kept.
    pub(crate) async fn extend(&self, ttl: Ttl, reply_timeout: Duration, clock: &Clock) -> Option<Event> {
        let (told, event) = oneshot::channel();
        self.renewal.orders.send(Order::Extend { id: self.id, ttl, told }).ok()?;
        // If too many extensions are under way, one of them has to end first.
        let longest = reply_timeout.saturating_mul(2).saturating_add(LINGER);
        tokio::select! {
            biased;
            event = event => event.ok(),
            () = clock.pause(longest) => None,
        }
    }

    /// Hands the releases to the nodes before it returns. An extension may still follow them, which revives nothing.
    pub(crate) fn release_now(self) {
        drop(self.kept.lock().take());
    }

    /// Takes the lease back from the renewal, which sends nothing more for it. `None` if that was done before.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future releases the lock, as dropping the hold does.
    pub(crate) async fn take_back(self, clock: &Clock) -> Option<(Driver, Option<Counted>)> {
        // From here on the holder may not act, whatever the renewal hears later.
        self.watched.over(Lost::Released);
        let (given, back) = oneshot::channel();
        let order = Order::GiveBack { id: self.id, given };
        // Without a renewal no other task uses the lease.
        if self.renewal.orders.send(order).is_ok() {
            tokio::select! {
                biased;
                _ = back => {}
                // The client's runtime stands still. If it goes on, the renewal finds that the lease is gone.
                () = clock.pause(LINGER) => {}
            }
        }
        let driver = self.kept.lock().take()?;
        Some((driver, self.kept.take_count()))
    }
}

impl Drop for RenewalHandle {
    fn drop(&mut self) {
        // Set at once, because the release comes later, and the holder may not act until then.
        self.watched.over(Lost::Released);
        // The runtime may end before the renewal runs again. With no extension under way, none can follow this release.
        if let Ok(mut kept) = self.kept.driver.try_lock() {
            drop(kept.take_if(|driver| driver.lease().reply_deadline().is_none()));
        }
        let _ = self.renewal.orders.send(Order::LetGo { id: self.id });
    }
}

/// The orders of a client's guards.
pub(crate) struct Orders(mpsc::UnboundedReceiver<Order>);
