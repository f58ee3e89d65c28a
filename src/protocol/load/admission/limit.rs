//! How many attempts a client has in flight.
//!
//! No fixed number fits: distant nodes need thousands to fill the round trip, and saturated ones
//! only get slower with each. Nor does the delay alone, since less load does not cure jitter or a
//! server that others have slowed. So the limit is the largest of a *window* that follows the
//! delay, the client's *usual load*, and a *minimum*. Only harm lowers the last two.

use std::time::Duration;

use super::Use;
use crate::protocol::load::delay::{Delay, Load};
use crate::protocol::lock::Instant;

pub const MIN_ATTEMPTS: u32 = 64;
pub const MAX_ATTEMPTS: u32 = 2_048;

/// A burst can start so many attempts before any reply shows what they cost.
const INITIAL_WINDOW: f64 = 512.0;

/// The usual load is what the client is served in this time, so it keeps its rate up to that delay.
const USUAL_INTERVAL: Duration = Duration::from_secs(1);

/// After this long without congestion or a backlog, window and minimum start afresh.
const CALM_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(super) struct Limit {
    /// The user's choice, which replaces all else.
    fixed: Option<u32>,
    window: f64,
    usual: f64,
    minimum: f64,
    /// The attempts served since `interval_began`, and the share of them that counts as usual.
    served: f64,
    usual_share: f64,
    interval_began: Instant,
    congested_until: Instant,
    calm_from: Instant,
}

/// The end of an admission.
pub(super) struct Ended {
    pub(super) attempts: u32,
    pub(super) used: Use,
    /// The attempts that were in flight with it, its own included.
    pub(super) in_flight: u32,
    pub(super) has_backlog: bool,
}

impl Limit {
    pub(super) fn new(fixed: Option<u32>) -> Self {
        Self {
            fixed,
            window: INITIAL_WINDOW,
            minimum: MIN_ATTEMPTS.into(),
            usual_share: 1.0,
            ..Self::default()
        }
    }

    pub(super) fn get(&self) -> u32 {
        self.fixed
            .unwrap_or((self.window.max(self.usual).max(self.minimum) as u32).min(MAX_ATTEMPTS))
    }

    pub(super) fn has_seen_congestion(&self, now: Instant) -> bool {
        now < self.congested_until
    }

    /// Takes the end of an admission, and the quorum's delay at that time.
    pub(super) fn handle_end(&mut self, ended: Ended, delay: Delay, now: Instant) {
        let attempts = f64::from(ended.attempts);
        let in_flight = f64::from(ended.in_flight);
        let is_served = ended.used == Use::Served;

        if delay.load() >= Load::Congested {
            self.window = self.window.min(in_flight * delay.share_that_fits() / 2.0);
            self.congested_until = now.after(CALM_AFTER);
            self.calm_from = self.congested_until;
        } else if is_served {
            let growth = if delay.load() == Load::Slow { 1.0 / 16.0 } else { 0.5 };
            self.window = (self.window + growth * attempts).min(MAX_ATTEMPTS.into());
        }

        if ended.has_backlog {
            // The nodes are at their capacity, and a quarter of a second's load keeps them busy.
            self.usual_share = self.usual_share.min(0.25);
            self.calm_from = now.after(CALM_AFTER);
        }
        if is_served {
            self.served += attempts;
        }
        if delay.is_harmful() {
            self.usual = 0.0;
        }

        // Callers also leave during a slow spell. So without a backlog the usual load stays, and
        // the minimum falls only if most do.
        if ended.used == Use::Wasted || ended.has_backlog && delay.is_harmful() {
            if ended.has_backlog {
                self.usual -= 2.0 * attempts;
                // With smaller steps, the delay would settle at the callers' patience, and waste
                // much of the capacity.
                self.minimum = 0.75 * self.minimum.min(in_flight);
                self.usual_share = 0.0;
            }
            self.minimum -= 1.0;
        } else if is_served {
            self.minimum += if ended.has_backlog { 0.1 } else { 1.0 };
        }
        self.minimum = self.minimum.clamp(1.0, MIN_ATTEMPTS.into());
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        let intervals = now.since(self.interval_began).div_duration_f64(USUAL_INTERVAL);
        if intervals >= 1.0 {
            let served = std::mem::take(&mut self.served) / intervals;
            let share = std::mem::replace(&mut self.usual_share, 1.0);
            // Less is served at the start of a slow spell, although no less is asked for.
            if share < 1.0 || !self.has_seen_congestion(now) {
                self.usual *= 0.8_f64.powf(intervals);
            }
            self.usual = self.usual.max(share * served);
            self.interval_began = now;
        }
        if now >= self.calm_from {
            self.window = INITIAL_WINDOW;
            self.minimum = MIN_ATTEMPTS.into();
        }
    }
}
