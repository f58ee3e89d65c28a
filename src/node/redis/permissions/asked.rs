//! Asks the server in one script which commands the user may run. That counts as one command, and
//! leaves nothing in the server's error count or its ACL log.

use redis::{Cmd, Value};

use super::ScriptCommand;
use crate::node::redis::command::NativeDelete;
use crate::node::redis::query::{Response, command};

/// Replies with 1 (allowed), 0 (forbidden) or -1 (not known) for each field of [`Asked`]. `ARGV`
/// has the commands for `all_listed`, each as its name and its arguments after the key.
///
/// Before Redis 7.0 it must try the listed commands. It also tries `HSET`, with an extra argument
/// that makes it fail after the permission check.
const SCRIPT: &str = "\
local k = KEYS[1]
local function may(...)
 local known, allowed = pcall(redis.acl_check_cmd, ...)
 return known and (allowed and 1 or 0) or -1
end
local function try(...)
 local reply = redis.pcall(...)
 return type(reply) == 'table' and reply.err and -1 or 1
end
local hset, test = may('HSET', k, 'f', 'v'), may
if hset < 0 then
 local why = redis.pcall('HSET', k, 'f', 'v', 'f').err
 hset, test = (why:find('run th') or why:find('nknown')) and 0 or 1, try
end
local all, at = 1, 1
while all == 1 and ARGV[at] do
 local last = at + 1 + ARGV[at + 1]
 all, at = test(ARGV[at], k, (table.unpack or unpack)(ARGV, at + 2, last)), last + 1
end
return { all, hset, may('DELEX', k), may('DELIFEQ', k, ''), may('MSETEX', '1', k, ''), \
 may('CLIENT', 'NO-TOUCH', 'ON') }";

/// Whether the user may run these commands; `None` if the server lacks the command, or cannot tell.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Asked {
    pub(super) all_listed: Option<bool>,
    pub(super) hset: Option<bool>,
    delex: Option<bool>,
    delifeq: Option<bool>,
    pub(super) msetex: Option<bool>,
    pub(super) no_touch: Option<bool>,
}

impl Asked {
    /// The question, for the key `none` that never exists.
    pub(super) fn command(none: &[u8], listed: impl Iterator<Item = ScriptCommand>) -> Cmd {
        let mut command = command!("EVAL", SCRIPT, 1, none);
        for (name, arguments) in listed {
            command.arg(name).arg(arguments.len()).arg(arguments);
        }
        command
    }

    /// Reads the reply to [`Asked::command`].
    pub(super) fn read(response: &Response) -> Self {
        let Ok(Value::Array(flags)) = response else { return Self::default() };
        let [all_listed, hset, delex, delifeq, msetex, no_touch] =
            std::array::from_fn(|index| match flags.get(index) {
                Some(Value::Int(1)) => Some(true),
                Some(Value::Int(0)) => Some(false),
                _ => None,
            });
        Self { all_listed, hset, delex, delifeq, msetex, no_touch }
    }

    pub(super) fn may_allow(self, delete: NativeDelete) -> bool {
        Some(false)
            != match delete {
                NativeDelete::Delex => self.delex,
                NativeDelete::Delifeq => self.delifeq,
            }
    }
}
