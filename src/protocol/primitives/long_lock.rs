//! Recognises a lock that outlasts a client's restart delay.

use std::time::Duration;

use super::revocation::may_be_owner;
use crate::protocol::lock::message::Holder;
use crate::protocol::nodes::restart::RestartDelay;

/// The remaining TTL of a key that may be a lock, if the restart `delay` would not cover its loss.
pub fn outlasting_ttl(holder: &Holder, delay: RestartDelay) -> Option<Duration> {
    holder.remaining.filter(|remaining| *remaining > delay.min_age() && may_be_owner(&holder.value))
}
