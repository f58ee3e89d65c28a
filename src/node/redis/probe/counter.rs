//! The probe counter: a hash with one field per run ID of the server. A decrease reveals that the
//! data was rolled back.

use std::sync::Arc;

use redis::aio::MultiplexedConnection;
use redis::{RedisResult, Value};

use super::pruning::prune;
use super::writes::Writes;
use crate::node::redis::names;
use crate::node::redis::permissions::INCREMENT_COUNTER;
use crate::node::redis::query::{Response, command, is_forbidden, query};
use crate::node::redis::settings::Settings;
use crate::protocol::lock::Instant;

/// The result of an increment.
#[derive(Debug, Default)]
pub(crate) struct Count {
    /// The new value; `None` if the server refused the increment.
    pub(crate) count: Option<u64>,
    pub(crate) received: Instant,
    pub(crate) forbidden: Vec<&'static str>,
    pub(crate) writes: Writes,
}

/// Increments the counter for the run ID `run`.
pub(crate) async fn increment(
    connection: &MultiplexedConnection,
    settings: &Settings,
    run: Arc<str>,
) -> RedisResult<Count> {
    let name = names::probe_counters(&settings.prefix);
    let count = query(connection, command!("HINCRBY", &name, &*run, 1)).await?;
    let received = settings.clock.now();

    let writes = count.as_ref().map_or_else(Writes::of_error, |_| Writes::Unknown);
    let mut forbidden = Vec::new();
    let count = parse(count, INCREMENT_COUNTER, &mut forbidden);

    // A count of 1 means that the hash has just grown. Where there is an address check, that
    // follows each new run, and prunes.
    if count == Some(1) && !settings.checks_address() {
        prune(connection, settings, [&run, ""]).await?;
    }
    Ok(Count { count, received, forbidden, writes })
}

/// Parses a counter, where a missing field is zero. Returns `None` on an error, for example from a
/// full server or a replica.
pub(super) fn parse(
    response: Response,
    what: &'static str,
    forbidden: &mut Vec<&'static str>,
) -> Option<u64> {
    match response {
        Ok(Value::Nil) => Some(0),
        Ok(Value::Int(count)) => u64::try_from(count).ok(),
        Ok(Value::BulkString(bytes)) => std::str::from_utf8(&bytes).ok()?.parse().ok(),
        Ok(_) => None,
        Err(error) => {
            forbidden.extend(is_forbidden(&error).then_some(what));
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_increment_leaves_the_probe_counter_unknown() {
        let mut forbidden = Vec::new();
        let counts = ["$-1", "$2\r\n12", "-READONLY a replica", "-NOPERM no"].map(|text| {
            let reply = redis::parse_redis_value(format!("{text}\r\n").as_bytes());
            parse(reply.and_then(Value::extract_error), "HGET", &mut forbidden)
        });
        assert_eq!(counts, [Some(0), Some(12), None, None]);
        assert_eq!(forbidden, ["HGET"], "only what this user may not do");
    }
}
