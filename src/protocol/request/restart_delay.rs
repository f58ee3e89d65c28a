//! Adds a restart delay to a default wait.
//!
//! A request that sleeps in a queue or in the backlog makes no attempt that would show it the
//! delay. So it asks its client when its time is up. That is early enough, because the client still
//! knows when a past delay ended, and it costs the other requests nothing but a reading of the
//! clock.

use super::{AdmissionState, Host, Part, Phase, Request};
use crate::protocol::lock::wait::Wait;
use crate::protocol::lock::{Instant, NodeSet};

impl Request {
    /// Postpones the end of a [`Wait::AfterDelay`] that has run out, if a restart delay has taken
    /// some of its time. Every `handle_*` method does this first. Call it before you act on
    /// [`Request::wait_end`] yourself.
    pub fn allow_for_delay(&mut self, host: &impl Host) {
        let is_default_wait = matches!(self.spec.wait, Wait::AfterDelay { .. });
        if !is_default_wait || self.phase != Phase::Acquiring || host.now() < self.wait_end() {
            return;
        }
        let quorum = self.spec.params.quorum;
        let voters =
            quorum.all().filter_map(|node| Some((host.verdict(node)?.grants_from()?, node)));
        let Some(end) = quorum.reached_at(NodeSet::EMPTY, voters) else { return };
        if end == Instant::FAR_FUTURE || end <= self.started {
            return;
        }
        let target = &self.spec.target;
        let end = host.delay_end_for(&target.key(self.held.min(target.leases() - 1)), end);
        self.delay_end = self.delay_end.max(end);
        if let Some(Part::Waiting(head)) = self.parts.get_mut(self.held) {
            head.handle_delay(end);
        }
        let wait_end = self.wait_end();
        if let AdmissionState::Waiting { until, .. } = &mut self.admission {
            *until = wait_end.max(*until);
        }
    }
}
