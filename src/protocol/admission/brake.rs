//! A second limit, which applies only while calls pile up on a quorum.
//!
//! The [usual limit](super::limit) assumes that a few dozen attempts cannot saturate the nodes. That is wrong for a fleet,
//! and for requests that cause much traffic after their attempt. So this one goes down to a single attempt,
//! and then pauses between attempts.

use std::time::Duration;

use super::{MAX_ATTEMPTS, Turn};
use crate::protocol::time::Instant;

/// The nodes are *congested* if a quorum takes half as long again as at best, plus this time.
const CONGESTION: Duration = Duration::from_millis(100);

/// The brake lasts at least this long after a sign of congestion. And a steady delay that single attempts see for this long
/// is taken for distance, since every other client has braked too.
const MEMORY: Duration = Duration::from_secs(2);

/// No more than this is taken for distance. Otherwise lasting congestion would raise the tolerated delay step by step.
const MAX_ADDED_DISTANCE: Duration = Duration::from_millis(400);

const MAX_PAUSE: Duration = Duration::from_secs(1);

/// How long a quorum takes to reply, to calls of any kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumDelay {
    pub latest: Duration,
    /// The same from each node's shortest round trip. It rises if a near node fails.
    pub shortest: Duration,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Brake {
    /// The shortest delay since the nodes last became more distant; zero if they never have.
    distance: Duration,
    latest: Duration,
    applied: Option<Applied>,
    pub(super) paused_until: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Applied {
    /// The limit, in quarters of an attempt.
    quarters: u32,
    until: Instant,
    /// Since when even single attempts have met congestion.
    in_vain_since: Option<Instant>,
}

impl Brake {
    /// The most attempts in flight; `None` unless the brake is applied.
    pub(super) fn limit(&self) -> Option<u32> {
        self.applied.map(|applied| if self.paused_until.is_some() { 0 } else { applied.quarters / 4 })
    }

    pub(super) fn has_seen_congestion(&self, now: Instant) -> bool {
        self.applied.is_some_and(|applied| now < applied.until)
    }

    /// Takes the delay at the end of a turn. In one round trip the limit at least halves, or grows by a quarter.
    pub(super) fn handle_delay(&mut self, delay: QuorumDelay, turn: Turn, has_backlog: bool, now: Instant) {
        self.distance = self.distance.min(delay.latest);
        let at_best = self.distance.max(delay.shortest);
        let tolerated = at_best.saturating_add(at_best / 2).saturating_add(CONGESTION);
        let previous = std::mem::replace(&mut self.latest, delay.latest);
        if delay.latest <= tolerated {
            if let Some(applied) = &mut self.applied {
                applied.quarters = applied.quarters.saturating_add(turn.attempts);
                applied.in_vain_since = None;
            }
            return;
        }
        let fitting = f64::from(turn.load + turn.attempts) * tolerated.div_duration_f64(delay.latest) / 2.0;
        let applied =
            self.applied.get_or_insert(Applied { quarters: u32::MAX, until: now, in_vain_since: None });
        applied.quarters = applied.quarters.min(4 * (fitting as u32).max(1));
        applied.until = now.after(MEMORY);
        if turn.load > 0 {
            return;
        }
        let in_vain_for = now.since(*applied.in_vain_since.get_or_insert(now));
        // The pauses double. A client without a backlog adds little load, and is not held up.
        if has_backlog {
            self.paused_until = Some(now.after(in_vain_for.min(MAX_PAUSE)));
        }
        let is_steady = delay.latest.abs_diff(previous) <= delay.latest / 8;
        if in_vain_for >= MEMORY
            && is_steady
            && delay.latest <= delay.shortest.saturating_add(MAX_ADDED_DISTANCE)
        {
            self.distance = delay.latest;
        }
    }

    pub(super) fn handle_timeout(&mut self, has_backlog: bool, now: Instant) {
        // Ending it beside a backlog would flood the nodes again.
        let is_needed = |applied: &Applied| has_backlog && applied.quarters < 4 * MAX_ATTEMPTS;
        self.applied.take_if(|applied| applied.until <= now && !is_needed(applied));
        self.paused_until.take_if(|until| *until <= now);
    }
}
