//! When a leader may start its next step, and when a step has outlasted its limit.

use std::time::Duration;

use crate::protocol::lock::{Drift, Instant, Ttl, Validity};

/// So many steps take at least [`MIN_BURST_DURATION`]. A step that never waits then leaves time for
/// other tasks, and lets a test's paused clock advance.
const STEPS_PER_BURST: u32 = 100;
const MIN_BURST_DURATION: Duration = Duration::from_millis(10);

/// What a leader does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// Run a step, and then call [`Steps::handle_step_end`].
    Step,
    /// Wait for a renewal, or the loss. To resign instead would end a term that outlasts a
    /// failover, and nobody could lead during the restart delay.
    AwaitRenewal,
    /// Wait this long.
    Pause(Duration),
}

/// The steps of one term.
#[derive(Clone, Copy, Debug)]
pub struct Steps {
    limit: Duration,
    /// A step starts only with so much validity left, so that no foreseeable loss cuts it off.
    min_validity: Duration,
    /// From when the limit counts.
    counts_from: Instant,
    burst_began: Instant,
    steps_in_burst: u32,
}

impl Steps {
    pub fn new(limit: Duration, ttl: Ttl, drift: Drift, now: Instant) -> Self {
        // A healthy lock has about two thirds of its TTL left at any time.
        let wanted = if limit < ttl.duration() / 3 * 2 { limit } else { ttl.duration() / 2 };
        // With a large drift allowance, no renewal could give that much.
        let attainable = ttl.duration().saturating_sub(drift.allowance(ttl)) / 4 * 3;
        Self {
            limit,
            min_validity: wanted.min(attainable),
            counts_from: now,
            burst_began: now,
            steps_in_burst: 0,
        }
    }

    /// The next action of a leader whose lock is valid.
    ///
    /// The limit begins again with each action. So a wait is no part of a step, and a leader whose
    /// thread gets stuck during it is still replaced. A wait for a renewal cannot reach the limit,
    /// since less validity than that is left.
    pub fn next(&mut self, validity: Validity, now: Instant) -> Next {
        if self.steps_in_burst == STEPS_PER_BURST {
            let burst_end = self.burst_began.min(now).after(MIN_BURST_DURATION).max(now);
            self.burst_began = burst_end;
            self.steps_in_burst = 0;
            if burst_end > now {
                self.counts_from = burst_end;
                return Next::Pause(burst_end.since(now));
            }
        }

        self.counts_from = now;
        if validity.remaining(now) < self.min_validity {
            return Next::AwaitRenewal;
        }
        self.steps_in_burst += 1;
        Next::Step
    }

    /// The limit begins again, for a thread that gets stuck before the next step, and for inner
    /// work that outlasts the last one.
    pub fn handle_step_end(&mut self, now: Instant) {
        self.counts_from = now;
    }

    /// When the lock must count as lost. It never moves closer.
    pub fn limit_end(&self) -> Instant {
        self.counts_from.after(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::from_nanos(0);

    fn secs(seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds)
    }

    /// The steps of a lock with a TTL of 12 s, and its first validity.
    fn term(limit: Duration, drift: Drift) -> (Steps, Validity) {
        let ttl = Ttl::unchecked(secs(12.0));
        (Steps::new(limit, ttl, drift, START), Validity::new(START, ttl, drift))
    }

    #[test]
    fn a_step_needs_its_limit_or_else_half_of_the_ttl() {
        for (limit, needed) in [(1.0, 1.0), (7.9, 7.9), (8.0, 6.0), (1e9, 6.0)] {
            let (mut steps, validity) = term(secs(limit), Drift::default());
            let last_start = validity.until().before(secs(needed));

            assert_eq!(steps.next(validity, last_start), Next::Step, "{limit}");
            let too_late = last_start.after(secs(0.001));
            assert_eq!(steps.next(validity, too_late), Next::AwaitRenewal, "{limit}");
        }
    }

    #[test]
    fn a_fresh_lock_suffices_for_a_step_under_any_drift() {
        let (mut steps, validity) = term(secs(7.9), Drift::parts_per_million(400_000));

        assert_eq!(steps.next(validity, START.after(secs(0.1))), Next::Step);
    }

    #[test]
    fn a_wait_for_a_renewal_is_no_part_of_a_step() {
        let (mut steps, validity) = term(secs(2.0), Drift::default());
        let waits_from = validity.until().before(secs(1.9));
        assert_eq!(steps.next(validity, waits_from), Next::AwaitRenewal);
        assert!(steps.limit_end() > validity.until());

        let renewed_at = waits_from.after(secs(1.8));
        let renewed = Validity::new(renewed_at, Ttl::unchecked(secs(12.0)), Drift::default());
        assert_eq!(steps.next(renewed, renewed_at), Next::Step);
        assert_eq!(steps.limit_end(), renewed_at.after(secs(2.0)));
    }
}
