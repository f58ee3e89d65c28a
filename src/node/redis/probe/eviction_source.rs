//! Chooses the command with which a probe reads `maxmemory` and `maxmemory-policy`.
//!
//! The reply to `INFO memory` is as long as all the rest of a probe, and only those two fields are
//! needed. `CONFIG GET` gives them alone. But hosted services lack that command, and a proxy may
//! answer it with made-up values. So a connection relies on it only once both have agreed.

use redis::Cmd;

use super::info::Info;
use crate::node::redis::query::command;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum EvictionSource {
    #[default]
    Info,
    /// Both, to compare them.
    Both,
    Config,
}

impl EvictionSource {
    /// The source for a connection's first periodic probe. A start is spared the comparison.
    pub(super) fn after_handshake(info: &Info) -> Self {
        if info.can_get_several_settings() { Self::Both } else { Self::Info }
    }

    pub(super) fn info_command(self) -> Option<Cmd> {
        (self != Self::Config).then(|| command!("INFO", "memory"))
    }

    /// A pattern would cost the server twice as much CPU time as `INFO memory` does.
    pub(super) fn config_command(self) -> Option<Cmd> {
        (self != Self::Info).then(|| command!("CONFIG", "GET", "maxmemory", "maxmemory-policy"))
    }

    /// Takes what `CONFIG GET` has shown, completes a probe's `info` with it, and returns the
    /// source for the next probe.
    pub(super) fn apply(self, config: Info, info: &mut Info) -> Self {
        if config.eviction.is_none() || config.max_memory.is_none() {
            return Self::Info;
        }
        if self == Self::Config {
            info.eviction = config.eviction;
            info.max_memory = config.max_memory;
            return Self::Config;
        }
        let agree = info.eviction == config.eviction && info.max_memory == config.max_memory;
        if agree { Self::Config } else { Self::Info }
    }
}
