//! The clock readings from which fencing tokens are chosen and checked.

use super::Epoch;
use crate::protocol::lock::fencing;

impl Epoch {
    /// The candidate for a fencing token: the wall clock in microseconds, capped by the nodes'
    /// clocks.
    pub(crate) fn candidate(&self) -> u64 {
        let wall = self.wall_micros();
        fencing::candidate(wall, self.node_table.all_times(wall, self.clock.now()))
    }

    fn wall_micros(&self) -> u64 {
        self.clock.wall_micros().saturating_add_signed(self.config.wall_clock_off)
    }

    /// Whether this candidate token is close enough to the nodes' clocks for a fenced set. See
    /// [`fencing::is_near`].
    pub(crate) fn is_near(&self, candidate: u64) -> bool {
        fencing::is_near(candidate, self.node_table.times(self.clock.now()))
    }

    pub(crate) fn max_plausible(&self) -> Option<u64> {
        let wall = self.wall_micros();
        fencing::max_plausible(wall, self.node_table.all_times(wall, self.clock.now()), self.quorum)
    }
}
