//! Recognises a lock that outlasts a client's restart delay.

use std::time::Duration;

use super::revocation::may_be_owner;
use crate::protocol::lock::message::Holder;
use crate::protocol::nodes::restart::RestartDelay;

/// The remaining TTL of a key that may be a lock, if the restart `delay` would not cover its loss.
///
/// A tombstone is no such lock. It keeps rivals out by itself, and its holder deletes it when it
/// stops, so a rival must not wait for its TTL.
pub fn outlasting_ttl(holder: &Holder, delay: RestartDelay) -> Option<Duration> {
    let is_lock = may_be_owner(&holder.value) && holder.value.revoked().is_none();
    holder.remaining.filter(|remaining| *remaining > delay.min_age() && is_lock)
}
