//! Extending a held lease, resuming one from another process, healing, and loss: rule 7.

use super::{Asking, End, Event, Failure, Lease, NotExtended, Options, Phase, Purpose, Resumed, Terms};
use crate::protocol::in_doubt::Doubt;
use crate::protocol::message::{Key, Owner, Reply};
use crate::protocol::quorum::{NodeId, NodeSet};
use crate::protocol::round::Verdict;
use crate::protocol::time::Instant;
use crate::protocol::validity::{Ttl, Validity};

impl Lease {
    /// Starts resuming a lease from another process, with an extension on all nodes. The lease is held if Q nodes
    /// confirm the owner before the original deadline. [`Event::Held`] or [`Event::Failed`] follows; a failure releases
    /// nothing.
    pub fn resume(
        terms: Terms,
        key: Key,
        owner: Owner,
        resumed: Resumed,
        options: Options,
        now: Instant,
    ) -> Self {
        let Resumed { longest, before, owed } = resumed;
        let mut lease = Self::acquire(terms, key, owner, Asking::Claim, options, now);
        lease.request = Purpose::Resume { before };
        lease.longest = longest.max(terms.ttl);
        let doubt = if owed { Doubt::transferred } else { Doubt::known };
        lease.doubts.fill(doubt(now, lease.longest));
        // The other process does not say which nodes' grants counted, so assume that all did.
        lease.voters = terms.quorum.all();
        lease
    }

    /// Ends the lease without releasing it, for a transfer to another process.
    pub fn hand_on(&mut self) {
        self.phase = Phase::Over(End::HandedOn);
        self.unsent = NodeSet::EMPTY;
        self.event = None;
    }

    /// The longest TTL ever requested for the key.
    pub fn longest(&self) -> Ttl {
        self.longest
    }

    /// Whether every command that can create this owner's key has had its reply.
    pub fn is_answered(&self) -> bool {
        self.doubts.iter().all(Doubt::is_answered)
    }

    /// Starts an extension on all nodes; [`Event::Extended`] or [`Event::NotExtended`] follows. An undecided earlier
    /// extension is abandoned, and its replies are ignored.
    ///
    /// The TTL that is sent covers at least the remaining validity, even if `ttl` is shorter. A node without scripts
    /// overwrites the key's TTL, so a shorter one could expire the key while the holder relies on it.
    ///
    /// An expired lease is never revived (rule 7); it is released instead.
    pub fn extend(&mut self, ttl: Ttl, now: Instant) {
        match self.phase {
            Phase::Held(validity) if validity.holds_at(now) => {
                let left = validity.ttl_from(now, self.terms.drift).min(self.longest);
                self.longest = self.longest.max(ttl);
                self.begin(Purpose::Extend { asked: ttl, sent: ttl.max(left) }, now);
            }
            Phase::Over(End::Lost | End::TakenOver) => self.lose(NotExtended::Lost),
            _ => self.lose(NotExtended::Expired),
        }
    }

    pub(super) fn extended(&mut self, asked: Ttl, sent: Ttl, now: Instant) {
        let Phase::Held(old) = self.phase else { return };
        // The Q-th reply must be read before the old deadline. After that deadline, another client may hold the lock on
        // the nodes that replied earlier.
        if !old.holds_at(now) {
            return self.lose(NotExtended::Expired);
        }
        let new = Validity::new(self.round.started(), asked, self.terms.drift);
        let validity = old.max(new).until_at_most(self.limit);
        self.phase = Phase::Held(validity);
        self.event = Some(Event::Extended(validity));
        self.heal(sent);
    }

    /// Completes a resume for which Q nodes confirmed the owner.
    pub(super) fn resumed(&mut self, before: Instant, now: Instant) {
        let ttl = self.terms.ttl;
        let validity = Validity::new(self.round.started(), ttl, self.terms.drift).until_at_most(self.limit);
        if now >= before || !validity.holds_at(now) {
            self.event = Some(Event::Failed(Failure::Exhausted { remaining: validity.remaining(now) }));
            return;
        }
        self.phase = Phase::Held(validity);
        self.event = Some(Event::Held(validity));
        self.heal(ttl);
    }

    /// Sets the key again on nodes that lost it, after a quorum has confirmed (rule 7).
    fn heal(&mut self, ttl: Ttl) {
        let votes = self.round.votes().enumerate();
        let mut missing = NodeSet::EMPTY;
        for (index, _) in votes.filter(|(_, vote)| vote.reply == Some(&Reply::Absent)) {
            missing.insert(NodeId::new(index));
        }
        self.request = Purpose::Heal(ttl);
        self.unsent = missing;
    }

    /// Handles a reply that arrives after the verdict. If the extension was confirmed, a node that reports a missing
    /// key is healed. If it was not confirmed, the reply may prove that the lock is lost.
    pub(super) fn straggler(&mut self, node: NodeId, absent: bool, now: Instant) {
        if !self.validity().is_some_and(|validity| validity.holds_at(now)) {
            return;
        }
        match self.request {
            Purpose::Heal(_) if absent => self.unsent.insert(node),
            Purpose::Extend { .. } if self.round.verdict() == Verdict::OutOfReach && self.is_denied() => {
                self.lose(NotExtended::Lost);
            }
            _ => {}
        }
    }

    pub(super) fn not_extended(&mut self, now: Instant) {
        let Phase::Held(old) = self.phase else { return };
        if !old.holds_at(now) {
            self.lose(NotExtended::Expired);
        } else if self.is_denied() {
            self.lose(NotExtended::Lost);
        } else {
            self.event = Some(Event::NotExtended(NotExtended::Unconfirmed));
        }
    }

    fn lose(&mut self, reason: NotExtended) {
        let end = match (reason, self.phase) {
            (NotExtended::Lost, _) if self.looks_taken_over() => End::TakenOver,
            (NotExtended::Lost, _) => End::Lost,
            (_, Phase::Held(validity)) if validity.until() >= self.limit => End::MaxHoldReached,
            _ => End::Expired,
        };
        if self.end().is_none() {
            self.start_undo(end);
        }
        self.event = Some(Event::NotExtended(reason));
    }
}
