//! Judges the nodes' delays at most once a millisecond. That sorts them twice, which would be a
//! large part of a free lock's cost.

use std::time::Duration;

use super::Epoch;
use crate::clock::Clock;
use crate::protocol::load::delay::Delay;
use crate::protocol::lock::Instant;

/// Far below the 15 ms by which a node must lag to count as slow.
const LIFETIME: Duration = Duration::from_millis(1);

/// The latest judgement.
#[derive(Clone, Copy, Default)]
pub(crate) struct Verdicts {
    until: Instant,
    quorum_delay: Option<Delay>,
}

impl Epoch {
    /// Updates the avoided nodes, and returns the quorum's delay.
    pub(crate) fn judge_nodes(&self) -> Option<Delay> {
        let now = self.clock.now();
        let latest = *self.verdicts.lock();
        // Any other clock can stand still while the nodes change.
        if now < latest.until && matches!(self.clock, Clock::System(_)) {
            return latest.quorum_delay;
        }

        self.update_avoided_nodes();
        let quorum_delay = self.quorum_delay();
        *self.verdicts.lock() = Verdicts { until: now.after(LIFETIME), quorum_delay };
        quorum_delay
    }
}
