//! A second limit, which applies only while calls pile up on a quorum.
//!
//! The [usual limit](super::limit) assumes that a few dozen attempts cannot saturate the nodes. That is wrong for a fleet,
//! and for requests that cause much traffic after their attempt. So this one goes down to a single attempt.

use std::time::Duration;

use super::Turn;
use crate::protocol::time::Instant;

/// The nodes are *congested* if a quorum takes half as long again as at best, plus this time.
const CONGESTION: Duration = Duration::from_millis(100);

/// The brake ends this long after the last sign of congestion. And a delay that single attempts see for this long is taken
/// for distance, since every other client has braked too.
const MEMORY: Duration = Duration::from_secs(2);

/// How long a quorum takes to reply, to calls of any kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumDelay {
    pub latest: Duration,
    /// The same from each node's shortest round trip. It rises if a near node fails.
    pub shortest: Duration,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Brake {
    /// The shortest delay since the nodes last became more distant.
    distance: Option<Duration>,
    applied: Option<Applied>,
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
        self.applied.map(|applied| applied.quarters / 4)
    }

    /// Takes the delay at the end of a turn. In one round trip the limit at least halves, or grows by a quarter.
    pub(super) fn handle_delay(&mut self, delay: QuorumDelay, turn: Turn, is_answered: bool, now: Instant) {
        let distance = *self.distance.insert(self.distance.unwrap_or(Duration::MAX).min(delay.latest));
        let at_best = distance.max(delay.shortest);
        let tolerated = at_best.saturating_add(at_best / 2).saturating_add(CONGESTION);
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
        if is_answered && turn.load == 0 && now.since(*applied.in_vain_since.get_or_insert(now)) >= MEMORY {
            self.distance = Some(delay.latest);
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.applied.take_if(|applied| applied.until <= now);
    }
}
