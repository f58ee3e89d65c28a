//! Collects settings, permissions, clients and clock readings from one server, for the checks to
//! evaluate.
//!
//! The library opens the connection, but the commands are sent from here, because a normal client
//! needs none of this information.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{AsyncConnectionConfig, ConnectionInfo, RedisError, Value};
use redquorum::{NodeFault, RedlockBuilder, ServerMessage};
use tokio::time::timeout;

use super::keys::{foreign_patterns, scan};
use super::server::{
    Administrator, Clock, ProbeError, ServerInfo, is_denial, is_unknown, rejects_connections,
    stops_writes,
};
use crate::client::nodes::OBSERVER_NAME;
use crate::config::Config;
use crate::config::endpoint::Endpoint;
use crate::output::format::sanitize;

const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The list of a busy server's connections has many megabytes.
const CLIENT_LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for connecting. It is generous, because TCP, TLS and the login take up to five round
/// trips.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of clock samples taken at the start and again at the end of the clock comparison.
/// Each time, the one with the shortest round trip is used.
const CLOCK_READINGS: usize = 5;

/// Round-trip samples, of which the median is used.
const PINGS: usize = 5;

/// The search for fencing counters stops after this many `SCAN` calls, or once it has found
/// [`MAX_COUNTERS`].
const MAX_SCAN_CALLS: usize = 100;
const MAX_COUNTERS: usize = 1_000;

const CLIENT_NAME: &str = "redquorum-doctor";

/// The suffix of a fencing counter's key.
const COUNTER_SUFFIX: &[u8] = b":redquorum:fence";

/// The settings read with `CONFIG GET`.
const SETTINGS: [&str; 16] = [
    "aof-load-truncated",
    "appendfsync",
    "appendonly",
    "cluster-node-timeout",
    "cluster-replica-no-failover",
    "cluster-require-full-coverage",
    "dir",
    "io-threads",
    "no-appendfsync-on-rewrite",
    "maxmemory",
    "maxmemory-policy",
    "maxclients",
    "min-replicas-to-write",
    "repl-diskless-sync",
    "repl-diskless-sync-delay",
    "timeout",
];

impl ProbeError {
    fn of(error: &RedisError, endpoint: &Endpoint) -> Self {
        let why = endpoint.redacted(error);
        match (why.fault(), error.code()) {
            (NodeFault::LoginRefused, _) => Self::Denied(why.to_string()),
            // The `redis` crate's own text would blame the password for any reply to `AUTH`.
            (fault, Some(code)) => Self::Rejected(
                endpoint.sanitize(&format!("{code} {}", error.detail().unwrap_or_default())),
                fault,
            ),
            (_, None) => Self::Unreachable(why.to_string()),
        }
    }
}

