//! Encodes many operations of one kind as a single command, and splits its reply into one reply per
//! operation.

use redis::{Cmd, Value};

use super::scripts::{COUNT_MANY, EXTEND, EXTEND_MANY, RELEASE_MANY};
use super::values::ttl;
use super::{Form, decode_error};
use crate::node::redis::names;
use crate::node::redis::query::command;
use crate::node::redis::server_error::ServerError;
use crate::protocol::lock::fencing::Carry;
use crate::protocol::lock::message::{Operation, Reply, Unknown};
use crate::protocol::nodes::set_batching::Outcome;

/// The maximum number of operations in one batch. A full batch blocks the server for 0.1 to 0.2
/// ms.
pub(crate) const MAX_BATCH: usize = 64;

/// The kind of operations in a batch. Their keys must all differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Batch {
    /// Plain sets with the same TTL, as one `MSETEX`. All other kinds are scripts.
    Sets,
    /// Releases. Those that check for waiters must come first.
    Releases,
    /// The counter updates of fenced sets. Their `SET` commands are sent ahead of the script.
    Counters,
    /// Extensions of exclusive leases.
    Extensions,
    /// Extensions without a fencing token, by a cheaper script that needs `MGET` and
    /// `PEXPIRE … GT`.
    PlainExtensions,
}

impl Batch {
    /// All kinds, in the order in which they are sent.
    pub(crate) const ALL: [Self; 5] =
        [Self::Sets, Self::Releases, Self::Extensions, Self::PlainExtensions, Self::Counters];

    /// The batch's command. With `is_loaded`, a script is named by its digest instead of its text.
    pub(crate) fn encode(self, operations: &[&Operation], is_loaded: bool, prefix: &[u8]) -> Cmd {
        let source = match self {
            Self::Sets => return multi_set(operations),
            Self::Releases => &RELEASE_MANY,
            Self::PlainExtensions => &EXTEND_MANY,
            Self::Counters => &COUNT_MANY,
            Self::Extensions => &EXTEND,
        };

        let mut cmd = Cmd::with_capacity(3 * operations.len() + 5, 96 * (operations.len() + 1));
        cmd.arg(if is_loaded {
            ("EVALSHA", source.digest.as_str())
        } else {
            ("EVAL", source.code.as_str())
        });

        if matches!(self, Self::Extensions | Self::PlainExtensions) {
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
            names::add_polls_of_each(&mut cmd, keys.take(asking), prefix);
        }

        for operation in operations {
            match operation {
                Operation::SetFenced { candidate, .. } => cmd.arg(candidate),
                _ => {
                    cmd.arg(&operation.owner().map(|owner| owner.to_hex()).unwrap_or_default()[..])
                }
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

/// An `MSETEX … NX`, which sets all keys if all are absent, and otherwise none.
fn multi_set(sets: &[&Operation]) -> Cmd {
    let mut cmd = Cmd::with_capacity(2 * sets.len() + 5, 64 * (sets.len() + 1));
    cmd.arg("MSETEX").arg(sets.len());
    for set in sets {
        cmd.arg(set.key().as_bytes())
            .arg(&set.owner().map(|owner| owner.to_hex()).unwrap_or_default()[..]);
    }
    cmd.arg("NX").arg("PX").arg(sets.first().and_then(|set| ttl(set)));
    cmd
}

/// An `MSETEX` that tests whether this user can run the command. It sets nothing, because it only
/// overwrites a key that never exists.
pub(crate) fn multi_set_probe(prefix: &[u8]) -> Cmd {
    command!("MSETEX", 1, names::none(prefix), "", "XX", "PX", 1)
}

/// Decodes the reply to an `MSETEX`; `None` if it is malformed.
pub(crate) fn decode_multi_set(reply: Result<Value, ServerError>) -> Option<Outcome> {
    Some(match reply {
        Ok(Value::Int(1)) => Outcome::AllSet,
        Ok(Value::Int(0)) => Outcome::NoneSet,
        Ok(_) => return None,
        Err(error) => match decode_error(Form::Set, &error) {
            Reply::Unknown(_) => Outcome::Unknown(Unknown::Error(error.message())),
            // An ACL that forbids one of the keys may allow the next batch.
            Reply::Forbidden(_) if error.code != "NOPERM" || error.forbids("msetex") => {
                Outcome::Unsupported
            }
            _ => Outcome::Refused,
        },
    })
}

/// Appends the keys and arguments of `extend.lua`, for one or more extensions.
pub(super) fn extension_arguments(cmd: &mut Cmd, operations: &[&Operation], prefix: &[u8]) {
    let fenced =
        operations.iter().zip(1_usize..).filter_map(|(operation, number)| match operation {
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
        cmd.arg(&operation.owner().map(|owner| owner.to_hex()).unwrap_or_default()[..])
            .arg(ttl(operation));
    }
    for (number, _, Carry { token, retention }) in fenced {
        cmd.arg(number).arg(token.as_u64()).arg(retention.given_millis());
    }
}
