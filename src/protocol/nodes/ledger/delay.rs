//! The restart delay that evictions cause: while the ledger is young, or after each eviction where
//! its script cannot run.

use std::time::Duration;

use crate::protocol::lock::Instant;

/// Each new end of a restart delay has all held locks checked. So further evictions move a running
/// delay in steps of this length, or of a quarter of the delay if that is shorter.
const LONGEST_STEP: Duration = Duration::from_secs(3);

/// Evictions that go on for this long, or for a whole restart delay, are no single event.
const BURST: Duration = Duration::from_secs(10);

/// A possible loss, which was `age` ago at the time `at`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(in crate::protocol::nodes) struct Loss {
    pub(in crate::protocol::nodes) at: Instant,
    pub(in crate::protocol::nodes) age: Duration,
}

impl Loss {
    /// When a restart delay of this length ends for it, or `at` if that was earlier.
    pub(super) fn delay_ends(self, delay: Duration) -> Instant {
        self.at.after(delay.saturating_sub(self.age))
    }
}

/// The latest such delay.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct EvictionDelay {
    began: Instant,
    ends: Instant,
    /// Whether evictions have gone on for longer than a [`BURST`] during it.
    has_persisted: bool,
}

impl EvictionDelay {
    pub(super) fn covers(&self, started: Instant) -> bool {
        started < self.ends
    }

    pub(super) fn persists_until(&self) -> Instant {
        if self.has_persisted { self.ends } else { Instant::default() }
    }

    /// Applies a loss, and returns it. `delay` is the length of a restart delay.
    pub(super) fn handle_loss(&mut self, loss: Loss, delay: Duration) -> Loss {
        if loss.age < delay {
            let ends = self.ends.max(loss.delay_ends(delay));
            *self = Self { began: loss.at, ends, has_persisted: false };
        }
        loss
    }

    /// Applies an eviction that no ledger covers. Returns `None` if the running delay suffices.
    pub(super) fn handle_eviction(&mut self, delay: Duration, now: Instant) -> Option<Loss> {
        if !self.covers(now) {
            return Some(self.handle_loss(Loss { at: now, age: Duration::ZERO }, delay));
        }

        self.has_persisted |= now.since(self.began) >= BURST.min(delay);
        if now.after(delay) <= self.ends {
            return None;
        }
        let ahead = now.after(LONGEST_STEP.min(delay / 4));
        self.ends = ahead.after(delay);
        Some(Loss { at: ahead, age: Duration::ZERO })
    }
}
