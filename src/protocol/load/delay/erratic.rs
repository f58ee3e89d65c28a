//! Finds the *erratic* nodes: those that keep [stalling](super::stall) while a quorum does not.
//!
//! A node that loses packets or is throttled has many quick replies, so it never becomes
//! [distant](super::Delay::is_distant). Yet each of its stalls holds up all the queues that it
//! keeps.
//!
//! Four stalls in 10 s, or eight in a minute, make the node erratic. If the other nodes stall too,
//! it must stall over four times as often as they do.

use std::collections::VecDeque;
use std::time::Duration;

use super::stall::MAX_STALLS_PER_SILENCE;
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum};

/// How long a stall counts, and so how long a node takes to recover. It also bounds the list, since
/// a stall lasts 50 ms or more.
const MEMORY: Duration = Duration::from_secs(60);

/// A node turns erratic with so many stalls in such a time, beyond those that a quorum's explain.
/// The short window finds a bad fault soon. The long one needs more stalls, or chance would single
/// out one of several nodes that all stall now and then.
const ONSETS: [(usize, Duration); 2] =
    [(MAX_STALLS_PER_SILENCE + 1, Duration::from_secs(10)), (8, MEMORY)];

/// It stays erratic with so many in all of [`MEMORY`].
const STALLS_TO_STAY: usize = 2;

/// How many of a node's stalls each stall of a quorum explains, before and after the node has
/// turned erratic.
const ONSET_RATIO: usize = 4;
const STAY_RATIO: usize = 2;

/// How often an erratic node is judged again.
const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

/// One client's record of stalls, and its verdict.
#[derive(Debug)]
pub struct ErraticNodes {
    quorum: Quorum,
    /// For each node, the times of its stalls, in order.
    stalls: Box<[VecDeque<Instant>]>,
    erratic: NodeSet,
}

impl ErraticNodes {
    pub fn new(quorum: Quorum) -> Self {
        Self {
            quorum,
            stalls: vec![VecDeque::new(); quorum.node_count()].into(),
            erratic: NodeSet::EMPTY,
        }
    }

    /// Records a stall. Call [`ErraticNodes::judge`] afterwards.
    pub fn handle_stall(&mut self, node: NodeId, now: Instant) {
        self.forget_old_stalls(now);
        if let Some(stalls) = self.stalls.get_mut(node.index()) {
            stalls.push_back(now);
        }
    }

    /// Returns the erratic nodes. `usable` are those that take calls.
    pub fn judge(&mut self, usable: NodeSet, now: Instant) -> NodeSet {
        self.forget_old_stalls(now);
        let is_erratic = |node: &NodeId| {
            if self.erratic.contains(*node) {
                // A node that gets no calls cannot stall, which is no sign of recovery.
                !usable.contains(*node) || self.stays_erratic(*node)
            } else {
                self.turns_erratic(*node, usable, now)
            }
        };
        self.erratic = self.quorum.all().filter(is_erratic).collect();
        self.erratic
    }

    /// When to judge again, even without a new stall.
    pub fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        (!self.erratic.is_empty()).then(|| now.after(REVIEW_INTERVAL))
    }

    fn turns_erratic(&self, node: NodeId, usable: NodeSet, now: Instant) -> bool {
        let Some(usual) = self.stalls_of_quorum(usable) else { return false };
        ONSETS.into_iter().any(|(count, window)| {
            let recent =
                self.stalls[node.index()].iter().rev().take_while(|at| now.since(**at) < window);
            recent.count() >= ONSET_RATIO * usual + count
        })
    }

    /// Nodes that are down count here. If a second node fails, the queues are still best kept off
    /// this one.
    fn stays_erratic(&self, node: NodeId) -> bool {
        let usual = self.stalls_of_quorum(self.quorum.all()).unwrap_or(0);
        self.stalls[node.index()].len() >= STAY_RATIO * usual + STALLS_TO_STAY
    }

    /// The stalls of the worst node in the steadiest quorum among `nodes`.
    fn stalls_of_quorum(&self, nodes: NodeSet) -> Option<usize> {
        let counts = nodes.filter_map(|node| Some((self.stalls.get(node.index())?.len(), node)));
        self.quorum.reached_at(NodeSet::EMPTY, counts)
    }

    fn forget_old_stalls(&mut self, now: Instant) {
        for stalls in &mut self.stalls {
            stalls.drain(..stalls.partition_point(|at| now.since(*at) >= MEMORY));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;

    const FIRST: NodeSet = NodeSet::first(1);
    const THREE: NodeSet = NodeSet::first(3);

    /// The state after each node has stalled so often, once in each `interval` from time zero.
    fn after_stalls(counts: &[u64], interval: u64, usable: NodeSet) -> ErraticNodes {
        let mut nodes = ErraticNodes::new(Quorum::of(counts.len()).unwrap());
        for round in 0..*counts.iter().max().unwrap() {
            for index in (0..counts.len()).filter(|index| round < counts[*index]) {
                nodes.handle_stall(NodeId::new(index), at(round * interval));
                nodes.judge(usable, at(round * interval));
            }
        }
        nodes
    }

    #[test]
    fn only_a_minority_that_keeps_stalling_is_erratic() {
        let cases: [(&[u64], u64, usize); 12] = [
            (&[3, 0, 0], 100, 0),
            (&[4, 0, 0], 100, 1),
            (&[7, 0, 0], 5_000, 0),
            (&[8, 0, 0], 5_000, 1),
            (&[100, 0, 0], 10_000, 0),
            (&[23, 5, 5], 100, 0),
            (&[24, 5, 5], 100, 1),
            (&[100, 100, 100], 100, 0),
            (&[100, 100, 0], 100, 0),
            (&[100, 100, 0, 0, 0], 100, 2),
            (&[100, 0], 100, 0),
            (&[100], 100, 0),
        ];
        for (counts, interval, erratic) in cases {
            let nodes = after_stalls(counts, interval, NodeSet::first(counts.len()));
            assert_eq!(nodes.erratic, NodeSet::first(erratic), "{counts:?} every {interval} ms");
        }
    }

    #[test]
    fn a_node_recovers_a_minute_after_its_stalls_unless_it_is_down() {
        let mut nodes = after_stalls(&[100, 0, 0], 100, THREE);
        assert_eq!(nodes.judge(THREE, at(69_000)), FIRST);
        assert_eq!(nodes.judge(THREE - FIRST, at(70_000)), FIRST);
        assert!(nodes.poll_timeout(at(70_000)).is_some());

        assert_eq!(nodes.judge(THREE, at(70_000)), NodeSet::EMPTY);
        assert_eq!(nodes.poll_timeout(at(70_000)), None);
    }

    #[test]
    fn a_dead_node_neither_accuses_nor_clears_another() {
        let alive = NodeSet::first(2);
        assert_eq!(after_stalls(&[10, 0, 0], 100, alive).erratic, NodeSet::EMPTY);
        assert_eq!(after_stalls(&[10, 0, 0], 100, THREE).judge(alive, at(1_000)), FIRST);
    }

    #[test]
    fn a_node_is_cleared_when_the_others_stall_too() {
        let mut nodes = after_stalls(&[4, 0, 0], 100, THREE);
        for expected in [FIRST, NodeSet::EMPTY] {
            nodes.handle_stall(NodeId::new(1), at(1_000));
            assert_eq!(nodes.judge(THREE, at(1_000)), expected);
        }
    }
}
