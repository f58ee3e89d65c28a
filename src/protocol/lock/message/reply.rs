//! A node's reply to an operation, or why there is none.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::lock::{Instant, NodeId};

use super::{Key, NodeFault, Owner, READERS, ServerMessage, TOMBSTONE, tombstone};

/// How one operation ended on one node. In a round this is the node's vote (rule 5).
///
/// An uncertain outcome is [`Reply::Unknown`], which is neither a grant nor proof that nothing was
/// written.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Reply {
    /// The node did what was asked: set, extended, raised or deleted.
    Granted,
    /// A fenced acquire was granted, and the key's counter now has this value.
    Fenced(FencingToken),
    /// The node did what was asked, but its grant does not count in this round.
    Uncounted(Uncounted),
    /// The key's fencing counter has reached its limit or is corrupt. A fenced set may have written
    /// the key nevertheless.
    CounterExhausted,
    /// The key has another owner's value. Nothing was changed.
    Held(Holder),
    /// A hand-over found another owner's value, and others waiting for the key. A round records
    /// this as [`Reply::Held`].
    HeldWithWaiters(Holder),
    /// There is no such key (extend, release).
    Absent,
    /// The key is absent or another owner's; the server did not say which (native
    /// compare-and-delete).
    NotOurs,
    /// A release deleted the key and found that a client may be waiting, so a hand-over must
    /// follow.
    Awaited,
    /// The release passed the key to the first waiter. For the releasing owner this has the same
    /// effect as a deletion.
    HandedOver,
    /// The queue node reserved the key for this waiter. This is not a grant: the waiter must still
    /// claim it (rule 1).
    Reserved,
    /// It is this waiter's turn to try the semaphore slot with this number. The node has not
    /// reserved the slot's key.
    Offered {
        slot: u8,
        /// The score of the entry that this poll removed from the queue. `None` if the offer was
        /// made before the poll.
        score: Option<u64>,
    },
    /// The semaphore's shared queue is not accepting waiters, because other clients are waiting in
    /// the queues of individual slots. The waiter must join one of those instead.
    SlotQueuesInUse,
    /// The waiter is in the queue. Boxed, or every reply would take twice as long to move.
    Queued(Box<Position>),
    QueueFull,
    /// The state of the key (inspect).
    Found(Found),
    /// The result of an auxiliary request.
    Data(Data),
    /// The server refused *before* executing, temporarily: it is busy, loading, or a replica.
    Refused(ServerMessage),
    /// The server refused *before* executing, permanently: an ACL permission or the command is
    /// missing.
    Forbidden(ServerMessage),
    /// Nothing was written to the node.
    NotSent(NotSent),
    /// The operation was sent, but no usable reply came back.
    Unknown(Unknown),
}

impl Reply {
    /// The kind of the server's or the network's error, if there was one.
    pub fn fault(&self) -> Option<NodeFault> {
        match self {
            Self::Refused(message)
            | Self::Forbidden(message)
            | Self::NotSent(NotSent::Down(message))
            | Self::Unknown(Unknown::ConnectionLost(message) | Unknown::Error(message)) => {
                Some(message.fault())
            }
            Self::NotSent(NotSent::Unsafe) => Some(NodeFault::Unsafe),
            _ => None,
        }
    }

    /// Whether the reply came from the server, as opposed to being a placeholder for a missing one.
    pub fn is_an_answer(&self) -> bool {
        !matches!(self, Self::NotSent(_) | Self::Unknown(_))
    }

    /// Whether this reply to a release shows that the node executed it.
    pub fn answers_release(&self) -> bool {
        matches!(self, Self::Granted | Self::Awaited | Self::HandedOver) || self.denies_ownership()
    }

    /// Whether the node did what was asked.
    pub fn is_granted(&self) -> bool {
        matches!(self, Self::Granted | Self::Fenced(_))
    }

    /// Whether the key on the node certainly does not have this owner now.
    pub fn denies_ownership(&self) -> bool {
        matches!(self, Self::Held(_) | Self::HeldWithWaiters(_) | Self::Absent | Self::NotOurs)
    }

