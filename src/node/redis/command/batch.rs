//! Encodes many operations of one kind as a single script call, and splits its reply into one reply
//! per operation.

use redis::{Cmd, Value};

use super::scripts::{COUNT_MANY, EXTEND, RELEASE_MANY};
use super::values::ttl;
use crate::node::redis::names;
use crate::protocol::fencing::Carry;
use crate::protocol::message::Operation;

/// The maximum number of operations in one script. A full batch blocks the server for 0.1 to 0.2
/// ms.
pub(crate) const MAX_BATCH: usize = 64;

/// The kind of operations in a batch. Their keys must all differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Batch {
    /// Releases. Those that check for waiters must come first.
    Releases,
    /// The counter updates of fenced sets. Their `SET` commands are sent ahead of the script.
    Counters,
    /// Extensions of exclusive leases.
    Extensions,
}

impl Batch {
    pub(crate) fn encode(self, operations: &[&Operation], is_loaded: bool, prefix: &[u8]) -> Cmd {
        let source = match self {
            Self::Releases => &RELEASE_MANY,
            Self::Counters => &COUNT_MANY,
            Self::Extensions => &EXTEND,
        };
        let mut cmd = Cmd::with_capacity(3 * operations.len() + 5, 96 * (operations.len() + 1));
        cmd.arg(if is_loaded { ("EVALSHA", source.digest.as_str()) } else { ("EVAL", source.code) });
        if self == Self::Extensions {
            extension_arguments(&mut cmd, operations, prefix);
            return cmd;
        }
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

    /// Splits the script's reply into one per operation; `None` if it is malformed.
    pub(crate) fn expand(self, reply: Value, count: usize) -> Option<Vec<Value>> {
        match reply {
            Value::Int(1) if self != Self::Extensions => Some(vec![Value::Int(1); count]),
            Value::Array(each) if each.len() == count => Some(each),
            _ => None,
        }
    }
}

/// Appends the keys and arguments of `extend.lua`, for one or more extensions.
pub(super) fn extension_arguments(cmd: &mut Cmd, operations: &[&Operation], prefix: &[u8]) {
    let fenced = operations.iter().zip(1_usize..).filter_map(|(operation, number)| match operation {
        Operation::Extend { key, carry, .. } => Some((number, key, (*carry)?)),
        _ => None,
    });
    cmd.arg(operations.len() + fenced.clone().count());
    for operation in operations {
        cmd.arg(operation.key().as_bytes());
    }
    for (_, key, _) in fenced.clone() {
        cmd.arg(&names::counter(key.as_bytes(), prefix)[..]);
    }
    for operation in operations {
        cmd.arg(&operation.owner().map(|owner| owner.to_hex()).unwrap_or_default()[..]).arg(ttl(operation));
    }
    for (number, _, Carry { token, retention }) in fenced {
        cmd.arg(number).arg(token.as_u64()).arg(retention.given_millis());
    }
}
