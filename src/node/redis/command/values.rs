//! Decodes the fields that several scripts' replies have in common.

use redis::Value;

use crate::protocol::lock::message::{Auxiliary, Holder, HolderValue, Operation};

/// Decodes a script's `[value, remaining TTL]` pair. Returns `Some(None)` if the key is free, and
/// `None` if the reply is malformed.
pub(super) fn holder(parts: &[Value]) -> Option<Option<Holder>> {
    match parts {
        [] => Some(None),
        [Value::BulkString(found), Value::Int(left)] => {
            Some(Some(Holder { value: HolderValue::read(found), remaining: remaining(*left) }))
        }
        [Value::Int(0), Value::Int(left)] => {
            Some(Some(Holder { value: HolderValue::NotALock, remaining: remaining(*left) }))
        }
        _ => None,
    }
}

/// Converts a `PTTL` reply, which is negative if the key is missing or never expires.
pub(super) fn remaining(millis: i64) -> Option<std::time::Duration> {
    u64::try_from(millis).ok().map(std::time::Duration::from_millis)
}

/// The TTL that an operation sets, in milliseconds.
pub(super) fn ttl(operation: &Operation) -> Option<u64> {
    match operation {
        Operation::Set { ttl, .. }
        | Operation::SetFenced { ttl, .. }
        | Operation::Claim { ttl, .. }
        | Operation::Extend { ttl, .. }
        | Operation::Auxiliary { request: Auxiliary::SetTombstone { ttl, .. }, .. } => {
            Some(ttl.as_millis())
        }
        _ => None,
    }
}