/// Probes one server. Takes a little longer than `clocks`, the interval over which its clock rate
/// is measured.
async fn probe(
    endpoint: &Endpoint,
    config: &Config,
    clocks: Duration,
) -> Result<ServerInfo, ProbeError> {
    let mut server = ServerInfo::default();
    let mut connection = usable_connection(endpoint, config).await?;
    let began = Instant::now();
    let first = clock(&mut connection, began).await;

    let info: Result<String, _> = query(&mut connection, &["INFO"]).await;
    // Each further command would wait behind this one.
    if info.as_ref().is_err_and(RedisError::is_timeout) {
        return Err(ProbeError::Stalled(format!(
            "replies to PING, but not to INFO within {REPLY_TIMEOUT:?}"
        )));
    }
    server.info = info.as_deref().map(fields).unwrap_or_default();

    let settings = SETTINGS.map(|name| ["CONFIG", "GET", name]);
    for found in
        pipeline::<HashMap<String, String>>(&connection, settings.iter().map(|words| &words[..]))
            .await
    {
        for (name, value) in found.unwrap_or_default() {
            let is_keyword = ServerMessage::is_setting_keyword(&value);
            let value = if is_keyword { value } else { endpoint.sanitize(&value) };
            server.settings.insert(sanitize(&name), value);
        }
    }

    // The reply contains the password in plain text, so only record whether there is one.
    let password =
        query::<HashMap<String, String>>(&mut connection, &["CONFIG", "GET", "requirepass"]).await;
    server.reveals_password =
        password.is_ok_and(|found| found.values().any(|value| !value.is_empty()));

    let marker = format!("{}redquorum:node", config.prefix);
    let stored = query(&mut connection, &["GET", &marker]).await;
    let is_redirected = stored.as_ref().is_err_and(|error| error.code() == Some("MOVED"));
    server.marker = stored.ok().flatten();
    let cluster =
        fields(&query::<String>(&mut connection, &["CLUSTER", "INFO"]).await.unwrap_or_default());
    server.has_other_shards =
        cluster.get("cluster_size").and_then(|size| size.parse().ok()) > Some(1_u32);
    server.is_shard = is_redirected || server.has_other_shards;

    server.round_trip = round_trip(&mut connection, &marker).await;
    server.refused = refused(&connection, endpoint, &config.settings(), &config.prefix).await;
    // On a blocked or closed connection, every further command would look unsupported.
    if let Err(error) = ping(&mut connection).await {
        server.stalls_on_writes = error.is_timeout() && server.round_trip.is_some();
        connection = usable_connection(endpoint, config).await?;
    }

    let [ledger, lock] =
        ["ledger", "none"].map(|name| format!("{}redquorum:{name}", config.prefix));
    let size = query::<Value>(&mut connection, &["ZCARD", &ledger]).await;
    server.has_foreign_ledger = size.is_err_and(|error| error.code() == Some("WRONGTYPE"));
    let script = query::<Value>(&mut connection, &["EVAL", "return 1", "2", &ledger, &lock]).await;
    server.prefix_spans_slots = script.is_err_and(|error| error.code() == Some("CROSSSLOT"));

    let time = query::<Value>(&mut connection, &["TIME"]).await;
    server.refuses_time = time.is_err_and(|error| matches!(error.code(), Some("ERR" | "NOPERM")));
    let wait = query::<Value>(&mut connection, &["WAIT", "0", "1"]).await;
    server.wait_error = wait.err().map(|error| endpoint.redacted(&error));
    server.hides_replica_connections =
        query::<Value>(&mut connection, &["CLIENT", "LIST", "TYPE", "replica"]).await.is_err();

    let settings =
        endpoint.info.redis_settings().clone().set_protocol(redis::ProtocolVersion::RESP3);
    let resp3 =
        connect(endpoint, &endpoint.info.clone().set_redis_settings(settings), config).await;
    // This probe may itself have taken the last connection that the server allows.
    let is_rejected =
        resp3.as_ref().is_err_and(|error| rejects_connections(NodeFault::of_error(error)));
    server.speaks_resp3 = resp3.is_ok() || is_rejected;
    server.tracking_error = match resp3 {
        Ok(mut resp3) => tracking(&mut resp3).await.err().map(|error| endpoint.redacted(&error)),
        Err(_) if is_rejected => None,
        Err(_) => Some("it speaks RESP2 only".into()),
    };

    server.administrator = administrator(&mut connection, endpoint, config).await;

    let mut patient = connection.clone();
    patient.set_response_timeout(CLIENT_LIST_TIMEOUT);
    let list = query::<String>(&mut patient, &["CLIENT", "LIST"]).await;
    server.has_too_many_clients =
        list.as_ref().is_ok_and(|list| list.starts_with("id=") && !list.contains('\n'));
    // Discard the client list if it omits connections or their names, as it does behind some
    // proxies.
    server.clients = list
        .ok()
        .filter(|list| list.contains(&format!("name={CLIENT_NAME}")))
        .map(|list| clients(&list));

    (server.counters, server.has_all_counters) = counters(&mut connection, &config.prefix).await;
    server.foreign_keys = foreign_patterns(&mut connection, &config.prefix).await;
    let within = config.connect_timeout.unwrap_or(CONNECT_TIMEOUT);
    server.is_one_of_several = config
        .settings()
        .leads_to_several_servers(&endpoint.node, &endpoint.info, &connection, within)
        .await;

    // The clock's rate comes from two readings, and is more exact the further apart they are.
    tokio::time::sleep(clocks.saturating_sub(began.elapsed())).await;
    let second = clock(&mut connection, began).await;
    server.clock = first.zip(second).map(|(first, second)| compare(first, second));
    Ok(server)
}

/// Fails unless the connection is usable. A server that is loading, or forbids `PING`, can still be
/// examined.
async fn ping(connection: &mut MultiplexedConnection) -> Result<(), RedisError> {
    let Err(error) = query::<String>(connection, &["PING"]).await else { return Ok(()) };
    let fault = NodeFault::of_error(&error);
    // Without an error code, the reply was missing or not that of a Redis server.
    let is_unusable =
        fault == NodeFault::LoginRefused || rejects_connections(fault) || error.code().is_none();
    if is_unusable { Err(error) } else { Ok(()) }
}

