//! Each node's [`Verdict`], from its judgement, its duplicates and its confirmation; and the
//! requests to probe a node.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::Waker;

use futures::task::AtomicWaker;

use super::judgement::JudgementCell;
use super::{NodeEntry, NodeTable};
use crate::protocol::lock::message::Operation;
use crate::protocol::lock::verdict::{UnsafeSetup, Verdict};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::judge::Judgement;
use crate::protocol::nodes::restart::{Double, Eligibility};

/// The value of `same_as` for a node that duplicates no other.
const NO_DUPLICATE: u8 = u8::MAX;

/// What the probes of all nodes have shown about one of them.
#[derive(Debug)]
pub(super) struct EligibilityCell {
    judgement: JudgementCell,
    /// The node's task, which sends its probes.
    task: AtomicWaker,
    /// The index of the node that this one duplicates.
    same_as: AtomicU8,
    /// Whether this node's marker was replicated from the node `same_as`, and must be replaced.
    has_copied_marker: AtomicBool,
}

impl Default for EligibilityCell {
    fn default() -> Self {
        Self {
            judgement: JudgementCell::default(),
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
    #[inline]
    pub(crate) fn verdict(&self, node: NodeId, now: Instant) -> Verdict {
        let mut verdict = self.server_verdict(node, now);
        if let Some(confirmation) = self.confirmation(node) {
            verdict.eligibility = confirmation.apply(verdict.eligibility, now);
        }
        verdict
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

    /// The verdict by the probes alone. For a replicated group, this ignores whether the primary is
    /// confirmed.
    #[inline]
    pub(crate) fn server_verdict(&self, node: NodeId, now: Instant) -> Verdict {
        let Some(entry) = self.entry(node) else { return Eligibility::COUNTS.into() };
        let mut verdict = entry.eligibility.judgement.verdict(now);
        verdict.refuses_writes = entry.write_error.is_set();
        if let (Eligibility::CountsFrom(_), Some(earlier)) =
            (verdict.eligibility, self.double_of(node))
        {
            verdict.eligibility = Eligibility::SameAs(earlier);
        }
        verdict
    }

    /// The verdict's refusal alone, which is read before each request for a lock.
    pub(crate) fn refusal(&self, node: NodeId) -> Option<UnsafeSetup> {
        self.cell(node)?.judgement.refusal()
    }

    /// Resolves when a node may have started a restart delay or a term. Only one task may wait for
    /// this.
    pub(crate) async fn eligibility_changed(&self) {
        self.eligibility_changed.notified().await;
    }

    /// Publishes the result of the node's own probes. That can let a suspended node vote again, so
    /// [`note`](Self::note) comes first.
    pub(crate) fn publish(&self, node: NodeId, judgement: Judgement) {
        if self.cell(node).is_some_and(|cell| cell.judgement.publish(judgement)) {
            self.eligibility_changed.notify_one();
        }
    }

    /// Suspends the node's vote until a later probe, because its marker was invalidated. Must be
    /// called before any reply that followed the invalidation is counted.
    pub(crate) fn doubt(&self, node: NodeId) {
        let Some(cell) = self.cell(node) else { return };
        cell.judgement.doubt();
        cell.task.wake();
    }

    /// The number of doubts so far. A probe that is sent now checks all of them.
    pub(crate) fn doubts(&self, node: NodeId) -> u64 {
        self.cell(node).map_or(0, |cell| cell.judgement.doubts())
    }

    /// Whether a doubt has not been checked yet.
    pub(crate) fn is_doubted(&self, node: NodeId) -> bool {
        self.cell(node).is_some_and(|cell| cell.judgement.is_doubted())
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
