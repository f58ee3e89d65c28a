//! Tracks whether a node may have a key with this client's owner value, and which replies prove
//! that it does not.

use std::time::Duration;

use crate::protocol::lock::message::{ConnectionId, Reply};
use crate::protocol::lock::{Instant, Ttl};

/// The state of one owner's writes to one node, which shows whether the node may have its key. It
/// records which writes are unanswered, on which connection, and whether any succeeded. A *set*
/// here is any command that can create the key, including claims and queue polls.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Doubt {
    /// The connection on which the latest set was sent.
    connection: ConnectionId,
    /// The number of unanswered sets on the latest set's connection.
    unanswered_here: u8,
    /// The number of unanswered sets on earlier connections.
    unanswered_earlier: u8,
    /// Whether the process that transferred the lock may have a write in flight.
    is_transferred: bool,
    /// Whether a write succeeded or may have, so that the key may exist.
    granted: bool,
    /// Whether any write was handed to the node.
    written: bool,
    /// The latest time at which the key can expire, assuming that the node executes unanswered
    /// commands without delay.
    pub(super) expires_by: Instant,
    /// The longest TTL requested so far, in milliseconds. A `Duration` would take twice the space,
    /// for every node of every lease.
    longest_millis: u64,
    /// Until when the owner may have an entry in the node's wait queue, and so may be handed the
    /// key. A reply that shows that the owner has left the queue resets this time.
    pub(super) queued_until: Instant,
}

impl Doubt {
    /// The state for an owner that may be on the node, with no write in flight.
    pub fn known(now: Instant, ttl: Ttl) -> Self {
        let expires_by = now.after(ttl.duration());
        Self {
            granted: true,
            written: true,
            expires_by,
            longest_millis: ttl.as_millis(),
            ..Self::default()
        }
    }

    /// The state for an owner that was transferred from another process, which may still have a
    /// write in flight.
    pub fn transferred(now: Instant, ttl: Ttl) -> Self {
        Self { granted: false, is_transferred: true, ..Self::known(now, ttl) }
    }

    /// Records that the key may also exist because of another write than the one in flight.
    #[must_use]
    pub fn with_other_write(self) -> Self {
        Self { granted: true, ..self }
    }

    /// Records a set or claim that was handed to a connection.
    pub fn wrote(&mut self, connection: ConnectionId, now: Instant, ttl: Ttl) {
        if self.connection != connection {
            self.unanswered_earlier = self.unanswered_earlier.saturating_add(self.unanswered_here);
            self.unanswered_here = 0;
            self.connection = connection;
        }
        self.unanswered_here = self.unanswered_here.saturating_add(1);
        self.written = true;
        self.lengthened(now, ttl);
    }

    /// Records a queue poll that was handed to a connection. `life` is the TTL of the queue entry.
    /// At any time while the entry exists, the owner may get a reservation with the TTL
    /// `hand_over`.
    pub fn polled(
        &mut self,
        connection: ConnectionId,
        now: Instant,
        hand_over: Ttl,
        life: Duration,
    ) {
        self.wrote(connection, now, hand_over);
        self.queued_until = self.queued_until.max(now.after(life));
    }

    /// Records an extension, which may prolong an existing key.
    pub fn lengthened(&mut self, now: Instant, ttl: Ttl) {
        self.expires_by = self.expires_by.max(now.after(ttl.duration()));
        self.longest_millis = self.longest_millis.max(ttl.as_millis());
    }

    pub(super) fn longest_ttl(&self) -> Duration {
        Duration::from_millis(self.longest_millis)
    }

    /// Records the reply to a set or claim. [`Reply::Unknown`] changes nothing.
    ///
    /// A paused node may execute a set long after it was sent, so the key's TTL is counted from the
    /// reply.
    pub fn answered(&mut self, connection: ConnectionId, reply: &Reply, now: Instant) {
        if matches!(reply, Reply::Unknown(_)) {
            return;
        }

        let unanswered = if connection == self.connection {
            &mut self.unanswered_here
        } else {
            &mut self.unanswered_earlier
        };
        *unanswered = unanswered.saturating_sub(1);

        // A `Queued` reply also means that the key may exist: the node can reserve the key for a
        // queued owner at any time.
        if matches!(
            reply,
            Reply::Granted
                | Reply::Fenced(_)
                | Reply::CounterExhausted
                | Reply::Uncounted(_)
                | Reply::Reserved
                | Reply::Offered { .. }
                | Reply::Queued(_)
        ) {
            self.granted = true;
            self.expires_by = self.expires_by.max(now.after(self.longest_ttl()));
        }
    }

