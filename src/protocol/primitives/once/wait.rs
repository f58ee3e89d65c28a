//! The wait of a job, which covers every lock that the job acquires.
//!
//! A host that leaves while another runs its period cannot take over if that run fails. So the
//! default wait begins again whenever the job finds such a run. Behind a run of another period it
//! does not, or a timer's ticks would pile up behind a run that hangs. For the same reason
//! each host keeps only one standby for a period.

use std::time::Duration;

use crate::protocol::lock::Instant;
use crate::protocol::lock::wait::Wait;

/// How long a job still waits for its lock.
#[derive(Clone, Copy, Debug)]
pub struct JobWait {
    wait: Wait,
    began: Instant,
    /// The latest time at which the wait may begin again.
    last_restart: Instant,
}

impl JobWait {
    /// A wait that the caller has chosen. It never begins again.
    pub fn fixed(wait: Wait, now: Instant) -> Self {
        Self { wait, began: now, last_restart: now }
    }

    /// A wait that may begin again, as long as it then ends by `end`.
    pub fn standing_by(wait: Wait, now: Instant, end: Instant) -> Self {
        let length = wait.deadline(now).since(now);
        Self { wait, began: now, last_restart: end.before(length) }
    }

    /// Whether [`JobWait::restart`] can still lengthen the wait.
    pub fn may_restart(&self) -> bool {
        self.began < self.last_restart
    }

    /// Counts the wait from `from`. Returns whether that leaves some of it at `now`.
    pub fn restart(&mut self, from: Instant, now: Instant) -> bool {
        let from = from.min(self.last_restart);
        let has_time = from > self.began && self.wait.deadline(from) > now;
        if has_time {
            self.began = from;
        }
        has_time
    }

    /// What is left of the wait at `now`.
    pub fn remaining(&self, now: Instant) -> Wait {
        let left = |limit: Duration| limit.saturating_sub(now.since(self.began));
        match self.wait {
            Wait::No | Wait::Unlimited => self.wait,
            Wait::AtMost(limit) => Wait::AtMost(left(limit)),
            Wait::AfterDelay { limit, for_delays } => {
                Wait::AfterDelay { limit: left(limit), for_delays }
            }
        }
    }

    /// The latest time at which the wait ends. A job that does not wait has no such limit: its
    /// start on a replicated group takes time, but each of its locks is a single attempt.
    pub fn end(&self) -> Instant {
        match self.wait {
            Wait::No => Instant::FAR_FUTURE,
            Wait::AfterDelay { for_delays, .. } => self.wait.deadline(self.began.after(for_delays)),
            Wait::AtMost(_) | Wait::Unlimited => self.wait.deadline(self.began),
        }
    }
}