async fn usable_connection(
    endpoint: &Endpoint,
    config: &Config,
) -> Result<MultiplexedConnection, ProbeError> {
    let failed = |error| ProbeError::of(&error, endpoint);
    let mut connection = connect(endpoint, &endpoint.info, config).await.map_err(failed)?;
    ping(&mut connection).await.map_err(failed)?;
    Ok(connection)
}

/// Enables client tracking, which clients use to detect a flush immediately.
async fn tracking(connection: &mut MultiplexedConnection) -> Result<(), RedisError> {
    query::<Value>(connection, &["CLIENT", "TRACKING", "ON", "OPTIN", "NOLOOP"]).await?;
    query::<Value>(connection, &["CLIENT", "CACHING", "YES"]).await.map(drop)
}

async fn connect(
    endpoint: &Endpoint,
    info: &ConnectionInfo,
    config: &Config,
) -> Result<MultiplexedConnection, RedisError> {
    let options = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(Some(REPLY_TIMEOUT));
    let builder = config.settings();
    let within = config.connect_timeout.unwrap_or(CONNECT_TIMEOUT);
    let late = |_| RedisError::from(std::io::Error::from(std::io::ErrorKind::TimedOut));
    timeout(within, builder.diagnostic_connection(&endpoint.node, info.clone(), options))
        .await
        .map_err(late)?
}

/// Determines whether the address's user may change settings. If not, or if that cannot be
/// tested, falls back to `default`.
async fn administrator(
    connection: &mut MultiplexedConnection,
    endpoint: &Endpoint,
    config: &Config,
) -> Administrator {
    let dry_run = ["ACL", "DRYRUN", endpoint.user(), "CONFIG", "SET", "timeout", "0"];
    let is_client = match query::<String>(connection, &dry_run).await {
        Ok(reply) => reply == "OK",
        // Redis 6.2 has no `ACL DRYRUN`. A user who may run `ACL LIST` is usually an administrator.
        Err(error) if lacks_subcommand(&error) || is_unknown(&endpoint.redacted(&error)) => {
            query::<Vec<String>>(connection, &["ACL", "LIST"]).await.is_ok()
        }
        Err(_) => false,
    };
    if is_client {
        return Administrator::Client;
    }

    // Connect without credentials to learn whether the default user has a password.
    let settings = redis::RedisConnectionInfo::default();
    let open = match connect(endpoint, &endpoint.info.clone().set_redis_settings(settings), config)
        .await
    {
        Ok(mut open) => query::<String>(&mut open, &["PING"]).await.is_ok(),
        Err(_) => false,
    };
    Administrator::Default { has_password: !open }
}

/// Extracts the distinct redquorum clients from a `CLIENT LIST` reply, ignoring read-only
/// observers.
fn clients(list: &str) -> Vec<(String, String)> {
    let clients = list.lines().filter_map(|line| {
        let field = |name: &str| line.split(' ').find_map(|field| field.strip_prefix(name));
        let name = field("name=")?;
        let host = field("addr=")?.rsplit_once(':')?.0;
        let is_client = has_fingerprints(name) && !name.starts_with(OBSERVER_NAME);
        is_client.then(|| (sanitize(name), sanitize(host)))
    });
    let mut clients: Vec<_> = clients.collect();
    clients.sort();
    clients.dedup();
    clients
}

