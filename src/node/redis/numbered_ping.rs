//! The numbered `PING` that ends each write, and proves that its replies belong to its commands
//! (rule 11).
//!
//! Replies are matched to commands by their order alone. If one is omitted or repeated, another
//! reply takes the place of the `PING`'s. The `PING` costs no round trip, and the reply in its
//! place decides about the others:
//!
//! | In the place of the `PING` | The write's replies |
//! | --- | --- |
//! | The number, or an error that quotes it, as from the Codis proxy | They count |
//! | `PONG`, or an error that names `PING`, as for a user without `+ping` | They count, unless the same reply stands among them |
//! | A `NOPERM` that names neither a command nor a key | They count, since a hosted service may refuse every `PING` in this way |
//! | Any other error, such as `BUSY`, `LOADING` or `MISCONF` | Their outcomes are unknown, unless all are errors too. The connection stays |
//! | Anything else | Their outcomes are unknown, and the client reconnects |
//!
//! So a user without `+ping` is protected by the refusal: no other command gets that error, and it
//! marks the end of a write as the number does. It cannot tell one write from the next, so it
//! misses the loss of a whole write's replies. The server also logs each refusal.
//!
//! The client checks the type of each reply as well, because a damaged reply can leave their number
//! right. Neither check notices an omitted and a repeated reply within one write.
//!
//! If the last reply in flight is omitted, only the next write or the timeout reveals that. On an
//! idle connection, each probe shows whether it is dead. If there is none, a lone `PING` does.

use core::fmt::NumBuffer;

use redis::{Cmd, ErrorKind, RedisError, Value};

use crate::protocol::lock::message::{Denial, NodeFault};

const MAX_DIGITS: usize = u64::MAX.ilog10() as usize + 1;

/// The `PING` of one write. Its number is random, or counts up from a random one, so that it equals
/// neither another write's nor a stored value.
#[derive(Clone, Copy, Debug)]
pub(super) struct NumberedPing(u64);

/// Why the replies to a write must not be used.
#[derive(Debug)]
pub(super) enum Unproven {
    /// They have shifted, and so have all later ones.
    OutOfSync,
    /// An error stands in the place of the `PING`'s reply. A server that has just become busy, or
    /// whose disk is full, refuses `PING`. The error may also be another command's, so the next
    /// write decides about the connection.
    Refused(RedisError),
}

impl NumberedPing {
    pub(super) fn new() -> Self {
        Self(rand::random())
    }

    pub(super) fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    pub(super) fn command(self) -> Cmd {
        let mut command = Cmd::with_capacity(2, "PING".len() + MAX_DIGITS);
        command.arg("PING").arg(self.0);
        command
    }

    /// Takes the replies to a write that ended with this `PING`, and returns those to its other
    /// commands.
    pub(super) fn verify(self, mut replies: Vec<Value>) -> Result<Vec<Value>, Unproven> {
        let last = replies.pop().ok_or(Unproven::OutOfSync)?;
        if self.is_echo(&last) {
            return Ok(replies);
        }
        if replies.iter().any(|reply| self.is_echo(reply)) {
            return Err(Unproven::OutOfSync);
        }
        if is_unnumbered_reply(&last) {
            // A second one is the reply to another write's `PING`.
            return if replies.contains(&last) { Err(Unproven::OutOfSync) } else { Ok(replies) };
        }
        let Value::ServerError(error) = last else { return Err(Unproven::OutOfSync) };
        let error = RedisError::from(error);
        // A service that withholds `PING` without naming it does so in every write, and locking has
        // to work there.
        let is_withheld = NodeFault::of_error(&error) == NodeFault::Denied(Denial::Other);
        // Errors grant nothing, in whatever order.
        let has_only_errors = replies.iter().all(|reply| matches!(reply, Value::ServerError(_)));
        if is_withheld || has_only_errors {
            return Ok(replies);
        }
        Err(Unproven::Refused(replies.into_iter().find_map(demotion).unwrap_or(error)))
    }

