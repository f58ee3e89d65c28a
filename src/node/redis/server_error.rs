//! An error that a server answered with, and what it is about. What follows from it for an operation is in [`super::command`].

use redis::{RedisError, RedisResult, Value};

use super::address::Address;
use super::sanitize::shown;
use crate::protocol::message::ServerMessage;

/// What an error of a connection or of a server says, fit to be shown.
pub(super) fn describe(error: &RedisError, address: &Address) -> ServerMessage {
    // Redacted first: shortening may cut through a long token.
    shown(
        &address.redact(
            &ServerError::of(error)
                .map_or_else(|| error.to_string(), |error| error.text(address.topology().is_cluster())),
        ),
    )
}

/// An answer of the server, an error of the server, or the end of the connection.
pub(super) fn read(answer: RedisResult<Value>) -> Result<Result<Value, ServerError>, RedisError> {
    // Most replies are scalars, which have no nested error to search for.
    if matches!(answer, Ok(Value::Nil | Value::Int(_) | Value::Okay)) {
        return answer.map(Ok);
    }
    let error = match answer.and_then(Value::extract_error) {
        Ok(value) => return Ok(Ok(value)),
        Err(error) => error,
    };
    ServerError::of(&error).map(Err).ok_or(error)
}

/// An error that a server answered with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ServerError {
    pub(super) code: String,
    pub(super) detail: String,
    /// What may be shown of it, if that is not all.
    pub(super) shown: Option<ServerMessage>,
}

impl ServerError {
    /// The error of a server, if it is one.
    pub(super) fn of(error: &RedisError) -> Option<Self> {
        let code = error.code()?.to_owned();
        let detail = error.detail().unwrap_or_default();
        // A server quotes the start of an unknown command's arguments, which may be a part of the password.
        let detail = match detail.split_once(", with args") {
            Some((command, _)) if command.contains("AUTH") || command.contains("HELLO") => command,
            _ => detail,
        };
        Some(Self { code, detail: detail.to_owned(), shown: None })
    }

    /// The same error, whose message does not show this node's password. Code and detail stay: what they mean must not depend
    /// on the password.
    pub(super) fn without_password(self, address: &Address) -> Self {
        let is_cluster = address.topology().is_cluster();
        let shown =
            (is_cluster || address.has_password()).then(|| shown(&address.redact(&self.text(is_cluster))));
        Self { shown, ..self }
    }

    /// The error in one line of bounded length, whatever the server sent.
    pub(super) fn message(&self) -> ServerMessage {
        self.shown.clone().unwrap_or_else(|| shown(&self.text(false)))
    }

    /// `is_cluster` says whether the node has a cluster address.
    fn text(&self, is_cluster: bool) -> String {
        let separator = if self.detail.is_empty() { "" } else { " " };
        let cause = match self.code.as_str() {
            "MOVED" if !is_cluster => {
                " (Redis Cluster redirect: a sharded cluster needs a redis+cluster:// address, and a prefix with a hash tag)"
            }
            "ASK" => " (the slot is migrating; `redis-cli --cluster fix` ends a stuck migration)",
            _ => "",
        };
        [self.code.as_str(), separator, self.detail.as_str(), cause].concat()
    }

    /// Whether this command was refused before a script began, by the server, its access list, or something in between.
    pub(super) fn refuses(&self, command: &str) -> bool {
        self.forbids(command) || (self.code == "ERR" && !self.is_from_inside())
    }

    /// Whether this command is unknown or forbidden, and not only for the key, which may lie outside of the user's pattern.
    pub(super) fn lacks(&self, command: &str) -> bool {
        self.forbids(command) || (self.code == "ERR" && self.detail.starts_with("unknown command"))
    }

    /// Whether this user must not use this command itself, whatever the key.
    pub(super) fn forbids(&self, command: &str) -> bool {
        self.code == "NOPERM" && self.detail.contains(&format!("'{}'", command.to_lowercase()))
    }

    /// Whether it comes from inside a script, which may have written before.
    pub(super) fn is_from_inside(&self) -> bool {
        let marks = [
            "script: ",
            "@user_script",
            "user_script:",
            "running script",
            "executing the script",
            "in script",
        ];
        marks.iter().any(|mark| self.detail.contains(mark))
    }

    /// Whether a plain command found data of another type under its key. `DELEX` has its own words for that.
    pub(super) fn is_of_wrong_type(&self) -> bool {
        self.code == "WRONGTYPE" || (self.code == "ERR" && self.detail.contains("should be of string type"))
    }

    /// Whether the server refused a command because of some of its keys: asked for each alone, it takes the others.
    pub(super) fn is_about_keys(&self) -> bool {
        ["CROSSSLOT", "NOPERM"].contains(&self.code.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A script was refused before it began only if no error comes from inside it. Else it may have written.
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
