//! Restores a held lease's key on the nodes that lack it (*healing*): rule 7.
//!
//! A lock that won a race is often on a bare quorum, and a node that was away has lost its key. If
//! one more node fails, no extension is confirmed until the key is back on the others. So healing
//! does not wait for a confirmation. That is safe because a heal writes only a free key and counts
//! for nothing: only a later extension moves the deadline.
//!
//! A node that resumes after a pause executes its old requests. Their keys delay healing until
//! their clients delete them, or for a TTL. An extension waits up to the quorum timeout for hung
//! nodes before it asks such a node.
//!
//! A renewed lock survives if, throughout the last half of its validity, some majority is reachable
//! and may vote, has no other client's key, and has the holder's key on at least one node.
//!
//! # A queue node that lacks the key
//!
//! Suppose that the queue node restarts empty while a holder has the lock on the other nodes. The
//! holder should write its key back to that node, in case another node fails. But the queue node
//! sees a free key, and keeps reserving it for waiters, whose claims then fail.
//!
//! So the holder itself enters the queue, ahead of all waiters. When the current waiter's claim has
//! failed, the queue node reserves the key for the holder. That reservation is the holder's own
//! key, so the node has the lock again.

use super::{HOLDER_SCORE, Lease, Purpose, QueueNodes};
use crate::protocol::lock::fencing::Fence;
use crate::protocol::lock::message::{Holder, HolderValue, NotSent, Operation, Reply};
use crate::protocol::lock::round::Tally;
use crate::protocol::lock::{Instant, NodeId, NodeSet};

/// The healing that follows one round.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Healing {
    /// The nodes whose heal has yet to be sent.
    pub(super) due: NodeSet,
    /// The nodes that get no further heal in this round.
    pub(super) done: NodeSet,
    /// See [`Lease::displaced_at`].
    pub(super) displaced_at: Option<Instant>,
    /// See [`Lease::expect_renewal`].
    expects_renewal: bool,
}

impl Lease {
    /// When another value first kept the last extension or its healing off a node, if one did. That
    /// is usually a waiter's reservation or a failing attempt, which is soon gone.
    pub fn displaced_at(&self) -> Option<Instant> {
        self.healing.displaced_at
    }

    /// When the lock was granted, if a node refused it and no extension has followed. Only an
    /// extension can heal that node.
    pub fn granted_in_part_at(&self) -> Option<Instant> {
        (!self.refusing_nodes().is_empty())
            .then(|| self.round.started().after(self.queue.round_trip))
    }

    /// The nodes that have refused the acquire, until the next round begins.
    pub(super) fn refusing_nodes(&self) -> NodeSet {
        match self.request {
            Purpose::Acquire(_) => {
                let held_back =
                    self.retry_budget.as_ref().map_or(NodeSet::EMPTY, |budget| budget.held_back());
                self.round.denied() | (held_back & self.round.pending())
            }
            Purpose::Raise(_) => {
                // See `weigh_raise`.
                let has_only_reserved = |node: &NodeId| {
                    let reply = self.round.vote(*node).and_then(|vote| vote.reply);
                    matches!(reply, Some(Reply::NotSent(NotSent::NeverWritten)))
                };
                self.round.denied() | self.round.failed().filter(has_only_reserved).collect()
            }
            _ => NodeSet::EMPTY,
        }
    }

    /// Declares that another extension will soon follow the one just started, if that finds the
    /// lease displaced.
    pub fn expect_renewal(&mut self) {
        self.healing.expects_renewal = true;
    }

    /// Whether rivals can hand a key back to this lease. A reader's key cannot be handed over.
    pub fn can_queue_as_holder(&self) -> bool {
        self.queue.nodes.is_some() && self.reader.is_none()
    }

    /// Schedules a heal for each node that has denied the owner in this round. Call it only while
    /// the lease is valid and not lost.
    ///
    /// A quorum must have replied, and one node must still have the key. Otherwise the replies that
    /// are missing may yet show that an operator has deleted the lock.
    pub(super) fn heal(&mut self) {
        if self.round.tally() != Tally::Pending && self.may_heal_with(self.round.with_key()) {
            self.healing.due = self.round.denied() - self.healing.done;
        }
    }

    pub(super) fn may_heal_with(&self, with_key: NodeSet) -> bool {
        !with_key.is_empty() && self.params.quorum.is_reached_by(with_key | self.round.denied())
    }

    /// Until when the next extension must wait, because it would discard replies that a heal needs.
    ///
    /// A near node's denial and a node that is down fail a round before the distant nodes have
    /// replied. If every retry came before their replies, the lease would never heal. Those nodes
    /// may hang instead, so half of the validity is left for retries.
    pub fn awaits_replies_until(&self) -> Option<Instant> {
        let with_key = self.round.with_key();
        let needs_replies = !self.round.denied().is_empty()
            && !self.may_heal_with(with_key)
            && self.may_heal_with(with_key | self.round.pending());
        let started = self.round.started();
        let wait = self.params.timeouts.longest().min(self.validity()?.remaining(started) / 2);
        needs_replies.then(|| started.after(wait))
    }

    /// The next heal to send.
    pub(super) fn poll_heal(&mut self) -> Option<(NodeId, Operation)> {
        let node = self.healing.due.pop()?;
        self.healing.done.insert(node);
        let key = self.key.clone();
        let owner = self.owner;
        let Some(queues) = self.queues_to_enter(node) else {
            let ttl = self.ttl_of_round();
            return Some((
                node,
                Operation::Claim { key, owner, ttl, fence: self.carry().map(Fence::Carry) },
            ));
        };

        self.queue.enter(node);
        let operation = Operation::Queue {
            key,
            owner,
            client: queues.client,
            polls: false,
            rename_from: None,
            yields: false,
            score: Some(HOLDER_SCORE),
            hand_over: self.hand_over(),
        };
        Some((node, operation))
    }

    /// The key's queues, if the holder must enter at the front of this node's queue to get its key
    /// back.
    ///
    /// Rivals can pass the key from one to the next on a node, so that a claim never finds it free.
    /// With the holder first in the queue, the next of them hands it over.
    pub(super) fn queues_to_enter(&self, node: NodeId) -> Option<QueueNodes> {
        let reply = self.round.vote(node)?.reply?;
        let has_rival = matches!(reply, Reply::Held(Holder { value: HolderValue::Owner(_), .. }));
        let queues = self.queue.nodes.filter(|_| has_rival && self.can_queue_as_holder())?;
        if self.round.tally() != Tally::Reached {
            return Some(queues);
        }
        // A lease with a quorum enters only if that harms no waiter. Unless an extension takes the
        // key that is handed over, the node takes the whole client for hung. An entry for a slot
        // drives waiters out of their semaphore's queue.
        let can_renew = self.validity().is_some_and(|validity| validity.until() < self.limit);
        (self.healing.expects_renewal && can_renew && self.key.as_slot().is_none())
            .then_some(queues)
    }
}
