//! Ending a lease: releases, the undo of a failed round, and the cleanups that they leave. Rules 2 to 4.

use super::{End, Event, Failure, Lease, Phase, Purpose, Released};
use crate::protocol::in_doubt::{Cleanup, Doubt};
use crate::protocol::message::{NotSent, Operation, Reply};
use crate::protocol::quorum::{NodeId, NodeSet, majority};
use crate::protocol::round::Verdict;
use crate::protocol::time::Instant;
use crate::protocol::validity::Ttl;
use crate::protocol::wait_queue::rank::{self, QueueNodes};

impl Lease {
    /// After a failed claim, hands the queue node's [`Doubt`] back to the waiter, which keeps its reservation there. If
    /// this is not called, [`Lease::abandon`] releases on that node too.
    pub fn surrender(&mut self) -> Option<Doubt> {
        let node = self.reserved_by.filter(|_| std::mem::take(&mut self.can_surrender))?;
        self.doubts.get(node.index()).copied()
    }

    /// Updates the queue nodes before a release. If a node's marker has changed since the acquire, so has the ranking,
    /// and waiters may be on the old or the new nodes.
    pub fn note_queues(&mut self, queues: QueueNodes) {
        self.queues = self.queues.map(|earlier| queues.and_earlier(earlier));
    }

    /// Releases the lease on every node that may have the key. The lease is invalid from this call on (rule 8), and
    /// [`Event::Released`] follows.
    pub fn release(&mut self, now: Instant) {
        self.event = None;
        self.start_release(now);
    }

    /// Like [`Lease::release`], but without an event: for a dropped future or guard. Nothing is sent twice, so it may
    /// be called in any state. During a minimum hold the keys are left to expire.
    pub fn abandon(&mut self, now: Instant) {
        if self.release_postponed(now).is_some() {
            self.hand_on();
        } else if self.end().is_none() {
            self.start_release(now);
        } else if let (true, Some(node)) = (std::mem::take(&mut self.can_surrender), self.reserved_by) {
            self.unsent.insert(node);
        }
    }

    /// The release as a bare deletion, for sending it again. Any hand-over is left to the pending cleanups.
    pub fn plain_release(&self) -> Operation {
        let release = Operation::Release { key: self.key.clone(), owner: self.owner, asks: false };
        self.reader.iter().fold(release, |release, reader| self.for_reader(reader, release))
    }

    /// Whether every node that is known to have set the key has replied to its release. Nodes that never replied to the
    /// acquire are not waited for, so a hung one costs nothing.
    pub fn is_undone(&self) -> bool {
        let may_have_set = self.round.may_have_set() | self.voters;
        !{ self.releasing }.any(|node| may_have_set.contains(node) || self.doubts[node.index()].is_granted())
    }

    /// Whether an unanswered release is for a node that has not replied in this round. It may still be in the client's
    /// send queue.
    pub fn has_unwritten_undo(&self) -> bool {
        !(self.releasing & (self.round.pending() | self.round.timed_out())).is_empty()
    }

    /// Sets a minimum hold, capped at the current validity.
    pub fn hold_until(&mut self, until: Instant) {
        self.hold_until = self.validity().map_or(Instant::default(), |validity| until.min(validity.until()));
    }

    /// The end of the minimum hold, if the lease must not be released at `now`.
    pub fn release_postponed(&self, now: Instant) -> Option<Instant> {
        (now < self.hold_until && self.end().is_none()).then_some(self.hold_until)
    }

    /// Fails the acquire. The undo follows the sets on the same connections, so it cannot overtake them.
    pub(super) fn fail(&mut self, failure: Failure) {
        self.start_undo(End::NotAcquired);
        if let Some(node) = self.reserved_by {
            self.unsent.remove(node);
            self.can_surrender = true;
        }
        self.event = Some(Event::Failed(failure));
    }

    /// Releases on all written nodes without starting a round, so that the report keeps the failed round's votes.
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

    /// The nodes that were handed a set or claim (rule 3).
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

    /// Whether the release on queue nodes is a hand-over from the start.
    ///
    /// Without known waiters, a release only deletes the key and checks for them, which is much cheaper. If it finds
    /// one, its cleanup stays pending and sends the hand-over.
    pub(super) fn hands_over_at_once(&self) -> bool {
        self.contended || self.end() != Some(End::Released)
    }

    /// Whether the release checks this node for waiters. Waiters queue on the best-ranked node of their list while it
    /// is healthy, so other nodes are checked only if that one did not grant. A waiter that is missed polls within a
    /// second.
    pub(super) fn asks(&self, node: NodeId, queues: QueueNodes) -> bool {
        let has_granted = |best: NodeId| self.doubts.get(best.index()).is_some_and(Doubt::is_granted);
        queues.asked.contains(node) || !{ queues.asked }.all(has_granted)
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

    /// Whether too few nodes still have this owner. With two lists, denial by either suffices, because a client with
    /// only that list may now hold the lock.
    pub(super) fn is_denied(&self) -> bool {
        !self.terms.quorum.is_reached_without(self.round.denied())
    }

    /// Whether every list denies this owner. This is the test for a resume: a lock taken on one list never existed on
    /// the other, and a client with the right list can still resume it.
    pub(super) fn is_denied_by_each_list(&self) -> bool {
        let denied = self.round.denied();
        self.terms.quorum.lists().all(|list| (list - denied).len() < majority(list))
    }

    /// Whether most of the denying nodes have another holder. A quorum cannot be required, because the round ends with
    /// the deciding vote.
    pub(super) fn looks_taken_over(&self) -> bool {
        2 * self.round.held().len() > self.round.denied().len()
    }
}
