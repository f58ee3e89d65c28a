//! Retries for a job's lock during an outage. A job that does not wait for a holder still waits for
//! the nodes, or its period would be skipped.

use std::time::Duration;

use crate::protocol::lock::Instant;
use crate::protocol::waiting::backoff::{Backoff, RetryReason};
use crate::protocol::waiting::strategy::Wait;

/// What is left of a job's `wait` when it acquires its lock again after `elapsed`.
pub fn remaining_wait(wait: Wait, elapsed: Duration) -> Wait {
    match wait {
        Wait::No | Wait::Unlimited => wait,
        Wait::AtMost(limit) => Wait::AtMost(limit.saturating_sub(elapsed)),
        Wait::AfterDelay { limit, for_delays } => {
            Wait::AfterDelay { limit: limit.saturating_sub(elapsed), for_delays }
        }
    }
}

/// The latest time at which a job's `wait` ends. A job that does not wait has no such limit: its
/// start on a replicated group takes time, but each of its locks is a single attempt.
pub fn end_of_wait(wait: Wait, started: Instant) -> Instant {
    match wait {
        Wait::No => Instant::FAR_FUTURE,
        Wait::AfterDelay { for_delays, .. } => wait.deadline(started.after(for_delays)),
        Wait::AtMost(_) | Wait::Unlimited => wait.deadline(started),
    }
}

/// The retries of one request.
#[derive(Clone, Debug)]
pub struct JobRetries {
    wait: Wait,
    started: Instant,
    deadline: Instant,
    backoff: Backoff,
}

impl JobRetries {
    /// Outages are retried until `wait` is over.
    pub fn new(wait: Wait, started: Instant, backoff: Backoff) -> Self {
        Self { wait, started, deadline: wait.deadline(started), backoff }
    }

    /// The pause before the next attempt; `None` to give up. No quorum is expected for as long as
    /// the outage `lasts`, which is zero if that is unknown.
    pub fn handle_outage(
        &mut self,
        lasts: Duration,
        random: u64,
        now: Instant,
    ) -> Option<Duration> {
        let end = now.after(lasts);
        if end > now {
            self.deadline = self.deadline.max(self.wait.deadline_after(self.started, end));
        }
        (end < self.deadline).then(|| self.backoff.next(RetryReason::Unavailable, random))
    }
}
