//! Notices that one holder has kept a lock for the whole of a long wait, as in a deadlock. Callers
//! that only take turns can wait as long, but see the holder change.

use std::time::Duration;

use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{HolderValue, Owner};

const LONG_WAIT: Duration = Duration::from_secs(10);

/// The first holder that a waiter has seen.
#[derive(Clone, Copy)]
pub(super) enum FirstHolder {
    Unseen,
    Holding {
        owner: Owner,
        since: Instant,
    },
    /// It has gone, or has been reported.
    Done,
}

impl FirstHolder {
    /// Takes the present holder. Returns true once, if it has been the same for [`LONG_WAIT`].
    pub(super) fn has_lasted(&mut self, holder: &HolderValue, now: Instant) -> bool {
        let HolderValue::Owner(present) = *holder else { return false };
        match *self {
            Self::Unseen => *self = Self::Holding { owner: present, since: now },
            Self::Holding { owner, .. } if owner != present => *self = Self::Done,
            Self::Holding { since, .. } if now.since(since) >= LONG_WAIT => {
                *self = Self::Done;
                return true;
            }
            Self::Holding { .. } | Self::Done => {}
        }
        false
    }
}
