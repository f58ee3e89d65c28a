//! A lease's [`HolderView`], shared between its driver, its guard and the futures that watch it.
//!
//! The driver publishes every change before it hands anything to a node. So watchers learn of a
//! loss before the first byte of the release is sent (rule 8).

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::clock::{Clock, Process};
use crate::protocol::lock::Instant;
use crate::protocol::lock::holder_view::HolderView;
pub use crate::protocol::lock::holder_view::Lost;
use crate::protocol::lock::lease::Lease;
use crate::sync::{Mutex, Notify};

/// How long before the deadline the holder is woken. Waking a thousand tasks on a busy machine
/// takes milliseconds: with a lead time of 2 ms, 1 % of them woke too late.
pub(crate) const LOSS_LEAD_TIME: Duration = Duration::from_millis(4);

/// The holder's view of one lease.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    view: Mutex<HolderView>,
    /// The last deadline that the view has shown, in nanoseconds.
    last_deadline: AtomicU64,
    /// Whether the holder's work was cut off, so that the lock must not be released.
    is_cut_off: AtomicBool,
    changed: Notify,
}

impl Watched {
    pub(crate) fn view(&self) -> HolderView {
        *self.view.lock()
    }

    /// Publishes the lease's current state.
    pub(crate) fn publish(&self, lease: &Lease) {
        if lease.validity().is_some() || lease.end().is_some() {
            self.change(|view| view.follow(lease));
        }
    }

    /// Ends the validity now, for this reason.
    pub(crate) fn end(&self, lost: Lost) {
        self.change(|view| view.end(lost));
    }

    /// Makes the loss final if the validity has run out by `now`, so that a late extension cannot
    /// undo it. Returns whether the lock is lost, as opposed to valid, released or transferred.
    pub(crate) fn expire_by(&self, now: Instant) -> bool {
        self.change(|view| view.expire_by(now)).is_some_and(|lost| lost != Lost::Released)
    }

    /// The view to report to the holder at `now`. An expiry in it is final, even if the driver has
    /// confirmed an extension in time, and stalls before it publishes that.
    pub(crate) fn report(&self, now: Instant) -> HolderView {
        let view = self.view();
        if view.lost_by(now).is_none() {
            return view;
        }
        self.change(|view| {
            view.expire_by(now);
            *view
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut HolderView) -> T) -> T {
        let mut view = self.view.lock();
        let before = *view;
        let result = change(&mut view);
        let has_changed = *view != before;
        if let Some(validity) = view.validity() {
            self.last_deadline.store(validity.until().as_nanos(), Ordering::Relaxed);
        }
        // Notify without holding the mutex, because a woken watcher may use the guard immediately.
        drop(view);
        if has_changed {
            self.changed.notify_waiters();
        }
        result
    }

    /// Until when nobody else can get the lock, even if it has been reported as lost (rule 8). It
    /// no longer moves once that loss is final.
    pub(crate) fn last_deadline(&self) -> Instant {
        Instant::from_nanos(self.last_deadline.load(Ordering::Relaxed))
    }

    /// Makes the guard's drop end the renewal, and release nothing.
    pub(crate) fn note_cut_off(&self) {
        self.is_cut_off.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::SeqCst)
    }

    /// Why the lock is lost at `now`, or `None` if it is valid.
    pub(crate) fn lost_by(&self, now: Instant) -> Option<Lost> {
        self.view().lost_by(now)
    }

    /// Resolves once the view is no longer `seen`.
    pub(crate) async fn changed_from(&self, seen: HolderView) {
        // Before reading the view, so that no change is missed.
        let changed = self.changed.notified();
        if self.view() == seen {
            changed.await;
        }
    }

    /// Resolves when the holder must stop working, and makes that loss final.
    pub(crate) fn lost(
        self: &Arc<Self>,
        clock: Clock,
        mut process: Process,
    ) -> impl Future<Output = Lost> + Send + Sync + use<> + 'static {
        let watched = self.clone();
        async move {
            loop {
                // Before reading the view, so that no change is missed.
                let changed = watched.changed.notified();
                let deadline = match watched.view() {
                    HolderView::NotHeld => return Lost::Released,
                    HolderView::Over(lost) => return lost,
                    HolderView::Until(validity, _) => validity.until(),
                };

                tokio::select! {
                    biased;
                    () = changed => {}
                    () = clock.wake_at(deadline.before(LOSS_LEAD_TIME), process) => {
                        if let Some(lost) = watched.change(|view| view.expire_by(deadline)) {
                            return lost;
                        }
                    }
                }
                process = Process::MayHaveForked;
            }
        }
    }
}