/// Whether a connection's name ends like a redquorum client's. An application's may have a host
/// name after the `@`.
fn has_fingerprints(name: &str) -> bool {
    let Some((_, fingerprints)) = name.rsplit_once('@') else { return false };
    fingerprints
        .split(['+', '/'])
        .all(|part| part.len() == 8 && part.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Scans for fencing counters and reads them. The flag says whether the scan was complete.
async fn counters(
    connection: &mut MultiplexedConnection,
    prefix: &str,
) -> (HashMap<Vec<u8>, Option<u64>>, bool) {
    let mut cursor = 0_u64;
    let mut found = HashMap::new();

    for _ in 0..MAX_SCAN_CALLS {
        let Some((next, names)) = scan(connection, cursor, prefix, COUNTER_SUFFIX).await else {
            break;
        };

        // Pipeline the reads, since the server may be far away.
        let requests = names.into_iter().map(|name| {
            let mut connection = connection.clone();
            async move { counter(&mut connection, &name).await.ok().map(|number| (name, number)) }
        });
        found.extend(futures::future::join_all(requests).await.into_iter().flatten());

        cursor = next;
        if cursor == 0 || found.len() >= MAX_COUNTERS {
            return (found, cursor == 0);
        }
    }
    (found, false)
}

/// Reads a fencing counter, stored either as a sorted set or, by the first release, as a string.
/// Returns `None` if the key holds other data.
async fn counter(
    connection: &mut impl ConnectionLike,
    name: &[u8],
) -> Result<Option<u64>, RedisError> {
    if let Some(number) = score(connection, name).await? {
        return Ok(Some(number));
    }

    let text: Vec<u8> =
        match redis::cmd("GETRANGE").arg(name).arg(0).arg(63).query_async(connection).await {
            Err(error) if error.code() == Some("WRONGTYPE") => Vec::new(),
            text => text?,
        };

    let text = String::from_utf8_lossy(&text);
    let is_owner =
        |owner: &str| !owner.is_empty() && owner.bytes().all(|byte| byte.is_ascii_hexdigit());
    match text
        .split_once(' ')
        .filter(|(_, owner)| is_owner(owner))
        .and_then(|(number, _)| number.parse().ok())
    {
        Some(number) => Ok(Some(number)),
        // A client may have converted the counter to a sorted set between the two reads, or it may
        // have expired. Read it again.
        None => score(connection, name).await,
    }
}

/// Reads a counter in the current format, a sorted set. Returns 0 if it is absent, and `None` if
/// the key has another type.
async fn score(
    connection: &mut impl ConnectionLike,
    name: &[u8],
) -> Result<Option<u64>, RedisError> {
    match redis::cmd("ZSCORE").arg(name).arg("n").query_async::<Option<f64>>(connection).await {
        Err(error) if error.code() == Some("WRONGTYPE") => Ok(None),
        score => Ok(Some(score?.unwrap_or_default() as u64)),
    }
}

/// Sends all commands without waiting for replies in between, which saves round trips to a distant
/// server.
async fn pipeline<'a, T: redis::FromRedisValue>(
    connection: &MultiplexedConnection,
    commands: impl Iterator<Item = &'a [&'a str]>,
) -> Vec<Result<T, RedisError>> {
    let requests = commands.map(|words| {
        let mut connection = connection.clone();
        async move { query(&mut connection, words).await }
    });
    futures::future::join_all(requests).await
}

async fn query<T: redis::FromRedisValue>(
    connection: &mut MultiplexedConnection,
    command: &[&str],
) -> Result<T, RedisError> {
    let (name, args) = command.split_first().unwrap_or((&"PING", &[]));
    redis::cmd(name).arg(args).query_async(connection).await
}

/// Parses the `name:value` lines of an `INFO` reply.
fn fields(text: &str) -> HashMap<String, String> {
    let pairs = text.lines().filter_map(|line| line.trim().split_once(':'));
    // Some hosted services give every server the run ID 0.
    let pairs =
        pairs.filter(|(name, value)| *name != "run_id" || value.bytes().any(|byte| byte != b'0'));
    pairs.map(|(name, value)| (sanitize(name), sanitize(value))).collect()
}

/// Measures the median round trip with `GET` on the marker key, which every client is permitted to
/// read.
async fn round_trip(connection: &mut MultiplexedConnection, marker: &str) -> Option<Duration> {
    let mut took = Vec::with_capacity(PINGS);
    for _ in 0..PINGS {
        let sent = Instant::now();
        query::<Value>(connection, &["GET", marker]).await.ok()?;
        took.push(sent.elapsed());
    }
    took.sort();
    took.get(PINGS / 2).copied()
}

/// One `TIME` sample, in microseconds: the server's time, the local monotonic and wall-clock times
/// at the midpoint of the request, and half of the round trip as the error bound.
#[derive(Clone, Copy, Debug)]
struct Reading {
    node: f64,
    monotonic: f64,
    wall: f64,
    uncertainty: f64,
}

async fn clock(connection: &mut MultiplexedConnection, began: Instant) -> Option<Reading> {
    let mut best: Option<Reading> = None;
    for _ in 0..CLOCK_READINGS {
        let before = began.elapsed();
        let (seconds, micros): (u64, u64) = query(connection, &["TIME"]).await.ok()?;
        let after = began.elapsed();
        let wall = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).ok()?;
        let uncertainty = (after - before).as_secs_f64() * 1e6 / 2.0;
        let reading = Reading {
            node: seconds as f64 * 1e6 + micros as f64,
            monotonic: before.as_secs_f64() * 1e6 + uncertainty,
            wall: wall.as_secs_f64() * 1e6 - uncertainty,
            uncertainty,
        };
        if best.is_none_or(|best| uncertainty < best.uncertainty) {
            best = Some(reading);
        }
    }
    best
}

