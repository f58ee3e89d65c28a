//! Why a connection attempt failed, and whether to back off.

use redis::{ErrorKind, RedisError};

use crate::node::faults::cure_for;
use crate::node::redis::address::Address;
use crate::node::redis::names;
use crate::node::redis::query::is_unknown_command;
use crate::node::redis::server_error;
use crate::protocol::lock::message::{Key, NodeFault, ServerMessage};
use crate::protocol::nodes::attempt::Setback;
pub(crate) use crate::protocol::nodes::reconnect::Failed;
use crate::protocol::nodes::reconnect::Failure;

/// Why a handshake ended without a usable connection.
pub(crate) enum Aborted {
    Error(RedisError),
    /// The server responds, but cannot be used as this node, for example because it is a Sentinel.
    Unusable(Failed),
}

impl From<RedisError> for Aborted {
    fn from(error: RedisError) -> Self {
        Self::Error(error)
    }
}

impl Failed {
    /// Classifies a connection error, and adds a hint if it has a common cause.
    pub(crate) fn of(error: &RedisError, address: &Address, has_connected: bool) -> Self {
        let message = server_error::describe(error, address);
        // A server that has worked before has not changed its protocol, and probably restarts.
        let hangs_up = is_dropped(error) && !has_connected;
        let fault = match message.fault() {
            NodeFault::Other if error.kind() == ErrorKind::Parse => {
                let reason = ServerMessage::new(
                    NodeFault::NotRedis,
                    "the reply is not in the Redis protocol",
                );
                return Self::refused(reason);
            }
            NodeFault::LoginRefused if address.has_login() && !address.has_password() => {
                let text = format!(
                    "{}: the user in the address is unknown, is disabled or needs a password (in \
                     an address, that follows a colon)",
                    error.code().unwrap_or("WRONGPASS")
                );
                return Self::refused(message.reworded(text));
            }
            // The server's own text is about the syntax of `HELLO`.
            NodeFault::LoginRefused if !address.has_password() => {
                let text = format!(
                    "{}: it needs a login, but got no password (in an address, that follows a colon)",
                    error.code().unwrap_or("NOAUTH")
                );
                return Self::refused(message.reworded(text));
            }
            NodeFault::Other if hangs_up && address.is_plain_tcp() => NodeFault::HangsUp,
            NodeFault::Other if hangs_up && address.is_tls() => NodeFault::TlsHangsUp,
            fault => fault,
        };

        // The error of the socket or the TLS library does not show what to change.
        let hint = match fault {
            NodeFault::LoginRefused => Some("authentication failed".to_owned()),
            NodeFault::NotTls => Some("the reply is not in TLS".to_owned()),
            NodeFault::HangsUp
            | NodeFault::TlsHangsUp
            | NodeFault::UnknownTlsName
            | NodeFault::NeedsTls
            | NodeFault::CertificateName => cure_for(fault),
            _ => None,
        };
        let hint = hint.map(|hint| format!(" ({hint})")).unwrap_or_default();

        let backs_off = fault.is_lasting() || is_refusal(error);
        let failure = if backs_off { Failure::Refused } else { Failure::Away };
        Self { reason: ServerMessage::new(fault, format!("{message}{hint}")), failure }
    }

    /// The server has closed a working connection during the handshake. That connection subscribes
    /// to wake-ups, so the server limits the size of its replies.
    pub(crate) fn dropped_subscriber(prefix: &[u8]) -> Self {
        let [fields, marker] = [names::probe_counters(prefix), names::marker(prefix)].map(Key::new);
        Self::refused(
            format!(
                "the server closed the connection during the handshake (if that repeats, look for \
                 a value in {fields} or {marker} that exceeds its client-output-buffer-limit for \
                 pubsub, 32 MB by default)"
            )
            .into(),
        )
    }
}

/// Whether the server actively rejected the client, which calls for a longer backoff. Temporary
/// states such as `LOADING` do not count.
fn is_refusal(error: &RedisError) -> bool {
    match error.code() {
        Some(code) => !["BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN"].contains(&code),
        None => is_dropped(error),
    }
}

