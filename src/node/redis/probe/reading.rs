//! One probe: a round trip that reads a server's identity, time, marker and counters.

use std::sync::Arc;

use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisResult, Value};

use super::canary::{self, Canary};
use super::info::Info;
use super::{counter, lists};
use crate::clock::Clock;
use crate::node::redis::names;
use crate::node::redis::query::{Response, command, is_forbidden, is_withheld, query_some};
use crate::protocol::lists_in_use::Record;
use crate::protocol::time::Instant;

/// What a probe asks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    /// The prefix of the marker and the counters, if the client needs them.
    pub(crate) prefix: Option<Arc<[u8]>>,
    /// Everything, as on a new connection.
    pub(crate) whole: bool,
    /// The server should announce the loss of the marker.
    pub(crate) tracked: bool,
    /// The run whose probe counter the client incremented last.
    pub(crate) run: Option<Arc<str>>,
    /// How many invalidations the node has sent.
    pub(crate) doubts: u64,
    /// The unusable marker that a new one may replace.
    pub(crate) replaces: Option<Arc<[u8]>>,
    pub(crate) canary: Canary,
    pub(crate) checks_canary: bool,
}

/// What a server told at one moment.
#[derive(Debug, Default)]
pub(crate) struct Probe {
    pub(crate) sent: Instant,
    pub(crate) received: Instant,
    /// How often the clock had been put forward when that moment was read.
    pub(crate) put_forward: u64,
    /// Whether the connection is new, so that everything was asked.
    pub(crate) whole: bool,
    pub(crate) info: Info,
    /// The server's time, in microseconds.
    pub(crate) time: Option<u64>,
    pub(crate) marker: MarkerValue,
    /// Whether the client has just tried to set the marker.
    pub(crate) follows_write: bool,
    /// Whether the server tells when the marker goes; `None` if it was not asked to.
    pub(crate) tracked: Option<bool>,
    /// The count of the last known run, as the server has it now.
    pub(crate) probe_count: Option<u64>,
    /// The lists that clients use here.
    pub(crate) lists: Option<Record>,
    /// Whether the server has the canary, if it tells.
    pub(crate) has_canary: Option<bool>,
    /// The same where its absence is evidence: on a new connection that may load scripts.
    pub(crate) has_served: Option<bool>,
    /// How often the node had been doubted when the probe began.
    pub(crate) doubts: u64,
    /// The questions that this user may not ask.
    pub(crate) forbidden: Vec<&'static str>,
}

/// What a probe for the marker found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum MarkerValue {
    /// Not asked, or it may not be read or set.
    #[default]
    Unread,
    Absent,
    Found(Arc<[u8]>),
}

/// Probes a server. Fails if it is not ready; what it withholds is left out.
pub(crate) async fn read(
    connection: &MultiplexedConnection,
    clock: &Clock,
    plan: &Plan,
) -> RedisResult<Probe> {
    let (prefix, whole) = (plan.prefix.as_deref(), plan.whole);
    let commands = [
        // Before the marker, since a client that is marking a new node writes them in the opposite order.
        prefix.filter(|_| plan.checks_canary).map(|prefix| plan.canary.run(prefix)),
        prefix
            .zip(plan.run.as_deref())
            .map(|(prefix, run)| command!("HGET", names::probe_counters(prefix), run)),
        prefix.and_then(|_| plan.track_next()),
        // Before the time. So if the marker is missing, it was missing before the time that was read.
        prefix.map(|prefix| command!("GET", names::marker(prefix))),
        prefix.map(lists::get),
        // On an old connection too: a proxy may lead it to another server by now.
        Some(command!("INFO", "replication")),
        Some(command!("TIME")),
        Some(command!("INFO", "server")),
        whole.then(|| command!("INFO", "persistence")),
        whole.then(|| command!("INFO", "memory")),
        // One pattern, because older servers take only one.
        whole.then(|| command!("CONFIG", "GET", "*appendfsync*")),
    ];
    let sent = clock.now();
    let [
        canary,
        probe_count,
        tracked,
        marker,
        record,
        replication,
        time,
        server,
        persistence,
        memory,
        config,
    ] = query_some(connection, commands).await?;
    let mut probe = Probe::received(plan, sent, clock);
    probe.has_canary = canary.as_ref().and_then(canary::is_loaded);
    probe.probe_count = probe_count.and_then(|probe_count| {
        counter::parse(probe_count, "HGET of the probe counter", &mut probe.forbidden)
    });
    probe.take_marker(tracked, marker)?;
    if prefix.is_some() && probe.marker == MarkerValue::Unread {
        probe.forbidden.push("GET of the marker");
    }
    for section in [replication, server, persistence, memory] {
        let section = probe.unless_withheld("INFO", section)?;
        probe.info.read(&section);
    }
    probe.time = micros(&probe.unless_withheld("TIME", time)?);
    let config = probe.unless_withheld("CONFIG", config)?;
    probe.info.read_config(&config);
    probe.lists = record.and_then(|record| Some(lists::read_lists(&record.ok()?, probe.time?)));
    Ok(probe)
}