    /// The connection of the latest set, and how many sets are unanswered on it.
    pub fn unanswered_here(&self) -> (ConnectionId, u8) {
        (self.connection, self.unanswered_here)
    }

    /// Marks `count` unanswered writes as executed, because a later command on their connection got
    /// a reply. Their own replies were delivered to the waiter and are not available here, so they
    /// are assumed to have succeeded.
    pub fn executed(&mut self, connection: ConnectionId, count: u8) {
        let unanswered = if connection == self.connection {
            &mut self.unanswered_here
        } else {
            &mut self.unanswered_earlier
        };
        *unanswered = unanswered.saturating_sub(count);
        self.granted = true;
    }

    /// Records that the server has closed this client's connections older than `before`. Writes on
    /// those connections are no longer in flight, but may have succeeded. Writes of another process
    /// are unaffected.
    pub fn handle_connections_closed(&mut self, before: ConnectionId) {
        if self.connection > before {
            return;
        }
        let unanswered_here =
            if self.connection < before { std::mem::take(&mut self.unanswered_here) } else { 0 };
        self.granted |= std::mem::take(&mut self.unanswered_earlier) > 0 || unanswered_here > 0;
    }

    /// Whether all unanswered writes are on this connection. If so, the node executes them before
    /// any later command on the same connection.
    pub fn is_all_on(&self, connection: ConnectionId) -> bool {
        self.connection == connection && self.unanswered_elsewhere() == 0
    }

    /// Forgets the unanswered writes. Call it after a deletion has proved that none of them can
    /// recreate the key.
    pub(super) fn handle_deleted(&mut self) {
        self.unanswered_here = 0;
        self.unanswered_earlier = 0;
        self.is_transferred = false;
    }

    fn unanswered_elsewhere(&self) -> u8 {
        self.unanswered_earlier.saturating_add(self.is_transferred.into())
    }

    /// Whether every set and claim was answered.
    pub fn is_answered(&self) -> bool {
        self.unanswered_here == 0 && self.unanswered_elsewhere() == 0
    }

    /// Whether a set is unanswered, and is not the only write that can have created the key. It may
    /// then create the key again after a deletion.
    pub fn may_be_rewritten(&self) -> bool {
        let unanswered = self.unanswered_elsewhere().saturating_add(self.unanswered_here);
        unanswered > 1 || (unanswered == 1 && self.granted)
    }

    /// Whether a set succeeded or may have, and none is unanswered.
    pub fn is_granted(&self) -> bool {
        self.granted && self.is_answered()
    }

    /// Like [`Doubt::is_granted`], but other sets may be unanswered.
    pub fn was_granted(&self) -> bool {
        self.granted
    }

    /// Whether any write was handed to the node, so that a release must go there.
    pub fn is_written(&self) -> bool {
        self.written
    }

    /// Whether the node certainly does not have this owner's key, and no write in flight can create
    /// it.
    pub fn is_clear(&self) -> bool {
        !self.granted && self.is_answered()
    }

    /// Whether this reply to a compare-and-delete proves that the key is gone and no late write can
    /// recreate it (rule 4).
    ///
    /// A node executes one connection's commands in order, so "deleted" or "not ours" covers all
    /// writes on the same connection. An unanswered write on another connection may still arrive.
    /// In that case only "deleted" is proof, and only if no other write can have created the
    /// deleted key.
    pub fn is_settled_by(&self, connection: ConnectionId, reply: &Reply) -> bool {
        let elsewhere = self.unanswered_elsewhere();
        let unanswered = elsewhere.saturating_add(self.unanswered_here);
        let open = if connection == self.connection { elsewhere } else { unanswered };
        match reply {
            // The node deleted the key. This is final if no set is unanswered on another
            // connection. It is also final if there is exactly one unanswered set and no granted
            // one, since that set must have created the deleted key.
            Reply::Granted | Reply::HandedOver => open == 0 || (unanswered == 1 && !self.granted),
            reply if reply.denies_ownership() => open == 0,
            _ => false,
        }
    }
}
