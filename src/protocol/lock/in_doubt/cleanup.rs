//! A pending deletion of one owner on one node, and when it can be given up.

use std::time::Duration;

use crate::protocol::lock::eligibility::Eligibility;
use crate::protocol::lock::message::{
    Auxiliary, ClientId, ConnectionId, Key, Operation, Owner, ReaderAction, Reply,
};
use crate::protocol::lock::{Drift, Instant, NodeId, Ttl};

use super::Doubt;

/// How long a cleanup outlasts the latest expiry of its key, to allow for the command's time in
/// transit.
pub const TRANSIT_MARGIN: Duration = Duration::from_secs(1);

/// How long a cleanup for an unanswered set waits for an unresponsive node. The key's TTL does not
/// bound the wait, because a paused node executes the set whenever it resumes. This limit exists
/// for nodes that never return.
pub const LONGEST_SILENCE: Duration = Duration::from_secs(600);

/// What a [`Cleanup`] has to remove.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Leftover {
    /// The key, if it has the owner's value.
    Key,
    /// The owner as one of the key's readers, which a compare-and-delete would not find.
    Reader,
    /// The key, if it has the tombstone of the owner's lost lock.
    Tombstone,
    /// Nothing: the release has deleted the key, and found a waiter who needs a hand-over.
    HandOver,
}

/// A pending deletion of one owner on one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Cleanup {
    /// The node that may have the key.
    pub node: NodeId,
    /// The key, including the prefix.
    pub key: Key,
    pub owner: Owner,
    leftover: Leftover,
    ends_valid_lock: bool,
    /// Present if the node may host the key's wait queue, so that the release must hand the key
    /// over. The values are this client's ID and the TTL of the next waiter's reservation.
    queue: Option<(ClientId, Ttl)>,
    doubt: Doubt,
    /// The latest time at which the key can expire, assuming that the node executed all writes
    /// without delay.
    ends: Instant,
    /// Keep trying until this time, because the node may still execute an unanswered write and
    /// create the key.
    late_until: Instant,
    /// The TTL of the release's lease.
    ttl: Ttl,
    drift: Drift,
    /// Whether the node has replied to a release of this cleanup.
    has_replied: bool,
}

impl Cleanup {
    /// Creates the cleanup for a release or undo. Unless a reply settles it earlier, the cleanup
    /// ends when the key must have expired: last send + TTL + drift allowance + [`TRANSIT_MARGIN`].
    /// [`Cleanup::taken_on`] postpones that end if a set is unanswered.
    pub fn new(node: NodeId, key: Key, owner: Owner, doubt: Doubt, ttl: Ttl, drift: Drift) -> Self {
        let allowance = drift.allowance(ttl);
        let ends = doubt.expires_by.after(allowance).after(TRANSIT_MARGIN);
        let late_until = Instant::default();

        Self {
            node,
            key,
            owner,
            leftover: Leftover::Key,
            ends_valid_lock: false,
            queue: None,
            doubt,
            ends,
            late_until,
            ttl,
            drift,
            has_replied: false,
        }
    }

    /// Makes the cleanup remove something else than the owner's key.
    pub fn removing(mut self, leftover: Leftover) -> Self {
        self.leftover = leftover;
        self
    }

    /// Declares that the owner's lock was valid at its release, as opposed to a failed attempt or
    /// an expired lock.
    pub fn of_valid_lock(mut self) -> Self {
        self.ends_valid_lock = true;
        self
    }

    pub fn leftover(&self) -> Leftover {
        self.leftover
    }

    /// See [`Cleanup::of_valid_lock`].
    pub fn ends_valid_lock(&self) -> bool {
        self.ends_valid_lock
    }

    /// Makes the cleanup send a hand-over, for a node that may keep the key's queue. The hand-over
    /// also removes the owner's queue entry.
    pub fn in_queue(mut self, client: ClientId, hand_over: Ttl) -> Self {
        self.queue = Some((client, hand_over));
        self
    }

    /// Extends the cleanup's deadline when it enters the cleanup queue. An unanswered set can sit
    /// in a paused node's socket buffer indefinitely. Such a cleanup therefore lasts for
    /// [`LONGEST_SILENCE`] or the key's lifetime, whichever is longer, unless the node replies to a
    /// release.
    pub fn taken_on(mut self, now: Instant) -> Self {
        if !self.has_replied && !self.doubt.is_answered() {
            self.late_until = now.after(self.key_lifetime().max(LONGEST_SILENCE));
        }
        self
    }

