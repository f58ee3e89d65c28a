//! Writes the marker: the key that identifies a node and records since when it has kept its data.

use std::time::Duration;

use rand::Rng;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisResult};
use uuid::Uuid;

use super::reading::{MarkerValue, Plan, Probe, micros};
use crate::clock::Clock;
use crate::config::ConnectionOptions;
use crate::node::redis::command::{Form, NativeDelete, delete_if};
use crate::node::redis::connect::bounds::TRUNCATED_LEN;
use crate::node::redis::names;
pub(in crate::node::redis) use crate::node::redis::permissions::SET_MARKER;
use crate::node::redis::query::{Response, command, is_forbidden, query, query_some};
use crate::node::redis::settings::Settings;
use crate::protocol::nodes::restart::{Id, Marker, MarkerSeen, marker_date};

/// A compare-and-set script: sets the key to `ARGV[2]` if its value is `ARGV[1]`.
const REPLACE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('SET', KEYS[1], ARGV[2]) end";

/// Gives the key the value that it has. As a script it is atomic, so it cannot bring back a lost or
/// replaced marker.
const REWRITE: &str =
    "local value = redis.call('GET', KEYS[1]) if value then redis.call('SET', KEYS[1], value) end";

/// Writes a marker whose timestamp lies `age` in the past, if the node has no usable one, and then
/// loads the canary script. The marker is read back for the result, since another client may have
/// written one first.
pub(crate) async fn set(
    connection: &MultiplexedConnection,
    clock: &Clock,
    plan: &Plan,
    age: Duration,
) -> RedisResult<Probe> {
    let name = names::marker(plan.prefix.as_deref().unwrap_or_default());
    let sent = clock.now();
    let time = query(connection, command!("TIME")).await?;
    let mut timed = Probe::received(plan, sent, clock);
    // Without the server's time the marker cannot be dated, so do not write one.
    let Some(now) = micros(&timed.unless_withheld("TIME", Some(time))?) else { return Ok(timed) };

    let value =
        format!("{}:{}", Uuid::new_v4().simple(), marker_date(now, age, plan.replaces.is_some()));
    let written = write(connection, &name, &value, plan).await?;

    let [tracked, marker] =
        query_some(connection, [plan.track_next(), Some(command!("GET", &name))]).await?;
    let mut probe =
        Probe { time: Some(now), follows_write: true, ..Probe::received(plan, sent, clock) };
    probe.take_marker(tracked, marker)?;
    if written.as_ref().is_err_and(is_forbidden) || probe.marker == MarkerValue::Unread {
        probe.forbidden.push(SET_MARKER);
        if probe.marker == MarkerValue::Absent {
            probe.marker = MarkerValue::Unread;
        }
    }

    query_some(
        connection,
        [matches!(probe.marker, MarkerValue::Found(_)).then(|| plan.canary.load())],
    )
    .await?;
    Ok(probe)
}

/// Writes with compare-and-set where possible, so that only one of several racing clients succeeds.
async fn write(
    connection: &MultiplexedConnection,
    name: &[u8],
    value: &str,
    plan: &Plan,
) -> RedisResult<Response> {
    let Some(old) = plan.replaces.as_deref() else {
        return query(connection, command!("SET", name, value, "NX")).await;
    };
    // A value this long may have been truncated on reading, so it cannot be compared. Real markers
    // are shorter.
    if old.len() < TRUNCATED_LEN {
        let script = command!("EVAL", REPLACE, 1, name, old, value);
        let native = (!plan.avoids_set_ifeq).then(|| command!("SET", name, value, "IFEQ", old));
        for form in [script].into_iter().chain(native) {
            if let Ok(reply) = query(connection, form).await? {
                return Ok(Ok(reply));
            }
        }
    }
    query(connection, command!("SET", name, value)).await
}

/// For a few connections, a command that makes the server forget who has tracked the marker. They
/// are drawn at random, because a process may connect only once, and so that a client does not
/// rewrite the markers of all nodes at once.
pub(crate) fn occasional_rewrite(settings: &Settings) -> Option<Cmd> {
    let is_drawn = draws_rewrite(&settings.connection, &mut rand::rng());
    is_drawn.then(|| command!("EVAL", REWRITE, 1, names::marker(&settings.prefix)))
}

fn draws_rewrite(options: &ConnectionOptions, source: &mut impl Rng) -> bool {
    source.next_u32().is_multiple_of(options.connections_per_rewrite)
}

/// Deletes the marker if it still has the value `marker`. Returns whether the server executed the
/// command.
pub(crate) async fn delete(
    connection: &MultiplexedConnection,
    prefix: &[u8],
    marker: &[u8],
    native: Option<NativeDelete>,
) -> RedisResult<bool> {
    // An ACL may forbid the native command even if the server has it, so fall back on the script.
    for form in native.map(Form::Delete).into_iter().chain([Form::Text]) {
        if query(connection, delete_if(&names::marker(prefix), marker, form)).await?.is_ok() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A reading of the marker in the protocol's terms.
pub(crate) fn seen(value: &MarkerValue) -> MarkerSeen {
    match value {
        MarkerValue::Unread => MarkerSeen::Unread,
        MarkerValue::Absent => MarkerSeen::Absent,
        MarkerValue::Found(marker) => {
            MarkerSeen::Found(Marker { id: Id::of(marker), since: since(marker) })
        }
    }
}

/// The marker's timestamp: the number after its last colon, or `u64::MAX` if there is none.
pub(crate) fn since(marker: &[u8]) -> u64 {
    let text = std::str::from_utf8(marker).ok();
    text.and_then(|text| text.rsplit_once(':')?.1.parse().ok()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn about_one_connection_in_a_thousand_rewrites_the_marker() {
        let options = ConnectionOptions::default();
        let mut source = StdRng::seed_from_u64(1);
        let rewrites = (0..100_000).filter(|_| draws_rewrite(&options, &mut source)).count();
        assert!((60..140).contains(&rewrites), "{rewrites}");
    }

    #[test]
    fn marker_timestamps_are_parsed() {
        assert_eq!(since(b"0123abcd:1700000000000000"), 1_700_000_000_000_000);
        assert_eq!([since(b"another client's"), since(b"a:b"), since(&[0xff])], [u64::MAX; 3]);
    }
}
