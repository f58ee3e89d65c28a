//! The rate that congestion does not take from a client.
//!
//! Delay alone cannot tell a queue from jitter or a longer route. But if each client keeps a little below the rate that it
//! was served without congestion, together they stay below the capacity. So a queue drains, and any other delay costs little.

use std::time::Duration;

use crate::protocol::delay::{Delay, congested_after};
use crate::protocol::time::Instant;

/// The rate is revised this often.
const INTERVAL: Duration = Duration::from_secs(1);

/// How much unused credit is kept, since jitter delivers replies in clumps.
const MAX_CREDIT: Duration = Duration::from_millis(500);

/// The share of a served rate that counts as proven. The rest drains a queue.
const PROVEN_SHARE: f64 = 0.8;

/// A delay that outlasts so many intervals at the proven rate has another cause. The rate then grows in each interval.
const INTERVALS_TO_DRAIN: u32 = 3;
const GROWTH: f64 = 1.5;

/// Near a measured rate, a delay that hovers around the tolerated one is probably a queue that the limit keeps in check. The
/// rate then grows only by this factor, and only if it is what holds the client back.
const CAUTIOUS_GROWTH: f64 = 1.05;

/// Growth starts from at least this many attempts a second.
const LEAST_RATE: f64 = 0.5;

/// While a lower limit does cure the congestion, the rate shrinks, so that no client keeps its share for ever.
const DECAY: f64 = 0.9;

#[derive(Clone, Debug, Default)]
pub(super) struct ProvenRate {
    per_second: f64,
    /// A token bucket: how many more attempts may end now without exceeding the rate.
    credit: f64,
    credited_at: Instant,
    interval: Interval,
    previous: Interval,
    /// Whether the client has been served far more than the rate that was last measured.
    is_outgrown: bool,
    /// Rises with each congested interval, and falls with each other one.
    congested_intervals: u32,
}

#[derive(Clone, Copy, Debug, Default)]
struct Interval {
    began: Instant,
    attempts: f64,
    congested_for: Duration,
    /// The shortest delay, if all were congested.
    standing_delay: Option<Duration>,
    longest_delay: Duration,
    was_overloaded: bool,
    was_exceeded: bool,
}

impl Interval {
    /// Whether a queue stood in both intervals, and was longer in this one by more than the other's jitter.
    fn has_longer_queue_than(&self, other: &Self) -> bool {
        let (Some(own), Some(others)) = (self.standing_delay, other.standing_delay) else { return false };
        let jitter = other.longest_delay.saturating_sub(others);
        own.saturating_sub(others) > (others / 8).max(jitter / 4 * 3)
    }
}

impl ProvenRate {
    /// How many attempts the rate allows in this time. That many are in flight if each takes so long.
    pub(super) fn attempts_in(&self, time: Duration) -> f64 {
        self.per_second * time.as_secs_f64()
    }

    /// Takes the end of a turn for so many attempts. Returns whether they were within the rate.
    pub(super) fn handle_turn(
        &mut self,
        attempts: f64,
        delay: Delay,
        is_overloaded: bool,
        now: Instant,
    ) -> bool {
        let passed = now.since(self.credited_at);
        self.credited_at = self.credited_at.max(now);
        self.credit = (self.credit + self.attempts_in(passed)).min(self.attempts_in(MAX_CREDIT) + attempts);
        let is_within = self.credit >= attempts;
        if is_within {
            self.credit -= attempts;
        }
        let interval = &mut self.interval;
        interval.attempts += attempts;
        interval.longest_delay = interval.longest_delay.max(delay.latest);
        interval.was_overloaded |= is_overloaded;
        interval.was_exceeded |= !is_within;
        if delay.is_congested() {
            interval.congested_for += passed;
            interval.standing_delay = interval.standing_delay.map(|shortest| shortest.min(delay.latest));
        } else {
            interval.standing_delay = None;
        }
        if now.since(interval.began) >= INTERVAL {
            self.revise(congested_after(delay.shortest), now);
        }
        is_within
    }

    /// The rate has turned out to be too high, so the nodes have lost capacity.
    pub(super) fn lower_to(&mut self, per_second: f64) {
        self.per_second = self.per_second.min(per_second);
        self.credit = 0.0;
        self.congested_intervals = 0;
    }

    fn revise(&mut self, tolerated: Duration, now: Instant) {
        let next = Interval { began: now, standing_delay: Some(Duration::MAX), ..Interval::default() };
        let interval = std::mem::replace(&mut self.interval, next);
        let length = now.since(interval.began);
        let served = interval.attempts / length.as_secs_f64();
        let proven = PROVEN_SHARE * served;
        let is_congested = interval.congested_for > length / 3;
        self.congested_intervals = if is_congested {
            self.congested_intervals.min(INTERVALS_TO_DRAIN + 1) + 1
        } else {
            self.congested_intervals.saturating_sub(1)
        };

        let previous = std::mem::replace(&mut self.previous, interval);
        if interval.has_longer_queue_than(&previous) {
            if interval.was_overloaded {
                self.lower_to(proven);
            }
        } else if is_congested {
            let has_drained =
                self.congested_intervals >= INTERVALS_TO_DRAIN && !previous.has_longer_queue_than(&interval);
            let hovers = interval.longest_delay / 2 < tolerated;
            self.is_outgrown |= served > 2.0 * self.per_second;
            if has_drained && interval.was_exceeded {
                if !hovers || self.is_outgrown {
                    self.per_second = GROWTH * self.per_second.max(LEAST_RATE);
                } else if served <= self.per_second * CAUTIOUS_GROWTH {
                    self.per_second *= CAUTIOUS_GROWTH;
                }
            }
        } else if interval.congested_for.is_zero() && self.congested_intervals == 0 {
            self.per_second = proven;
            self.is_outgrown = false;
        } else if interval.was_overloaded && self.congested_intervals == 0 {
            self.per_second *= DECAY;
        }
    }
}
