//! Tests the user's ACL permissions on each new connection.
//!
//! Most users have them all, and one script can confirm that. For the others, the client runs each
//! command on a key that never exists, and learns from the errors what is missing.
//!
//! A server's operator may watch its error count and its ACL log. So the client only asks about the
//! commands that have no harmless form, and about those that the documented ACL leaves out.
//!
//! The results decide whether operations use scripts or native commands.

mod asked;
mod lost_features;

use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisResult, Value};

use self::asked::Asked;
pub(super) use self::lost_features::{
    GET_MARKER, INCREMENT_COUNTER, READ_COUNTER, SET_MARKER, USES,
};
pub use self::lost_features::{is_needed_by_ledger, lost_features};
use super::command::{Capabilities, Form, NativeDelete, RUN_SCRIPTS, delete_if, script_probes};
use super::names;
use super::query::{Response, command, is_forbidden, is_withheld, query_all, query_some};
use super::server_error::ServerError;
use crate::registry::Scripts;

/// The results of the permission checks.
#[derive(Debug, Default)]
pub(super) struct Permissions {
    pub(super) missing: Vec<&'static str>,
    /// The name of the missing permission, if scripts cannot be used.
    no_scripts: Option<&'static str>,
    /// Whether both `EVALSHA` and `EVAL` succeeded.
    pub(super) runs_scripts: bool,
    /// Whether [`Permissions::ask`] has met a restriction that only a check can name.
    pub(super) needs_check: bool,
    no_time: bool,
    batches: bool,
    conditional_expire: bool,
    /// Whether `SET IFEQ` worked when tested. `None` means untested, so that the server's version
    /// decides.
    set_ifeq: Option<bool>,
    delete: TestedDelete,
    asked: Asked,
}

/// What a test of the native compare-and-delete commands has shown.
#[derive(Clone, Copy, Debug, Default)]
enum TestedDelete {
    /// Nothing, so the server's version decides.
    #[default]
    Unknown,
    Works(NativeDelete),
    Unavailable,
}

/// How to find out about the commands that scripts call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    AskForAll,
    TryEach,
}

impl Permissions {
    /// Like [`Permissions::check`], but with a quarter of its commands and none of its cache
    /// misses. The result is complete unless it `needs_check`.
    pub(super) async fn ask(
        connection: &MultiplexedConnection,
        prefix: &[u8],
        in_queue: bool,
    ) -> RedisResult<Self> {
        Self::test(connection, prefix, in_queue, Method::AskForAll).await
    }

    /// Checks scripts and the commands that they call, in one round trip.
    pub(super) async fn check(
        connection: &MultiplexedConnection,
        prefix: &[u8],
        in_queue: bool,
    ) -> RedisResult<Self> {
        Self::test(connection, prefix, in_queue, Method::TryEach).await
    }

