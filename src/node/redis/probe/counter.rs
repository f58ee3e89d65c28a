//! The probe counter: a hash with one field per run ID of the server. A decrease reveals that the
//! data was rolled back.

use std::sync::Arc;

use redis::aio::MultiplexedConnection;
use redis::{RedisResult, Value};

use super::writes::Writes;
use crate::node::redis::names;
use crate::node::redis::permissions::INCREMENT_COUNTER;
use crate::node::redis::query::{Response, command, is_forbidden, query, query_some};
use crate::node::redis::settings::Settings;
use crate::protocol::lock::Instant;

/// The number of fields above which the counters of earlier runs are deleted.
const MAX_RUNS: usize = 32;

/// The result of an increment.
#[derive(Debug, Default)]
pub(crate) struct Count {
    /// The new value; `None` if the server refused the increment.
    pub(crate) count: Option<u64>,
    pub(crate) received: Instant,
    pub(crate) forbidden: Vec<&'static str>,
    pub(crate) writes: Writes,
}

/// Increments the counter for the run ID `run`. With `prune`, the first increment also deletes the
/// counters of earlier runs if there are too many.
pub(crate) async fn increment(
    connection: &MultiplexedConnection,
    settings: &Settings,
    run: Arc<str>,
    prune: bool,
) -> RedisResult<Count> {
    let name = names::probe_counters(&settings.prefix);
    let commands =
        [Some(command!("HINCRBY", &name, &*run, 1)), prune.then(|| command!("HKEYS", &name))];
    let [count, runs] = query_some(connection, commands).await?;
    let received = settings.clock.now();

    let writes = match &count {
        Some(Err(error)) => Writes::of_error(error),
        _ => Writes::Unknown,
    };
    let mut forbidden = Vec::new();
    let count = count.and_then(|count| parse(count, INCREMENT_COUNTER, &mut forbidden));

    // A count of 1 means that this run's field is new, so the hash has just grown.
    if let (Some(1), Some(Ok(Value::Array(runs)))) = (count, runs)
        && runs.len() > MAX_RUNS
    {
        let earlier = runs.iter().filter_map(|field| match field {
            Value::BulkString(field) if field != run.as_bytes() => Some(field),
            _ => None,
        });
        // A client that still tracks one of these runs falls back on the server's uptime.
        let delete = command!("HDEL", &name, earlier.collect::<Vec<_>>());
        let _ = query(connection, delete).await?;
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
