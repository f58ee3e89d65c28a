//! Ending a lease: releases, the undo of a failed round, and the cleanups that they leave. Rules 2
//! to 4.
//!
//! A release whose round has failed awaits further replies only to choose its error: "lost" or
//! "unconfirmed". So does a resume.

use super::{End, Event, Failure, Lease, Phase, Purpose, Released};
use crate::protocol::lock::in_doubt::{Cleanup, Leftover};
use crate::protocol::lock::message::{NotSent, Operation, Reply};
use crate::protocol::lock::round::Tally;
use crate::protocol::lock::{Instant, NodeId, NodeSet};

impl Lease {
    /// Releases the lease on every node that may have the key. The lease is invalid from this call
    /// on (rule 8), and [`Event::Released`] follows.
    pub fn release(&mut self, now: Instant) {
        self.event = None;
        self.start_release(now);
    }

    /// Like [`Lease::release`], but without an event: for a dropped future or guard. Nothing is
    /// sent twice, so it may be called in any state. During a minimum hold the keys are left to
    /// expire.
    pub fn abandon(&mut self, now: Instant) {
        if self.release_postponed(now).is_some() {
            self.transfer();
        } else if self.end().is_none() || self.keeps_keys() {
            self.start_release(now);
        } else if let Some(node) = self.queue.kept_on.take() {
            self.unsent.insert(node);
        }
    }

    /// Whether the lease is over because of a loss, and its keys wait for [`Lease::release`] or
    /// [`Lease::abandon`].
    pub fn keeps_keys(&self) -> bool {
        matches!(self.end(), Some(End::Lost | End::TakenOver | End::Expired))
            && !matches!(self.request, Purpose::Release | Purpose::Undo)
    }

    /// The operation for repeating a release. It only deletes the key; any hand-over is left to the
    /// pending cleanups.
    pub fn plain_release(&self) -> Operation {
        let release = Operation::Release { key: self.key.clone(), owner: self.owner, asks: false };
        self.reader.iter().fold(release, |release, reader| self.for_reader(reader, release))
    }

    /// Whether every node whose reply to the acquire shows that it may have set the key has also
    /// replied to the release. Nodes that never replied to the acquire are ignored, so that a hung
    /// node causes no delay.
    pub fn is_undone(&self) -> bool {
        let may_have_set = self.round.may_have_set() | self.voters;
        !{ self.releasing }
            .any(|node| may_have_set.contains(node) || self.doubts[node.index()].was_granted())
    }

    /// Whether a release may not have left this process yet. That is assumed of any node that has
    /// replied neither to the release nor to the round before it.
    pub fn has_unwritten_undo(&self) -> bool {
        !(self.releasing & (self.round.pending() | self.round.timed_out())).is_empty()
    }

    /// Sets a minimum hold, capped at the current validity.
    pub fn hold_until(&mut self, until: Instant) {
        self.hold_until =
            self.validity().map_or(Instant::default(), |validity| until.min(validity.until()));
    }

    /// The end of the minimum hold, if the lease must not be released at `now`.
    pub fn release_postponed(&self, now: Instant) -> Option<Instant> {
        (now < self.hold_until && self.end().is_none()).then_some(self.hold_until)
    }

    /// Fails the acquire and starts the undo. The undo is sent on the same connections as the sets,
    /// so it cannot overtake them.
    pub(super) fn fail(&mut self, failure: Failure) {
        self.start_undo(End::NotAcquired);
        if let Some(node) = self.queue.reserved_by {
            self.unsent.remove(node);
            self.queue.kept_on = Some(node);
        }
        self.event = Some(Event::Failed(failure));
    }

    /// Releases the key on every node that was sent a write. No new round starts, so that the
    /// report keeps the failed round's votes.
    pub(super) fn start_undo(&mut self, end: End) {
        self.end_without_release(end);
        self.request = Purpose::Undo;
        self.unsent = self.written();
    }

