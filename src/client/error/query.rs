//! The errors of `leader`, `list` and `revoke`.

use thiserror::Error;

use super::{InvalidRequest, NodeTroubles};
use crate::protocol::message::Key;

/// Why the leader of an election is not known.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum LeaderError {
    /// Too few nodes replied.
    #[error("cannot determine the leader of \"{key}\": too few nodes replied")]
    #[non_exhaustive]
    NoQuorum {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        nodes: NodeTroubles,
    },
    /// The key is held, but by a plain lock, or by a leader whose name has not reached the nodes yet.
    #[error("\"{key}\" is held by a client that has not published a name and a term")]
    #[non_exhaustive]
    Unidentified {
        /// The key on the servers.
        key: Key,
    },
    /// The client was closed, or its runtime has ended.
    #[error("the client is closed")]
    Closed,
    /// The election's name is invalid.
    #[error("invalid request: {0}")]
    Invalid(InvalidRequest),
}

/// Why the locks could not be listed.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ListError {
    /// Too few nodes were scanned to the end, so a held lock could be missing.
    #[error("too few nodes could be scanned to list the locks")]
    #[non_exhaustive]
    NoQuorum {
        /// Each node's reply.
        #[source]
        nodes: NodeTroubles,
    },
    /// The client's ACL user lacks a permission that listing needs.
    #[error("this user may not list locks: allow SCAN, GETRANGE and scripts")]
    #[non_exhaustive]
    Forbidden {
        /// Each node's reply.
        #[source]
        nodes: NodeTroubles,
    },
    /// The client was closed, or its runtime has ended.
    #[error("the client is closed")]
    Closed,
    /// The pattern is too long.
    #[error("invalid request: {0}")]
    Invalid(InvalidRequest),
}

/// Why a lock was not revoked.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum RevokeError {
    /// Nobody holds the lock.
    #[error("lock \"{key}\" is not held")]
    #[non_exhaustive]
    NotHeld {
        /// The key on the servers.
        key: Key,
    },
    /// The given value does not hold the lock. Inspect it again.
    #[error("the holder of lock \"{key}\" has changed, so nothing was revoked")]
    #[non_exhaustive]
    HolderChanged {
        /// The key on the servers.
        key: Key,
    },
    /// Readers share the key, it has no expiry, or it does not look like a lock.
    #[error("lock \"{key}\" cannot be revoked: {reason}")]
    #[non_exhaustive]
    NotRevocable {
        /// The key on the servers.
        key: Key,
        /// A human-readable reason.
        reason: &'static str,
    },
    /// The client's ACL user lacks a permission that revoking needs.
    #[error("this user may not revoke lock \"{key}\": allow the key, SET, PTTL and scripts")]
    #[non_exhaustive]
    Forbidden {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        nodes: NodeTroubles,
    },
    /// Too few nodes confirmed. The holder may or may not lose the lock; try again.
    #[error("too few nodes confirmed the revocation of lock \"{key}\"")]
    #[non_exhaustive]
    Unconfirmed {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        nodes: NodeTroubles,
    },
    /// The client was closed, or its runtime has ended.
    #[error("the client is closed")]
    Closed,
    /// The lock's name is invalid.
    #[error("invalid request: {0}")]
    Invalid(InvalidRequest),
}

/// Why a job's history is not known.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// Too few nodes replied.
    #[error("too few nodes replied to tell the history of job \"{key}\"")]
    #[non_exhaustive]
    NoQuorum {
        /// The key on the servers.
        key: Key,
        /// What each node replied.
        #[source]
        nodes: NodeTroubles,
    },
    /// The client was closed, or its runtime has ended.
    #[error("the client is closed")]
    Closed,
    /// A job cannot have this name.
    #[error("invalid request: {0}")]
    Invalid(InvalidRequest),
}
