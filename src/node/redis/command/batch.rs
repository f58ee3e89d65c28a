//! One script in place of a command for each of many operations. Its reply expands to what those commands would have returned.

use redis::{Cmd, Value};

use super::scripts::{COUNT_MANY, RELEASE_MANY};
use crate::node::redis::names;
use crate::protocol::message::Operation;

/// What a script does for its operations, whose keys all differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Batch {
    /// Releases, with those that ask for waiters first.
    Releases,
    /// The counters of fenced sets. The `SET` of each precedes the script.
    Counters,
}

impl Batch {
    pub(crate) fn encode(self, operations: &[&Operation], is_loaded: bool, prefix: &[u8]) -> Cmd {
        let source = if self == Self::Releases { &RELEASE_MANY } else { &COUNT_MANY };
        let mut cmd = Cmd::with_capacity(3 * operations.len() + 5, 96 * (operations.len() + 1));
        cmd.arg(if is_loaded { ("EVALSHA", source.digest.as_str()) } else { ("EVAL", source.code) });
        let keys = operations.iter().map(|operation| operation.key().as_bytes());
        if let Some(Operation::SetFenced { retention, .. }) = operations.first() {
            cmd.arg(operations.len());
            keys.for_each(|key| _ = cmd.arg(&names::counter(key, prefix)[..]));
            cmd.arg(retention.least_millis()).arg(retention.given_millis());
        } else {
            let asking = operations
                .iter()
                .take_while(|it| matches!(it, Operation::Release { asks: true, .. }))
                .count();
            cmd.arg(operations.len() + asking);
            keys.clone().for_each(|key| _ = cmd.arg(key));
            keys.take(asking).for_each(|key| names::with_queue(key, prefix, |_, hash| _ = cmd.arg(hash)));
        }
        for operation in operations {
            match operation {
                Operation::SetFenced { candidate, .. } => cmd.arg(candidate),
                _ => cmd.arg(&operation.owner().map(|owner| owner.to_hex()).unwrap_or_default()[..]),
            };
        }
        cmd
    }
}

/// One reply for each operation; `None` for a reply of the wrong shape.
pub(crate) fn expand(reply: Value, count: usize) -> Option<Vec<Value>> {
    match reply {
        Value::Int(1) => Some(vec![Value::Int(1); count]),
        Value::Array(each) if each.len() == count => Some(each),
        _ => None,
    }
}
