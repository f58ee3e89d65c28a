//! Extends a held lease, restores its key on nodes that lost it (*healing*), and detects the lock's loss: rule 7.

use std::time::Duration;

use super::{End, Event, Lease, NotExtended, Phase, Purpose};
use crate::protocol::message::Reply;
use crate::protocol::quorum::{NodeId, NodeSet};
use crate::protocol::round::Verdict;
use crate::protocol::time::Instant;
use crate::protocol::validity::{Ttl, Validity};

impl Lease {
    /// The longest TTL ever requested for the key.
    pub fn longest_ttl(&self) -> Ttl {
        self.longest_ttl
    }

    /// Whether the last extension was confirmed, but another owner's key kept it from healing a node. That is usually a
    /// waiter's reservation or claim, which is soon gone.
    pub fn is_displaced(&self) -> bool {
        self.is_displaced && matches!(self.request, Purpose::Heal(_))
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
                let left = validity.ttl_from(now, self.params.drift).min(self.longest_ttl);
                self.longest_ttl = self.longest_ttl.max(ttl);
                self.begin(Purpose::Extend { asked: ttl, sent: ttl.max(left) }, now);
            }
            Phase::Over(End::Lost | End::TakenOver) => self.lose(NotExtended::Lost),
            _ => self.lose(NotExtended::Expired),
        }
    }

    /// Starts a check: an extension that asks only for the remaining validity. Like any extension, it restores missing
    /// keys and detects a lost lock, but it does not move the deadline.
    pub fn check(&mut self, now: Instant) {
        self.extend(Ttl::unchecked(Duration::ZERO), now);
    }

    pub(super) fn extended(&mut self, asked: Ttl, sent: Ttl, now: Instant) {
        let Phase::Held(old) = self.phase else { return };
        // The Q-th reply must be read before the old deadline. After that deadline, another client may hold the lock on
        // the nodes that replied earlier.
        if !old.holds_at(now) {
            return self.lose(NotExtended::Expired);
        }
        let new = Validity::new(self.round.started(), asked, self.params.drift);
        let validity = old.max(new).until_at_most(self.limit);
        self.phase = Phase::Held(validity);
        self.event = Some(Event::Extended(validity));
        self.heal(sent);
    }

    /// Rewrites the key on the nodes that reported it missing. Call this only after a quorum has confirmed the
    /// extension (rule 7).
    pub(super) fn heal(&mut self, ttl: Ttl) {
        let votes = self.round.votes().enumerate();
        let mut missing = NodeSet::EMPTY;
        for (index, _) in votes.filter(|(_, vote)| vote.reply == Some(&Reply::Absent)) {
            missing.insert(NodeId::new(index));
        }
        self.request = Purpose::Heal(ttl);
        self.unsent = missing;
    }

    /// Handles a reply that arrives after the round was decided. If the extension was confirmed and the node reports a
    /// missing key, the key is restored there. If the extension was not confirmed, the reply may prove that the lock is
    /// lost.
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