fn compare(first: Reading, second: Reading) -> Clock {
    let elapsed = (second.monotonic - first.monotonic).max(1.0);
    Clock {
        offset: second.node - second.wall,
        drift: (second.node - first.node - elapsed) / elapsed,
        uncertainty: second.uncertainty,
        rate_uncertainty: (first.uncertainty + second.uncertainty) / elapsed,
    }
}

/// Returns the commands that a client needs but this server rejects, each with the error.
async fn refused(
    connection: &MultiplexedConnection,
    endpoint: &Endpoint,
    builder: &RedlockBuilder,
    prefix: &str,
) -> Vec<(&'static str, ServerMessage)> {
    let probes = builder.permission_probes(CLIENT_NAME).into_iter().map(|(name, command)| {
        let mut connection = connection.clone();
        async move {
            Some((
                name,
                endpoint.redacted(&command.query_async::<Value>(&mut connection).await.err()?),
            ))
        }
    });
    let mut refused: Vec<_> =
        futures::future::join_all(probes).await.into_iter().flatten().collect();

    // A real `SUBSCRIBE` would change the connection's mode. If `ACL DRYRUN` is denied, this
    // permission stays untested.
    let dry_run =
        ["ACL", "DRYRUN", endpoint.user(), "SUBSCRIBE", &format!("{prefix}redquorum:wake:doctor")];
    if let Ok(reply) = query::<String>(&mut connection.clone(), &dry_run).await {
        // Its verdict is the text of an error, without a code.
        let why = ServerMessage::new(NodeFault::of_reply("", &reply), endpoint.sanitize(&reply));
        refused.push(("SUBSCRIBE", why));
    }

    refused.retain(|(_, why)| is_denial(why) || is_unknown(why) || stops_writes(why));
    refused
}

/// Whether the command exists, but not its subcommand. [`is_unknown`] does not cover that.
fn lacks_subcommand(error: &RedisError) -> bool {
    error.detail().is_some_and(|detail| detail.to_lowercase().starts_with("unknown subcommand"))
}

/// Like [`probe`], with an overall timeout for a server that is slow but never exceeds the reply
/// timeout.
pub async fn probe_with_timeout(
    endpoint: &Endpoint,
    config: &Config,
    clocks: Duration,
) -> ServerInfo {
    let error = match timeout(clocks + 30 * REPLY_TIMEOUT, probe(endpoint, config, clocks)).await {
        Ok(Ok(server)) => return server,
        Ok(Err(error)) => error,
        Err(_) => ProbeError::Unreachable("it replies too slowly to be examined".to_owned()),
    };
    ServerInfo { error: Some(error), ..ServerInfo::default() }
}

#[cfg(test)]
mod tests {
    use redis::{Cmd, Pipeline, RedisFuture};

    use super::*;

    /// A mock connection that returns these replies in order.
    struct Replies(std::vec::IntoIter<&'static str>);

    impl ConnectionLike for Replies {
        fn req_packed_command<'a>(&'a mut self, _: &'a Cmd) -> RedisFuture<'a, Value> {
            let reply = format!("{}\r\n", self.0.next().expect("no further command"));
            Box::pin(async move { redis::parse_redis_value(reply.as_bytes()) })
        }

        fn req_packed_commands<'a>(
            &'a mut self,
            _: &'a Pipeline,
            _: usize,
            _: usize,
        ) -> RedisFuture<'a, Vec<Value>> {
            unreachable!("counters are read by single commands")
        }

        fn get_db(&self) -> i64 {
            0
        }
    }

    /// A counter that is converted or expires between two reads is not mistaken for foreign data.
    #[tokio::test]
    async fn a_counter_changed_between_reads_is_not_reported_as_foreign_data() {
        const OTHER: &str = "-WRONGTYPE another kind of value";
        for (replies, number) in [
            (vec![OTHER, "$4\r\n7 AB"], Some(7)),
            (vec![OTHER, OTHER, "$1\r\n8"], Some(8)),
            (vec![OTHER, "$0\r\n", "$-1"], Some(0)),
            (vec![OTHER, OTHER, OTHER], None),
            (vec![OTHER, "$4\r\ntext", OTHER], None),
        ] {
            assert_eq!(
                counter(&mut Replies(replies.into_iter()), b"k").await.expect("replies"),
                number
            );
        }
    }
}
