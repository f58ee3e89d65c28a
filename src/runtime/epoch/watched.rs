//! A lease's [`HolderView`], shared between its driver, its guard and the futures that watch it.
//!
//! The driver publishes every change before it hands anything to a node. So watchers learn of a loss before the first
//! byte of the release is sent (rule 8).

use std::future::Future;
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;

use crate::clock::Clock;
use crate::protocol::lock::holder_view::HolderView;
pub use crate::protocol::lock::holder_view::Lost;
use crate::protocol::lock::lease::Lease;
use crate::protocol::lock::{Instant, Validity};
use crate::sync::{Mutex, MutexGuard, watch};

/// How long before the deadline the holder is woken. Waking a thousand tasks on a busy machine takes milliseconds: with
/// a lead time of 2 ms, 1 % of them woke too late.
pub(crate) const LOSS_LEAD_TIME: Duration = Duration::from_millis(4);

/// The holder's view of one lease. The channel is created for the first watcher, since most leases have none.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    view: Mutex<HolderView>,
    watchers: OnceLock<watch::Sender<HolderView>>,
}

impl Watched {
    pub(crate) fn view(&self) -> HolderView {
        *self.lock()
    }

    /// Publishes the lease's current state.
    pub(crate) fn tell(&self, lease: &Lease) {
        if lease.validity().is_some() || lease.end().is_some() {
            self.change(|view| view.follow(lease));
        }
    }

    /// Ends the validity now, for this reason.
    pub(crate) fn over(&self, lost: Lost) {
        self.change(|view| view.end(lost));
    }

    /// Whether the lock has been lost by `now`, as opposed to released or transferred. If the validity has run out,
    /// this call makes the loss final, so that a late extension cannot undo it.
    pub(crate) fn has_ended(&self, now: Instant) -> bool {
        self.change(|view| view.expire_by(now)).is_some_and(|lost| lost != Lost::Released)
    }

    fn change<T>(&self, change: impl FnOnce(&mut HolderView) -> T) -> T {
        let result = change(&mut self.lock());
        // Notify without holding the mutex, because a woken watcher may use the guard immediately. Send the latest
        // state rather than this call's, in case another thread has changed it since.
        if let Some(watchers) = self.watchers.get() {
            watchers.send_if_modified(|seen| {
                let latest = self.view();
                std::mem::replace(seen, latest) != latest
            });
        }
        result
    }

    /// The current validity; `None` once the lease is over.
    pub(crate) fn validity(&self) -> Option<Validity> {
        self.view().validity()
    }

    /// Why the lock is lost at `now`, or `None` if it is valid.
    pub(crate) fn lost_by(&self, now: Instant) -> Option<Lost> {
        self.view().lost_by(now)
    }

    /// Resolves when the holder must stop working, and makes that loss final.
    pub(crate) fn lost(
        self: &Arc<Self>,
        clock: Clock,
    ) -> impl Future<Output = Lost> + Send + Sync + use<> + 'static {
        // A weak reference, so that the future does not keep the guard's state alive.
        let watched = Arc::downgrade(self);
        let watchers = {
            let current = self.lock();
            self.watchers.get_or_init(|| watch::Sender::new(*current))
        };
        let mut view = watchers.subscribe();
        async move {
            loop {
                let deadline = match *view.borrow_and_update() {
                    HolderView::NotHeld => return Lost::Released,
                    HolderView::Over(lost) => return lost,
                    HolderView::Until(validity, _) => validity.until(),
                };
                tokio::select! {
                    biased;
                    changed = view.changed() => if changed.is_err() {
                        return Lost::Released;
                    },
                    () = clock.wake_at(deadline.before(LOSS_LEAD_TIME)) => {
                        let Some(watched) = watched.upgrade() else { return Lost::Released };
                        if let Some(lost) = watched.change(|view| view.expire_by(deadline)) {
                            return lost;
                        }
                    }
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, HolderView> {
        // The view is replaced as a whole, so poisoning can be ignored.
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