    /// Whether the node has the tombstone of this owner.
    pub fn revokes(&self, owner: Owner) -> bool {
        matches!(
            self,
            Self::Held(holder) if holder.value.revoked() == Some(HolderValue::Owner(owner))
        )
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Granted => f.write_str("granted"),
            Self::Fenced(token) => write!(f, "granted, with token {token}"),
            Self::Uncounted(why) => write!(f, "granted, but does not vote ({why})"),
            Self::CounterExhausted => f.write_str("no fencing token is left"),
            Self::Held(holder) | Self::HeldWithWaiters(holder) => {
                write!(f, "held by {}", holder.value)
            }
            Self::Absent | Self::NotOurs => f.write_str("not ours"),
            Self::Awaited => f.write_str("released, and another client may wait"),
            Self::HandedOver => f.write_str("handed over"),
            Self::Reserved => f.write_str("voted for the waiter"),
            Self::Queued(position) => write!(f, "in the queue, behind {}", position.before),
            Self::Offered { slot, .. } => write!(f, "offered slot {slot}"),
            Self::SlotQueuesInUse => f.write_str("other clients wait for single slots"),
            Self::QueueFull => f.write_str("the queue is full"),
            Self::Data(Data::Revoked(_)) => f.write_str("revoked"),
            Self::Data(Data::PageTooLarge) => f.write_str("the keys are too long for one reply"),
            Self::Data(Data::PartlyReplicated(_)) => {
                f.write_str("a replica has not acknowledged the record")
            }
            Self::Data(_) => f.write_str("replied"),
            Self::Found(found) => write!(f, "{} waiting", found.waiting),
            Self::Refused(message) | Self::Forbidden(message) => write!(f, "refused: {message}"),
            Self::NotSent(why) => why.fmt(f),
            Self::Unknown(why) => why.fmt(f),
        }
    }
}

/// Why a grant does not count.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Uncounted {
    /// The node is in its restart delay.
    TooYoung {
        /// When the node votes again; [`Instant::FAR_FUTURE`] if unknown.
        until: Instant,
    },
    /// The node is a replica.
    Replica,
    /// The node is the same server as this earlier one.
    SameServer(NodeId),
    /// Several servers answer in turn at the node's address.
    SeveralServers,
    /// The node is a replicated group whose primary is not confirmed by a majority.
    Unconfirmed,
    /// The node's fencing counter is implausibly high: far ahead of every known clock and of the
    /// other nodes' counters.
    Implausible,
}

impl fmt::Display for Uncounted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooYoung { .. } => f.write_str("it may have forgotten a lock"),
            Self::Replica => f.write_str("it is a replica"),
            Self::SameServer(node) => {
                write!(f, "it is the same server as {node}, or has a copy of its data")
            }
            Self::SeveralServers => f.write_str("several servers answer in turn at its address"),
            Self::Unconfirmed => f.write_str("its replicas have not confirmed it as their primary"),
            Self::Implausible => f.write_str(
                "its fencing counter for this key is ahead of all clocks and of the other nodes",
            ),
        }
    }
}

/// A waiter's position in a queue, as the queue node reports it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Position {
    /// The number of entries before this one. Some of them may be dead.
    pub before: u32,
    /// The owner of the entry directly ahead of this one, if the node reports it.
    pub ahead: Option<Owner>,
    /// The entry's sort key, which is its arrival time. Sending it again restores the position.
    pub score: u64,
    /// Whether this poll created the entry, because the waiter is new or the node had dropped its
    /// entry.
    pub entered: bool,
    /// The node's own time, in milliseconds since 1970.
    pub time: u64,
    /// The key's holder. `None` if the key is free but a live waiter is ahead.
    pub holder: Option<Holder>,
    /// Whether the poll stopped early because it had skipped its limit of dead entries. The key is
    /// free, and the next poll skips further entries.
    pub unfinished: bool,
    /// Whether the queue was in use before this poll: somebody waited, or a waiter had got its turn
    /// and not ended it.
    pub was_in_use: bool,
}

/// The result of an [`Auxiliary`](super::Auxiliary) request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Data {
    Record(Arc<[u8]>),
    /// The remaining TTL of a record.
    Ttl(Duration),
    /// A majority of the replicated group has the value, but at least one replica is missing and
    /// may have been promoted. The value survives a failover if that majority still follows the
    /// primary after this duration.
    PartlyReplicated(Duration),
    Readers(u32),
    /// The key is revoked, and expires after this time.
    Revoked(Duration),
    /// For each probed key, whether it exists.
    Taken(Arc<[bool]>),
    /// One step of a scan.
    Page {
        /// Where to continue; 0 at the end.
        cursor: u64,
        locks: Arc<[Scanned]>,
    },
    /// The results of this scan step are too large for one reply.
    PageTooLarge,
}

/// A lock that a scan found on one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Scanned {
    pub key: Key,
    /// The lock's holder and number of waiters.
    pub found: Found,
    /// The encoded metadata that a holder stored for this lock, if the node has any.
    pub record: Option<Arc<[u8]>>,
}

/// The result of inspecting a key on one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Found {
    /// Who holds the key, and its remaining TTL.
    pub holder: Option<Holder>,
    /// The number of waiters in the key's queue.
    pub waiting: u32,
}

/// The holder of a key on one node, with as much detail as the reply gave.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Holder {
    pub value: HolderValue,
    /// The key's remaining TTL, if the operation reports it and the key has one.
    pub remaining: Option<Duration>,
}

