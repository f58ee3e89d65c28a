//! One probe: a round trip that reads a server's identity, time, marker and counters.

use std::sync::Arc;

use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisResult, Value};

use super::canary::{self, Canary};
use super::dated_field::DatedField;
use super::eviction_source::EvictionSource;
use super::info::Info;
use super::writes::{self, Writes};
use super::{counter, lists};
use crate::clock::Clock;
use crate::node::redis::command::ledger::read_births;
use crate::node::redis::names;
use crate::node::redis::permissions::{GET_MARKER, READ_COUNTER};
use crate::node::redis::query::{Response, command, is_forbidden, is_withheld, query_some};
use crate::protocol::lock::Instant;
use crate::protocol::nodes::lists_in_use::Record;

/// Selects the commands of a probe.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    /// The prefix of the marker and the counters, if the client needs them.
    pub(crate) prefix: Option<Arc<[u8]>>,
    /// Whether to read the persistence and memory settings and the statistics too, as on a new
    /// connection.
    pub(crate) whole: bool,
    /// Whether to read the settings for persistence and eviction, even if the probe is not whole.
    pub(crate) rereads_settings: bool,
    pub(crate) eviction_source: EvictionSource,
    /// Whether to ask for an invalidation message when the marker changes.
    pub(crate) tracked: bool,
    /// The run ID whose probe counter is to be read: the one that the client incremented last.
    pub(crate) run: Option<Arc<str>>,
    /// How many marker invalidations the node had sent when the probe began. The probe clears only
    /// those.
    pub(crate) doubts: u64,
    /// The value of an unusable marker, which may be overwritten with a new one.
    pub(crate) replaces: Option<Arc<[u8]>>,
    /// Whether the server must not get `SET … IFEQ` for that.
    pub(crate) avoids_set_ifeq: bool,
    pub(crate) canary: Canary,
    pub(crate) checks_canary: bool,
    /// Whether to read the count of evictions.
    pub(crate) reads_evictions: bool,
    /// The command that reads whether a ledger has begun.
    pub(crate) reads_births: Option<Cmd>,
    /// The command that reads the record of the last address check.
    pub(crate) reads_pass: Option<Cmd>,
    /// The prefix for a trial write, if no other write shows whether the server accepts them.
    pub(crate) tries_write: Option<Arc<[u8]>>,
}

/// The results of one probe.
#[derive(Debug, Default)]
pub(crate) struct Probe {
    pub(crate) sent: Instant,
    pub(crate) received: Instant,
    /// The number of corrections for pauses that the client's clock had received when `received`
    /// was read.
    pub(crate) put_forward: u64,
    /// Whether this is the full probe of a new connection.
    pub(crate) whole: bool,
    /// Whether it has read the settings for persistence and eviction.
    pub(crate) has_settings: bool,
    pub(crate) info: Info,
    /// How the next probe on this connection can read the settings for eviction.
    pub(crate) next_eviction_source: Option<EvictionSource>,
    /// The server's time, in microseconds.
    pub(crate) time: Option<u64>,
    pub(crate) marker: MarkerValue,
    /// Whether the client has just tried to set the marker.
    pub(crate) follows_write: bool,
    /// Whether the server agreed to track the marker; `None` if it was not asked to.
    pub(crate) tracked: Option<bool>,
    /// The current value of the probe counter for the last known run ID.
    pub(crate) probe_count: Option<u64>,
    /// The node lists that clients have recorded on this server.
    pub(crate) lists: Option<Record>,
    /// Whether the canary script is cached; `None` if unknown.
    pub(crate) has_canary: Option<bool>,
    /// Like `has_canary`, but `None` unless a missing canary would be evidence of a promotion. That
    /// requires a new connection whose user may load scripts.
    pub(crate) has_served: Option<bool>,
    /// How many marker invalidations the node had sent when the probe began. The probe clears only
    /// those.
    pub(crate) doubts: u64,
    pub(crate) writes: Writes,
    /// When the ledger began in each run of the server.
    pub(crate) births: Vec<(String, f64)>,
    /// When the server last passed the check of this address.
    pub(crate) pass: DatedField,
    /// The commands that the server refused to this user.
    pub(crate) forbidden: Vec<&'static str>,
}

/// The result of reading the marker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum MarkerValue {
    /// The marker was not requested, or the client cannot read or set it.
    #[default]
    Unread,
    Absent,
    Found(Arc<[u8]>),
}

/// Probes a server. Fails if the server is not ready. Commands that it forbids leave their fields
/// empty.
pub(crate) async fn read(
    connection: &MultiplexedConnection,
    clock: &Clock,
    plan: &Plan,
) -> RedisResult<Probe> {
    let probe = read_once(connection, clock, plan).await?;
    if plan.eviction_source != EvictionSource::Config || probe.info.eviction.is_some() {
        return Ok(probe);
    }
    // The user has lost `CONFIG GET`. The settings must precede the count, so all is read again.
    let plan = Plan { eviction_source: EvictionSource::Info, ..plan.clone() };
    read_once(connection, clock, &plan).await
}

