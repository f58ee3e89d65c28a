//! Parts that the replies of several scripts have in common.

use redis::Value;

use crate::protocol::message::{Holder, HolderValue, Operation};

/// The value found and its remaining life, as scripts answer them; nothing if the key is free. `None` for any other shape.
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

/// `PTTL` answers with a negative number if there is no expiry or no key.
pub(super) fn remaining(millis: i64) -> Option<std::time::Duration> {
    u64::try_from(millis).ok().map(std::time::Duration::from_millis)
}

/// The TTL that an operation sets, in milliseconds.
pub(super) fn ttl(operation: &Operation) -> Option<u64> {
    match operation {
        Operation::Set { ttl, .. }
        | Operation::SetFenced { ttl, .. }
        | Operation::Claim { ttl, .. }
        | Operation::Extend { ttl, .. } => Some(ttl.as_millis()),
        _ => None,
    }
}