impl Holder {
    /// A holder about which nothing is known.
    pub const UNNAMED: Holder = Holder { value: HolderValue::Unnamed, remaining: None };
}

const MAX_FOREIGN_BYTES: usize = 64;

/// The value found under a held key. A value that is not ours may be an application's secret, so
/// `Display` and `Debug` show only its length.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum HolderValue {
    /// A value in redquorum's format.
    Owner(Owner),
    /// Another client's value, cut to 64 bytes.
    Foreign(Arc<[u8]>),
    /// The key is of another type: an application's data, not a lock.
    NotALock,
    /// The server did not say.
    Unnamed,
}

impl HolderValue {
    /// Reads the value found under a key.
    pub fn read(value: &[u8]) -> Self {
        match Owner::from_hex(value) {
            Some(owner) => Self::Owner(owner),
            None => Self::Foreign(value[..value.len().min(MAX_FOREIGN_BYTES)].into()),
        }
    }

    pub fn tombstone_of(owner: Owner) -> Self {
        Self::Foreign(tombstone(owner).into())
    }

    /// Whether readers share the key.
    pub fn is_shared(&self) -> bool {
        matches!(self, Self::Foreign(value) if **value == *READERS)
    }

    /// The value that the key had before its revocation, if this value is a tombstone.
    pub fn revoked(&self) -> Option<Self> {
        let Self::Foreign(value) = self else { return None };
        value.strip_prefix(TOMBSTONE).map(Self::read)
    }

    /// Whether the key has a value that redquorum has not written, or a tombstone with one.
    pub fn is_foreign(&self) -> bool {
        match self.revoked() {
            Some(original) => original.is_foreign(),
            None => matches!(self, Self::Foreign(_)) && !self.is_shared(),
        }
    }

    /// The value as text, neither abbreviated nor hidden. Put it into no message.
    pub fn whole(&self) -> String {
        match self {
            Self::Owner(owner) => owner.whole(),
            Self::Foreign(value) => format!("\"{}\"", Key::new(&value[..])),
            other => other.to_string(),
        }
    }
}

impl fmt::Display for HolderValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Owner(owner) => fmt::Display::fmt(owner, f),
            Self::Foreign(_) if !self.is_foreign() => f.write_str(&self.whole()),
            Self::Foreign(_) if self.revoked().is_some() => f.write_str("a revoked foreign value"),
            Self::Foreign(value) => match value.len() {
                1 => f.write_str("a foreign value of 1 byte"),
                MAX_FOREIGN_BYTES => {
                    write!(f, "a foreign value of {MAX_FOREIGN_BYTES} bytes or more")
                }
                length => write!(f, "a foreign value of {length} bytes"),
            },
            Self::NotALock => f.write_str("data that is no lock"),
            Self::Unnamed => f.write_str("another client"),
        }
    }
}

impl fmt::Debug for HolderValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Why nothing was written to a node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum NotSent {
    /// There is no connection, because of this error.
    Down(ServerMessage),
    /// The client takes no locks on the node. Its verdict has the reason.
    Unsafe,
    /// The node has stopped replying, and gets no new calls until it replies again.
    Suspect,
    /// The client has too many attempts in flight, or too many calls to this node.
    Backlog,
    Closed,
    /// The release was skipped, because this lease never sent a set to the node.
    NeverWritten,
}

impl fmt::Display for NotSent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Down(why) => write!(f, "not connected ({why})"),
            Self::Unsafe => f.write_str("not asked, since its set-up is unsafe"),
            Self::Suspect => f.write_str("silent for some time, not asked"),
            Self::Backlog => f.write_str("too many requests waiting, not asked"),
            Self::Closed => f.write_str("client closed, not asked"),
            Self::NeverWritten => f.write_str("never asked for this lock, nothing to release"),
        }
    }
}

/// Why the outcome of something sent is not known.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Unknown {
    /// No reply came within the timeout.
    Timeout(Duration),
    /// The connection ended before the reply, with this error.
    ConnectionLost(ServerMessage),
    /// The server replied with an error that does not prove that nothing was executed.
    Error(ServerMessage),
    /// The reply does not fit the operation.
    Garbled(ServerMessage),
    /// The client was closed or dropped before the reply.
    Closed,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timeout(after) => write!(f, "no answer within {after:.1?}"),
            Self::ConnectionLost(why) => write!(f, "connection lost before the answer ({why})"),
            Self::Error(message) => write!(f, "error, perhaps after executing: {message}"),
            Self::Garbled(what) => write!(f, "unusable answer: {what}"),
            Self::Closed => f.write_str("client closed before the answer"),
        }
    }
}
