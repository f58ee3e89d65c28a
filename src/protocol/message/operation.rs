//! What goes to a node: one operation about one key, or one extension of many.

use std::sync::Arc;

use crate::protocol::fencing::{Carry, Fence, Retention};
use crate::protocol::validity::Ttl;

use super::{Auxiliary, ClientId, Key, Owner};

/// One lease's part in an extension of many.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Extension {
    /// The key.
    pub key: Key,
    /// The value it must carry.
    pub owner: Owner,
    /// Its life from execution on.
    pub ttl: Ttl,
    /// The fencing token that goes with it, if the lease has one.
    pub carry: Option<Carry>,
}

impl From<Extension> for Operation {
    fn from(Extension { key, owner, ttl, carry }: Extension) -> Self {
        Self::Extend { key, owner, ttl, carry }
    }
}

/// Most leases in one extension of many. A server does nothing else while it executes one, which takes some 0.2 ms for a
/// hundred.
pub const MOST_EXTENSIONS: usize = 100;

/// The leases of one extension of many: from two to [`MOST_EXTENSIONS`]. One alone is an [`Operation::Extend`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Extensions(Arc<[Extension]>);

impl Extensions {
    /// These leases; `None` if there are too few, or too many.
    pub fn new(extensions: Vec<Extension>) -> Option<Self> {
        (2..=MOST_EXTENSIONS).contains(&extensions.len()).then(|| Self(extensions.into()))
    }

    /// The leases.
    pub fn as_slice(&self) -> &[Extension] {
        &self.0
    }

    fn first(&self) -> &Extension {
        &self.0[0]
    }
}

/// What a reader does with the key that it shares.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReaderAction {
    /// Join the readers, unless the key has another value. The key is created or lengthened.
    Claim {
        /// How long the reader stays.
        ttl: Ttl,
        /// Refuse if a writer holds this gate.
        gate: Option<Key>,
    },
    /// Stay longer, if the owner is still a reader.
    Extend {
        /// How long the reader stays.
        ttl: Ttl,
    },
    /// Leave. The last reader deletes the key.
    Release {
        /// As in [`Operation::Release`].
        asks: bool,
    },
}

/// One operation on one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Set the key to this owner if it is absent.
    Set {
        /// The key.
        key: Key,
        /// The value.
        owner: Owner,
        /// Its life from execution on.
        ttl: Ttl,
    },
    /// Set the key to this owner if it is absent, and raise its fencing counter to the candidate if that is lower. Both are
    /// done in plain commands, so the counter also rises if the key is refused. If the key is set, and the counter was not
    /// raised, a claim follows that advances it. A grant is a [`Reply::Fenced`](super::Reply::Fenced).
    SetFenced {
        /// The key.
        key: Key,
        /// The value.
        owner: Owner,
        /// Its life from execution on.
        ttl: Ttl,
        /// What [`candidate`](crate::protocol::fencing::candidate) suggests. No node's clock may be far behind it: see
        /// [`is_near`](crate::protocol::fencing::is_near).
        candidate: u64,
        /// How long the counter is kept.
        retention: Retention,
    },
    /// Set the key if it is absent; if it already carries this owner, lengthen its life to the full TTL.
    Claim {
        /// The key.
        key: Key,
        /// The value.
        owner: Owner,
        /// Its life from execution on.
        ttl: Ttl,
        /// What happens to the key's fencing counter, in the same step. A grant is then a
        /// [`Reply::Fenced`](super::Reply::Fenced).
        fence: Option<Fence>,
    },
    /// If the key still carries this owner, lengthen its life, never shorten it.
    Extend {
        /// The key.
        key: Key,
        /// The value it must carry.
        owner: Owner,
        /// Its life from execution on.
        ttl: Ttl,
        /// A token that the key's fencing counter is lifted to, in the same step.
        carry: Option<Carry>,
    },
    /// If the key still carries this owner, lift its fencing counter to at least a token.
    Raise {
        /// The key.
        key: Key,
        /// The value it must carry.
        owner: Owner,
        /// The token.
        carry: Carry,
    },
    /// As [`Operation::Extend`], for many leases at once: each is answered for itself, in
    /// [`Reply::Each`](super::Reply::Each).
    ExtendAll {
        /// The leases.
        extensions: Extensions,
    },
    /// Delete the key if it carries this owner.
    Release {
        /// The key.
        key: Key,
        /// The value it must carry.
        owner: Owner,
        /// Ask after the deletion whether a client waits, on a node that may keep a queue for the key. Then the answer is
        /// [`Reply::Awaited`](super::Reply::Awaited), and an [`Operation::HandOver`] has to follow.
        asks: bool,
    },
    /// The release on a node that may keep a queue for the key. Takes the owner's entry out of the queue. If the key has
    /// this owner or is absent, gives it to the first live waiter, or deletes it if there is none.
    HandOver {
        /// The key.
        key: Key,
        /// The value it must carry.
        owner: Owner,
        /// Whose owner it is.
        client: ClientId,
        /// The life of the vote that the next waiter gets, in which it has to claim.
        hand_over: Ttl,
    },
    /// Stand in the queue for the key, or look again. If the key is free and there is no live waiter before it, the owner
    /// gets the node's vote for the length of a hand-over.
    Queue {
        /// The key.
        key: Key,
        /// The owner that waits in the queue.
        owner: Owner,
        /// Whose owner it is.
        client: ClientId,
        /// Whether this client cannot be woken and looks by itself.
        polls: bool,
        /// Take over the entry and the vote of this owner, which is never sent again.
        rename_from: Option<Owner>,
        /// The earlier place on this same node, in case the node has dropped it.
        score: Option<u64>,
        /// The life of the vote.
        hand_over: Ttl,
    },
    /// A command of a reader's lease.
    Reader {
        /// The key.
        key: Key,
        /// The reader.
        owner: Owner,
        /// What it does.
        action: ReaderAction,
    },
    /// A request outside any lease.
    Auxiliary {
        /// The key.
        key: Key,
        /// What is asked.
        request: Auxiliary,
    },
    /// Who holds the key, and how many wait for it.
    Inspect {
        /// The key.
        key: Key,
    },
}

