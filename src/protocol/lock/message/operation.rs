//! The operations that a node executes.
//!
//! | To | The client sends |
//! | --- | --- |
//! | Ask for a lock (a *set*) | `SET key owner NX PX ttl`. From Redis 7.0 it adds `GET`, so that a refusal names the holder |
//! | Ask again (a *claim*), or extend | A script |
//! | Release | `DELEX … IFEQ` on Redis 8.4, `DELIFEQ` on Valkey 9.0, or else a script |
//! | Release a lock that may have waiters | A script that also passes the key to the first waiter |
//!
//! The first attempt uses a plain `SET` because most locks are free, and a script costs a server
//! far more than a plain command. The client calls a script by its digest, and sends the script's
//! text if the server lacks it.

use crate::protocol::lock::Ttl;
use crate::protocol::lock::fencing::{Carry, Fence, Retention};

use super::{Auxiliary, ClientId, Key, Owner};

/// What a reader does with the key that it shares.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ReaderAction {
    /// Join the readers, unless the key has another value. This creates the key or extends its TTL.
    Claim {
        ttl: Ttl,
        /// Refuse if a writer holds this gate.
        gate: Option<Key>,
    },
    /// Extend the reader's membership, if it still exists.
    Extend { ttl: Ttl },
    /// Leave. The last reader deletes the key.
    Release {
        /// Whether to check for waiters after the deletion, as in [`Operation::Release`].
        asks: bool,
    },
}

/// One operation on one node. Each TTL counts from when the node executes the operation. Each
/// `client` field names the client that `owner` belongs to.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Operation {
    /// Set the key to this owner if it is absent.
    Set { key: Key, owner: Owner, ttl: Ttl },
    /// Acquire a fenced lock without a script: `SET NX`, plus a command that raises the fencing
    /// counter to `candidate`. The two are not atomic, so the counter rises even if the set is
    /// refused. If the set succeeds but the counter did not rise, the node layer follows up with a
    /// claim. A grant is a [`Reply::Fenced`](super::Reply::Fenced).
    SetFenced {
        key: Key,
        owner: Owner,
        ttl: Ttl,
        /// The proposed token, from [`candidate`](crate::protocol::lock::fencing::candidate). It
        /// must satisfy [`is_near`](crate::protocol::lock::fencing::is_near).
        candidate: u64,
        /// How long the counter is kept.
        retention: Retention,
    },
    /// Set the key if it is absent, or extend it to the full TTL if it already has this owner.
    Claim {
        key: Key,
        owner: Owner,
        ttl: Ttl,
        /// An atomic update of the key's fencing counter. If this is set, a grant is a
        /// [`Reply::Fenced`](super::Reply::Fenced).
        fence: Option<Fence>,
    },
    /// If the key still has this owner, extend its TTL. Only a node without scripts can shorten it.
    Extend {
        key: Key,
        owner: Owner,
        ttl: Ttl,
        /// A token to which the key's fencing counter is raised atomically.
        carry: Option<Carry>,
    },
    /// If the key still has this owner, raise its fencing counter to at least the token.
    Raise { key: Key, owner: Owner, carry: Carry },
    /// Delete the key if it carries this owner.
    Release {
        key: Key,
        owner: Owner,
        /// Check for waiters after the deletion. If there may be one, the reply is
        /// [`Reply::Awaited`](super::Reply::Awaited), and an [`Operation::HandOver`] must follow.
        asks: bool,
    },
    /// Release the key on a queue node, and pass it to the next waiter. The owner's own queue entry
    /// is removed first. If the key is this owner's or absent, it is then reserved for the first
    /// live waiter, or deleted if there is none.
    HandOver {
        key: Key,
        owner: Owner,
        client: ClientId,
        /// The TTL of the next waiter's reservation. The waiter must claim the key within this
        /// time.
        hand_over: Ttl,
    },
    /// Enter or poll the key's queue. If the key is free and no live waiter is ahead, reserve it
    /// for the owner.
    Queue {
        key: Key,
        owner: Owner,
        client: ClientId,
        /// Whether the client cannot receive wake-ups and relies on polling.
        polls: bool,
        /// The waiter's previous owner value, if it has changed after a failed claim (rule 2). That
        /// owner's queue entry and reservation move to `owner`.
        rename_from: Option<Owner>,
        /// Gives up the reservation of `rename_from` and queues instead. No poll then reserves the
        /// key for this client until its next poll, or for `hand_over`, so that the holder can
        /// restore its key. A release still hands over. Not for a semaphore, whose queue withholds
        /// a slot after every failed claim.
        yields: bool,
        /// The waiter's earlier position in the queue (its arrival time), to restore if the node
        /// has no entry for it.
        score: Option<u64>,
        /// The TTL of the reservation.
        hand_over: Ttl,
    },
    /// A command of a reader's lease.
    Reader { key: Key, owner: Owner, action: ReaderAction },
    /// A request outside any lease.
    Auxiliary { key: Key, request: Auxiliary },
    /// Read the key's holder and queue length.
    Inspect { key: Key },
}

