//! Automatic renewal. One [`task`] per client extends all auto-renewed leases. After data loss it
//! also checks the others; until then it does not know them. This module has what the task shares
//! with the guards: its orders, and their slots.
//!
//! [`Renewal`] decides when a lease is extended, and the lease whether that succeeded. The task
//! starts the extensions that are due at about the same time together, so that each node's pipeline
//! can batch them.
//!
//! The task sends a lease's extensions only while it holds that lease's [`Slot`]. So a guard can
//! take the driver out and release the lock at any time, without waiting for the task: no extension
//! starts after that.

pub(crate) mod task;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::driver::Driver;
use crate::clock::Clock;
use crate::protocol::lock::lease::Event;
use crate::protocol::lock::renewal::Renewal;
use crate::protocol::lock::{Instant, QuickMap, Ttl};
use crate::sync::{Mutex, MutexGuard};

/// The renewed leases that the task has yet to adopt. Most are released before that, and so never
/// wake it.
#[derive(Default)]
struct Fresh {
    leases: QuickMap<LeaseId, (Arc<Slot>, Renewal)>,
    /// When the task will adopt them without another order.
    due: Option<Instant>,
}

/// The sender of orders to a client's renewal task.
pub(crate) struct Renewer {
    orders: mpsc::UnboundedSender<Order>,
    pub(super) clock: Clock,
    next: AtomicU64,
    fresh: Arc<Mutex<Fresh>>,
    /// The guards' slots that are not renewed.
    pub(super) unrenewed: Mutex<BTreeMap<LeaseId, Weak<Slot>>>,
    /// In nanoseconds: rounds that started before this time may have preceded a loss of data.
    data_loss_seen: AtomicU64,
}

/// A request to the renewal task. Their number is bounded by the number of guards.
pub(super) enum Order {
    /// [`Fresh::due`] has moved closer.
    Reschedule,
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

impl Renewer {
    /// Creates the sender, and the receiver for [`task::run`].
    pub(crate) fn channel(clock: Clock) -> (Arc<Self>, Orders) {
        let (orders, receiver) = mpsc::unbounded_channel();
        let fresh = Arc::<Mutex<Fresh>>::default();
        let renewer = Self {
            orders,
            fresh: fresh.clone(),
            clock,
            next: AtomicU64::new(0),
            unrenewed: Mutex::default(),
            data_loss_seen: AtomicU64::new(0),
        };
        (Arc::new(renewer), Orders { receiver, fresh })
    }

    /// Has the task renew this lease. The task is woken only if it would otherwise adopt the lease
    /// too late.
    pub(super) fn renew(&self, slot: &Arc<Slot>, schedule: Renewal, due: Instant) {
        let mut fresh = self.fresh.lock();
        fresh.leases.insert(slot.id, (slot.clone(), schedule));
        if fresh.due.is_none_or(|planned| due < planned) {
            fresh.due = Some(due);
            drop(fresh);
            self.order(Order::Reschedule);
        }
    }

    /// Stops listing the slot of a guard that ends. Afterwards only the task or an order can share
    /// the slot with its guard.
    pub(super) fn forget(&self, slot: &Slot) {
        if slot.is_renewed {
            self.fresh.lock().leases.remove(&slot.id);
        } else {
            self.unrenewed.lock().remove(&slot.id);
        }
    }

    /// Checks every held lease, because a node may have lost data.
    pub(crate) fn check_all(&self, now: Instant) {
        // A round that started at the same clock reading may have come first.
        self.data_loss_seen.store(now.after(Duration::from_nanos(1)).as_nanos(), Ordering::SeqCst);
        let unrenewed = self.unrenewed.lock().values().filter_map(Weak::upgrade).collect();
        self.order(Order::CheckAll { unrenewed, seen: self.data_loss_seen() });
    }

    pub(super) fn check(&self, slot: &Arc<Slot>) {
        self.order(Order::Check { slot: slot.clone(), seen: self.data_loss_seen() });
    }

    pub(super) fn data_loss_seen(&self) -> Instant {
        Instant::from_nanos(self.data_loss_seen.load(Ordering::SeqCst))
    }

    /// Reports every auto-renewed lease as lost, and any that is added later. Returns whether there
    /// were any.
    pub(crate) async fn close(&self) -> bool {
        let (any, closed) = oneshot::channel();
        self.order(Order::Close { any });
        closed.await.unwrap_or(false)
    }

    /// Does nothing if the client's runtime has ended. Its leases then simply expire.
    pub(super) fn order(&self, order: Order) {
        let _ = self.orders.send(order);
    }
}

/// The renewal task's receiver.
pub(crate) struct Orders {
    receiver: mpsc::UnboundedReceiver<Order>,
    fresh: Arc<Mutex<Fresh>>,
}

tokio::task_local! {
    /// Set while this thread polls a renewal task.
    static IN_RENEWAL_TASK: ();
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct LeaseId(u64);

/// A held lease. The slot is empty while the guard uses the driver itself, and once it has taken it
/// for good.
pub(super) struct Slot {
    pub(super) id: LeaseId,
    pub(super) is_renewed: bool,
    /// The orders of the renewal task of the lease's epoch.
    pub(super) renewer: Arc<Renewer>,
    pub(super) driver: Mutex<Option<Box<Driver>>>,
}

impl Slot {
    pub(super) fn new(renewer: &Arc<Renewer>, driver: Box<Driver>, is_renewed: bool) -> Arc<Self> {
        let id = LeaseId(renewer.next.fetch_add(1, Ordering::Relaxed));
        Arc::new(Self {
            id,
            is_renewed,
            renewer: renewer.clone(),
            driver: Mutex::new(Some(driver)),
        })
    }

    /// Locks the slot for its guard. `None` if the renewal task may hold the mutex on this thread.
    pub(super) fn lock_for_guard(&self) -> Option<MutexGuard<'_, Option<Box<Driver>>>> {
        let is_in_task = IN_RENEWAL_TASK.try_with(|()| ()).is_ok();
        if is_in_task { self.driver.try_lock() } else { Some(self.driver.lock()) }
    }
}
