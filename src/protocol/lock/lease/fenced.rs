//! How a fenced lease derives its token from the nodes' counters. See
//! [`fencing`](crate::protocol::lock::fencing).

use super::{Lease, Purpose};
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::fencing::{Carry, Doubted, FencingToken};
use crate::protocol::lock::message::{CallId, NotSent, Reply, Uncounted};
use crate::protocol::lock::round::Tally;
use crate::protocol::lock::{Instant, NodeId};

impl Lease {
    /// The token of a fenced lease, once it is held.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.fencing.as_ref().and_then(|fencing| fencing.token())
    }

    /// The token to send with every command that raises the counter, extends the key or restores
    /// the key.
    pub(super) fn carry(&self) -> Option<Carry> {
        self.fencing.as_ref().map(|fencing| fencing.carry())
    }

    /// Updates the highest fencing counter from a reply, even if the node is not eligible to vote.
    /// Replies that arrive after the round was decided are ignored, because only a quorum needs to
    /// have the token.
    pub(super) fn see_number(&mut self, call: CallId, reply: &Reply) {
        if let (true, Reply::Fenced(number)) = (self.collects_counters(call), reply)
            && let Some(fencing) = &mut self.fencing
        {
            fencing.seen(*number);
        }
    }

    /// Records the fencing counter of a grant that counts as a vote.
    pub(super) fn note_number(&mut self, node: NodeId, call: CallId, reply: &Reply) {
        let is_collecting = self.collects_counters(call);
        if let (Reply::Fenced(number), Some(fencing)) = (reply, &mut self.fencing) {
            if is_collecting { fencing.granted(node, *number) } else { fencing.granted_late(node) }
        }
    }

    /// Returns `false` if the reply has an implausibly high counter that no other node has
    /// corroborated.
    ///
    /// This reply may itself corroborate an earlier grant that was held back for such a counter.
    /// The earlier grant is then recorded as a vote.
    pub(super) fn accepts_counter(&mut self, answer: &Answer, reply: &Reply, now: Instant) -> bool {
        let (true, Reply::Fenced(number)) = (self.collects_counters(answer.call), &answer.reply)
        else {
            return true;
        };
        let Some(fencing) = &mut self.fencing else { return true };
        let grant = Doubted { node: answer.node, number: *number, counts: reply.is_granted() };
        let (believed, confirmed) = fencing.accepts_counter(grant, self.params.quorum);
        if let Some(Doubted { node, number, counts }) = confirmed {
            fencing.seen(number);
            if counts {
                fencing.granted(node, number);
                self.record(node, answer.call, Reply::Granted, now);
            }
        }
        believed
    }

    /// Rejects the grant that was held back for an implausibly high fencing counter, once no other
    /// node can still corroborate that counter.
    pub(super) fn give_up_doubted(&mut self, now: Instant) {
        let waits = self.fencing.as_ref().is_some_and(|fencing| fencing.has_doubted());
        if waits && self.round.tally() == Tally::Pending && self.round.pending().len() == 1 {
            self.refuse_doubted(now);
        }
    }

    /// Records the grant that was held back for an implausibly high fencing counter as
    /// [`Uncounted::Implausible`].
    pub(super) fn refuse_doubted(&mut self, now: Instant) {
        if let Some(node) = self.fencing.as_mut().and_then(|fencing| fencing.take_doubted())
            && matches!(self.request, Purpose::Acquire(_))
        {
            self.count(node, Reply::Uncounted(Uncounted::Implausible), now);
        }
    }

    /// In the round that raises the fencing counters, discards the vote of a node that did not
    /// grant this acquire's claim. That node may have the key only as a queue reservation, which
    /// expires before the lease does.
    pub(super) fn weigh_raise(&self, node: NodeId, reply: Reply) -> Reply {
        let raising = matches!(self.request, Purpose::Raise(_)) && reply.is_granted();
        match &self.fencing {
            Some(fencing) if raising && !fencing.has_claimed(node) => {
                Reply::NotSent(NotSent::NeverWritten)
            }
            _ => reply,
        }
    }

    fn collects_counters(&self, call: CallId) -> bool {
        let acquiring = matches!(self.request, Purpose::Acquire(_));
        acquiring && call == self.call && self.round.tally() == Tally::Pending
    }

    /// Whether the acquire needs no second round to raise fencing counters: it is unfenced, or a
    /// quorum already has the highest counter.
    pub(super) fn is_agreed(&self) -> bool {
        self.fencing.as_ref().is_none_or(|fencing| fencing.is_agreed(self.params.quorum))
    }

    /// Fixes the token, once Q nodes have the highest counter.
    pub(super) fn settle_token(&mut self) {
        if let Some(fencing) = &mut self.fencing {
            fencing.settle();
        }
    }

    /// Starts the second round, which raises the nodes' counters to the token. Fails the acquire if
    /// too little validity is left.
    pub(super) fn raise(&mut self, now: Instant) {
        match self.fresh_validity(now) {
            Ok(_) => {
                if let Some(carry) = self.carry() {
                    self.begin(Purpose::Raise(carry), now);
                }
            }
            Err(exhausted) => self.fail(exhausted),
        }
    }
}
