//! The commands of a confirmation (rule G1), and the format of the term record:
//! `replication ID:links:microseconds:full synchronisations:newest link`.

use std::sync::Arc;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisError, RedisResult, Value};

use super::replicas;
use crate::node::redis::address::Address;
use crate::node::redis::names;
use crate::node::redis::probe::info::Info;
use crate::node::redis::probe::reading::micros;
use crate::node::redis::query::{Response, command, is_forbidden, query_some};
use crate::node::redis::server_error;
use crate::node::redis::settings::Settings;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Explanation, NodeFault, ServerMessage};
use crate::protocol::nodes::group::{
    ACK_TIMEOUT, Confirmation, Confirmer, Counters, Outcome, Reading, Request, Term, Unconfirmed,
    Verified, acks_of_servers,
};
use crate::protocol::nodes::restart::{Id, Role};

/// The field of the probe counter hash that a confirmation increments. `WAIT` proves nothing
/// without a preceding write.
const WRITTEN_FIELD: &str = "confirm";

/// Runs a write on a server that has reached `maxmemory`. Such a server lets a script allocate once
/// it has run another write command, hence the `DEL`. Without this write, held locks would be lost.
/// KEYS: the key, and a key that never exists. ARGV: the command, and its other arguments.
const WRITE_WHEN_FULL: &str =
    "redis.call('DEL', KEYS[2]) return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))";

/// The advice for a server that lacks what `confirm` needs. A missing permission has a safe cure.
const WITHOUT_CONFIRM: &str = "If this server cannot provide that, use independent servers. Or \
                               write confirm=0, and accept that a failover can give a lock two \
                               holders";

/// Why a confirmation failed.
#[derive(Clone, Debug)]
pub(crate) struct NotConfirmed {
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
    /// The server has reached `maxmemory`.
    Full,
    /// The server or the user lacks a command.
    Unsupported,
}

/// The result of a confirmation on a working connection.
pub(crate) type ConfirmResult = Result<Confirmation, NotConfirmed>;

/// Runs the confirmations of one connection.
#[derive(Clone, Debug)]
pub(crate) struct Confirming {
    /// The request connection. `WAIT` blocks it, but a second connection might reach another
    /// server.
    connection: MultiplexedConnection,
    confirmer: Confirmer,
    /// The server's replication ID at the last reading.
    history: Arc<str>,
    /// Whether the server has refused a write for lack of memory during this confirmation.
    is_full: bool,
    /// The clock's correction before the first confirmation.
    pub(super) initial_correction: Duration,
}

impl Confirming {
    /// `acks` is the number of replicas that must acknowledge.
    pub(crate) fn new(connection: &MultiplexedConnection, settings: &Settings, acks: u8) -> Self {
        Self {
            connection: connection.clone(),
            confirmer: Confirmer::new(acks, settings.node_table.quorum(), settings.delay),
            history: Arc::default(),
            is_full: false,
            initial_correction: settings.clock.correction(),
        }
    }

    /// Runs round trips until the confirmation succeeds or fails.
    pub(crate) async fn run(
        &mut self,
        settings: &Settings,
        address: &Address,
    ) -> RedisResult<ConfirmResult> {
        loop {
            if let Some(verdict) = self.step(settings, address).await? {
                return Ok(verdict);
            }
        }
    }

