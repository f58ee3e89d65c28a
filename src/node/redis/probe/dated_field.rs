//! Facts that clients store on a server for later clients, as fields beside the probe counters.
//!
//! A field's value is the fact, a colon, and the server's time in microseconds when it was true.
//! Any client may prune these fields, so a missing one must be safe. They are not part of the
//! marker, because a change of the marker renames the node.

use std::time::Duration;

use redis::Cmd;

use crate::node::redis::address::Address;
use crate::node::redis::names;
use crate::node::redis::query::{Response, command};

const ALONE: &str = "alone:";

/// The field whose fact is a run ID and its count of evictions.
pub(super) const EVICTED: &str = "evicted";

/// The field whose fact is the run ID that has passed the check of this address.
pub(crate) fn alone(address: &Address) -> String {
    format!("{ALONE}{}", address.name())
}

/// Whether this is the field of some address.
pub(super) fn is_pass(field: &[u8]) -> bool {
    field.starts_with(ALONE.as_bytes())
}

/// The stored value of a field.
#[derive(Debug, Default)]
pub(crate) struct DatedField(Option<String>);

impl DatedField {
    /// Reads the reply to [`get`]. An error counts as a missing field.
    pub(super) fn of(response: Option<Response>) -> Self {
        Self(response.and_then(|response| redis::from_redis_value(response.ok()?).ok()))
    }

    /// How long before the server's time `now` this fact was stored. `None` if it was not.
    pub(crate) fn age_of(&self, fact: &str, now: Option<u64>) -> Option<Duration> {
        let (stored, time) = self.0.as_ref()?.rsplit_once(':')?;
        let age = now?.checked_sub(time.parse().ok()?)?;
        (stored == fact).then(|| Duration::from_micros(age))
    }
}

pub(crate) fn get(prefix: &[u8], field: &str) -> Cmd {
    command!("HGET", names::probe_counters(prefix), field)
}

pub(crate) fn set(prefix: &[u8], field: &str, fact: &str, time: u64) -> Cmd {
    command!("HSET", names::probe_counters(prefix), field, format!("{fact}:{time}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_fact_from_the_past_has_an_age() {
        let field = DatedField(Some("run:7:1000".into()));
        assert_eq!(field.age_of("run:7", Some(1_500)), Some(Duration::from_micros(500)));

        for (fact, now) in [("run:8", Some(1_500)), ("run:7", Some(999)), ("run:7", None)] {
            assert_eq!(field.age_of(fact, now), None, "{fact} at {now:?}");
        }
    }
}
