//! Whether a node's grants count, readable without a lock, and the requests for the probes that settle it.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::task::Waker;

use futures::task::AtomicWaker;

use super::NodeTable;
use crate::protocol::quorum::NodeId;
use crate::protocol::restart::{Double, Eligibility, PROBE_VALIDITY};
use crate::protocol::time::Instant;

/// No other node is the same server.
const NONE: u8 = u8::MAX;

/// What is read with each vote.
#[derive(Debug)]
pub(super) struct Cell {
    from: AtomicU64,
    replica: AtomicBool,
    several: AtomicBool,
    /// When the last probe began; the end of time if none is needed.
    probed: AtomicU64,
    /// How often the node announced that its marker or all its data may be gone, and how many of these a probe has settled.
    doubts: AtomicU64,
    settled: AtomicU64,
    /// The node's task.
    task: AtomicWaker,
    /// The node beside which it has no vote, as the same server or with a copy of its marker.
    same_as: AtomicU8,
    /// Its marker is a copy of that node's, and is to be renewed.
    copied: AtomicBool,
}

impl Default for Cell {
    fn default() -> Self {
        Self {
            from: AtomicU64::new(0),
            replica: AtomicBool::new(false),
            several: AtomicBool::new(false),
            probed: AtomicU64::new(Instant::FAR_FUTURE.as_nanos()),
            doubts: AtomicU64::new(0),
            settled: AtomicU64::new(0),
            task: AtomicWaker::new(),
            same_as: AtomicU8::new(NONE),
            copied: AtomicBool::new(false),
        }
    }
}

impl Cell {
    /// Notes beside which node this one has no vote. Returns whether that is news.
    pub(super) fn set_double(&self, double: Option<Double>) -> bool {
        let other = double.map_or(NONE, |double| double.other() as u8);
        self.copied.store(matches!(double, Some(Double::CopyOf(_))), Ordering::Release);
        self.same_as.swap(other, Ordering::AcqRel) != other
    }
}

impl NodeTable {
    /// What the node's grants are worth at `now`, in answers that were read by then.
    pub(crate) fn eligibility(&self, node: NodeId, now: Instant) -> Eligibility {
        let Some(cell) = self.cells.get(node.index()) else { return Eligibility::COUNTS };
        // Written in the opposite order, so that no reader sees the end of a doubt before the delay that follows it.
        if cell.replica.load(Ordering::Acquire) {
            return Eligibility::Replica;
        }
        if cell.several.load(Ordering::Acquire) {
            return Eligibility::Several;
        }
        match cell.same_as.load(Ordering::Acquire) {
            NONE if cell.settled.load(Ordering::Acquire) != cell.doubts.load(Ordering::Acquire) => {
                Eligibility::UNSEEN
            }
            NONE => {
                let probed = Instant::from_nanos(cell.probed.load(Ordering::Acquire));
                let from = Instant::from_nanos(cell.from.load(Ordering::Acquire));
                Eligibility::CountsFrom(from).as_seen(probed, PROBE_VALIDITY, now)
            }
            earlier => Eligibility::SameAs(NodeId::new(usize::from(earlier))),
        }
    }

    /// The same as of the last probe, however old. Not for counting a grant.
    pub(crate) fn last_eligibility(&self, node: NodeId) -> Eligibility {
        self.eligibility(node, Instant::default())
    }

    /// What the node's own memory and role are worth.
    pub(crate) fn set_eligibility(&self, node: NodeId, eligibility: Eligibility) {
        let Some(cell) = self.cells.get(node.index()) else { return };
        if let Eligibility::CountsFrom(from) = eligibility {
            cell.from.store(from.as_nanos(), Ordering::Release);
        }
        cell.several.store(eligibility == Eligibility::Several, Ordering::Release);
        cell.replica.store(eligibility == Eligibility::Replica, Ordering::Release);
    }

    /// The node may have forgotten. Its grants do not count until a probe that begins later. Answers that the node gave after
    /// this must be read after this call.
    pub(crate) fn doubt(&self, node: NodeId) {
        let Some(cell) = self.cells.get(node.index()) else { return };
        cell.doubts.fetch_add(1, Ordering::AcqRel);
        cell.task.wake();
    }

    /// How often the node was doubted: a probe that begins now settles that many.
    pub(crate) fn doubts(&self, node: NodeId) -> u64 {
        self.cells.get(node.index()).map_or(0, |cell| cell.doubts.load(Ordering::Acquire))
    }

    /// Whether the node is to be probed before its grants count.
    pub(crate) fn is_doubted(&self, node: NodeId) -> bool {
        let cell = self.cells.get(node.index());
        cell.is_some_and(|cell| cell.settled.load(Ordering::Acquire) != cell.doubts.load(Ordering::Acquire))
    }

    /// A probe that began at `began`, when the node had been doubted so often, has been taken in.
    pub(crate) fn probed(&self, node: NodeId, doubts: u64, began: Instant) {
        let Some(cell) = self.cells.get(node.index()) else { return };
        cell.probed.store(began.as_nanos(), Ordering::Release);
        cell.settled.fetch_max(doubts, Ordering::AcqRel);
    }

    /// Who is woken when the node is to be probed.
    pub(crate) fn wake_for_probes(&self, node: NodeId, task: &Waker) {
        if let Some(cell) = self.cells.get(node.index()) {
            cell.task.register(task);
        }
    }

    /// Makes every node's task probe its node as soon as possible.
    pub(crate) fn request_probes(&self) {
        self.probes.fetch_add(1, Ordering::AcqRel);
        self.cells.iter().for_each(|cell| cell.task.wake());
    }

    /// Changes when every node is to be probed.
    pub(crate) fn probe_generation(&self) -> u64 {
        self.probes.load(Ordering::Acquire)
    }

    /// The node beside which this one has no vote, as the same server or with a copy of its marker.
    pub(crate) fn double_of(&self, node: NodeId) -> Option<NodeId> {
        match self.cells.get(node.index())?.same_as.load(Ordering::Acquire) {
            NONE => None,
            other => Some(NodeId::new(other.into())),
        }
    }

    /// Whether another address leads to the same server, or has a copy of this node's marker.
    pub(crate) fn shares_server(&self, node: NodeId) -> bool {
        let same_as = |cell: &Cell| cell.same_as.load(Ordering::Acquire);
        self.double_of(node).is_some()
            || self.cells.iter().any(|cell| usize::from(same_as(cell)) == node.index())
    }

    /// Whether the node's marker is a copy of another node's, from the time when it was a replica.
    pub(crate) fn has_copied_marker(&self, node: NodeId) -> bool {
        self.cells.get(node.index()).is_some_and(|cell| cell.copied.load(Ordering::Acquire))
    }
}
