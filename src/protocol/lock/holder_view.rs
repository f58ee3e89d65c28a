//! The validity or loss of a lock as reported to its holder (rule 8).
//!
//! The holder is told of an expiry slightly before the lease's deadline, and stops its work. An
//! extension may still succeed after that, but the reported loss is final, whatever the lease does
//! later.

use std::fmt;

use crate::protocol::lock::lease::{End, Event, Lease, NotExtended};
use crate::protocol::lock::{Instant, Validity};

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
    /// Too few nodes still have this lock's key, for example after a flush, a restart or an
    /// eviction.
    Forgotten,
    /// The lock was revoked, or the nodes lost it and another client has taken it or is asking for
    /// it.
    TakenOver,
    /// The lock reached its `max_hold` limit.
    MaxHoldReached,
    /// A step of [`lead`](crate::LockRequest::lead) has outlasted its limit.
    StepLimitReached,
    /// The client was closed.
    Closed,
    /// The guard was released, dropped, or turned into parts for another process.
    Released,
}

impl Lost {
    pub(crate) fn of(end: End) -> Self {
        match end {
            End::Released | End::NotAcquired | End::Transferred => Self::Released,
            End::Expired => Self::Expired,
            End::Lost => Self::Forgotten,
            End::TakenOver => Self::TakenOver,
            End::MaxHoldReached => Self::MaxHoldReached,
        }
    }
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "the lock expired",
            Self::Forgotten => "too few nodes still hold its key",
            Self::TakenOver => "the lock was revoked or taken over",
            Self::MaxHoldReached => "the lock was held for its longest time (max_hold)",
            Self::StepLimitReached => "a step of the leader outlasted its time limit",
            Self::Closed => "the client was closed",
            Self::Released => "the lock was released",
        })
    }
}

impl std::error::Error for Lost {}

/// The holder's view of one lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum HolderView {
    /// The lease is still being acquired.
    #[default]
    NotHeld,
    /// The lock is valid until this deadline. Unless extended, it is then lost for the given
    /// reason.
    Until(Validity, Lost),
    /// The lock is lost for this reason. This state is final.
    Over(Lost),
}

impl HolderView {
    /// Updates the view from the lease's state. Call it after each change of the lease, before its
    /// commands are sent.
    pub fn follow(&mut self, lease: &Lease) {
        match (lease.validity(), lease.end()) {
            _ if matches!(self, Self::Over(_)) => {}
            (Some(validity), _) => {
                let is_last = lease.ends_at_max_hold();
                *self = Self::Until(
                    validity,
                    if is_last { Lost::MaxHoldReached } else { Lost::Expired },
                );
            }
            (None, Some(end)) => self.end(Lost::of(end)),
            (None, None) => {}
        }
    }

    /// Records a loss for this reason, unless one is recorded already.
    pub fn end(&mut self, lost: Lost) {
        if !matches!(self, Self::Over(_)) {
            *self = Self::Over(lost);
        }
    }

    /// Records a loss if the validity ends by `deadline`, which may be slightly in the future.
    /// Returns the loss to report, if any.
    pub fn expire_by(&mut self, deadline: Instant) -> Option<Lost> {
        if let Self::Until(validity, lost) = *self
            && validity.until() <= deadline
        {
            *self = Self::Over(lost);
        }
        if let Self::Over(lost) = *self { Some(lost) } else { None }
    }

    /// The validity, unless the lock is lost.
    pub fn validity(self) -> Option<Validity> {
        if let Self::Until(validity, _) = self { Some(validity) } else { None }
    }

    /// Why the lock is lost at `now`; `None` if it is valid.
    pub fn lost_by(self, now: Instant) -> Option<Lost> {
        match self {
            Self::Until(validity, _) if validity.holds_at(now) => None,
            Self::Until(_, lost) | Self::Over(lost) => Some(lost),
            Self::NotHeld => Some(Lost::Released),
        }
    }

