//! Transferring a held lease to another process, and resuming it there: rule 7.
//!
//! `into_parts` ends the lease without deleting its keys. In the other process, `resume` extends
//! those keys. If a quorum still has them, `resume` concludes that the lock was held all the time.
//!
//! A delayed command could make that conclusion false. Suppose that the lock expires, and another
//! client takes and releases it. A delayed `SET` of the first process then writes the old key
//! again, and `resume` finds that key. The library has two defences:
//!
//! - `into_parts` first waits for the replies to all commands that could write the key.
//! - On Linux, the parts include the lock's deadline, and `resume` fails once that deadline has
//!   passed. This check works only on the machine that made the parts, because no other machine has
//!   the same monotonic clock.
//!
//! If one of those replies never comes, only the deadline protects the lock, so `resume` on another
//! machine refuses the parts.

use super::{Asking, End, Event, Failure, Lease, Options, Params, Phase, Purpose, Resumed};
use crate::protocol::lock::in_doubt::Doubt;
use crate::protocol::lock::message::{Key, Owner};
use crate::protocol::lock::{Instant, NodeSet, Validity};

impl Lease {
    /// Whether every command that can create this owner's key has had its reply.
    pub fn is_answered(&self) -> bool {
        self.doubts.iter().all(Doubt::is_answered)
    }

    /// Whether a write in flight may create the key again after it was deleted. That is so if the
    /// deleted key can have come from another write: a queue's reservation, or a claim that healed
    /// the node.
    pub fn may_be_rewritten(&self) -> bool {
        self.queue.reserved_by.is_some()
            || !self.queue.entries.is_empty()
            || self.doubts.iter().any(Doubt::may_be_rewritten)
    }

    /// Stops the healing of the current round, so that no new write or queue entry keeps the lease
    /// from becoming [portable](Lease::is_portable). Call it before removing the
    /// [`Lease::queue_entries`].
    pub fn stop_healing(&mut self) {
        self.unsent = NodeSet::EMPTY;
        self.healing.due = NodeSet::EMPTY;
        self.healing.done = self.params.quorum.all();
    }

    /// Whether the lease can be resumed without knowing its original deadline, for example on
    /// another machine. This requires that the key cannot be written again after it has expired: no
    /// write is in flight, and the owner has no queue entry that could get a hand-over.
    pub fn is_portable(&self) -> bool {
        self.is_answered() && self.queue.entries.is_empty()
    }

    /// Whether a node may have this owner's key without a grant that counted. A resume then counts
    /// no node in its restart delay, because the other process may list the nodes in another order.
    pub fn has_uncounted_key(&self) -> bool {
        (self.params.quorum.all() - self.voters).any(|node| !self.doubts[node.index()].is_clear())
    }

    /// Ends the lease without releasing it, for a transfer to another process.
    pub fn transfer(&mut self) {
        self.end_without_release(End::Transferred);
    }

    /// Starts resuming a lease from another process, with an extension on all nodes. The lease is
    /// held if Q nodes confirm the owner before the original deadline. [`Event::Held`] or
    /// [`Event::Failed`] follows; a failure releases nothing.
    pub fn resume(
        params: Params,
        key: Key,
        owner: Owner,
        resumed: Resumed,
        options: Options,
        now: Instant,
    ) -> Self {
        let Resumed {
            longest_ttl,
            before,
            has_write_in_flight,
            may_be_rewritten,
            has_uncounted_key,
        } = resumed;

        let mut lease = Self::acquire(params, key, owner, Asking::Claim, options, now);
        lease.request = Purpose::Resume { before };
        lease.longest_ttl = longest_ttl.max(params.ttl);
        lease.doubts.fill(match has_write_in_flight {
            true if may_be_rewritten => {
                Doubt::transferred(now, lease.longest_ttl).with_other_write()
            }
            true => Doubt::transferred(now, lease.longest_ttl),
            false => Doubt::known(now, lease.longest_ttl),
        });
        if !has_uncounted_key {
            lease.voters = params.quorum.all();
        }
        lease
    }

    /// Whether a resume has failed, and the missing replies may still show that the lock is lost.
    pub(super) fn resume_awaits_replies(&self) -> bool {
        matches!((self.request, self.phase), (Purpose::Resume { .. }, Phase::Acquiring))
            && !self.is_lost_without(self.round.denied())
            && self.is_lost_without(self.round.denied() | self.round.pending())
    }

    /// Whether no node list has a majority without these nodes. A resume reports a loss only in
    /// this case. Losing one list is not enough, because the lock may have been acquired on the
    /// other list alone, and a client with that list can still resume it.
    pub(super) fn is_lost_without(&self, nodes: NodeSet) -> bool {
        !self.params.quorum.may_hold(self.params.quorum.all() - nodes)
    }

    /// Completes a resume for which Q nodes confirmed the owner.
    pub(super) fn resumed(&mut self, before: Instant, now: Instant) {
        let ttl = self.params.ttl;
        let validity =
            Validity::new(self.round.started(), ttl, self.params.drift).until_at_most(self.limit);
        if now >= before || !validity.holds_at(now) {
            self.event =
                Some(Event::Failed(Failure::Exhausted { remaining: validity.remaining(now) }));
            return;
        }
        self.phase = Phase::Held(validity);
        self.event = Some(Event::Held(validity));
        self.heal();
    }
}
