//! Revokes a lock without ever allowing two holders.
//!
//! Deleting the key would admit the next holder while the revoked holder's guard is still valid. Instead, the key's
//! value is replaced by a tombstone with the same expiry. The holder's extensions then fail, but the key blocks others
//! until the holder's validity has ended.

use std::sync::Arc;
use std::time::Duration;

use super::holder::{Occupancy, value_in};
use super::nodes_where;
use crate::protocol::message::{Data, Found, HolderValue, READERS, Reply, TOMBSTONE};
use crate::protocol::quorum::{NodeSet, Quorum, majority};

/// The longest value that can be revoked, in bytes. The value's tombstone must be short enough for an inspection to
/// show it without truncation.
const MAX_VALUE: usize = 63 - TOMBSTONE.len();

/// Why a revocation does not begin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    NotHeld,
    /// The key has another holder than the expected one.
    HolderChanged,
    /// The key cannot be revoked, for this reason.
    NotRevocable(&'static str),
    /// Too few nodes replied to tell who holds the key.
    NoQuorum,
}

/// Returns the stored value that a revocation must replace, given each node's reply to an inspection. `shown` is the
/// expected holder, as formatted by [`HolderValue::whole`]. An already revoked value matches too, so that a revocation
/// can be repeated.
pub fn target(quorum: Quorum, replies: &[Reply], shown: &str) -> Result<Arc<[u8]>, Obstacle> {
    let named = replies.iter().filter_map(value_in).find(|value| value.whole() == shown).map(original);
    let originals: Vec<_> = replies.iter().cloned().map(without_tombstone).collect();
    let value = match Occupancy::of(quorum, &originals) {
        Occupancy::Vacant => return Err(Obstacle::NotHeld),
        Occupancy::Unknown => return Err(Obstacle::NoQuorum),
        Occupancy::Held(value) if value.whole() == shown || named.as_ref() == Some(&value) => value,
        Occupancy::Held(_) => return Err(Obstacle::HolderChanged),
    };
    let expiring = nodes_where(&originals, |reply| {
        matches!(reply, Reply::Found(Found { holder: Some(holder), .. })
            if holder.value == value && holder.remaining.is_some())
    });
    let reason = match value {
        HolderValue::NotALock | HolderValue::Unnamed => "the key is not a string",
        _ if !quorum.may_hold(expiring) => "the key has no expiry, or this user may not use scripts and PTTL",
        HolderValue::Foreign(bytes) if *bytes == *READERS => "readers share it",
        HolderValue::Foreign(bytes) if bytes.len() > MAX_VALUE => "its value is longer than 55 bytes",
        HolderValue::Foreign(bytes) => return Ok(bytes),
        HolderValue::Owner(owner) => return Ok(owner.to_hex().into()),
    };
    Err(Obstacle::NotRevocable(reason))
}

/// The time until the last tombstone expires; `None` unless these replies confirm the revocation.
///
/// A revocation is confirmed if the nodes without a tombstone cannot form a quorum. Otherwise the holder could keep
/// extending on those nodes, and restore its other keys once the tombstones expire.
pub fn free_in(quorum: Quorum, replies: &[Reply]) -> Option<Duration> {
    let remaining = |reply: &Reply| match reply {
        Reply::Data(Data::Revoked(remaining)) => Some(*remaining),
        _ => None,
    };
    let revoked = nodes_where(replies, |reply| remaining(reply).is_some());
    let denied = nodes_where(replies, Reply::denies_ownership);
    // During a reconfiguration, the holder may use only one of the two node lists. Ignore a list in which the holder
    // has no majority anyway, since it cannot extend the lock there.
    let used: Vec<_> = quorum.lists().filter(|list| (*list - denied).len() >= majority(*list)).collect();
    // Only a tombstone stops the holder on a node. A missing key does not, because the holder can restore it.
    let is_stopped = |list: &NodeSet| (*list - revoked).len() < majority(*list);
    replies.iter().filter_map(remaining).max().filter(|_| match used[..] {
        [] => quorum.lists().any(|list| is_stopped(&list)),
        _ => used.iter().all(is_stopped),
    })
}

fn original(value: &HolderValue) -> HolderValue {
    value.revoked().unwrap_or_else(|| value.clone())
}

fn without_tombstone(mut reply: Reply) -> Reply {
    if let Reply::Found(Found { holder: Some(holder), .. }) = &mut reply {
        holder.value = original(&holder.value);
    }
    reply
}
