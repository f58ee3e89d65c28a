//! A lease's validity as its guard and the futures of `lost()` see it.
//!
//! The driver publishes each change before it hands anything to a node, so watchers learn of a loss before the release
//! is sent (rule 8). The guard of an auto-renewed lease can also end it. A reported end is final, whatever the renewal
//! hears afterwards.

use std::fmt;
use std::future::Future;
use std::sync::{Arc, OnceLock, PoisonError};

use super::alarm::Alarm;
use crate::protocol::lease::{End, Lease};
use crate::protocol::time::Instant;
use crate::protocol::validity::Validity;
use crate::sync::{Mutex, MutexGuard, watch};

/// Why a lock is no longer held. Whatever the reason, the holder must stop working.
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
    /// Too few nodes still have this lock's key, for example after a flush, a restart or an eviction.
    Forgotten,
    /// The lock was revoked, or the nodes lost it and another client has taken it.
    TakenOver,
    /// The lock reached its `max_hold` limit.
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

/// The published state of a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LeaseState {
    /// Valid until the deadline, and then lost for this reason.
    Until(Validity, Lost),
    Over(Lost),
}

impl LeaseState {
    /// `None` before the lease is held.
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

/// The published state of one lease. The channel is created for the first watcher, since most leases have none.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    state: Mutex<Option<LeaseState>>,
    watchers: OnceLock<watch::Sender<Option<LeaseState>>>,
}

impl Watched {
    /// Publishes the lease's current state.
    pub(crate) fn tell(&self, lease: &Lease) {
        if let Some(state) = LeaseState::of(lease) {
            self.set(state);
        }
    }

    /// Ends the validity now, for this reason.
    pub(crate) fn over(&self, lost: Lost) {
        self.set(LeaseState::Over(lost));
    }

    /// Ends the validity, unless it has been extended beyond `deadline`. Returns the reason if it is over.
    ///
    /// The holder is about to be told of the loss, so a later extension must not revive the lock.
    fn end_at(&self, deadline: Instant, lost: Lost) -> Option<Lost> {
        let state = self.change(|current| match current {
            Some(LeaseState::Until(validity, _)) if validity.until() > deadline => current,
            _ => Some(LeaseState::Over(lost)),
        });
        match state {
            Some(LeaseState::Over(lost)) => Some(lost),
            _ => None,
        }
    }

    /// Whether the lock has been lost by `now`, as opposed to released or transferred. An expiry seen here becomes
    /// final.
    pub(crate) fn has_ended(&self, now: Instant) -> bool {
        let state = self.change(|current| match current {
            Some(LeaseState::Until(validity, lost)) if !validity.holds_at(now) => {
                Some(LeaseState::Over(lost))
            }
            current => current,
        });
        matches!(state, Some(LeaseState::Over(lost)) if lost != Lost::Released)
    }

    /// Whether the holder has been told that the lock expired or reached `max_hold`. The lease may still consider
    /// itself valid.
    pub(crate) fn ran_out(&self) -> bool {
        matches!(*self.lock(), Some(LeaseState::Over(Lost::Expired | Lost::MaxHoldReached)))
    }

    fn set(&self, state: LeaseState) {
        self.change(|_| Some(state));
    }

    /// Updates the state, notifies the watchers, and returns the result. Once the state is `Over`, it and its reason
    /// never change.
    fn change(&self, next: impl FnOnce(Option<LeaseState>) -> Option<LeaseState>) -> Option<LeaseState> {
        let state = {
            let mut current = self.lock();
            if !matches!(*current, Some(LeaseState::Over(_))) {
                *current = next(*current);
            }
            *current
        };
        // Notify without holding the mutex, because a woken watcher may use the guard immediately. Send the latest
        // state rather than this call's, in case another thread has changed it since.
        if let Some(watchers) = self.watchers.get() {
            watchers.send_if_modified(|seen| {
                let latest = *self.lock();
                std::mem::replace(seen, latest) != latest
            });
        }
        state
    }

    /// The current validity; `None` once the lease is over.
    pub(crate) fn validity(&self) -> Option<Validity> {
        match *self.lock() {
            Some(LeaseState::Until(validity, _)) => Some(validity),
            _ => None,
        }
    }

    /// Why the lock is lost at `now`, or `None` if it is valid.
    pub(crate) fn lost_by(&self, now: Instant) -> Option<Lost> {
        match *self.lock() {
            Some(LeaseState::Until(validity, _)) if validity.holds_at(now) => None,
            Some(LeaseState::Until(_, lost) | LeaseState::Over(lost)) => Some(lost),
            None => Some(Lost::Released),
        }
    }

    /// Resolves when the holder must stop working, and makes that loss final.
    pub(crate) fn lost(
        self: &Arc<Self>,
        alarm: Arc<Alarm>,
    ) -> impl Future<Output = Lost> + Send + Sync + use<> + 'static {
        // A weak reference, so that the future does not keep the guard's state alive.
        let watched = Arc::downgrade(self);
        let watchers = {
            let current = self.lock();
            self.watchers.get_or_init(|| watch::Sender::new(*current))
        };
        let mut state = watchers.subscribe();
        async move {
            loop {
                let (deadline, lost) = match *state.borrow_and_update() {
                    None => return Lost::Released,
                    Some(LeaseState::Over(lost)) => return lost,
                    Some(LeaseState::Until(validity, lost)) => (validity.until(), lost),
                };
                tokio::select! {
                    biased;
                    changed = state.changed() => if changed.is_err() {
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
        // The state is replaced as a whole, so poisoning can be ignored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