    fn is_echo(self, reply: &Value) -> bool {
        let mut digits = NumBuffer::new();
        let number = self.0.format_into(&mut digits);
        match reply {
            Value::BulkString(bytes) => bytes == number.as_bytes(),
            // The Codis proxy takes the number for a server's address, and quotes it.
            Value::ServerError(error) => {
                error.details().unwrap_or_default().split('\'').any(|quoted| quoted == number)
            }
            _ => false,
        }
    }
}

/// The error with which a server shows that it is not the primary. That holds whichever command it
/// answers, and says more than the `MASTERDOWN` or `LOADING` with which a new replica refuses
/// `PING`.
fn demotion(reply: Value) -> Option<RedisError> {
    reply.extract_error().err().filter(|error| matches!(error.code(), Some("READONLY" | "MOVED")))
}

/// Whether only a `PING` gets this reply: from a server that ignores its argument, or that refuses
/// the command by name.
fn is_unnumbered_reply(reply: &Value) -> bool {
    match reply {
        Value::SimpleString(word) => word == "PONG",
        Value::ServerError(error) => {
            let detail = error.details().unwrap_or_default().to_ascii_lowercase();
            // Later quotations are arguments, such as a lock's name.
            detail.split(['\'', '`', '"']).nth(1) == Some("ping")
        }
        _ => false,
    }
}

impl From<Unproven> for RedisError {
    fn from(unproven: Unproven) -> Self {
        match unproven {
            Unproven::OutOfSync => {
                (ErrorKind::UnexpectedReturnType, "replies are out of sync with requests").into()
            }
            Unproven::Refused(error) => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ECHO: &str = "$1\r\n7";
    const FORBIDDEN: &str = "-NOPERM User app has no permissions to run the 'ping' command";

    fn verdict(replies: &[&str]) -> &'static str {
        let parse =
            |text: &&str| redis::parse_redis_value(format!("{text}\r\n").as_bytes()).unwrap();
        match NumberedPing(7).verify(replies.iter().map(parse).collect()) {
            Ok(others) => {
                assert_eq!(others.len(), replies.len() - 1);
                "proven"
            }
            Err(Unproven::OutOfSync) => "out of sync",
            Err(Unproven::Refused(_)) => "refused",
        }
    }

    #[test]
    fn only_a_reply_that_belongs_to_ping_proves_a_grant() {
        for (last, expected) in [
            (ECHO, "proven"),
            ("+PONG", "proven"),
            (FORBIDDEN, "proven"),
            ("-ERR unknown command `PING`, with args beginning with: `7`", "proven"),
            ("-ERR wrong number of arguments for 'ping' command", "proven"),
            ("-NOPERM not on this plan", "proven"),
            ("-ERR backend server '7' not found", "proven"),
            ("-ERR backend server '8' not found", "refused"),
            ("$1\r\n8", "out of sync"),
            ("+OK", "out of sync"),
            (":7", "out of sync"),
            ("$-1", "out of sync"),
            ("-NOSCRIPT No matching script.", "refused"),
            ("-NOPERM User app has no permissions to run the 'set' command", "refused"),
            ("-NOPERM No permissions to access a key", "refused"),
            ("-ERR unknown command 'DELEX', with args beginning with: 'ping'", "refused"),
            ("-BUSY Redis is busy running a script.", "refused"),
        ] {
            assert_eq!(verdict(&["+OK", last]), expected, "{last}");
        }
    }

    #[test]
    fn a_reply_to_ping_among_the_others_shows_a_shift() {
        for replies in [[ECHO, "-BUSY a script"], [ECHO, "+PONG"], ["+PONG"; 2], [FORBIDDEN; 2]] {
            assert_eq!(verdict(&replies), "out of sync", "{replies:?}");
        }
    }

    /// Otherwise each attempt on a busy or loading server would need a cleanup.
    #[test]
    fn a_server_that_refuses_everything_is_believed() {
        assert_eq!(verdict(&["-LOADING the dataset"; 3]), "proven");
    }
}
