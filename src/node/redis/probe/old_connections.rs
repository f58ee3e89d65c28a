//! Connections that ended with commands unanswered, as long as the server may still execute these.
//!
//! After a freeze, a server also reads the connections that their client gave up long ago. At the end of such a connection it
//! forgets the connection's number, and executes nothing more of it. So the client asks for that number. A restarted server has
//! forgotten all numbers.

use std::sync::Arc;

use redis::{Cmd, RedisResult, Value, cmd};

/// So many are asked about. With more, only a restart of the server shows that all are forgotten.
const MAX_CONNECTIONS: usize = 16;

/// The connections before the present one.
#[derive(Debug, Default)]
pub(crate) struct OldConnections {
    left: Vec<Left>,
}

/// One of them: the run of the server, and the number that it gave to the connection, as far as it told.
#[derive(Debug)]
struct Left {
    run: Option<Arc<str>>,
    number: Option<u64>,
}

impl OldConnections {
    /// A connection ended, and left commands without an answer.
    pub(crate) fn left(&mut self, run: Option<Arc<str>>, number: Option<u64>) {
        if self.left.len() < MAX_CONNECTIONS {
            return self.left.push(Left { run, number });
        }
        // It stands for all that find no room.
        if let Some(last) = self.left.last_mut() {
            *last = Left { run, number: None };
        }
    }

    /// The server is connected again. Returns whether it has forgotten all that was left, since it is another run.
    pub(crate) fn meets(&mut self, run: Option<&Arc<str>>) -> bool {
        let before = self.left.len();
        self.left.retain(|left| left.run.as_ref().zip(run).is_none_or(|(left, run)| left == run));
        before > 0 && self.left.is_empty()
    }

    /// The next connection to ask about.
    pub(crate) fn next(&self) -> Option<u64> {
        self.left.iter().find_map(|left| left.number)
    }

    /// The server has forgotten this connection. Returns whether it has forgotten all now.
    pub(crate) fn forgotten(&mut self, number: u64) -> bool {
        let before = self.left.len();
        self.left.retain(|left| left.number != Some(number));
        before > 0 && self.left.is_empty()
    }
}

/// Asks whether the server knows a connection of this number. It probes for the number first, and then finds that `ASK` is neither
/// `ON` nor `OFF`. So the command always fails, changes nothing, and needs no further right.
pub(crate) fn is_known(number: u64) -> Cmd {
    let mut ask = cmd("CLIENT");
    ask.arg("TRACKING").arg("ASK").arg("REDIRECT").arg(number);
    ask
}

/// Whether the server has forgotten the connection; `None` if it does not tell.
pub(crate) fn is_forgotten(answer: &RedisResult<Value>) -> Option<bool> {
    let error = answer.as_ref().err().filter(|error| error.code() == Some("ERR"))?;
    match error.detail().unwrap_or_default().to_ascii_lowercase().as_str() {
        said if said.contains("does not exist") => Some(true),
        said if said.contains("syntax error") => Some(false),
        _ => None,
    }
}

/// The number that the server gives to a connection, from its answer to HELLO.
pub(crate) fn number(hello: &Value) -> Option<u64> {
    let is_id = |name: &Value| match name {
        Value::BulkString(name) => name == b"id",
        Value::SimpleString(name) => name == "id",
        _ => false,
    };
    let value = match hello {
        Value::Map(fields) => fields.iter().find(|(name, _)| is_id(name)).map(|(_, value)| value),
        Value::Array(fields) => fields.chunks_exact(2).find(|field| is_id(&field[0])).map(|field| &field[1]),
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

    /// Only when no connection is left that may still be read is everything before forgotten.
    #[test]
    fn old_connections_are_settled_only_when_all_are_closed() {
        let mut earlier = OldConnections::default();
        assert!(!earlier.meets(run("a").as_ref()) && !earlier.forgotten(3), "there was nothing to forget");

        earlier.left(run("a"), Some(3));
        earlier.left(run("a"), Some(4));
        assert!(!earlier.meets(run("a").as_ref()) && !earlier.meets(None));
        assert_eq!(earlier.next(), Some(3));
        assert!(!earlier.forgotten(3) && earlier.forgotten(4));
        assert_eq!(earlier.next(), None);

        earlier.left(run("a"), None);
        assert_eq!(earlier.next(), None, "nothing to ask about");
        assert!(earlier.meets(run("b").as_ref()), "a restart forgets all");
    }

    /// A connection is forgotten only if the server says so. Whatever else it says, the client asks again or waits for a
    /// restart.
    #[test]
    fn only_the_server_can_confirm_that_a_connection_is_closed() {
        for (answer, told) in [
            ("-ERR The client ID you want redirect to does not exist\r\n", Some(true)),
            ("-ERR syntax error\r\n", Some(false)),
            ("-ERR unknown subcommand\r\n", None),
            ("-NOPERM does not exist\r\n", None),
            ("+OK\r\n", None),
        ] {
            let answer = redis::parse_redis_value(answer.as_bytes()).and_then(Value::extract_error);
            assert_eq!(is_forgotten(&answer), told, "{answer:?}");
        }
    }

    /// Of too many, the last stands for all others until the server is restarted.
    #[test]
    fn too_many_old_connections_are_settled_only_by_a_restart() {
        let mut earlier = OldConnections::default();
        for number in 0..MAX_CONNECTIONS as u64 + 5 {
            earlier.left(run("a"), Some(number));
        }
        let mut asked = 0;
        while let Some(number) = earlier.next() {
            assert!(!earlier.forgotten(number));
            asked += 1;
        }
        assert_eq!(asked, MAX_CONNECTIONS - 1);
        assert!(earlier.meets(run("b").as_ref()));
    }
}
