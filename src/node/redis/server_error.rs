//! Classifies a server's error replies. [`super::command`] decides what they mean for an operation.

use std::sync::Arc;

use redis::{RedisError, RedisResult, Value};

use super::address::Address;
use super::fault::UNKNOWN_COMMAND;
use super::redact::without_arguments;
use super::sanitize::shown;
use crate::protocol::lock::message::{NodeFault, ServerMessage};

/// Classifies a connection or server error, and formats it for display, sanitized and without the
/// password.
pub(super) fn describe(error: &RedisError, address: &Address) -> ServerMessage {
    let text = ServerError::of(error)
        .map_or_else(|| error.to_string(), |error| error.text(address.topology().is_cluster()));
    // Redact first, because truncation could cut a long password so that it no longer matches.
    ServerMessage::new(NodeFault::of_error(error), shown(&address.redact(&text)))
}

/// Splits a result into a value, an error reply (inner error), or a connection failure (outer
/// error).
pub(super) fn read(reply: RedisResult<Value>) -> Result<Result<Value, ServerError>, RedisError> {
    // Most replies are scalars, which have no nested error to search for.
    if matches!(reply, Ok(Value::Nil | Value::Int(_) | Value::Okay)) {
        return reply.map(Ok);
    }
    let error = match reply.and_then(Value::extract_error) {
        Ok(value) => return Ok(Ok(value)),
        Err(error) => error,
    };
    ServerError::of(&error).map(Err).ok_or(error)
}

/// An error reply from a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ServerError {
    pub(super) code: String,
    pub(super) detail: String,
    /// The message to display, if it differs from the raw text.
    pub(super) shown: Option<Arc<str>>,
}

impl ServerError {
    /// Returns `None` if `error` is not an error reply, such as an I/O error.
    pub(super) fn of(error: &RedisError) -> Option<Self> {
        let code = error.code()?.to_owned();
        let detail = error.detail().unwrap_or_default();
        // An "unknown command" error quotes the start of the arguments, which may include part of
        // the password.
        let detail = match detail.split_once(", with args") {
            Some((command, _)) if command.contains("AUTH") || command.contains("HELLO") => command,
            _ => detail,
        };
        Some(Self { code, detail: detail.to_owned(), shown: None })
    }

    /// Masks the node's password in the display message. `code` and `detail` are unchanged, so that
    /// classification does not depend on the password.
    pub(super) fn without_password(self, address: &Address) -> Self {
        let is_cluster = address.topology().is_cluster();
        let shown = (is_cluster || address.has_login())
            .then(|| shown(&address.redact(&self.text(is_cluster))));
        Self { shown, ..self }
    }

    /// The sanitized message for display.
    pub(super) fn message(&self) -> ServerMessage {
        let text = self.shown.clone().unwrap_or_else(|| shown(&self.text(false)));
        ServerMessage::new(self.fault(), text)
    }

    /// The error's text, with advice for cluster redirects. `is_cluster` says whether the node has
    /// a cluster address.
    fn text(&self, is_cluster: bool) -> String {
        let separator = if self.detail.is_empty() { "" } else { " " };
        let cause = match self.code.as_str() {
            "MOVED" if !is_cluster => {
                " (Redis Cluster redirect: a sharded cluster needs a redis+cluster:// address, and \
                 a prefix with a hash tag)"
            }
            "ASK" => " (the slot is migrating; `redis-cli --cluster fix` ends a stuck migration)",
            _ => "",
        };
        [self.code.as_str(), separator, self.detail.as_str(), cause].concat()
    }

    /// Whether the server, an ACL or a proxy rejected `command` before any script code ran.
    pub(super) fn refuses(&self, command: &str) -> bool {
        self.forbids(command) || (self.code == "ERR" && !self.is_from_script())
    }

    /// Whether `command` itself is unknown or forbidden, as opposed to just its key.
    pub(super) fn lacks(&self, command: &str) -> bool {
        self.forbids(command) || self.is_unknown_command()
    }

    /// Whether the server lacks the command that was sent, so that nothing was executed.
    pub(super) fn is_unknown_command(&self) -> bool {
        // The quoted arguments may contain anything, including what marks a script's error.
        let own_words = without_arguments(&self.detail);
        self.code == "ERR" && own_words.contains(UNKNOWN_COMMAND) && !names_a_script(own_words)
    }

    pub(super) fn fault(&self) -> NodeFault {
        NodeFault::of_reply(&self.code, &self.detail)
    }

    /// Whether an ACL forbids `command` for every key.
    pub(super) fn forbids(&self, command: &str) -> bool {
        self.code == "NOPERM" && self.detail.contains(&format!("'{}'", command.to_lowercase()))
    }

    /// Whether the error was raised inside a script, which may already have written something.
    pub(super) fn is_from_script(&self) -> bool {
        names_a_script(&self.detail)
    }

    /// Whether a native command found a key of the wrong type. `DELEX` words this error
    /// differently.
    pub(super) fn is_of_wrong_type(&self) -> bool {
        self.code == "WRONGTYPE"
            || (self.code == "ERR" && self.detail.contains("should be of string type"))
    }

    /// Whether the error may concern only some of the command's keys, so that retrying them
    /// separately can succeed.
    pub(super) fn is_about_keys(&self) -> bool {
        ["CROSSSLOT", "NOPERM"].contains(&self.code.as_str())
    }
}

fn names_a_script(detail: &str) -> bool {
    let marks = [
        "script: ",
        "@user_script",
        "user_script:",
        "running script",
        "executing the script",
        "in script",
    ];
    marks.iter().any(|mark| detail.contains(mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A script that fails partway may have written, so its error must not count as a refusal.
    #[test]
    fn an_error_inside_a_script_is_not_a_refusal() {
        let refuses = |code: &str, detail: &str| {
            ServerError { code: code.into(), detail: detail.into(), shown: None }.refuses("EVALSHA")
        };
        assert!(refuses("NOPERM", "User app has no permissions to run the 'evalsha' command"));
        assert!(refuses("ERR", "unknown command 'EVALSHA'"));
        assert!(!refuses("ERR", "Error running script (call to f_1234): @user_script:3: no"));
        assert!(!refuses("NOPERM", "No permissions to access a key"));
        assert!(!refuses("NOSCRIPT", "No matching script."));
    }
}
