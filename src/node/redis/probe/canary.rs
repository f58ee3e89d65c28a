//! The canary: a script that does nothing, and shows that a database once had a marker.
//!
//! A flush deletes the marker, but no script. So a node with the canary and without a marker lost its data while it ran. A
//! client loads the canary only after it has seen a marker. Otherwise another client could take a new node for a flushed one.

use std::fmt::Write;

use redis::{Cmd, RedisResult, Script, Value};

use crate::node::redis::names;
use crate::node::redis::query::command;
use crate::node::redis::settings::Settings;

/// The script for one database and one prefix, because each has a marker of its own.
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

    /// Runs the script if the server has it. It names a key because some services refuse scripts without one.
    pub(super) fn run(&self, prefix: &[u8]) -> Cmd {
        command!("EVALSHA", &self.digest, 1, names::marker(prefix))
    }

    /// Loads the script. If the server refuses it, the next clients do without.
    pub(crate) fn load(&self) -> Cmd {
        command!("SCRIPT", "LOAD", &self.code)
    }
}

/// Whether the server has the script; `None` if it does not tell.
pub(crate) fn is_loaded(answer: &RedisResult<Value>) -> Option<bool> {
    match answer {
        Ok(_) => Some(true),
        Err(error) => (error.code() == Some("NOSCRIPT")).then_some(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each database and each prefix has a script of its own, whatever bytes the prefix has.
    #[test]
    fn each_database_and_prefix_has_its_own_canary_script() {
        let canary = Canary::new(b"a'\n", 3);
        assert_eq!(canary.code, "return 'redquorum:node 3 61270a'");
        for (prefix, database) in [(&b"a'"[..], 3), (b"a'\n", 0), (b"", 3)] {
            assert_ne!(Canary::new(prefix, database).digest, canary.digest);
        }
    }
}
