//! Retries for requests that must give up only if another client really holds the lock, not after a split vote.
//!
//! The hosts of a scheduled job start at the same moment, and often do not wait for the lock. If they split the votes
//! and all gave up, nobody would run the job.

use std::time::Duration;

use super::holder::Occupancy;
use crate::protocol::backoff::{Backoff, RetryReason};
use crate::protocol::time::Instant;
use crate::protocol::wait_strategy::Wait;

/// How many split votes are retried even after the request's deadline has passed.
const SPLIT_RETRIES: u32 = 8;

/// Why an acquire failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Cause {
    /// Other clients held the key on some nodes. The value is the result of inspecting the key afterwards.
    Contention(Occupancy),
    /// No quorum is expected for this long; zero if the duration is unknown.
    Outage(Duration),
}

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

/// The latest time at which a job's `wait` ends. A job that does not wait has no such limit: its start on a replicated
/// group takes time, but each of its locks is a single attempt.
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
    splits: u32,
}

impl JobRetries {
    /// Outages and split votes are retried until `wait` is over.
    pub fn new(wait: Wait, started: Instant, backoff: Backoff) -> Self {
        Self { wait, started, deadline: wait.deadline(started), backoff, splits: 0 }
    }

    /// The pause before the next attempt; `None` to give up.
    pub fn handle_failure(&mut self, cause: &Cause, random: u64, now: Instant) -> Option<Duration> {
        let retries = match cause {
            Cause::Contention(Occupancy::Held(_)) => false,
            Cause::Contention(Occupancy::Vacant | Occupancy::Unknown) => {
                self.splits = self.splits.saturating_add(1);
                self.splits <= SPLIT_RETRIES || now < self.deadline
            }
            Cause::Outage(lasts) => {
                let end = now.after(*lasts);
                if end > now {
                    self.deadline = self.deadline.max(self.wait.deadline_after(self.started, end));
                }
                end < self.deadline
            }
        };
        retries.then(|| self.backoff.next(RetryReason::Unavailable, random))
    }
}
