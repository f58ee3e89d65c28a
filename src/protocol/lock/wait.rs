//! The limit of a request's wait.

use std::time::Duration;

use super::Instant;

/// How long a request may wait for the lock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Wait {
    /// A single attempt, which never waits for a holder.
    No,
    /// Wait at most this long.
    AtMost(Duration),
    /// Wait at most `limit`, not counting restart delays: after one, `limit` starts again.
    /// `for_delays` caps the total time added that way, so that nodes that keep restarting
    /// eventually cause an error.
    AfterDelay {
        limit: Duration,
        for_delays: Duration,
    },
    Unlimited,
}

impl Wait {
    /// Whether the request never waits for a holder.
    pub fn is_one_attempt(self) -> bool {
        matches!(self, Self::No | Self::AtMost(Duration::ZERO))
    }

    /// When a wait that began at `started` ends.
    pub fn deadline(self, started: Instant) -> Instant {
        match self {
            Self::No => started,
            Self::AtMost(limit) | Self::AfterDelay { limit, .. } => started.after(limit),
            Self::Unlimited => Instant::FAR_FUTURE,
        }
    }

    /// When a wait that began at `started` ends, given that a restart delay is known to end at
    /// `delay_end`.
    pub fn deadline_after(self, started: Instant, delay_end: Instant) -> Instant {
        match self {
            Self::AfterDelay { for_delays, .. } if delay_end != Instant::FAR_FUTURE => {
                self.deadline(delay_end.clamp(started, started.after(for_delays)))
            }
            _ => self.deadline(started),
        }
    }
}