/// Whether the server accepted the connection and then closed it.
pub(super) fn is_dropped(error: &RedisError) -> bool {
    error.is_connection_dropped() && !error.is_connection_refusal()
}

/// What the error of a dial or a handshake shows. `is_accepted` says whether the socket was
/// connected.
pub(super) fn setback(error: &RedisError, address: &Address, is_accepted: bool) -> Setback {
    match hello_support(error, address.has_login()) {
        _ if lacks_select(error) => Setback::Other,
        HelloSupport::No => Setback::NoHello,
        HelloSupport::Unknown => Setback::MaybeNoHello,
        HelloSupport::Yes if is_dropped(error) => Setback::Dropped,
        HelloSupport::Yes if is_accepted => Setback::Other,
        HelloSupport::Yes => Setback::Unreachable,
    }
}

pub(super) fn lacks_select(error: &RedisError) -> bool {
    is_unknown_command(error) && error.to_string().contains("SELECT")
}

/// Infers from the error of a `HELLO` whether the server supports that command. Some servers reply
/// `NOAUTH` even to an unknown command. `HELLO` carries the password, so `NOAUTH` despite a
/// password means that the server did not recognise it.
fn hello_support(error: &RedisError, gave_password: bool) -> HelloSupport {
    let no = error.kind() == ErrorKind::RESP3NotSupported
        || error.code() == Some("NOPROTO")
        || (gave_password && error.code() == Some("NOAUTH"))
        || is_unknown_command(error);
    // Proxies reject `HELLO` with a generic `ERR`. A server at its client limit also replies `ERR`,
    // to any command, so exclude that case.
    let perhaps =
        error.code() == Some("ERR") && NodeFault::of_error(error) != NodeFault::TooManyClients;
    match () {
        () if no => HelloSupport::No,
        () if perhaps => HelloSupport::Unknown,
        () => HelloSupport::Yes,
    }
}

/// Whether a server that rejected `HELLO` supports the command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HelloSupport {
    Yes,
    No,
    Unknown,
}

#[cfg(test)]
mod tests {
    use redis::Value;

    use super::*;

    #[test]
    fn backoff_is_longer_after_a_server_rejects_the_client() {
        let answered = |text: &str| {
            let answer = redis::parse_redis_value(format!("-{text}\r\n").as_bytes());
            answer.and_then(Value::extract_error).unwrap_err()
        };
        let ended = |kind: std::io::ErrorKind| RedisError::from(std::io::Error::from(kind));
        for (error, refused) in [
            (answered("ERR max number of clients reached"), true),
            (answered("LOADING the dataset"), false),
            (answered("BUSY a script"), false),
            (ended(std::io::ErrorKind::BrokenPipe), true),
            (ended(std::io::ErrorKind::ConnectionRefused), false),
            (ended(std::io::ErrorKind::TimedOut), false),
        ] {
            assert_eq!(is_refusal(&error), refused, "{error}");
        }
    }

    /// RESP2 is tried if the server may not support `HELLO`, but not after an error that any
    /// command would get.
    #[test]
    fn only_errors_that_may_come_from_hello_cause_a_resp2_fallback() {
        for (answer, gave_password, understood) in [
            ("-NOPROTO unsupported protocol version", false, HelloSupport::No),
            ("-ERR unknown command 'HELLO'", false, HelloSupport::No),
            ("-NOAUTH Authentication required.", true, HelloSupport::No),
            ("-NOAUTH Authentication required.", false, HelloSupport::Yes),
            ("-ERR not here", false, HelloSupport::Unknown),
            ("-ERR max number of clients reached", false, HelloSupport::Yes),
            ("-LOADING the dataset", false, HelloSupport::Yes),
        ] {
            let answered = redis::parse_redis_value(format!("{answer}\r\n").as_bytes());
            let error = answered.and_then(Value::extract_error).unwrap_err();
            assert_eq!(hello_support(&error, gave_password), understood, "{answer}");
        }
    }
}
