//! When a quorum of nodes will be past its restart delay.

use crate::protocol::lock::verdict::Verdict;
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum};

/// When a quorum of nodes can vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Availability {
    /// There is no restart delay to wait for: a quorum can vote now, or too few nodes are connected
    /// to tell. In the second case, the next attempt reports the outage.
    Open,
    /// A quorum can vote from this time on. All nodes are connected, so no other node can complete
    /// a quorum sooner.
    Surely(Instant),
    /// A quorum cannot vote yet, and when it can depends on nodes that are disconnected,
    /// refused or unconfirmed.
    Perhaps,
}

impl Availability {
    /// Computes the availability from the verdicts on the connected nodes.
    pub fn of(
        quorum: Quorum,
        connected: impl Iterator<Item = (NodeId, Verdict)>,
        now: Instant,
    ) -> Self {
        let from = connected.filter_map(|(node, verdict)| Some((verdict.grants_from()?, node)));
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