impl Operation {
    /// Whether this operation can create a key, so that a lost reply leaves a doubt.
    pub fn creates(&self) -> bool {
        matches!(
            self,
            Self::Set { .. }
                | Self::SetFenced { .. }
                | Self::Claim { .. }
                | Self::Queue { .. }
                | Self::Reader { action: ReaderAction::Claim { .. }, .. }
                | Self::Auxiliary { request: Auxiliary::WriteRecord { .. }, .. }
        )
    }

    /// Whether it extends one lease.
    pub fn extends(&self) -> bool {
        matches!(self, Self::Extend { .. } | Self::Reader { action: ReaderAction::Extend { .. }, .. })
    }

    /// The key it is about: the first of several.
    pub fn key(&self) -> &Key {
        match self {
            Self::Set { key, .. }
            | Self::SetFenced { key, .. }
            | Self::Claim { key, .. }
            | Self::Extend { key, .. }
            | Self::Raise { key, .. }
            | Self::Release { key, .. }
            | Self::HandOver { key, .. }
            | Self::Queue { key, .. }
            | Self::Reader { key, .. }
            | Self::Auxiliary { key, .. }
            | Self::Inspect { key } => key,
            Self::ExtendAll { extensions } => &extensions.first().key,
        }
    }

    /// The owner of the operation; `None` for an inspection, and for many leases.
    pub fn owner(&self) -> Option<Owner> {
        match self {
            Self::Set { owner, .. }
            | Self::SetFenced { owner, .. }
            | Self::Claim { owner, .. }
            | Self::Extend { owner, .. }
            | Self::Raise { owner, .. }
            | Self::Release { owner, .. }
            | Self::HandOver { owner, .. }
            | Self::Reader { owner, .. }
            | Self::Queue { owner, .. } => Some(*owner),
            Self::Inspect { .. } | Self::Auxiliary { .. } | Self::ExtendAll { .. } => None,
        }
    }

    /// How many keys it is about, by which a node measures its work.
    pub fn keys(&self) -> usize {
        match self {
            Self::ExtendAll { extensions } => extensions.as_slice().len(),
            _ => 1,
        }
    }

    /// Whether it removes its owner from the node. After it, no command that creates a key may be sent for that owner.
    pub fn releases(&self) -> bool {
        matches!(
            self,
            Self::Release { .. }
                | Self::HandOver { .. }
                | Self::Reader { action: ReaderAction::Release { .. }, .. }
        )
    }

    /// Its name in logs.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Set { .. } => "set",
            Self::SetFenced { .. } => "fenced set",
            Self::Claim { .. } => "claim",
            Self::Extend { .. } => "extend",
            Self::ExtendAll { .. } => "extend all",
            Self::Raise { .. } => "raise",
            Self::Release { .. } => "release",
            Self::HandOver { .. } => "hand over",
            Self::Queue { .. } => "queue",
            Self::Inspect { .. } => "inspect",
            Self::Reader { action: ReaderAction::Claim { .. }, .. } => "claim",
            Self::Reader { action: ReaderAction::Extend { .. }, .. } => "extend",
            Self::Reader { action: ReaderAction::Release { .. }, .. } => "release",
            Self::Auxiliary { request: Auxiliary::WriteRecord { .. }, .. } => "record",
            Self::Auxiliary { request: Auxiliary::Revoke(_), .. } => "revoke",
            Self::Auxiliary { .. } => "inspect",
        }
    }
}
