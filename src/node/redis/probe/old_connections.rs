//! Tracks connections that ended with unanswered commands, which the server may still execute.
//!
//! A server that resumes after a freeze also reads the connections that the client has abandoned.
//! When it reaches the end of one, it frees that connection's ID and executes nothing more from it.
//! So the client asks whether the ID still exists. A restart closes all connections at once.

use std::sync::Arc;

use redis::{Cmd, RedisResult, Value, cmd};

/// The maximum number of connections to track. After an overflow, only a server restart proves that
/// all are closed.
const MAX_CONNECTIONS: usize = 16;

/// Abandoned connections that may still be open on the server.
#[derive(Debug, Default)]
pub(crate) struct OldConnections {
    abandoned: Vec<Abandoned>,
}

/// An abandoned connection: the server's run ID and the connection ID that it assigned, if known.
#[derive(Debug)]
struct Abandoned {
    run: Option<Arc<str>>,
    number: Option<u64>,
}

impl OldConnections {
    /// Records a connection that ended with unanswered commands.
    pub(crate) fn add(&mut self, run: Option<Arc<str>>, number: Option<u64>) {
        if self.abandoned.len() < MAX_CONNECTIONS {
            return self.abandoned.push(Abandoned { run, number });
        }
        // The list is full. Make its last entry stand for all untracked connections, by removing
        // its ID so that only a server restart can clear it.
        if let Some(last) = self.abandoned.last_mut() {
            *last = Abandoned { run, number: None };
        }
    }

    /// Forgets the connections to earlier server processes, which a restart has closed. Returns
    /// `true` if no earlier connection can still execute a command.
    ///
    /// That is news even if none was abandoned: a cleanup may wait for a write whose reply came,
    /// but which its owner never saw.
    pub(crate) fn handle_connected(&mut self, run: Option<&Arc<str>>) -> bool {
        self.abandoned.retain(|abandoned| {
            abandoned.run.as_ref().zip(run).is_none_or(|(abandoned, run)| abandoned == run)
        });
        self.abandoned.is_empty()
    }

    /// The ID of the next connection to check.
    pub(crate) fn next(&self) -> Option<u64> {
        self.abandoned.iter().find_map(|abandoned| abandoned.number)
    }

    /// Removes a connection that the server has closed. Returns `true` if it was the last one.
    pub(crate) fn handle_closed(&mut self, number: u64) -> bool {
        let before = self.abandoned.len();
        self.abandoned.retain(|abandoned| abandoned.number != Some(number));
        before > 0 && self.abandoned.is_empty()
    }
}

/// The command that tests whether a connection ID exists. The server validates the `REDIRECT` ID
/// first, and then rejects `ASK`, which is neither `ON` nor `OFF`. So the command always fails,
/// changes nothing, and needs only the permission for `CLIENT TRACKING`.
pub(crate) fn is_known(number: u64) -> Cmd {
    let mut ask = cmd("CLIENT");
    ask.arg("TRACKING").arg("ASK").arg("REDIRECT").arg(number);
    ask
}

/// Whether the reply to [`is_known`] shows that the connection is closed; `None` if it is
/// inconclusive.
pub(crate) fn is_closed(reply: &RedisResult<Value>) -> Option<bool> {
    let error = reply.as_ref().err().filter(|error| error.code() == Some("ERR"))?;
    match error.detail().unwrap_or_default().to_ascii_lowercase().as_str() {
        detail if detail.contains("does not exist") => Some(true),
        detail if detail.contains("syntax error") => Some(false),
        _ => None,
    }
}

/// The connection ID in a `HELLO` reply.
pub(crate) fn number(hello: &Value) -> Option<u64> {
    let is_id = |name: &Value| match name {
        Value::BulkString(name) => name == b"id",
        Value::SimpleString(name) => name == "id",
        _ => false,
    };
    let value = match hello {
        Value::Map(fields) => fields.iter().find(|(name, _)| is_id(name)).map(|(_, value)| value),
        Value::Array(fields) => {
            fields.as_chunks().0.iter().find(|[name, _]| is_id(name)).map(|[_, value]| value)
        }
        _ => None,
    };
    match value {
        Some(Value::Int(number)) => u64::try_from(*number).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(name: &str) -> Option<Arc<str>> {
        Some(name.into())
    }

    #[test]
    fn old_connections_are_forgotten_once_all_are_closed_or_the_server_restarts() {
        let mut earlier = OldConnections::default();
        assert!(
            earlier.handle_connected(run("a").as_ref()),
            "a connection that ended idle is closed"
        );
        assert!(!earlier.handle_closed(3), "there was nothing to forget");

        earlier.add(run("a"), Some(3));
        earlier.add(run("a"), Some(4));
        assert!(!earlier.handle_connected(run("a").as_ref()) && !earlier.handle_connected(None));
        assert_eq!(earlier.next(), Some(3));
        assert!(!earlier.handle_closed(3) && earlier.handle_closed(4));
        assert_eq!(earlier.next(), None);

        earlier.add(run("a"), None);
        assert_eq!(earlier.next(), None, "nothing to ask about");
        assert!(earlier.handle_connected(run("b").as_ref()), "a restart forgets all");
    }

    /// Only the "does not exist" error proves that a connection is closed.
    #[test]
    fn only_the_server_can_confirm_that_a_connection_is_closed() {
        for (reply, expected) in [
            ("-ERR The client ID you want redirect to does not exist\r\n", Some(true)),
            ("-ERR syntax error\r\n", Some(false)),
            ("-ERR unknown subcommand\r\n", None),
            ("-NOPERM does not exist\r\n", None),
            ("+OK\r\n", None),
        ] {
            let reply = redis::parse_redis_value(reply.as_bytes()).and_then(Value::extract_error);
            assert_eq!(is_closed(&reply), expected, "{reply:?}");
        }
    }

    #[test]
    fn after_too_many_old_connections_only_a_restart_proves_them_closed() {
        let mut earlier = OldConnections::default();
        for number in 0..MAX_CONNECTIONS as u64 + 5 {
            earlier.add(run("a"), Some(number));
        }
        let mut asked = 0;
        while let Some(number) = earlier.next() {
            assert!(!earlier.handle_closed(number));
            asked += 1;
        }
        assert_eq!(asked, MAX_CONNECTIONS - 1);
        assert!(earlier.handle_connected(run("b").as_ref()));
    }

    #[test]
    fn the_connection_id_is_read_from_resp2_and_resp3() {
        for (hello, expected) in [
            ("*4\r\n$5\r\nproto\r\n:2\r\n$2\r\nid\r\n:7\r\n", Some(7)),
            ("%2\r\n+proto\r\n:3\r\n+id\r\n:7\r\n", Some(7)),
            ("%1\r\n+proto\r\n:3\r\n", None),
        ] {
            assert_eq!(
                number(&redis::parse_redis_value(hello.as_bytes()).unwrap()),
                expected,
                "{hello:?}"
            );
        }
    }
}