    /// Records that the server has closed this client's connections older than `before`, no later
    /// than `now`. Writes on those connections can no longer arrive. If no other write is
    /// unanswered, the next "deleted" or "not ours" reply ends the cleanup.
    pub fn handle_connections_closed(&mut self, before: ConnectionId, now: Instant) {
        let was_answered = self.doubt.is_answered();
        self.doubt.handle_connections_closed(before);
        if self.doubt.is_answered() && !was_answered {
            self.late_until = now.after(self.key_lifetime());
        }
    }

    /// Records that the node's address refused a connection at `now`. The server process has then
    /// exited, and can no longer execute a delayed set.
    pub fn handle_gone(&mut self, now: Instant) {
        self.late_until = self.late_until.min(now.after(self.key_lifetime()));
    }

    /// The longest time that the key can exist after a delayed set is executed: its TTL plus the
    /// drift allowance and [`TRANSIT_MARGIN`].
    pub fn key_lifetime(&self) -> Duration {
        // A waiter that leaves the queue may have an unanswered claim. That claim's TTL is longer
        // than `ttl`, which only covers the waiter's reservation.
        let longest_ttl = Ttl::unchecked(self.ttl.duration().max(self.doubt.longest_ttl()));
        let allowance = self.drift.allowance(longest_ttl);
        longest_ttl.duration().saturating_add(allowance).saturating_add(TRANSIT_MARGIN)
    }

    /// Whether every command that can create the key has had its reply.
    pub fn is_answered(&self) -> bool {
        self.doubt.is_answered()
    }

    /// Whether the node has replied to a release.
    pub fn has_replied(&self) -> bool {
        self.has_replied
    }

    /// When the cleanup is given up if no reply has confirmed the deletion by then.
    pub fn ends(&self) -> Instant {
        self.ends.max(self.late_until).max(self.doubt.queued_until.after(TRANSIT_MARGIN))
    }

    /// Returns the reply as it counts for this cleanup. A valid lock's key, or a tombstone, may be
    /// on its group's true primary, so an unconfirmed server's denial settles nothing (rule G2).
    pub fn weighed(&self, reply: &Reply, eligibility: Eligibility) -> Reply {
        let keeps_rivals_out = self.ends_valid_lock || self.leftover == Leftover::Tombstone;
        let refusal = eligibility.discount_denial(reply, self.owner).filter(|_| keeps_rivals_out);
        refusal.unwrap_or_else(|| reply.clone())
    }

    /// Applies a [weighed](Self::weighed) reply to the compare-and-delete. Returns the cleanup that
    /// remains, or `None` if the reply settles it.
    ///
    /// If the reply shows that the release was executed, the owner has also left the wait queue.
    /// The first such reply proves that the node is running, so a key that an unanswered set
    /// creates will expire within one [`key_lifetime`](Self::key_lifetime).
    ///
    /// A queue poll from a dead connection may still be executed later. It can reserve the key for
    /// the owner once, or put the owner back in the queue. The client then receives at most one
    /// wake-up, and passes the key on to the next waiter.
    pub fn after(mut self, connection: ConnectionId, reply: &Reply, now: Instant) -> Option<Self> {
        if self.doubt.is_settled_by(connection, reply) {
            return None;
        }
        // The key is deleted, but the release found a waiter. The cleanup stays pending to hand the
        // key to that waiter.
        if *reply == Reply::Awaited && self.doubt.is_settled_by(connection, &Reply::Granted) {
            self.doubt.handle_deleted();
            self.leftover = Leftover::HandOver;
            self.late_until = self.late_until.min(now.after(self.key_lifetime()));
        }
        if reply.answers_release() {
            self.doubt.queued_until = Instant::default();
            if !std::mem::replace(&mut self.has_replied, true) && !self.doubt.is_answered() {
                self.late_until = now.after(self.key_lifetime());
            }
        }
        Some(self)
    }

    /// The hand-over that must follow `release` if that release finds a waiter. `None` if the
    /// release does not check for waiters.
    ///
    /// The hand-over may be sent in place of the release, which saves the waiter a round trip.
    pub fn hand_over_for(&self, release: &Operation) -> Option<Operation> {
        (self.queue.is_some() && matches!(release, Operation::Release { asks: true, .. }))
            .then(|| self.operation())
    }

    /// The command to retry.
    pub fn operation(&self) -> Operation {
        let key = self.key.clone();
        let owner = self.owner;
        match self.leftover {
            Leftover::Key | Leftover::HandOver => match self.queue {
                Some((client, hand_over)) => Operation::HandOver { key, owner, client, hand_over },
                None => Operation::Release { key, owner, asks: false },
            },
            Leftover::Reader => {
                let action = ReaderAction::Release { asks: self.queue.is_some() };
                Operation::Reader { key, owner, action }
            }
            Leftover::Tombstone => {
                Operation::Auxiliary { key, request: Auxiliary::ClearTombstone(owner) }
            }
        }
    }
}
