//! What comes back from a node: its answer, or why there is none.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::fencing::FencingToken;
use crate::protocol::quorum::NodeId;
use crate::protocol::time::Instant;

use super::{Data, Owner, READERS, TOMBSTONE};

/// How one operation ended on one node. In a round this is the node's vote (rule 5).
///
/// If that is in doubt, it is [`Reply::Unknown`], which counts neither as a grant nor as "did not happen".
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The node did what was asked: set, extended, raised or deleted.
    Granted,
    /// The same for a fenced claim; the key's counter now has this number.
    Fenced(FencingToken),
    /// The node did what was asked, but its grant does not count in this round.
    Uncounted(Uncounted),
    /// The key's fencing counter is at its end, or the counter's name has other data (fenced claim). A fenced set may have
    /// set the key before.
    CounterExhausted,
    /// The key has another owner's value. Nothing was changed.
    Held(Holder),
    /// There is no such key (extend, release).
    Absent,
    /// The key is absent or another owner's; the server did not say which (native compare-and-delete).
    NotOurs,
    /// The key is deleted, and a client may wait for it: a hand-over has to follow (release that asks).
    Awaited,
    /// The key was given to the first waiter (hand over). For this owner that is as good as deleted.
    HandedOver,
    /// The node's vote for the length of a hand-over (queue). Never counted as a grant: it must be claimed (rule 1).
    Voted,
    /// The outcome for each lease, in the order of the request (extend all).
    Each(Arc<[Reply]>),
    /// In queue (queue).
    Queued(Place),
    /// Too many wait in the queue already (queue).
    QueueFull,
    /// The state of the key (inspect).
    Found(Found),
    /// The result of an auxiliary request.
    Data(Data),
    /// The server refused *before* executing, for now: it is busy, loading, or a replica.
    Refused(ServerMessage),
    /// The server refused *before* executing, and will refuse again: the user lacks the right, or there is no such command.
    Forbidden(ServerMessage),
    /// Nothing was written to the node.
    NotSent(NotSent),
    /// It was sent, and no usable answer came back.
    Unknown(Unknown),
}

impl Reply {
    /// Whether the node itself said so.
    pub fn is_an_answer(&self) -> bool {
        !matches!(self, Self::NotSent(_) | Self::Unknown(_))
    }

    /// Whether, as the answer to a release, it says that the node has executed it.
    pub fn answers_release(&self) -> bool {
        matches!(self, Self::Granted | Self::Awaited | Self::HandedOver) || self.denies_ownership()
    }

    /// Whether the node did what was asked.
    pub fn is_granted(&self) -> bool {
        matches!(self, Self::Granted | Self::Fenced(_))
    }

    /// Whether the key on the node certainly does not have this owner now.
    pub fn denies_ownership(&self) -> bool {
        matches!(self, Self::Held(_) | Self::Absent | Self::NotOurs)
    }
}

/// In a few words, for logs.
impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Granted => f.write_str("granted"),
            Self::Fenced(token) => write!(f, "granted, with token {token}"),
            Self::Uncounted(why) => write!(f, "granted, but does not vote ({why})"),
            Self::CounterExhausted => f.write_str("no fencing token is left"),
            Self::Held(holder) => write!(f, "held by {}", holder.value),
            Self::Absent | Self::NotOurs => f.write_str("not ours"),
            Self::Awaited => f.write_str("released, and another client may wait"),
            Self::HandedOver => f.write_str("handed over"),
            Self::Voted => f.write_str("voted for the waiter"),
            Self::Each(replies) => write!(f, "{} answers", replies.len()),
            Self::Queued(place) => write!(f, "in the queue, behind {}", place.before),
            Self::QueueFull => f.write_str("the queue is full"),
            Self::Data(Data::Revoked(_)) => f.write_str("revoked"),
            Self::Data(Data::PageTooLarge) => f.write_str("the keys are too long for one reply"),
            Self::Data(_) => f.write_str("replied"),
            Self::Found(found) => write!(f, "{} waiting", found.waiting),
            Self::Refused(message) | Self::Forbidden(message) => write!(f, "refused: {message}"),
            Self::NotSent(why) => why.fmt(f),
            Self::Unknown(why) => why.fmt(f),
        }
    }
}

/// Why a grant does not count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Uncounted {
    /// The node may have forgotten a lock that is still held, until then at the latest.
    TooYoung {
        /// From then on it counts; the end of time if that is not known.
        until: Instant,
    },
    /// The node is a replica.
    Replica,
    /// The node is the same server as this earlier one.
    SameServer(NodeId),
    /// Several servers answer in turn at the node's address.
    SeveralServers,
    /// The key's fencing counter there is ahead of every clock, and of the other nodes' counters.
    Implausible,
}

