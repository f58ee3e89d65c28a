//! The errors of `leader`, `list`, `revoke`, `history` and `inspect_permits`.

use std::fmt::{self, Formatter};

use thiserror::Error;

use super::{InvalidRequest, NodeTroubles};
use crate::protocol::lock::message::Key;

/// Why the leader of an election is not known.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum LeaderError {
    /// Too few nodes replied.
    #[error(fmt = no_leader)]
    #[non_exhaustive]
    NoQuorum {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        nodes: NodeTroubles,
    },
    /// The key is held, but by a plain lock, or by a leader whose name has not reached the nodes
    /// yet.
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
    #[error(fmt = unscanned)]
    #[non_exhaustive]
    NoQuorum {
        /// Each node's reply.
        #[source]
        nodes: NodeTroubles,
    },
    /// The client's ACL user lacks a permission that listing needs.
    #[error(fmt = may_not_list)]
    #[non_exhaustive]
    Forbidden {
        /// Each node's reply.
        #[source]
        nodes: NodeTroubles,
    },
    /// The scan would read every string of a full cache, which would then evict hot keys in place
    /// of cold ones. Nothing was scanned.
    #[error(fmt = would_disturb_cache)]
    #[non_exhaustive]
    WouldDisturbCache {
        /// The nodes that are such a cache.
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
    #[error(fmt = may_not_revoke)]
    #[non_exhaustive]
    Forbidden {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        nodes: NodeTroubles,
    },
    /// Too few nodes confirmed. The holder may or may not lose the lock; try again.
    #[error(fmt = unconfirmed)]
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

/// Why a job's history or a semaphore's permits are not known.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum QueryError {
    /// Too few nodes replied.
    #[error(fmt = unreadable)]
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
    /// The name is invalid.
    #[error("invalid request: {0}")]
    Invalid(InvalidRequest),
}

/// Writes a sentence, to which `{:#}` adds each node's reply.
fn with_replies(
    f: &mut Formatter<'_>,
    sentence: fmt::Arguments<'_>,
    nodes: &NodeTroubles,
) -> fmt::Result {
    if f.alternate() { write!(f, "{sentence}: {nodes}") } else { f.write_fmt(sentence) }
}

fn no_leader(key: &Key, nodes: &NodeTroubles, f: &mut Formatter<'_>) -> fmt::Result {
    with_replies(
        f,
        format_args!("cannot determine the leader of \"{key}\": {}", nodes.summary()),
        nodes,
    )
}

fn unscanned(nodes: &NodeTroubles, f: &mut Formatter<'_>) -> fmt::Result {
    with_replies(f, format_args!("too few nodes could be scanned to list the locks"), nodes)
}

fn may_not_list(nodes: &NodeTroubles, f: &mut Formatter<'_>) -> fmt::Result {
    with_replies(
        f,
        format_args!("this user may not list locks: allow SCAN, GETRANGE and scripts"),
        nodes,
    )
}

fn would_disturb_cache(nodes: &NodeTroubles, f: &mut Formatter<'_>) -> fmt::Result {
    write!(
        f,
        "this listing would mark every string of a full cache as used, so that hot keys are \
         evicted ({nodes}): give a prefix or the start of the names, or allow CLIENT NO-TOUCH \
         (Redis 7.2, Valkey)"
    )
}

fn may_not_revoke(key: &Key, nodes: &NodeTroubles, f: &mut Formatter<'_>) -> fmt::Result {
    with_replies(
        f,
        format_args!(
            "this user may not revoke lock \"{key}\": allow the key, SET, PTTL and scripts"
        ),
        nodes,
    )
}

fn unconfirmed(key: &Key, nodes: &NodeTroubles, f: &mut Formatter<'_>) -> fmt::Result {
    with_replies(f, format_args!("too few nodes confirmed the revocation of lock \"{key}\""), nodes)
}

fn unreadable(key: &Key, nodes: &NodeTroubles, f: &mut Formatter<'_>) -> fmt::Result {
    with_replies(f, format_args!("cannot read the state of \"{key}\": {}", nodes.summary()), nodes)
}
