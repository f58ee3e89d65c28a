//! The canary: a no-op script whose presence shows that a database once had a marker.
//!
//! A flush deletes the marker but not the script cache. So a node with the canary and no marker has
//! been flushed. Clients load the canary only after seeing a marker; otherwise another client could
//! mistake a new node for a flushed one.

use std::fmt::Write;

use redis::{Cmd, RedisResult, Script, Value};

use crate::node::redis::names;
use crate::node::redis::query::command;
use crate::node::redis::settings::Settings;

/// The canary script of one database and prefix. Each pair has its own marker, and so its own
/// canary.
#[derive(Clone, Debug, Default)]
pub(crate) struct Canary {
    code: String,
    digest: String,
}

impl Canary {
    pub(crate) fn of(settings: &Settings) -> Self {
        Self::new(&settings.prefix, settings.address.database())
    }

    fn new(prefix: &[u8], database: i64) -> Self {
        let mut code = format!("return 'redquorum:node {database} ");
        for byte in prefix {
            // Writing to a string cannot fail.
            let _ = write!(code, "{byte:02x}");
        }
        code.push('\'');
        let digest = Script::new(&code).get_hash().to_owned();
        Self { code, digest }
    }

    /// The command that runs the script if it is cached. It passes a key because some services
    /// reject scripts without one.
    pub(super) fn run(&self, prefix: &[u8]) -> Cmd {
        command!("EVALSHA", &self.digest, 1, names::marker(prefix))
    }

    /// The command that loads the script. If it is refused, later clients only lack this evidence.
    pub(crate) fn load(&self) -> Cmd {
        command!("SCRIPT", "LOAD", &self.code)
    }
}

/// Whether the reply to [`Canary::run`] shows that the script is cached; `None` if it is
/// inconclusive.
pub(crate) fn is_loaded(reply: &RedisResult<Value>) -> Option<bool> {
    match reply {
        Ok(_) => Some(true),
        Err(error) => (error.code() == Some("NOSCRIPT")).then_some(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The prefix is hex-encoded, so that arbitrary bytes cannot break the script.
    #[test]
    fn each_database_and_prefix_has_its_own_canary_script() {
        let canary = Canary::new(b"a'\n", 3);
        assert_eq!(canary.code, "return 'redquorum:node 3 61270a'");
        for (prefix, database) in [(&b"a'"[..], 3), (b"a'\n", 0), (b"", 3)] {
            assert_ne!(Canary::new(prefix, database).digest, canary.digest);
        }
    }

    #[test]
    fn only_noscript_proves_that_the_canary_is_missing() {
        let replies = ["$1\r\nx", "-NOSCRIPT no such script", "-NOPERM evalsha"].map(|text| {
            is_loaded(
                &redis::parse_redis_value(format!("{text}\r\n").as_bytes())
                    .and_then(Value::extract_error),
            )
        });
        assert_eq!(replies, [Some(true), Some(false), None]);
    }
}
