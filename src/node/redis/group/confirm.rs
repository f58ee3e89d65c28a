//! The commands of a confirmation (rule G1), and the format of the term record: `replication ID:links:microseconds`.

use std::sync::Arc;

use redis::aio::MultiplexedConnection;
use redis::{RedisError, RedisResult, Value};

use crate::node::redis::address::Address;
use crate::node::redis::names;
use crate::node::redis::probe::info::Info;
use crate::node::redis::probe::reading::micros;
use crate::node::redis::query::{Response, command, is_forbidden, query_some};
use crate::node::redis::server_error;
use crate::node::redis::settings::Settings;
use crate::protocol::group::{ACK_TIMEOUT, Confirmation, Confirmer, MAX_STEPS, Outcome, Reading, Term};
use crate::protocol::message::ServerMessage;
use crate::protocol::restart::{Id, Role};
use crate::protocol::time::Instant;

/// The field among the probe counters that a confirmation increments. `WAIT` proves nothing without a preceding write.
const WRITTEN_FIELD: &str = "confirm";

/// Why a confirmation failed.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) kind: Kind,
    /// Sanitized for display.
    pub(crate) reason: ServerMessage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The next confirmation may succeed.
    Temporary,
    /// The server is a replica, or no longer owns the slot.
    NotPrimary,
    /// The server or the user lacks a command.
    Unsupported,
}

/// The result of a confirmation on a working connection.
pub(crate) type Verdict = Result<Confirmation, Refusal>;

/// Confirms the server with `acks` replicas. The first commands are queued when this is first polled. `WAIT` blocks the
/// connection, but a second connection might reach another server.
pub(crate) async fn confirm(
    connection: &MultiplexedConnection,
    settings: &Settings,
    address: &Address,
    acks: u8,
) -> RedisResult<Verdict> {
    let mut confirmer = Confirmer::new(acks, settings.node_table.quorum(), settings.delay);
    let (key, mut history) = (names::term(&settings.prefix), Arc::<str>::default());
    // A connection attempt must outlast it, and zero would block for ever.
    let timeout = ACK_TIMEOUT.min(settings.stall_timeout() / 2).as_millis().max(1) as u64;
    for _ in 0..MAX_STEPS {
        let request = confirmer.request();
        let commands = [
            request
                .record
                .map(|term| command!("SET", &key, format!("{history}:{}:{}", term.links, term.since))),
            Some(command!("HINCRBY", names::probe_counters(&settings.prefix), WRITTEN_FIELD, 1)),
            Some(command!("WAIT", request.acks, timeout)),
            Some(command!("INFO", "replication")),
            Some(command!("INFO", "stats")),
            Some(command!("GET", &key)),
            Some(command!("TIME")),
        ];
        let sent = settings.clock.now();
        let responses = query_some(connection, commands).await?;
        let reading;
        (reading, history) = match read(responses, sent, settings, address) {
            Ok(read) => read,
            Err(refusal) => return Ok(Err(refusal)),
        };
        match confirmer.handle_reading(&reading) {
            Outcome::Confirmed(confirmation) => return Ok(Ok(confirmation)),
            Outcome::Failed(why) => return Ok(Err(Refusal::new(Kind::Temporary, why.to_string()))),
            Outcome::Again => {}
        }
    }
    Ok(Err(Refusal::new(Kind::Temporary, "the term record keeps changing")))
}

/// Interprets the responses to one round trip, and publishes the replicas. Also returns the replication ID.
fn read(
    [stored, written, acks, replication, stats, record, time]: [Option<Response>; 7],
    sent: Instant,
    settings: &Settings,
    address: &Address,
) -> Result<(Reading, Arc<str>), Refusal> {
    let received = settings.clock.now();
    let value = |name: &str, response: Option<Response>| {
        response.unwrap_or(Ok(Value::Nil)).map_err(|error| Refusal::of(name, &error, address))
    };
    value("SET", stored)?;
    value("HINCRBY", written)?;
    let acks = value("WAIT", acks)?;
    let mut info = Info::default();
    info.read(&value("INFO", replication)?);
    info.read(&value("INFO", stats)?);
    info.redact(address);
    if info.role == Some(Role::Replica) {
        return Err(Refusal::new(Kind::NotPrimary, "the server is a replica"));
    }
    let record = match record {
        Some(Err(error)) if error.code() == Some("WRONGTYPE") => None,
        record => parse_term(&value("GET", record)?),
    };
    let time = micros(&value("TIME", time)?);
    let (Value::Int(acks @ 0..), Some(Role::Primary), Some(history), Some(syncs), Some(time)) =
        (acks, info.role, info.replication.clone(), info.syncs(), time)
    else {
        return Err(Refusal::new(
            Kind::Unsupported,
            "confirm needs WAIT, TIME, and role, master_replid, sync_full and sync_partial_ok in INFO, but this server does \
             not report them all",
        ));
    };
    settings.node_table.update_group(settings.node, |group| group.replicas.clone_from(&info.replicas));
    let reading = Reading {
        sent,
        received,
        acks: acks.unsigned_abs(),
        replicas: info.replicas.iter().filter(|replica| replica.is_in_sync()).count() as u64,
        history: Id::of(history.as_bytes()),
        syncs,
        syncing: info.replicas.iter().filter(|replica| replica.is_syncing).count() as u64,
        record,
        time,
    };
    Ok((reading, history))
}

fn parse_term(record: &Value) -> Option<Term> {
    let Value::BulkString(record) = record else { return None };
    // Later releases may append fields.
    let mut fields = std::str::from_utf8(record).ok()?.split(':');
    let history = Id::of(fields.next()?.as_bytes());
    Some(Term { history, links: fields.next()?.parse().ok()?, since: fields.next()?.parse().ok()? })
}

impl Refusal {
    fn new(kind: Kind, reason: impl Into<ServerMessage>) -> Self {
        Self { kind, reason: reason.into() }
    }

    fn of(command: &str, error: &RedisError, address: &Address) -> Self {
        let text = server_error::describe(error, address);
        if is_forbidden(error) {
            let rule = command.to_ascii_lowercase();
            return Self::new(
                Kind::Unsupported,
                format!("confirm needs the {command} command (ACL +{rule}): {text}"),
            );
        }
        let has_moved = matches!(error.code(), Some("READONLY" | "MOVED" | "UNBLOCKED"));
        Self::new(
            if has_moved { Kind::NotPrimary } else { Kind::Temporary },
            format!("{command} failed: {text}"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The record is stored data, so its format must stay readable.
    #[test]
    fn term_records_are_parsed() {
        let parse = |text: &str| parse_term(&Value::BulkString(text.into()));
        let term = Some(Term { history: Id::of(b"8371b4fb"), links: 2, since: 1_700_000_000_000_000 });
        assert_eq!(parse("8371b4fb:2:1700000000000000"), term);
        assert_eq!(parse("8371b4fb:2:1700000000000000:later"), term);
        assert_eq!(["", "8371b4fb:2", "8371b4fb:-1:5", "a:b:c"].map(parse), [None; 4]);
    }
}