    fn start_release(&mut self, now: Instant) {
        self.was_valid_at_release = self.validity().is_some_and(|validity| validity.holds_at(now));
        self.phase = Phase::Over(match self.phase {
            Phase::Acquiring => End::NotAcquired,
            Phase::Held(_) => End::Released,
            Phase::Over(end) => end,
        });
        self.queue.handle_failed_nodes(self.round.failed());
        self.begin(Purpose::Release, now);
        self.clear_tombstones();
        self.unsent = self.written();
        for node in self.params.quorum.all().filter(|node| !self.unsent.contains(*node)) {
            self.round.record(node, Reply::NotSent(NotSent::NeverWritten), now);
        }
        if !self.is_undecided() {
            self.decided(now);
        }
    }

    /// The nodes that were handed a set or claim (rule 3).
    fn written(&self) -> NodeSet {
        self.params.quorum.all().filter(|node| self.doubts[node.index()].is_written()).collect()
    }

    pub(super) fn cleanup(&self, node: NodeId) -> Option<Cleanup> {
        let doubt = *self.doubts.get(node.index())?;
        if doubt.is_clear() {
            return None;
        }
        let mut cleanup = Cleanup::new(
            node,
            self.key.clone(),
            self.owner,
            doubt,
            self.longest_ttl,
            self.params.drift,
        );
        if self.is_reader() {
            cleanup = cleanup.removing(Leftover::Reader);
        }
        if self.asks_about_valid_lock() {
            cleanup = cleanup.of_valid_lock();
        }
        Some(match self.queues_on(node) {
            Some(queues) => cleanup.in_queue(queues.client, self.hand_over()),
            None => cleanup,
        })
    }

    pub(super) fn released(&self, verdict: Tally) -> Released {
        let is_gone = self.is_denied();
        let has_replied =
            self.params.quorum.is_reached_by(self.round.granted() | self.round.denied());
        match self.end() {
            _ if is_gone && self.looks_taken_over() => Released::TakenOver,
            _ if is_gone => Released::Gone,
            // With a minority down, the first tombstone decides the round without a quorum.
            Some(End::TakenOver) => Released::TakenOver,
            // A reported loss is final, even if heals have put the key back on a quorum.
            Some(End::Lost) if verdict == Tally::Reached => Released::Gone,
            _ if verdict == Tally::Reached || (self.was_valid_at_release && has_replied) => {
                Released::Confirmed
            }
            _ => Released::Unconfirmed,
        }
    }

    /// Whether the release of a valid lock can no longer be confirmed by Q deletions, but the
    /// missing replies may still show that a quorum lacks the key, or that the lock was lost.
    pub(super) fn release_awaits_replies(&self) -> bool {
        if self.request != Purpose::Release || self.round.tally() != Tally::OutOfReach {
            return false;
        }
        let pending = self.round.pending();
        self.was_valid_at_release
            && !pending.is_empty()
            && self
                .params
                .quorum
                .is_reached_by(self.round.granted() | self.round.denied() | pending)
            && !self.is_denied()
            && !self.is_free_on_a_quorum()
    }

    /// Whether a quorum has replied to the release, each node having deleted the key or never had
    /// it.
    ///
    /// A contended lock is often held on a bare quorum. Its release must not fail because one of
    /// those nodes is slower than the nodes that refused it.
    fn is_free_on_a_quorum(&self) -> bool {
        let never_set =
            self.round.denied().filter(|node| self.doubts[node.index()].is_clear()).collect();
        self.params.quorum.is_reached_by(self.round.granted() | never_set)
    }

    /// Whether too few nodes still have this owner. With two lists, losing the majority of either
    /// list is enough, because a client that knows only that list may now hold the lock.
    pub(super) fn is_denied(&self) -> bool {
        !self.params.quorum.is_reached_without(self.round.denied())
    }

    /// Whether another client seems to have taken the lock: most of the nodes without this owner
    /// report a different one. A quorum of such reports cannot be required, because the round ends
    /// before all nodes have replied.
    pub(super) fn looks_taken_over(&self) -> bool {
        2 * self.round.held_by_successors().len() > self.round.denied().len()
    }
}