impl Operation {
    /// Whether the operation can create a key. If its reply is lost, the client cannot know whether
    /// the key exists.
    pub fn creates(&self) -> bool {
        matches!(
            self,
            Self::Set { .. }
                | Self::SetFenced { .. }
                | Self::Claim { .. }
                | Self::Queue { .. }
                | Self::Reader { action: ReaderAction::Claim { .. }, .. }
                | Self::Auxiliary { request: Auxiliary::SetTombstone { .. }, .. }
        ) || matches!(self, Self::Auxiliary { request, .. } if request.writes_record())
    }

    /// Whether the operation extends an exclusive or a reader's lease.
    pub fn extends(&self) -> bool {
        matches!(
            self,
            Self::Extend { .. } | Self::Reader { action: ReaderAction::Extend { .. }, .. }
        )
    }

    /// Makes an extension or a claim ask for at least this TTL.
    pub fn raise_ttl(&mut self, least: Ttl) {
        if let Self::Extend { ttl, .. } | Self::Claim { ttl, .. } = self {
            *ttl = least.max(*ttl);
        }
    }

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
        }
    }

    /// The operation's owner; `None` for inspections and auxiliary requests.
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
            Self::Inspect { .. } | Self::Auxiliary { .. } => None,
        }
    }

    /// The owner whose tombstone the operation sets or deletes.
    pub fn tombstone_owner(&self) -> Option<Owner> {
        match self {
            Self::Auxiliary {
                request: Auxiliary::SetTombstone { owner, .. } | Auxiliary::ClearTombstone(owner),
                ..
            } => Some(*owner),
            _ => None,
        }
    }

    /// Whether the operation removes an owner, or its tombstone, from the node. No write of that
    /// owner may follow it (rule 2).
    pub fn releases(&self) -> bool {
        matches!(
            self,
            Self::Release { .. }
                | Self::HandOver { .. }
                | Self::Reader { action: ReaderAction::Release { .. }, .. }
                | Self::Auxiliary { request: Auxiliary::ClearTombstone(_), .. }
        )
    }

    /// The operation's name in logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Set { .. } => "set",
            Self::SetFenced { .. } => "fenced set",
            Self::Claim { .. } => "claim",
            Self::Extend { .. } => "extend",
            Self::Raise { .. } => "raise",
            Self::Release { .. } => "release",
            Self::HandOver { .. } => "hand over",
            Self::Queue { .. } => "queue",
            Self::Inspect { .. } => "inspect",
            Self::Reader { action: ReaderAction::Claim { .. }, .. } => "claim",
            Self::Reader { action: ReaderAction::Extend { .. }, .. } => "extend",
            Self::Reader { action: ReaderAction::Release { .. }, .. } => "release",
            Self::Auxiliary { request, .. } if request.writes_record() => "record",
            Self::Auxiliary {
                request: Auxiliary::Revoke(_) | Auxiliary::SetTombstone { .. },
                ..
            } => "revoke",
            Self::Auxiliary { request: Auxiliary::ClearTombstone(_), .. } => "release",
            Self::Auxiliary {
                request: Auxiliary::LeaveQueue { .. } | Auxiliary::DonateTurn { .. },
                ..
            } => "queue",
            Self::Auxiliary { .. } => "inspect",
        }
    }
}