async fn read_once(
    connection: &MultiplexedConnection,
    clock: &Clock,
    plan: &Plan,
) -> RedisResult<Probe> {
    let prefix = plan.prefix.as_deref();
    let whole = plan.whole;
    let reads_settings = whole || plan.rereads_settings;
    let commands = [
        // Read the canary before the marker. A client that initializes a node writes the marker
        // first, so this order never sees a new canary without its marker, which would look like a
        // flush.
        prefix.filter(|_| plan.checks_canary).map(|prefix| plan.canary.run(prefix)),
        prefix
            .zip(plan.run.as_deref())
            .map(|(prefix, run)| command!("HGET", names::probe_counters(prefix), run)),
        prefix.and_then(|_| plan.track_next()),
        // Read the marker before `TIME`, so that a missing marker was already missing at that time.
        prefix.map(|prefix| command!("GET", names::marker(prefix))),
        prefix.map(lists::get),
        // Ask on every probe, because a proxy may have switched the connection to another server.
        Some(command!("INFO", "replication")),
        plan.reads_births.clone(),
        plan.reads_pass.clone(),
        // These settings can change while the server runs. Read them before the count, which then
        // includes all that earlier ones have evicted.
        plan.eviction_source.info_command(),
        plan.eviction_source.config_command(),
        (whole || plan.reads_evictions).then(|| command!("INFO", "stats")),
        Some(command!("TIME")),
        Some(command!("INFO", "server")),
        reads_settings.then(|| command!("INFO", "persistence")),
        // Servers before Redis 7.0 accept only one pattern in a command.
        whole.then(|| command!("CONFIG", "GET", "*append*")),
        // Valkey's `INFO` shows its threads only while they are busy.
        whole.then(|| command!("CONFIG", "GET", "io-threads")),
        plan.tries_write.as_deref().map(writes::trial),
    ];

    let sent = clock.now();
    let [
        canary,
        probe_count,
        tracked,
        marker,
        record,
        replication,
        births,
        pass,
        memory,
        memory_settings,
        stats,
        time,
        server,
        persistence,
        append_settings,
        threads,
        trial,
    ] = query_some(connection, commands).await?;

    let mut probe = Probe::received(plan, sent, clock);
    probe.has_settings = reads_settings;
    probe.writes = Writes::of_trial(trial.as_ref());
    probe.births = births.and_then(|births| read_births(births.ok()?)).unwrap_or_default();
    probe.pass = DatedField::of(pass);
    probe.has_canary = canary.as_ref().and_then(canary::is_loaded);
    probe.probe_count = probe_count
        .and_then(|probe_count| counter::parse(probe_count, READ_COUNTER, &mut probe.forbidden));
    probe.take_marker(tracked, marker)?;
    if prefix.is_some() && probe.marker == MarkerValue::Unread {
        probe.forbidden.push(GET_MARKER);
    }

    for section in [replication, server, persistence, memory, stats] {
        let section = probe.unless_withheld("INFO", section)?;
        probe.info.read(&section);
    }
    probe.time = micros(&probe.unless_withheld("TIME", time)?);
    let append_settings = probe.unless_withheld("CONFIG", append_settings)?;
    probe.info.read_config(&append_settings);
    if let Some(Ok(threads)) = threads {
        probe.info.read_config(&threads);
    }

    let mut config = Info::default();
    if let Some(Ok(settings)) = memory_settings {
        config.read_config(&settings);
    }
    probe.next_eviction_source = Some(if whole {
        EvictionSource::after_handshake(&probe.info)
    } else {
        plan.eviction_source.apply(config, &mut probe.info)
    });

    probe.lists = record.and_then(|record| Some(lists::read_lists(&record.ok()?, probe.time?)));
    Ok(probe)
}

impl Plan {
    /// The command that enables tracking for the key that the next command reads.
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

    /// Passes a response through, but returns nil if the command was not sent or is permanently
    /// refused. A refusal is recorded in `forbidden`.
    pub(super) fn unless_withheld(
        &mut self,
        name: &'static str,
        response: Option<Response>,
    ) -> Response {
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

pub(crate) fn read_marker(reply: RedisResult<Value>) -> RedisResult<MarkerValue> {
    match reply {
        Ok(Value::BulkString(marker)) => Ok(MarkerValue::Found(marker.into())),
        Ok(_) => Ok(MarkerValue::Absent),
        // The key is forbidden, or holds foreign data that the client must not overwrite.
        Err(error) if is_forbidden(&error) || error.code() == Some("WRONGTYPE") => {
            Ok(MarkerValue::Unread)
        }
        Err(error) => Err(error),
    }
}

/// Converts a `TIME` reply to microseconds since the Unix epoch.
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

    fn reply(text: &str) -> RedisResult<Value> {
        redis::parse_redis_value(format!("{text}\r\n").as_bytes()).and_then(Value::extract_error)
    }

    /// A forbidden or wrongly typed marker is neither present nor missing. Any other error means
    /// that the server is not ready.
    #[test]
    fn an_unreadable_marker_does_not_count_as_missing() {
        for unread in ["-NOPERM no", "-ERR unknown command 'GET'", "-WRONGTYPE a list"] {
            assert_eq!(read_marker(reply(unread)).unwrap(), MarkerValue::Unread, "{unread}");
        }
        assert_eq!(read_marker(reply("$-1")).unwrap(), MarkerValue::Absent);
        assert!(read_marker(reply("-LOADING the dataset")).is_err());
    }
}