    async fn test(
        connection: &MultiplexedConnection,
        prefix: &[u8],
        in_queue: bool,
        method: Method,
    ) -> RedisResult<Self> {
        let none = names::none(prefix);
        let asks = method == Method::AskForAll;
        // Reading a missing key lowers the server's hit rate. But an ACL may protect the marker.
        let read_key = if asks { names::marker(prefix) } else { none.clone() };
        let mut commands = Vec::from(script_probes(&read_key));
        commands.extend([
            command!("EVAL", "return tonumber(redis.pcall('TIME')[1] or '') and 1 or 0", 1, &none),
            command!("PEXPIRE", &none, 1000, "GT"),
            command!("MGET", &read_key),
            Asked::command(&none, script_commands(in_queue).filter(|_| asks)),
        ]);
        if !asks {
            commands.extend(
                script_commands(in_queue).map(|(name, arguments)| command!(name, &none, arguments)),
            );
        }

        let responses = query_all(connection, commands).await?;
        let [digest, text, time, compare, mget, asked, responses @ ..] = &responses[..] else {
            return Ok(Self::default());
        };

        let error = |response: &Response| response.as_ref().err().and_then(ServerError::of);
        let [no_digest, no_text] = [("EVALSHA", digest), ("EVAL", text)].map(|(name, response)| {
            error(response).filter(|error| error.refuses(name)).map(|_| name)
        });
        let mut missing: Vec<_> = no_digest.into_iter().chain(no_text).collect();
        // `EVALSHA` alone is not enough if the server does not have the script yet.
        let is_unknown = error(digest).is_some_and(|error| error.code == "NOSCRIPT");
        if no_text.is_some() && (no_digest.is_some() || is_unknown) {
            return Ok(Self { missing, no_scripts: Some(RUN_SCRIPTS), ..Self::default() });
        }

        for ((name, _), response) in script_commands(in_queue).zip(responses) {
            missing.extend(error(response).filter(|error| error.lacks(name)).map(|_| name));
        }
        let asked = Asked::read(asked);
        if in_queue && asked.hset == Some(false) {
            missing.push("HSET");
        }

        // Before Redis 7.0 `PEXPIRE` has no condition, so scripts must read the TTL.
        let mut needed = REQUIRED_COMMANDS.into_iter().chain(compare.is_err().then_some("PTTL"));
        let no_scripts = needed.find(|name| missing.contains(name));
        let batches = mget.is_ok() && missing.is_empty();
        missing.extend(error(mget).filter(|error| error.lacks("MGET")).map(|_| "MGET"));
        let no_time = matches!(time, Ok(Value::Int(0)))
            || (text.is_ok() && time.as_ref().is_err_and(is_withheld));
        let runs_scripts = digest.is_ok() && text.is_ok();
        let needs_check =
            asks && (asked.all_listed != Some(true) || text.is_err() || mget.is_err());
        let conditional_expire = matches!(compare, Ok(Value::Int(0)));

        Ok(Self {
            missing,
            no_scripts,
            runs_scripts,
            needs_check,
            no_time,
            batches,
            conditional_expire,
            asked,
            ..Self::default()
        })
    }

    /// Whether some command is, or may be, missing.
    pub(super) fn are_restricted(&self) -> bool {
        self.needs_check || self.no_time || !self.missing.is_empty()
    }

    /// Tests which native compare-and-set and compare-and-delete commands work, in one round trip.
    ///
    /// Without scripts, all of them are tried, unless the server's version has a faulty one. With
    /// scripts, only the delete command that the version implies is tried. It must be tested in
    /// advance, because the fallback for a refused release would be sent after the next acquire.
    pub(super) async fn check_native(
        &mut self,
        connection: &MultiplexedConnection,
        prefix: &[u8],
        by_version: Capabilities,
    ) -> RedisResult<()> {
        let none = names::none(prefix);
        let delete = |native| delete_if(&none, b"", Form::Delete(native));
        if self.allow_scripts() {
            let [response] =
                query_some(connection, [self.allowed_delete(by_version).map(delete)]).await?;
            let is_refused = matches!(response, Some(Err(error)) if is_forbidden(&error));
            self.delete =
                if is_refused { TestedDelete::Unavailable } else { TestedDelete::Unknown };
            return Ok(());
        }

        let set = command!("SET", &none, "", "IFEQ", "", "GET", "PX", 1);
        let commands = [
            (!by_version.faulty_set_ifeq).then_some(set),
            Some(delete(NativeDelete::Delifeq)),
            Some(delete(NativeDelete::Delex)),
        ];
        let responses = query_some(connection, commands).await?;

        let has = |at: usize, expected: &Value| is_known(responses[at].as_ref()?, expected);
        self.set_ifeq = has(0, &Value::Nil);
        self.delete = match (has(1, &Value::Int(0)), has(2, &Value::Int(0))) {
            (Some(true), _) => TestedDelete::Works(NativeDelete::Delifeq),
            (_, Some(true)) => TestedDelete::Works(NativeDelete::Delex),
            (Some(false), Some(false)) => TestedDelete::Unavailable,
            _ => TestedDelete::Unknown,
        };
        Ok(())
    }

