//! Why a connection attempt failed, and whether to back off.

use redis::{ErrorKind, RedisError};

use crate::node::redis::address::Address;
use crate::node::redis::query::is_unknown_command;
use crate::node::redis::server_error;
use crate::protocol::message::ServerMessage;
use crate::protocol::reconnect::Failure;

/// Part of the reason whenever a server rejects the credentials, or demands some.
pub(crate) const REJECTED: &str = " (authentication failed: check the user and the password)";

/// A failed attempt.
pub(crate) struct Failed {
    /// Sanitized for display.
    pub(crate) reason: ServerMessage,
    pub(crate) failure: Failure,
    /// No process accepts connections at the address.
    pub(crate) nobody_listens: bool,
    /// The address cannot work as written, so a starting client need not wait for it.
    pub(crate) is_misconfigured: bool,
}

/// Why a handshake ended without a usable connection.
pub(crate) enum Aborted {
    Error(RedisError),
    /// The server works, but cannot serve as this node.
    Unusable(Failed),
}

impl From<RedisError> for Aborted {
    fn from(error: RedisError) -> Self {
        Self::Error(error)
    }
}

impl Failed {
    pub(crate) fn refused(reason: ServerMessage) -> Self {
        Self { reason, failure: Failure::Refused, nobody_listens: false, is_misconfigured: false }
    }

    pub(crate) fn away(reason: String) -> Self {
        Self { failure: Failure::Away, ..Self::refused(reason.into()) }
    }

    pub(crate) fn misconfigured(reason: String) -> Self {
        Self { is_misconfigured: true, ..Self::refused(reason.into()) }
    }

    pub(crate) fn is_rejected(&self) -> bool {
        self.reason.contains(REJECTED)
    }

    /// The error, with a hint if its usual cause is known.
    pub(crate) fn of(
        error: &RedisError,
        address: &Address,
        has_connected: bool,
        is_unresolved: bool,
    ) -> Self {
        let (text, nobody_listens) = (server_error::describe(error, address), error.is_connection_refusal());
        // A TLS server replies to a plain greeting with an alert, or hangs up. So does one that goes away.
        let confused = error.kind() == ErrorKind::Parse || (error.is_connection_dropped() && !has_connected);
        let is_rejected = error.kind() == ErrorKind::AuthenticationFailed
            || matches!(error.code(), Some("WRONGPASS" | "NOAUTH"));
        let hint = match () {
            () if is_rejected => REJECTED,
            () if !confused || nobody_listens => "",
            () if address.is_plain_tcp() => {
                " (does the port speak TLS? then the address begins with rediss://)"
            }
            () if address.is_tls() => " (does the server demand a client certificate?)",
            () => "",
        };
        let failure =
            if is_unresolved || is_rejected || is_refusal(error) { Failure::Refused } else { Failure::Away };
        Self { reason: format!("{text}{hint}").into(), failure, nobody_listens, is_misconfigured: false }
    }
}

/// Whether the server did work to turn the client away. One that is starting will take it soon.
fn is_refusal(error: &RedisError) -> bool {
    match error.code() {
        Some(code) => !["BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN"].contains(&code),
        None => error.is_connection_dropped() && !error.is_connection_refusal(),
    }
}

/// Newer servers do not say which commands they know before the client is authenticated. HELLO itself carries the password.
/// So if its answer is "not authenticated", the server did not understand it.
pub(super) fn hello_understood(error: &RedisError, gave_password: bool) -> Understood {
    let no = error.kind() == ErrorKind::RESP3NotSupported
        || error.code() == Some("NOPROTO")
        || (gave_password && error.code() == Some("NOAUTH"))
        || is_unknown_command(error);
    // Proxies refuse it with messages of their own, and the general code. So do full servers, for every command.
    let perhaps = error.code() == Some("ERR") && !error.to_string().contains("max number of clients");
    match () {
        () if no => Understood::No,
        () if perhaps => Understood::Perhaps,
        () => Understood::Yes,
    }
}

/// Whether a server that answered HELLO with an error knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Understood {
    Yes,
    No,
    Perhaps,
}

#[cfg(test)]
mod tests {
    use redis::Value;

    use super::*;

    /// A server that turned the client away is left in peace for longer than one that starts, or that no process listens
    /// for.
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

    /// The older protocol is tried if a server does not know HELLO, or may not know it. An answer that any command would
    /// get says nothing of HELLO.
    #[test]
    fn only_errors_that_may_concern_hello_fall_back_to_resp2() {
        for (answer, gave_password, understood) in [
            ("-NOPROTO unsupported protocol version", false, Understood::No),
            ("-ERR unknown command 'HELLO'", false, Understood::No),
            ("-NOAUTH Authentication required.", true, Understood::No),
            ("-NOAUTH Authentication required.", false, Understood::Yes),
            ("-ERR not here", false, Understood::Perhaps),
            ("-ERR max number of clients reached", false, Understood::Yes),
            ("-LOADING the dataset", false, Understood::Yes),
        ] {
            let answered = redis::parse_redis_value(format!("{answer}\r\n").as_bytes());
            let error = answered.and_then(Value::extract_error).unwrap_err();
            assert_eq!(hello_understood(&error, gave_password), understood, "{answer}");
        }
    }
}
