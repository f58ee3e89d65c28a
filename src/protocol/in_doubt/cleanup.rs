//! The duty to clear one doubtful outcome on one node, and when it ends by itself.

use std::time::Duration;

use crate::protocol::message::{ClientId, ConnectionId, Key, Operation, Owner, ReaderAction, Reply};
use crate::protocol::quorum::NodeId;
use crate::protocol::time::Instant;
use crate::protocol::validity::{Drift, Ttl};

use super::Doubt;

/// How long a cleanup is kept beyond the last possible expiry of its key. A command may be on its way for some time before the
/// server counts its TTL.
pub const MARGIN: Duration = Duration::from_secs(1);

/// How long a cleanup for an unanswered set waits for a node that says nothing. A frozen node executes the set when it goes on,
/// so the key's TTL is no bound while the node is silent. This is the bound for a node that never returns.
pub const LONGEST_SILENCE: Duration = Duration::from_secs(600);

/// The duty to clear one doubtful outcome on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cleanup {
    /// The node.
    pub node: NodeId,
    /// The key.
    pub key: Key,
    /// The owner to be cleared.
    pub owner: Owner,
    /// The owner is among the key's readers, where a compare-and-delete would not find it.
    pub is_reader: bool,
    /// If the node may keep a queue: the client that owes it, and the length of a hand-over.
    queue: Option<(ClientId, Ttl)>,
    doubt: Doubt,
    /// When a key of this owner must be gone, if the node has executed what was sent without delay.
    ends: Instant,
    /// The same for an unanswered set that it may execute late.
    late_until: Instant,
    /// Life of a key that the node makes of an unanswered set, with a margin for the clocks' rates and for the way.
    life: Duration,
    /// The node has answered a release of this cleanup.
    heard: bool,
}

impl Cleanup {
    /// The cleanup that an undo or release leaves until it is settled. It ends by itself when the key must be gone:
    /// last send + TTL + a margin for the clocks' rates and for the way. See [`Cleanup::taken_on`] for unanswered sets.
    pub fn new(node: NodeId, key: Key, owner: Owner, doubt: Doubt, ttl: Ttl, drift: Drift) -> Self {
        let allowance = drift.allowance(ttl);
        let ends = doubt.lives_until.after(allowance).after(MARGIN);
        // A waiter that leaves may owe its claim as well, which asked for a longer life than that of a vote.
        let longest = Ttl::unchecked(ttl.duration().max(doubt.longest));
        let life = longest.duration().saturating_add(drift.allowance(longest)).saturating_add(MARGIN);
        let late_until = Instant::default();
        Self { node, key, owner, is_reader: false, queue: None, doubt, ends, late_until, life, heard: false }
    }

    /// The same on a node that may keep a queue for the key: what settles it also hands over, and leaves the queue.
    pub fn in_queue(mut self, client: ClientId, hand_over: Ttl) -> Self {
        self.queue = Some((client, hand_over));
        self
    }

    /// The cleanup as the client keeps it from `now` on. An unanswered set may still be in the socket buffer of a frozen node,
    /// even after a long time. So such a cleanup does not end before the node has answered a release, or was silent for
    /// [`LONGEST_SILENCE`].
    pub fn taken_on(mut self, now: Instant) -> Self {
        if !self.heard && !self.doubt.is_answered() {
            self.late_until = now.after(self.life.max(LONGEST_SILENCE));
        }
        self
    }

    /// At `now` the node had forgotten this client's connections before this one, and executes nothing more of them. The next
    /// answer settles the cleanup, if nothing else is open.
    pub fn handle_forgotten(&mut self, before: ConnectionId, now: Instant) {
        let was_answered = self.doubt.is_answered();
        self.doubt.handle_forgotten(before);
        if self.doubt.is_answered() && !was_answered {
            self.late_until = now.after(self.life);
        }
    }

    /// At `now` no process listened at the node's address. The one that could execute an unanswered set is gone.
    pub fn handle_gone(&mut self, now: Instant) {
        self.late_until = self.late_until.min(now.after(self.life));
    }

    /// The longest life of a key of this owner, with a margin for the clocks' rates and for the way.
    pub fn life(&self) -> Duration {
        self.life
    }

    /// Whether every set was answered.
    pub fn is_answered(&self) -> bool {
        self.doubt.is_answered()
    }

    /// Whether the node has answered a release.
    pub fn is_heard(&self) -> bool {
        self.heard
    }

    /// When it ends at the latest.
    pub fn ends(&self) -> Instant {
        self.ends.max(self.late_until).max(self.doubt.stands_until.after(MARGIN))
    }

    /// The rest of the cleanup after an answer to its compare-and-delete, read at `now`; `None` if the answer settles it. Any
    /// answer shows that the owner is no longer in the queue, so only a key may be left. The first answer also shows that
    /// the node executes commands, so the key of an unanswered set is gone one life later.
    ///
    /// A look that is executed later, on a dead connection, may give it the key for the length of a hand-over, like any
    /// vote. Or it lets the owner enter the queue once more. Then the owner is handed the key at most once, and its client
    /// passes it on.
    pub fn after(mut self, connection: ConnectionId, reply: &Reply, now: Instant) -> Option<Self> {
        if self.doubt.is_settled_by(connection, reply) {
            return None;
        }
        // What is left is the hand-over.
        if *reply == Reply::Awaited && self.doubt.is_settled_by(connection, &Reply::Granted) {
            self.doubt.handle_deleted();
            self.is_reader = false;
        }
        if reply.answers_release() {
            self.doubt.stands_until = Instant::default();
            if !std::mem::replace(&mut self.heard, true) && !self.doubt.is_answered() {
                self.late_until = now.after(self.life);
            }
        }
        Some(self)
    }

    /// The command that settles it.
    pub fn operation(&self) -> Operation {
        let (key, owner) = (self.key.clone(), self.owner);
        match self.queue {
            queue if self.is_reader => {
                Operation::Reader { key, owner, action: ReaderAction::Release { asks: queue.is_some() } }
            }
            Some((client, hand_over)) => Operation::HandOver { key, owner, client, hand_over },
            None => Operation::Release { key, owner, asks: false },
        }
    }
}
