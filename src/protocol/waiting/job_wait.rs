//! The wait of a job, which covers every lock that the job acquires.

use std::time::Duration;

use crate::protocol::lock::Instant;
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
