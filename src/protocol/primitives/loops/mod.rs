//! The decisions of the loops that run until their client closes. They choose only when to work and
//! when to ask again: the locks keep the instances apart.

pub mod leader;
pub mod timer;

use std::time::Duration;

use crate::protocol::lock::Instant;

/// The pause after a failure, in which a standby takes over.
pub const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// The shortest time between a loop's warnings that it gets no lock.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps a loop from warning of one outage at each retry.
#[derive(Clone, Copy, Debug, Default)]
pub struct WarningPace {
    next: Instant,
}

impl WarningPace {
    /// Whether to warn of a failure at `now`.
    pub fn should_warn(&mut self, now: Instant) -> bool {
        let is_due = now >= self.next;
        if is_due {
            self.next = now.after(WARNING_INTERVAL);
        }
        is_due
    }
}