    /// Combines the results with `by_version`, the capabilities that the server's version implies.
    pub(super) fn capabilities(&self, by_version: Capabilities) -> Capabilities {
        Capabilities {
            no_scripts: self.no_scripts,
            no_time: self.no_time,
            batches: self.batches,
            conditional_expire: self.conditional_expire,
            set_ifeq: self.set_ifeq.unwrap_or(by_version.set_ifeq),
            delete: match self.delete {
                TestedDelete::Unknown => self.allowed_delete(by_version),
                TestedDelete::Works(delete) => Some(delete),
                TestedDelete::Unavailable => None,
            },
            multi_set: by_version.multi_set && self.asked.msetex != Some(false),
            no_touch: self.asked.no_touch == Some(true),
            ..by_version
        }
    }

    /// The compare-and-delete command of the server's version, unless the user is known to lack it.
    fn allowed_delete(&self, by_version: Capabilities) -> Option<NativeDelete> {
        by_version.delete.filter(|delete| self.asked.may_allow(*delete))
    }

    /// Whether scripts can be used to extend and release locks.
    pub(super) fn allow_scripts(&self) -> bool {
        self.no_scripts.is_none()
    }
}

/// A harmless invocation of each command that the client or its scripts use, with the permission's
/// name. Omits the commands that change a connection's state: `SELECT`, `SUBSCRIBE`, `CLIENT
/// TRACKING` and `CLIENT CACHING`.
pub(crate) fn permission_probes(prefix: &[u8], client_name: &str) -> Vec<(&'static str, Cmd)> {
    let none = names::none(prefix);
    let [digest, text] = script_probes(&none);
    let called =
        script_commands(true).map(|(name, arguments)| (name, command!(name, &none, arguments)));
    let others = [
        ("EVAL", text),
        ("EVALSHA", digest),
        ("SCRIPT LOAD", command!("SCRIPT", "LOAD", "return 1")),
        ("MGET", command!("MGET", &none)),
        // These two are invalid, so they create no key. The server checks the permission before the
        // arguments.
        ("HINCRBY", command!("HINCRBY", &none, "f", "x")),
        ("HSET", command!("HSET", &none, "f", "v", "f")),
        ("TIME", command!("TIME")),
        ("INFO", command!("INFO", "server")),
        ("CONFIG GET", command!("CONFIG", "GET", "appendfsync")),
        ("CLIENT SETNAME", command!("CLIENT", "SETNAME", client_name)),
        ("PING", command!("PING")),
        ("PUBLISH", command!("PUBLISH", &names::channels(prefix)[..], "")),
    ];
    called.chain(others).collect()
}

/// Whether scripts may be used, and what replaces them.
pub(super) fn script_use(capabilities: Capabilities) -> Scripts {
    match (capabilities.no_scripts.is_some(), capabilities.can_extend_and_release()) {
        (false, _) => Scripts::Allowed,
        (true, true) => Scripts::Replaced,
        (true, false) => Scripts::Missing,
    }
}