impl Plan {
    /// Makes the server watch the key that the next command reads.
    pub(super) fn track_next(&self) -> Option<Cmd> {
        self.tracked.then(|| command!("CLIENT", "CACHING", "YES"))
    }
}

impl Probe {
    /// An empty probe whose replies have just arrived.
    pub(super) fn received(plan: &Plan, sent: Instant, clock: &Clock) -> Self {
        let put_forward = clock.times_put_forward();
        Self {
            sent,
            received: clock.now(),
            put_forward,
            whole: plan.whole,
            doubts: plan.doubts,
            ..Self::default()
        }
    }

    pub(super) fn take_marker(
        &mut self,
        tracked: Option<Response>,
        marker: Option<Response>,
    ) -> RedisResult<()> {
        self.tracked = tracked.map(|tracked| tracked.is_ok());
        self.forbidden.extend((self.tracked == Some(false)).then_some("CLIENT TRACKING"));
        self.marker = marker.map(read_marker).transpose()?.unwrap_or_default();
        Ok(())
    }

    /// The reply; nil if the command was not sent, or is refused for good.
    pub(super) fn unless_withheld(&mut self, name: &'static str, response: Option<Response>) -> Response {
        match response {
            Some(Err(error)) if is_withheld(&error) => {
                if !self.forbidden.contains(&name) {
                    self.forbidden.push(name);
                }
                Ok(Value::Nil)
            }
            response => response.unwrap_or(Ok(Value::Nil)),
        }
    }
}

pub(crate) fn read_marker(answer: RedisResult<Value>) -> RedisResult<MarkerValue> {
    match answer {
        Ok(Value::BulkString(marker)) => Ok(MarkerValue::Found(marker.into())),
        Ok(_) => Ok(MarkerValue::Absent),
        // The key has other data, which the client must not change.
        Err(error) if is_forbidden(&error) || error.code() == Some("WRONGTYPE") => Ok(MarkerValue::Unread),
        Err(error) => Err(error),
    }
}

/// The answer to TIME: seconds and microseconds.
pub(crate) fn micros(time: &Value) -> Option<u64> {
    let Value::Array(parts) = time else { return None };
    let number = |value: &Value| match value {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok()?.parse::<u64>().ok(),
        // Dragonfly sends integers.
        Value::Int(number) => u64::try_from(*number).ok(),
        _ => None,
    };
    let [seconds, micros] = parts.as_slice() else { return None };
    number(seconds)?.checked_mul(1_000_000)?.checked_add(number(micros)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(text: &str) -> RedisResult<Value> {
        redis::parse_redis_value(format!("{text}\r\n").as_bytes()).and_then(Value::extract_error)
    }

    /// A marker that may not be read, or is no marker, is unread: it is neither there nor missing. Any other error says
    /// that the server is not ready.
    #[test]
    fn an_unreadable_marker_does_not_count_as_missing() {
        for unread in ["-NOPERM no", "-ERR unknown command 'GET'", "-WRONGTYPE a list"] {
            assert_eq!(read_marker(answer(unread)).unwrap(), MarkerValue::Unread, "{unread}");
        }
        assert_eq!(read_marker(answer("$-1")).unwrap(), MarkerValue::Absent);
        assert!(read_marker(answer("-LOADING the dataset")).is_err());
    }
}
