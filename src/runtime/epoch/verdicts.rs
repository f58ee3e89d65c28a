//! Judges the nodes' delays at most once a millisecond. That sorts them twice, which would be a
//! large part of a free lock's cost.

use std::time::Duration;

use crate::protocol::load::delay::Delay;
use crate::protocol::lock::Instant;

/// Far below the 15 ms by which a node must lag to count as slow.
const LIFETIME: Duration = Duration::from_millis(1);

/// The latest judgement.
#[derive(Clone, Copy, Default)]
pub(crate) struct Verdicts {
    until: Instant,
    pub(crate) quorum_delay: Option<Delay>,
}

impl Verdicts {
    pub(crate) fn new(quorum_delay: Option<Delay>, now: Instant) -> Self {
        Self { until: now.after(LIFETIME), quorum_delay }
    }

    pub(crate) fn are_fresh(&self, now: Instant) -> bool {
        now < self.until
    }
}