impl fmt::Display for Uncounted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooYoung { .. } => f.write_str("it may have forgotten a lock"),
            Self::Replica => f.write_str("it is a replica"),
            Self::SameServer(node) => write!(f, "it is the same server as {node}"),
            Self::SeveralServers => f.write_str("several servers answer in turn at its address"),
            Self::Implausible => {
                f.write_str("its fencing counter for this key is ahead of all clocks and of the other nodes")
            }
        }
    }
}

/// A place in the queue for a key, as its node tells it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Place {
    /// The number of entries before this one. Some of them may be dead.
    pub before: u32,
    /// The lasting place: sent to the same node again, it restores the place.
    pub score: u64,
    /// Whether the node had dropped the entry and took it back at its old place, or never had it.
    pub entered: bool,
    /// The node's own time, in milliseconds since 1970.
    pub time: u64,
    /// The holder of the key, and for how much longer. `None` if the key is free, but a live waiter is before this one.
    pub holder: Option<Holder>,
    /// The key is free, but there may be more dead entries before this one than one look may skip. The next look goes on.
    pub unfinished: bool,
}

/// What one node knows of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    /// Who holds it, and how much longer.
    pub holder: Option<Holder>,
    /// How many wait in the queue.
    pub waiting: u32,
}

/// The text of a server or network error in a form that may be shown: one line of bounded length, without secrets. It may
/// repeat the key and the owner, which servers quote in some errors.
pub type ServerMessage = Arc<str>;

/// Who holds a key on one node, as far as the reply told.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holder {
    /// The value found.
    pub value: HolderValue,
    /// The rest of the key's life, if the operation told it. `None` also for a key that never expires.
    pub remaining: Option<Duration>,
}

impl Holder {
    /// Another client, with nothing else known.
    pub const UNNAMED: Holder = Holder { value: HolderValue::Unnamed, remaining: None };
}

/// The value found under a held key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HolderValue {
    /// An owner of this client's form.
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
        const KEPT: usize = 64;
        match Owner::from_hex(value) {
            Some(owner) => Self::Owner(owner),
            None => Self::Foreign(value[..value.len().min(KEPT)].into()),
        }
    }

    /// Whether readers share the key.
    pub fn is_shared(&self) -> bool {
        matches!(self, Self::Foreign(value) if **value == *READERS)
    }

    /// The former value, if this is a tombstone.
    pub fn revoked(&self) -> Option<Self> {
        let Self::Foreign(value) = self else { return None };
        value.strip_prefix(TOMBSTONE).map(Self::read)
    }

    /// The value with all digits of an owner, which `Display` cuts.
    pub fn whole(&self) -> String {
        match self {
            Self::Owner(owner) => owner.whole(),
            other => other.to_string(),
        }
    }
}

impl fmt::Display for HolderValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Owner(owner) => fmt::Display::fmt(owner, f),
            Self::Foreign(value) => write!(f, "\"{}\"", super::names::Key::new(&value[..])),
            Self::NotALock => f.write_str("data that is no lock"),
            Self::Unnamed => f.write_str("another client"),
        }
    }
}

/// Why nothing was written to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum NotSent {
    /// There is no connection; the last trouble with it, if any.
    Down(ServerMessage),
    /// The node has been silent for some time; one probe watches it.
    Suspect,
    /// Too much work is waiting for the node already.
    Backlog,
    /// The client is closed.
    Closed,
    /// There was nothing to release: the node never got a set of this lease.
    NeverWritten,
}

impl fmt::Display for NotSent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Down(why) => write!(f, "not connected ({why})"),
            Self::Suspect => f.write_str("silent for some time, not asked"),
            Self::Backlog => f.write_str("too many requests waiting, not asked"),
            Self::Closed => f.write_str("client closed, not asked"),
            Self::NeverWritten => f.write_str("never asked for this lock, nothing to release"),
        }
    }
}

/// Why the outcome of something sent is not known.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Unknown {
    /// No answer within the reply timeout.
    Timeout(Duration),
    /// The connection ended before the answer; the trouble with it.
    ConnectionLost(ServerMessage),
    /// The server answered with an error that does not prove that nothing was executed.
    Error(ServerMessage),
    /// The server answered with something that is no answer to this operation.
    Garbled(ServerMessage),
    /// The client was closed or dropped before the answer.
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