    /// Runs one round trip, whose commands are queued on the first poll. Returns `None` if another
    /// round trip is needed.
    pub(crate) async fn step(
        &mut self,
        settings: &Settings,
        address: &Address,
    ) -> RedisResult<Option<ConfirmResult>> {
        let sent = settings.clock.now();
        let reading = match query_some(&self.connection, self.commands(settings)).await {
            Ok(responses) => read(responses, sent, settings, address),
            Err(error) if error.code().is_some() => Err(NotConfirmed::of("PING", &error, address)),
            Err(error) => return Err(error),
        };

        let verdict = match reading {
            Ok((reading, history)) => {
                self.history = history;
                match self.confirmer.handle_reading(&reading) {
                    Outcome::Confirmed(confirmation) => Ok(confirmation),
                    Outcome::Failed(why) => {
                        Err(NotConfirmed::new(Kind::Temporary, explain(why, settings)))
                    }
                    Outcome::Again => return Ok(None),
                    Outcome::AskReplicas => {
                        let uptimes =
                            replicas::uptimes(&self.connection, settings, address, &self.history);
                        self.confirmer.handle_uptimes(uptimes.await);
                        return Ok(None);
                    }
                }
            }
            Err(refusal) if refusal.kind == Kind::Full && !self.is_full => {
                self.is_full = true;
                return Ok(None);
            }
            // A full server can only be confirmed by script. Report it as full, not as
            // misconfigured.
            Err(refusal) if refusal.kind == Kind::Unsupported && self.is_full => {
                Err(NotConfirmed::new(
                    Kind::Full,
                    "the server is full (maxmemory), and this user may run no script",
                ))
            }
            Err(refusal) => Err(refusal),
        };

        self.confirmer.reset();
        self.is_full = false;
        Ok(Some(verdict))
    }

    fn commands(&self, settings: &Settings) -> [Option<Cmd>; 8] {
        let Request { record, lists_links, acks } = self.confirmer.request();
        let key = names::term(&settings.prefix);
        // Keep `WAIT` shorter than the connect timeout, but not zero, which would block forever.
        let timeout = ACK_TIMEOUT.min(settings.stall_timeout() / 2).as_millis().max(1) as u64;
        let write = |name: &str, key: &[u8], arguments: &[&str]| match self.is_full {
            false => command!(name, key, arguments),
            true => command!(
                "EVAL",
                WRITE_WHEN_FULL,
                2,
                key,
                names::none(&settings.prefix),
                name,
                arguments
            ),
        };

        [
            record.map(|term| write("SET", &key, &[&format_term(&self.history, term)])),
            lists_links.then(replicas::list),
            Some(write("HINCRBY", &names::probe_counters(&settings.prefix), &[WRITTEN_FIELD, "1"])),
            Some(command!("WAIT", acks, timeout)),
            Some(command!("INFO", "replication")),
            Some(command!("INFO", "stats")),
            Some(command!("GET", &key)),
            Some(command!("TIME")),
        ]
    }
}

/// Parses the replies of one round trip, and records the replicas in the node table. Returns the
/// reading and the replication ID.
fn read(
    [stored, links, written, acks, replication, stats, record, time]: [Option<Response>; 8],
    sent: Instant,
    settings: &Settings,
    address: &Address,
) -> Result<(Reading, Arc<str>), NotConfirmed> {
    let received = settings.clock.now();
    let value = |name: &str, response: Option<Response>| {
        response.unwrap_or(Ok(Value::Nil)).map_err(|error| NotConfirmed::of(name, &error, address))
    };

    value("SET", stored)?;
    value("HINCRBY", written)?;
    let acks = value("WAIT", acks)?;
    let info = Info::of([&value("INFO", replication)?, &value("INFO", stats)?], address);
    if info.role == Some(Role::Replica) {
        return Err(NotConfirmed::new(Kind::NotPrimary, "the server is a replica"));
    }

    let record = match record {
        Some(Err(error)) if error.code() == Some("WRONGTYPE") => None,
        record => parse_term(&value("GET", record)?),
    };
    let time = micros(&value("TIME", time)?);
    let (
        Value::Int(acks @ 0..),
        Some(Role::Primary),
        Some(history),
        Some((syncs, full_syncs)),
        Some(time),
    ) = (acks, info.role, info.replication.clone(), info.syncs().zip(info.full_syncs), time)
    else {
        return Err(NotConfirmed::new(
            Kind::Unsupported,
            Explanation::sentences(
                "confirm needs WAIT, TIME, and role, master_replid, sync_full and sync_partial_ok \
                 in INFO, but this server does not report them all",
                WITHOUT_CONFIRM,
            ),
        ));
    };

    settings
        .node_table
        .update_group(settings.node, |group| group.replicas.clone_from(&info.replicas));

    let counters = Counters {
        history: Id::of(history.as_bytes()),
        syncs,
        full_syncs,
        syncing: info.replicas.iter().filter(|replica| replica.is_syncing).count() as u64,
    };
    let (tools, servers): (Vec<_>, Vec<_>) = info.replicas.iter().partition(|it| it.is_tool());
    let servers_in_sync = servers.iter().filter(|server| server.is_in_sync()).count();
    let reading = Reading {
        sent,
        received,
        links: links.and_then(replicas::links),
        acks: acks_of_servers(acks.unsigned_abs(), servers_in_sync as u64, tools.len() as u64),
        replicas: info.replicas.iter().filter(|replica| replica.is_in_sync()).count() as u64,
        counters,
        record,
        time,
    };
    Ok((reading, history))
}

