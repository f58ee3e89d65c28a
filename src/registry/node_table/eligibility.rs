//! Each node's vote eligibility, and the requests to probe a node. The eligibility is stored in
//! atomics, because it is read for every reply.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::task::Waker;

use futures::task::AtomicWaker;

use super::{NodeEntry, NodeTable};
use crate::protocol::lock::message::Operation;
use crate::protocol::lock::verdict::Verdict;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::restart::{Double, Eligibility, PROBE_VALIDITY};

/// The value of `same_as` for a node that duplicates no other.
const NO_DUPLICATE: u8 = u8::MAX;

/// The atomic form of one node's [`Eligibility`].
#[derive(Debug)]
pub(super) struct EligibilityCell {
    votes_from: AtomicU64,
    is_replica: AtomicBool,
    is_alternating: AtomicBool,
    evicts_until: AtomicU64,
    /// When the last probe was sent; [`Instant::FAR_FUTURE`] if probes do not expire.
    last_probe_sent: AtomicU64,
    /// How many invalidations of the marker the node has pushed, and how many of them a later probe
    /// has checked.
    invalidations: AtomicU64,
    checked_invalidations: AtomicU64,
    task: AtomicWaker,
    /// The index of the node that this one duplicates.
    same_as: AtomicU8,
    /// Whether this node's marker was replicated from the node `same_as`, and must be replaced.
    has_copied_marker: AtomicBool,
}

impl Default for EligibilityCell {
    fn default() -> Self {
        Self {
            votes_from: AtomicU64::new(0),
            is_replica: AtomicBool::new(false),
            is_alternating: AtomicBool::new(false),
            evicts_until: AtomicU64::new(0),
            last_probe_sent: AtomicU64::new(Instant::FAR_FUTURE.as_nanos()),
            invalidations: AtomicU64::new(0),
            checked_invalidations: AtomicU64::new(0),
            task: AtomicWaker::new(),
            same_as: AtomicU8::new(NO_DUPLICATE),
            has_copied_marker: AtomicBool::new(false),
        }
    }
}

impl EligibilityCell {
    /// Records which node this one duplicates. Returns whether that changed.
    pub(super) fn set_double(&self, double: Option<Double>) -> bool {
        let other = double.map_or(NO_DUPLICATE, |double| double.other() as u8);
        self.has_copied_marker.store(matches!(double, Some(Double::CopyOf(_))), Ordering::Release);
        self.same_as.swap(other, Ordering::AcqRel) != other
    }
}

impl NodeTable {
    fn cell(&self, node: NodeId) -> Option<&EligibilityCell> {
        Some(&self.entry(node)?.eligibility)
    }

    /// The verdict for replies that are read at `now`.
    pub(crate) fn verdict(&self, node: NodeId, now: Instant) -> Verdict {
        let Some(entry) = self.entry(node) else { return Eligibility::COUNTS.into() };
        let server = self.server_eligibility(node, now);
        Verdict {
            eligibility: self.confirmation(node).map_or(server, |it| it.apply(server, now)),
            refusal: entry.refusal.get(),
            refuses_writes: entry.write_error.is_set(),
            evicts_until: Instant::from_nanos(
                entry.eligibility.evicts_until.load(Ordering::Relaxed),
            ),
        }
    }

    /// The verdict as of the last probe and confirmation, however old. For status and scheduling:
    /// never count a grant with it.
    pub(crate) fn last_verdict(&self, node: NodeId) -> Verdict {
        self.verdict(node, Instant::default())
    }

    /// How to weigh the reply to `operation`, which is read at `now`.
    pub(crate) fn eligibility_for(
        &self,
        node: NodeId,
        operation: &Operation,
        now: Instant,
    ) -> Eligibility {
        let eligibility = self.verdict(node, now).for_reply_to(operation);
        if !operation.creates() {
            return eligibility;
        }
        self.cover_long_lock(operation.key(), eligibility, now)
    }

    /// The eligibility according to the server's probes alone. For a replicated group, this ignores
    /// whether the primary is confirmed.
    pub(crate) fn server_eligibility(&self, node: NodeId, now: Instant) -> Eligibility {
        let Some(cell) = self.cell(node) else { return Eligibility::COUNTS };
        // Writers store `votes_from` before `checked_invalidations`, and this reads them in the
        // opposite order. So a reader that sees an invalidation as checked also sees the delay that
        // it caused.
        if cell.is_replica.load(Ordering::Acquire) {
            return Eligibility::Replica;
        }
        if cell.is_alternating.load(Ordering::Acquire) {
            return Eligibility::Several;
        }

        match cell.same_as.load(Ordering::Acquire) {
            NO_DUPLICATE
                if cell.checked_invalidations.load(Ordering::Acquire)
                    != cell.invalidations.load(Ordering::Acquire) =>
            {
                Eligibility::UNSEEN
            }
            NO_DUPLICATE => {
                let probed = Instant::from_nanos(cell.last_probe_sent.load(Ordering::Acquire));
                let from = Instant::from_nanos(cell.votes_from.load(Ordering::Acquire));
                Eligibility::CountsFrom(from).as_seen(probed, PROBE_VALIDITY, now)
            }
            earlier => Eligibility::SameAs(NodeId::new(usize::from(earlier))),
        }
    }

