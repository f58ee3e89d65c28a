//! When a quorum of nodes counts again, as far as is known of their memories.

use crate::protocol::quorum::{NodeId, NodeSet, Quorum};
use crate::protocol::restart::Eligibility;
use crate::protocol::time::Instant;

/// When a quorum of nodes counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Availability {
    /// Now, as far as the restart delay is concerned. Or too few nodes are connected to tell; then an attempt shows it.
    Open,
    /// At this moment: all nodes are connected, and only time is missing.
    Surely(Instant),
    /// Later, at a moment that depends on nodes that are away.
    Perhaps,
}

impl Availability {
    /// The availability at `now`, from what the grants of each connected node are worth.
    pub fn of(quorum: Quorum, connected: impl Iterator<Item = (NodeId, Eligibility)>, now: Instant) -> Self {
        let from = connected.filter_map(|(node, eligibility)| Some((eligibility.counts_from()?, node)));
        let from: Vec<_> = from.collect();
        let all = from.iter().map(|(_, node)| *node).collect::<NodeSet>() == quorum.all();
        match quorum.reached_at(NodeSet::EMPTY, from) {
            None => Self::Open,
            Some(from) if from <= now => Self::Open,
            Some(from) if all && from != Instant::FAR_FUTURE => Self::Surely(from),
            Some(_) => Self::Perhaps,
        }
    }
}