/// A command that scripts call, with arguments that do nothing to a missing key.
type ScriptCommand = (&'static str, &'static [&'static str]);

/// The commands that the scripts of locks call.
const LOCK_COMMANDS: &[ScriptCommand] = &[
    ("SET", &["", "XX"]),
    ("GET", &[]),
    ("GETRANGE", &["0", "0"]),
    ("DEL", &[]),
    ("PEXPIRE", &["1000"]),
    ("PTTL", &[]),
    ("ZADD", &["XX", "1", "m"]),
    ("ZSCORE", &["m"]),
];

/// The further commands of the wait queue and the probe counters.
const QUEUE_COMMANDS: &[ScriptCommand] = &[
    ("EXISTS", &[]),
    ("EXPIRE", &["1"]),
    ("HDEL", &["f"]),
    ("HGET", &["f"]),
    ("HKEYS", &[]),
    ("ZCARD", &[]),
    ("ZPOPMIN", &[]),
    ("ZRANGE", &["0", "0"]),
    ("ZRANK", &["m"]),
    ("ZREM", &["m"]),
    ("ZREVRANGE", &["0", "0"]),
];

fn script_commands(in_queue: bool) -> impl Iterator<Item = ScriptCommand> {
    let of_queue = if in_queue { QUEUE_COMMANDS } else { &[] };
    LOCK_COMMANDS.iter().chain(of_queue).copied()
}

/// The commands without which scripts cannot extend or release a lock.
const REQUIRED_COMMANDS: [&str; 3] = ["GET", "DEL", "PEXPIRE"];

/// Whether a reply shows that a command is usable, given the `expected` value. Returns `None` if
/// the error is unrelated, as from a full or read-only server.
fn is_known(reply: &RedisResult<Value>, expected: &Value) -> Option<bool> {
    match reply {
        Ok(value) => Some(value == expected),
        Err(error) if is_withheld(error) => Some(false),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ACL in the manual lists exactly the probed commands, plus the four that cannot be
    /// probed.
    #[test]
    fn the_documented_acl_matches_the_probed_commands() {
        use std::collections::BTreeSet;
        let acl = include_str!("../../../../docs/acl.md")
            .lines()
            .find(|line| line.starts_with("user app "));
        let documented: BTreeSet<_> = acl
            .unwrap()
            .split(' ')
            .filter_map(|rule| Some(rule.strip_prefix('+')?.replace('|', " ").to_uppercase()))
            .collect();
        let probed = permission_probes(b"", "").into_iter().map(|(name, _)| name);
        let probed = probed.chain(["SELECT", "SUBSCRIBE", "CLIENT TRACKING", "CLIENT CACHING"]);
        assert_eq!(documented, probed.map(str::to_owned).collect());
    }

    #[test]
    fn oom_and_readonly_errors_leave_command_support_unknown() {
        let support_shown_by = |text: &str| {
            let reply = redis::parse_redis_value(format!("{text}\r\n").as_bytes());
            is_known(&reply.and_then(Value::extract_error), &Value::Int(0))
        };
        assert_eq!((support_shown_by(":0"), support_shown_by(":1")), (Some(true), Some(false)));
        assert_eq!(support_shown_by("-ERR unknown command 'DELEX'"), Some(false));
        assert_eq!(
            support_shown_by("-NOPERM User me has no permissions to run the 'delex' command"),
            Some(false)
        );
        assert_eq!(
            (support_shown_by("-OOM no memory"), support_shown_by("-READONLY a replica")),
            (None, None)
        );
    }

    #[test]
    fn probed_capabilities_override_the_version() {
        let by_version = Capabilities {
            set_ifeq: true,
            delete: Some(NativeDelete::Delifeq),
            ..Capabilities::default()
        };
        assert_eq!(Permissions::default().capabilities(by_version), by_version);

        let permissions = Permissions {
            no_scripts: Some(RUN_SCRIPTS),
            delete: TestedDelete::Unavailable,
            ..Permissions::default()
        };
        let capabilities = permissions.capabilities(by_version);
        assert_eq!(
            (capabilities.no_scripts, capabilities.set_ifeq, capabilities.delete),
            (Some(RUN_SCRIPTS), true, None)
        );
        assert_eq!(
            script_use(capabilities),
            Scripts::Replaced,
            "a life of a millisecond is as good"
        );

        assert_eq!(
            script_use(Capabilities { no_scripts: Some("GET"), ..Capabilities::default() }),
            Scripts::Missing
        );
        assert_eq!(script_use(Capabilities::default()), Scripts::Allowed);
    }
}