    /// Resolves when a node may have started a restart delay or a term. Only one task may wait for
    /// this.
    pub(crate) async fn eligibility_changed(&self) {
        self.eligibility_changed.notified().await;
    }

    /// Publishes the result of the node's own probes.
    pub(crate) fn set_eligibility(&self, node: NodeId, eligibility: Eligibility) {
        let Some(cell) = self.cell(node) else { return };
        if let Eligibility::CountsFrom(from) = eligibility
            && cell.votes_from.swap(from.as_nanos(), Ordering::AcqRel) != from.as_nanos()
        {
            self.eligibility_changed.notify_one();
        }
        cell.is_alternating.store(eligibility == Eligibility::Several, Ordering::Release);
        cell.is_replica.store(eligibility == Eligibility::Replica, Ordering::Release);
    }

    pub(crate) fn set_evicts_until(&self, node: NodeId, until: Instant) {
        if let Some(cell) = self.cell(node) {
            cell.evicts_until.store(until.as_nanos(), Ordering::Relaxed);
        }
    }

    /// Suspends the node's vote until a later probe, because its marker was invalidated. Must be
    /// called before any reply that followed the invalidation is counted.
    pub(crate) fn doubt(&self, node: NodeId) {
        let Some(cell) = self.cell(node) else { return };
        cell.invalidations.fetch_add(1, Ordering::AcqRel);
        cell.task.wake();
    }

    /// The number of invalidations so far. A probe that is sent now checks all of them.
    pub(crate) fn doubts(&self, node: NodeId) -> u64 {
        self.cell(node).map_or(0, |cell| cell.invalidations.load(Ordering::Acquire))
    }

    /// Whether an invalidation has not been checked yet.
    pub(crate) fn is_doubted(&self, node: NodeId) -> bool {
        let cell = self.cell(node);
        cell.is_some_and(|cell| {
            cell.checked_invalidations.load(Ordering::Acquire)
                != cell.invalidations.load(Ordering::Acquire)
        })
    }

    /// Records a finished probe that was sent at `began`. `doubts` is the number of invalidations
    /// at that time, which now count as checked.
    pub(crate) fn probed(&self, node: NodeId, doubts: u64, began: Instant) {
        let Some(cell) = self.cell(node) else { return };
        cell.last_probe_sent.store(began.as_nanos(), Ordering::Release);
        cell.checked_invalidations.fetch_max(doubts, Ordering::AcqRel);
        self.eligibility_changed.notify_one();
    }

    /// Registers the task to wake when the node needs a probe.
    pub(crate) fn wake_for_probes(&self, node: NodeId, task: &Waker) {
        if let Some(cell) = self.cell(node) {
            cell.task.register(task);
        }
    }

    /// Makes every node's task probe its node as soon as possible, and read its settings again.
    pub(crate) fn request_probes(&self) {
        self.probe_generation.fetch_add(1, Ordering::AcqRel);
        self.entries.iter().for_each(|entry| entry.eligibility.task.wake());
    }

    /// Changes with each [`request_probes`](Self::request_probes).
    pub(crate) fn probe_generation(&self) -> u64 {
        self.probe_generation.load(Ordering::Acquire)
    }

    /// The node that this one duplicates, as the same server or through a replicated marker.
    pub(crate) fn double_of(&self, node: NodeId) -> Option<NodeId> {
        match self.cell(node)?.same_as.load(Ordering::Acquire) {
            NO_DUPLICATE => None,
            other => Some(NodeId::new(other.into())),
        }
    }

    /// Whether another address leads to the same server, or has a copy of this node's marker.
    pub(crate) fn shares_server(&self, node: NodeId) -> bool {
        let same_as = |entry: &NodeEntry| entry.eligibility.same_as.load(Ordering::Acquire);
        self.double_of(node).is_some()
            || self.entries.iter().any(|entry| usize::from(same_as(entry)) == node.index())
    }

    /// Whether the node inherited its marker from another node while it was a replica.
    pub(crate) fn has_copied_marker(&self, node: NodeId) -> bool {
        self.cell(node).is_some_and(|cell| cell.has_copied_marker.load(Ordering::Acquire))
    }
}
