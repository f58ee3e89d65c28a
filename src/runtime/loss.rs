//! How long a holder may act, as its watchers see it.
//!
//! The driver of the lease keeps it, and reports every change before it hands anything to a node. So watchers learn of a
//! loss before the first byte of the release leaves (rule 8). The guard of a kept lease shares it. If the guard says that
//! the lease is over, that holds at once, whatever the renewal hears afterwards.

use std::fmt;
use std::future::Future;
use std::sync::{Arc, OnceLock, PoisonError};

use super::alarm::Alarm;
use crate::protocol::lease::{End, Lease};
use crate::protocol::time::Instant;
use crate::protocol::validity::Validity;
use crate::sync::{Mutex, MutexGuard, watch};

/// Why a holder may no longer act.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// # use std::time::Duration;
/// use redquorum::Lost;
///
/// let guard = redlock.lock("report").max_hold(Duration::from_secs(600)).await?;
/// match guard.lost().await {
///     Lost::MaxHoldReached => println!("ten minutes were not enough"),
///     lost => println!("{lost}"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Lost {
    /// The validity ended without an extension.
    Expired,
    /// Too few nodes still hold this lock's key.
    Forgotten,
    /// As [`Lost::Forgotten`], and most of the other nodes have another holder's key, or a revoked one.
    TakenOver,
    /// The lock was held for its longest time (`max_hold`).
    MaxHoldReached,
    /// The client was closed.
    Closed,
    /// The guard was released, dropped, or turned into parts for another process.
    Released,
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "the lock expired",
            Self::Forgotten => "too few nodes still hold its key",
            Self::TakenOver => "the lock was revoked or taken over",
            Self::MaxHoldReached => "the lock was held for its longest time (max_hold)",
            Self::Closed => "the client was closed",
            Self::Released => "the lock was released",
        })
    }
}

impl std::error::Error for Lost {}

/// What a watcher knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LeaseState {
    /// The holder may act until then, and this is the reason after that time.
    Until(Validity, Lost),
    Over(Lost),
}

impl LeaseState {
    /// The term of a lease; `None` before it is held.
    fn of(lease: &Lease) -> Option<Self> {
        let over = |end| match end {
            End::Released | End::NotAcquired | End::HandedOn => Lost::Released,
            End::Expired => Lost::Expired,
            End::Lost => Lost::Forgotten,
            End::TakenOver => Lost::TakenOver,
            End::MaxHoldReached => Lost::MaxHoldReached,
        };
        let held = lease.validity().map(|validity| {
            let limited = validity.until() >= lease.limit();
            Self::Until(validity, if limited { Lost::MaxHoldReached } else { Lost::Expired })
        });
        held.or_else(|| lease.end().map(|end| Self::Over(over(end))))
    }
}

/// The term of one lease, and those who watch it. There is no channel before the first of them: most leases are never
/// watched.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    term: Mutex<Option<LeaseState>>,
    watchers: OnceLock<watch::Sender<Option<LeaseState>>>,
}

impl Watched {
    /// Tells how the lease stands now.
    pub(crate) fn tell(&self, lease: &Lease) {
        if let Some(term) = LeaseState::of(lease) {
            self.set(term);
        }
    }

    /// Tells that the holder may no longer act.
    pub(crate) fn over(&self, lost: Lost) {
        self.set(LeaseState::Over(lost));
    }

    /// Ends the term, unless it now lasts beyond `deadline`. Returns why the holder may no longer act.
    ///
    /// A holder that was told of the loss must not get the lock back, so a later extension does not change this.
    fn end_at(&self, deadline: Instant, lost: Lost) -> Option<Lost> {
        let term = self.change(|current| match current {
            Some(LeaseState::Until(validity, _)) if validity.until() > deadline => current,
            _ => Some(LeaseState::Over(lost)),
        });
        match term {
            Some(LeaseState::Over(lost)) => Some(lost),
            _ => None,
        }
    }

    /// Whether the lock is over at `now`, although its guard neither released it nor handed it on. Then it stays over,
    /// whatever the nodes say later.
    pub(crate) fn has_ended(&self, now: Instant) -> bool {
        let term = self.change(|current| match current {
            Some(LeaseState::Until(validity, lost)) if !validity.holds_at(now) => {
                Some(LeaseState::Over(lost))
            }
            current => current,
        });
        matches!(term, Some(LeaseState::Over(lost)) if lost != Lost::Released)
    }

    /// Whether the holder was told that its time is over, although the lease is still valid.
    pub(crate) fn ran_out(&self) -> bool {
        matches!(*self.lock(), Some(LeaseState::Over(Lost::Expired | Lost::MaxHoldReached)))
    }

    fn set(&self, term: LeaseState) {
        self.change(|_| Some(term));
    }

    /// Changes the term, and informs the watchers. A term that is over stays over, with the first reason. Returns the
    /// resulting term.
    fn change(&self, next: impl FnOnce(Option<LeaseState>) -> Option<LeaseState>) -> Option<LeaseState> {
        let term = {
            let mut current = self.lock();
            if !matches!(*current, Some(LeaseState::Over(_))) {
                *current = next(*current);
            }
            *current
        };
        // Without the lock, because a watcher may use the guard as soon as it is woken. Each caller makes sure that the watchers
        // know the latest term, also if another thread has just changed it.
        if let Some(watchers) = self.watchers.get() {
            watchers.send_if_modified(|seen| {
                let latest = *self.lock();
                std::mem::replace(seen, latest) != latest
            });
        }
        term
    }

    /// Until when the holder may act, as far as is known now; `None` once it is over.
    pub(crate) fn validity(&self) -> Option<Validity> {
        match *self.lock() {
            Some(LeaseState::Until(validity, _)) => Some(validity),
            _ => None,
        }
    }

    /// Why the holder may not act at `now`; `None` if it may.
    pub(crate) fn lost_by(&self, now: Instant) -> Option<Lost> {
        match *self.lock() {
            Some(LeaseState::Until(validity, _)) if validity.holds_at(now) => None,
            Some(LeaseState::Until(_, lost) | LeaseState::Over(lost)) => Some(lost),
            None => Some(Lost::Released),
        }
    }

    /// Resolves when the holder may no longer act. From then on it may not, whatever the nodes say later.
    pub(crate) fn lost(
        self: &Arc<Self>,
        alarm: Arc<Alarm>,
    ) -> impl Future<Output = Lost> + Send + Sync + use<> + 'static {
        // The future keeps nothing of the guard alive.
        let watched = Arc::downgrade(self);
        let watchers = {
            let current = self.lock();
            self.watchers.get_or_init(|| watch::Sender::new(*current))
        };
        let mut term = watchers.subscribe();
        async move {
            loop {
                let (deadline, lost) = match *term.borrow_and_update() {
                    None => return Lost::Released,
                    Some(LeaseState::Over(lost)) => return lost,
                    Some(LeaseState::Until(validity, lost)) => (validity.until(), lost),
                };
                tokio::select! {
                    biased;
                    changed = term.changed() => if changed.is_err() {
                        return Lost::Released;
                    },
                    () = alarm.wait(deadline) => {
                        let Some(watched) = watched.upgrade() else { return Lost::Released };
                        if let Some(lost) = watched.end_at(deadline, lost) {
                            return lost;
                        }
                    }
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<LeaseState>> {
        // A term is replaced as a whole, so a panic elsewhere does not spoil it.
        self.term.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
