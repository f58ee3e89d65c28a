//! What is unknown about one owner on one node, and which answers settle it.

use std::time::Duration;

use crate::protocol::message::{ConnectionId, Reply};
use crate::protocol::time::Instant;
use crate::protocol::validity::Ttl;

/// What is not known about one owner on one node: which sets were sent there, on which connection, and which of them
/// were never answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Doubt {
    /// The connection of the latest set.
    connection: ConnectionId,
    /// Unanswered sets on that connection.
    here: u8,
    /// Unanswered sets on earlier connections.
    elsewhere: u8,
    /// A set may be unanswered that another process sent, which handed the owner on.
    handed_on: bool,
    /// Whether a set was answered "granted".
    granted: bool,
    /// Whether a set was ever written.
    written: bool,
    /// When a key of the commands so far is gone at the latest, if those without an answer are executed without delay.
    pub(super) lives_until: Instant,
    /// The longest life that was given to a key, or asked for.
    pub(super) longest: Duration,
    /// Until when the owner may be in the node's queue and be handed the key, as long as no answer shows that it left.
    pub(super) stands_until: Instant,
}

impl Doubt {
    /// For an owner that a node reported: it may be there, and no command for it is on its way.
    pub fn named(now: Instant, ttl: Ttl) -> Self {
        let lives_until = now.after(ttl.duration());
        Self { granted: true, written: true, lives_until, longest: ttl.duration(), ..Self::default() }
    }

    /// For an owner from another process, of which a set may still be on its way.
    pub fn owed(now: Instant, ttl: Ttl) -> Self {
        Self { granted: false, handed_on: true, ..Self::named(now, ttl) }
    }

    /// A set or claim was handed to a connection.
    pub fn wrote(&mut self, connection: ConnectionId, now: Instant, ttl: Ttl) {
        if self.connection != connection {
            self.elsewhere = self.elsewhere.saturating_add(self.here);
            self.here = 0;
            self.connection = connection;
        }
        self.here = self.here.saturating_add(1);
        self.written = true;
        self.lengthened(now, ttl);
    }

    /// A look was handed to a connection, so the owner enters the queue or stays in it. It may get the key at once, for the
    /// length of a hand-over, or later, as long as its entry lives.
    pub fn polled(&mut self, connection: ConnectionId, now: Instant, hand_over: Ttl, life: Duration) {
        self.wrote(connection, now, hand_over);
        self.stands_until = self.stands_until.max(now.after(life));
    }

    /// An extension was handed to a connection: a key that is there may live longer.
    pub fn lengthened(&mut self, now: Instant, ttl: Ttl) {
        self.lives_until = self.lives_until.max(now.after(ttl.duration()));
        self.longest = self.longest.max(ttl.duration());
    }

    /// The answer to a set or claim, read at `now`. [`Reply::Unknown`] is none: the doubt stays.
    ///
    /// A node that stood still executes a set long after it was sent. So the life of its key counts from the answer.
    pub fn answered(&mut self, connection: ConnectionId, reply: &Reply, now: Instant) {
        if matches!(reply, Reply::Unknown(_)) {
            return;
        }
        let unanswered = if connection == self.connection { &mut self.here } else { &mut self.elsewhere };
        *unanswered = unanswered.saturating_sub(1);
        // A waiter in the queue may get the key at any moment until it leaves.
        if matches!(
            reply,
            Reply::Granted
                | Reply::Fenced(_)
                | Reply::CounterExhausted
                | Reply::Uncounted(_)
                | Reply::Voted
                | Reply::Queued(_)
        ) {
            self.granted = true;
            self.lives_until = self.lives_until.max(now.after(self.longest));
        }
    }

    /// The connection of the latest set, and how many sets are unanswered on it.
    pub fn unanswered_here(&self) -> (ConnectionId, u8) {
        (self.connection, self.here)
    }

    /// This many unanswered sets on this connection were executed, because a later command was answered. Their answers went
    /// to another part of the client, so the owner may be there.
    pub fn executed(&mut self, connection: ConnectionId, count: u8) {
        let unanswered = if connection == self.connection { &mut self.here } else { &mut self.elsewhere };
        *unanswered = unanswered.saturating_sub(count);
        self.granted = true;
    }

    /// The node has forgotten this client's connections before this one. It has executed what was sent there, or never will. The
    /// answers are lost, so the owner may be there. This says nothing about another process's sets.
    pub fn handle_forgotten(&mut self, before: ConnectionId) {
        if self.connection > before {
            return;
        }
        let here = if self.connection < before { std::mem::take(&mut self.here) } else { 0 };
        self.granted |= std::mem::take(&mut self.elsewhere) > 0 || here > 0;
    }

    /// Whether everything was sent on this connection. Then the node has executed all of it before any later command there.
    pub fn is_all_on(&self, connection: ConnectionId) -> bool {
        self.connection == connection && self.unanswered_elsewhere() == 0
    }

    /// A release has deleted the key, and that settled every set.
    pub(super) fn handle_deleted(&mut self) {
        (self.here, self.elsewhere, self.handed_on) = (0, 0, false);
    }

    fn unanswered_elsewhere(&self) -> u8 {
        self.elsewhere.saturating_add(self.handed_on.into())
    }

    /// Whether every set and claim was answered.
    pub fn is_answered(&self) -> bool {
        self.here == 0 && self.unanswered_elsewhere() == 0
    }

    /// Whether the node granted a set, and has answered every other.
    pub fn is_granted(&self) -> bool {
        self.granted && self.is_answered()
    }

    /// Whether anything was ever written, so that the node must be told on release.
    pub fn is_written(&self) -> bool {
        self.written
    }

    /// Whether the node certainly has nothing of this owner, now and later.
    pub fn is_clear(&self) -> bool {
        !self.granted && self.is_answered()
    }

    /// Whether the answer to a compare-and-delete, received on `connection`, leaves nothing open (rule 4).
    ///
    /// On the connection of the sets every answer but an error does, because the node executed the sets before. On another
    /// connection an old set may still be on its way. There "deleted" settles it, if only a single set can have made the
    /// key. "Not yours" settles nothing that was unanswered.
    pub fn is_settled_by(&self, connection: ConnectionId, reply: &Reply) -> bool {
        let elsewhere = self.unanswered_elsewhere();
        let unanswered = elsewhere.saturating_add(self.here);
        let open = if connection == self.connection { elsewhere } else { unanswered };
        match reply {
            // An unanswered set on this connection may have made the deleted key as well as the old one elsewhere.
            Reply::Granted | Reply::HandedOver => open == 0 || (unanswered == 1 && !self.granted),
            reply if reply.denies_ownership() => open == 0,
            _ => false,
        }
    }
}
