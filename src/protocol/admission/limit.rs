//! How many attempts a client has in flight.
//!
//! No fixed number fits. Distant nodes need thousands to fill the round trip, while near ones that are saturated only make
//! each further attempt slower, until its caller has left before it ends. So the limit follows the attempts' duration, as
//! delay-based congestion control does.

use std::time::Duration;

/// The bounds of the limit. The lower one still fills a batch of releases.
pub const MIN_ATTEMPTS: u32 = 32;
pub const MAX_ATTEMPTS: u32 = 2_048;
const INITIAL_ATTEMPTS: u32 = 512;

/// An attempt is *slow* if it takes a quarter longer than an unloaded one, plus this time.
pub(super) const QUEUEING_ALLOWANCE: Duration = Duration::from_millis(25);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Limit {
    /// The limit, in quarters of an attempt.
    quarters: u32,
    min: u32,
    max: u32,
    /// The duration of an attempt that queues behind no other; `None` before the first.
    unloaded: Option<Duration>,
}

impl Default for Limit {
    fn default() -> Self {
        Self::new(MIN_ATTEMPTS, MAX_ATTEMPTS)
    }
}

impl Limit {
    pub(super) fn new(min: u32, max: u32) -> Self {
        Self { quarters: 4 * INITIAL_ATTEMPTS.clamp(min, max), min, max, unloaded: None }
    }

    pub(super) fn get(&self) -> u32 {
        self.quarters / 4
    }

    /// Takes the duration of `attempts` that a quorum answered. `load` attempts were in flight before them.
    ///
    /// In one round trip the limit grows by half, falls by a quarter, or collapses if the attempts are very slow.
    pub(super) fn handle_answered(&mut self, attempts: u32, load: u32, took: Duration) {
        let unloaded = self.unloaded.unwrap_or(took);
        // With so few in flight the delay is not the client's own, so the nodes have become more distant.
        let rise = if load <= self.min { took.saturating_sub(unloaded) / 8 } else { Duration::ZERO };
        let unloaded = *self.unloaded.insert(unloaded.min(took) + rise);
        let slow = (unloaded + unloaded / 4).saturating_add(QUEUEING_ALLOWANCE);
        if took > slow.saturating_mul(2) {
            self.set(self.quarters.saturating_sub(4 * attempts));
        } else if took > slow {
            self.set(self.quarters.saturating_sub(attempts));
        } else if 2 * (load + attempts) >= self.get() {
            self.set(self.quarters + 2 * attempts);
        }
    }

    /// Takes `attempts` that timed out, or whose caller left. If all ended so, no duration would ever lower the limit.
    pub(super) fn handle_wasted(&mut self, attempts: u32) {
        self.set(self.quarters.saturating_sub(4 * attempts));
    }

    fn set(&mut self, quarters: u32) {
        self.quarters = quarters.clamp(4 * self.min, 4 * self.max);
    }
}
