//! The end of a lease: release, undo of a failed round, and cleanups for missing answers. Rules 2 to 4.

use super::{End, Event, Failure, Lease, Phase, Purpose, Released};
use crate::protocol::in_doubt::{Cleanup, Doubt};
use crate::protocol::message::{NotSent, Reply};
use crate::protocol::quorum::{NodeId, NodeSet, majority};
use crate::protocol::round::Verdict;
use crate::protocol::time::Instant;
use crate::protocol::validity::Ttl;
use crate::protocol::wait_queue::rank::{self, QueueNodes};

impl Lease {
    /// After a failed claim: the doubt of the node that had voted, for the waiter that keeps that vote. If it is not taken,
    /// it is released when the lease is abandoned.
    pub fn surrender(&mut self) -> Option<Doubt> {
        let node = self.voted_by.filter(|_| std::mem::take(&mut self.surrenders))?;
        self.doubts.get(node.index()).copied()
    }

    /// The queues as the client knows them now. To be called before a release: a node may have got another name since the
    /// lease began, and then waiters move to another node.
    pub fn note_queues(&mut self, queues: QueueNodes) {
        self.queues = self.queues.map(|earlier| queues.and_earlier(earlier));
    }

    /// Releases the lease on every node to which a set may have gone. [`Event::Released`] follows. From here on the
    /// lease is not valid (rule 8).
    pub fn release(&mut self, now: Instant) {
        self.event = None;
        self.start_release(now);
    }

    /// Like [`Lease::release`], but without an event: for a dropped future or guard. Nothing is sent twice, so it may be
    /// called in any state. During a minimum hold the keys are left to expire.
    pub fn abandon(&mut self, now: Instant) {
        if self.release_postponed(now).is_some() {
            self.hand_on();
        } else if self.end().is_none() {
            self.start_release(now);
        } else if let (true, Some(node)) = (std::mem::take(&mut self.surrenders), self.voted_by) {
            self.unsent.insert(node);
        }
    }

    /// Keeps the keys of a held lease until then, as far as its present validity reaches.
    pub fn hold_until(&mut self, until: Instant) {
        self.hold_until = self.validity().map_or(Instant::default(), |validity| until.min(validity.until()));
    }

    /// The end of the minimum hold, if the lease must not be released at `now`.
    pub fn release_postponed(&self, now: Instant) -> Option<Instant> {
        (now < self.hold_until && self.end().is_none()).then_some(self.hold_until)
    }

    /// The undo goes out with the failure, on the same ordered connections as the sets before it.
    pub(super) fn fail(&mut self, failure: Failure) {
        self.start_undo(End::NotAcquired);
        if let Some(node) = self.voted_by {
            self.unsent.remove(node);
            self.surrenders = true;
        }
        self.event = Some(Event::Failed(failure));
    }

    /// Releases everywhere, and keeps the votes of the failed round for the report.
    pub(super) fn start_undo(&mut self, end: End) {
        self.phase = Phase::Over(end);
        self.request = Purpose::Undo;
        self.unsent = self.written();
    }

    fn start_release(&mut self, now: Instant) {
        self.phase = Phase::Over(match self.phase {
            Phase::Acquiring => End::NotAcquired,
            Phase::Held(_) => End::Released,
            Phase::Over(end) => end,
        });
        self.begin(Purpose::Release, now);
        self.unsent = self.written();
        for node in self.terms.quorum.all().filter(|node| !self.unsent.contains(*node)) {
            self.round.record(node, Reply::NotSent(NotSent::NeverWritten), now);
        }
        if self.round.verdict() != Verdict::Pending {
            self.decided(now);
        }
    }

    /// The nodes that may have got a set (rule 3).
    fn written(&self) -> NodeSet {
        self.terms.quorum.all().filter(|node| self.doubts[node.index()].is_written()).collect()
    }

    pub(super) fn cleanup(&self, node: NodeId) -> Option<Cleanup> {
        let doubt = *self.doubts.get(node.index())?;
        if doubt.is_clear() {
            return None;
        }
        let mut cleanup =
            Cleanup::new(node, self.key.clone(), self.owner, doubt, self.longest, self.terms.drift);
        cleanup.is_reader = self.reader.is_some();
        let queues = self.queues.filter(|queues| queues.nodes.contains(node));
        Some(match queues {
            Some(queues) => cleanup.in_queue(queues.client, self.hand_over()),
            None => cleanup,
        })
    }

    /// Whether nodes that may keep a queue are told to hand over at once.
    ///
    /// The release of a held lock without known waiters deletes the key and asks, which costs the nodes much less. If a client
    /// does wait, the cleanup stays open, and what settles it is the hand-over.
    pub(super) fn hands_over_at_once(&self) -> bool {
        self.contended || self.end() != Some(End::Released)
    }

    /// Whether a release asks this node for waiters. They stand at the best node of their list while that is well, so no other
    /// is asked. A waiter that stands elsewhere looks by itself within a second.
    pub(super) fn asks(&self, node: NodeId, queues: QueueNodes) -> bool {
        let is_well = |best: NodeId| self.doubts.get(best.index()).is_some_and(Doubt::is_granted);
        queues.asked.contains(node) || !{ queues.asked }.all(is_well)
    }

    pub(super) fn hand_over(&self) -> Ttl {
        rank::hand_over(self.round_trip, self.terms.ttl)
    }

    pub(super) fn released(&self, verdict: Verdict) -> Released {
        if verdict == Verdict::Reached {
            Released::Confirmed
        } else if self.is_denied() {
            if self.looks_taken_over() { Released::TakenOver } else { Released::Gone }
        } else {
            Released::Unconfirmed
        }
    }

    /// Whether too few nodes still have this owner. Of two lists, one is enough: a client with only that list may hold the lock.
    pub(super) fn is_denied(&self) -> bool {
        !self.terms.quorum.is_reached_without(self.round.denied())
    }

    /// Whether too few nodes of each list still have this owner. A lock from a client with one list can be resumed only by such
    /// a client, so the nodes of the other list alone do not end it.
    pub(super) fn is_denied_by_each_list(&self) -> bool {
        let denied = self.round.denied();
        self.terms.quorum.lists().all(|list| (list - denied).len() < majority(list))
    }

    /// A round ends with the vote that decides it, so only a few nodes may show a new holder. There is one if most of the
    /// nodes that answered "not yours" have it.
    pub(super) fn looks_taken_over(&self) -> bool {
        2 * self.round.held().len() > self.round.denied().len()
    }
}