/// Also names a follower whose acknowledgements are ignored, if those were missing. A replica that
/// has only a TLS port can announce no port, like a migration tool.
fn explain(why: Unconfirmed, settings: &Settings) -> Explanation {
    let explanation = why.explain();
    let replicas = settings.node_table.group(settings.node).replicas;
    let ignored = replicas.iter().find(|replica| replica.is_tool() && replica.is_in_sync());
    let (Unconfirmed::TooFewAcks { .. }, Some(ignored)) = (why, ignored) else {
        return explanation;
    };

    let context =
        format!("{} is ignored, because it announces no port. Without it, ", ignored.address);
    let cure = "If the ignored one is a replica, set replica-announce-port on it";
    explanation.after(context).with_cure(cure)
}

fn format_term(history: &str, Term { links, since, verified, .. }: Term) -> String {
    let verified =
        verified.map(|it| format!(":{}:{}", it.full_syncs, it.newest_link)).unwrap_or_default();
    format!("{history}:{links}:{since}{verified}")
}

fn parse_term(record: &Value) -> Option<Term> {
    let Value::BulkString(record) = record else { return None };
    // Later releases may append fields.
    let mut fields = std::str::from_utf8(record).ok()?.split(':');
    let history = Id::of(fields.next()?.as_bytes());
    let mut number = || fields.next()?.parse::<u64>().ok();
    let links = number()?;
    let since = number()?;
    let verified = number()
        .zip(number())
        .map(|(full_syncs, newest_link)| Verified { full_syncs, newest_link });
    Some(Term { history, links, since, verified })
}

impl NotConfirmed {
    fn new(kind: Kind, reason: impl Into<Explanation>) -> Self {
        Self { kind, reason: ServerMessage::new(NodeFault::Other, reason) }
    }

    fn of(command: &str, error: &RedisError, address: &Address) -> Self {
        let text = server_error::describe(error, address);
        if text.fault() == NodeFault::UnknownCommand {
            let observed = format!("confirm needs the {command} command: {text}");
            return Self::new(Kind::Unsupported, Explanation::sentences(observed, WITHOUT_CONFIRM));
        }
        if is_forbidden(error) {
            let rule = command.to_ascii_lowercase();
            return Self::new(
                Kind::Unsupported,
                format!("confirm needs the {command} command (ACL +{rule}): {text}"),
            );
        }
        let kind = match error.code() {
            Some("READONLY" | "MOVED" | "UNBLOCKED") => Kind::NotPrimary,
            Some("OOM") => Kind::Full,
            _ => Kind::Temporary,
        };
        Self { kind, reason: text.reworded(format!("{command} failed: {text}")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The record is stored data, so its format must stay readable.
    #[test]
    fn term_records_are_parsed() {
        let parse = |text: &str| parse_term(&Value::BulkString(text.into()));
        let term = Term {
            history: Id::of(b"8371b4fb"),
            links: 2,
            since: 1_700_000_000_000_000,
            verified: None,
        };
        assert_eq!(parse("8371b4fb:2:1700000000000000"), Some(term));
        assert_eq!(parse("8371b4fb:2:1700000000000000:later"), Some(term));
        let term = Term { verified: Some(Verified { full_syncs: 3, newest_link: 17 }), ..term };
        assert_eq!(format_term("8371b4fb", term), "8371b4fb:2:1700000000000000:3:17");
        assert_eq!(parse("8371b4fb:2:1700000000000000:3:17:later"), Some(term));
        assert_eq!(["", "8371b4fb:2", "8371b4fb:-1:5", "a:b:c"].map(parse), [None; 4]);
    }
}
