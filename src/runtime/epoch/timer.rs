//! Waiting for the next timeout of a request or a lease.

use crate::clock::Clock;
use crate::protocol::lock::Instant;

pub(crate) struct Timer {
    due: Instant,
    ends_a_round: bool,
    /// Whether to reread the clock only every few seconds while waiting. This saves work when
    /// thousands of requests are queued, which need not notice a system suspend at once.
    pub(crate) is_coarse: bool,
}

impl Timer {
    /// A timer for `due`. `ends_a_round` means that replies still missing at that time count as
    /// timeouts.
    pub(crate) fn new(due: Option<Instant>, ends_a_round: bool) -> Self {
        Self { due: due.unwrap_or(Instant::FAR_FUTURE), ends_a_round, is_coarse: false }
    }

    /// The same timer, due at `limit` at the latest.
    pub(crate) fn at_most(self, limit: Instant) -> Self {
        Self { due: self.due.min(limit), ..self }
    }

    pub(crate) async fn wait(self, clock: &Clock) {
        if self.is_coarse {
            clock.doze_until(self.due).await
        } else {
            clock.sleep_until(self.due).await
        }
        if self.ends_a_round {
            // If this process was paused, replies may be waiting in the sockets. Let the node tasks
            // read them first.
            Box::pin(clock.yield_to_io()).await;
        }
    }
}