    /// Whether the lease is still valid, for example through a late extension, although its holder
    /// was told that the lock had expired or reached a time limit. The lease must then be
    /// [forfeited](Lease::forfeit), or the lock would be renewed while nobody works under it.
    pub fn is_outlived_by(self, lease: &Lease, now: Instant) -> bool {
        self.has_run_out() && lease.validity().is_some_and(|validity| validity.holds_at(now))
    }

    /// Converts the lease's `event` into the result of the holder's `extend` call. `event` is
    /// `None` if the extension ended without one.
    pub fn extension_result(self, event: Option<Event>, now: Instant) -> Result<(), NotExtended> {
        match event {
            Some(Event::NotExtended(NotExtended::Lost)) => Err(NotExtended::Lost),
            _ if self.has_run_out() => Err(NotExtended::Expired),
            Some(Event::Extended(_)) => Ok(()),
            Some(Event::NotExtended(why)) => Err(why),
            None if self.lost_by(now).is_none() => Err(NotExtended::Unconfirmed),
            // The lease has been released meanwhile.
            _ => Err(NotExtended::Expired),
        }
    }

    fn has_run_out(self) -> bool {
        matches!(self, Self::Over(Lost::Expired | Lost::MaxHoldReached | Lost::StepLimitReached))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::{answer, at, held_lease, ms, ttl};
    use crate::protocol::lock::message::Reply;

    /// A lease that one node granted at time zero for a second, and its holder's view.
    fn held(max_hold: Option<std::time::Duration>) -> (Lease, HolderView) {
        let lease = held_lease(1_000, max_hold);
        let mut view = HolderView::default();
        view.follow(&lease);
        (lease, view)
    }

    #[test]
    fn the_view_reports_why_the_validity_ended() {
        for (max_hold, lost) in [(None, Lost::Expired), (Some(ms(500)), Lost::MaxHoldReached)] {
            let (lease, mut view) = held(max_hold);
            assert_eq!(view.validity(), lease.validity());
            let until = lease.validity().unwrap().until();
            let before = until.before(ms(1));
            assert_eq!([view.lost_by(before), view.lost_by(until)], [None, Some(lost)]);
            assert_eq!([view.expire_by(before), view.expire_by(until)], [None, Some(lost)]);
        }
    }

    /// Rule 8.
    #[test]
    fn a_reported_expiry_is_final_although_an_extension_succeeds() {
        let (mut lease, mut view) = held(None);
        lease.extend(ttl(1_000), at(900));
        assert!(!view.is_outlived_by(&lease, at(900)));
        assert_eq!(view.expire_by(at(1_000)), Some(Lost::Expired));

        answer(&mut lease, Reply::Granted, at(950));
        view.follow(&lease);
        view.end(Lost::Closed);

        assert_eq!(view, HolderView::Over(Lost::Expired));
        assert!(view.is_outlived_by(&lease, at(1_500)));
        assert!(!view.is_outlived_by(&lease, at(2_000)));
    }

    #[test]
    fn an_extension_succeeds_only_if_the_holder_was_not_told_of_an_expiry() {
        let (lease, valid) = held(None);
        let expired = HolderView::Over(Lost::Expired);
        let mut closed = valid;
        closed.end(Lost::Closed);
        let extended = lease.validity().map(Event::Extended);
        let failed = |why| Some(Event::NotExtended(why));
        for (view, event, expected) in [
            (valid, extended, Ok(())),
            (valid, failed(NotExtended::Unconfirmed), Err(NotExtended::Unconfirmed)),
            (valid, None, Err(NotExtended::Unconfirmed)),
            (closed, None, Err(NotExtended::Expired)),
            (expired, extended, Err(NotExtended::Expired)),
            (expired, failed(NotExtended::Lost), Err(NotExtended::Lost)),
        ] {
            assert_eq!(view.extension_result(event, at(1)), expected, "{view:?} after {event:?}");
        }
    }
}
