//! Decodes a server's values and errors into protocol replies.

use redis::Value;

use super::capabilities::Capabilities;
use super::form::Form;
use super::primitives;
use super::values::holder;
use crate::node::redis::server_error::ServerError;
use crate::protocol::lock::fencing::{END, FencingToken, Retention};
use crate::protocol::lock::message::{
    Denial, Found, Holder, HolderValue, NodeFault, Operation, Owner, Position, ReaderAction, Reply,
    Unknown,
};
use crate::protocol::primitives::slots::Semaphore;

/// The replies of the scripts that set, extend or release a key.
const ABSENT: i64 = 0;
const DONE: i64 = 1;

/// A fenced claim replies with its token, or else with this.
const COUNTER_EXHAUSTED: i64 = 0;

/// The reply of a release that has deleted the key, and found that a client may be waiting.
const AWAITED: i64 = 2;

/// The reply of a hand-over that has served a waiter.
const HANDED_OVER: i64 = 2;

/// Follows the holder in a hand-over's reply.
const OTHERS_WAIT: i64 = 1;

/// The replies of a poll that has no position in the queue.
const RESERVED: i64 = 1;
const QUEUE_FULL: i64 = 2;
const SLOT_QUEUES_IN_USE: i64 = 3;

/// Decodes the reply to an operation that was sent in `form`.
pub(crate) fn decode(operation: &Operation, form: Form, value: &Value) -> Reply {
    match (form, value) {
        (Form::Set, Value::Okay)
        | (Form::SetGet, Value::Nil)
        | (Form::Delete(_), Value::Int(1)) => Reply::Granted,
        (Form::SetAndCount { get, .. }, Value::Array(parts)) => {
            let set = if get { Form::SetGet } else { Form::Set };
            match (operation, parts.as_slice()) {
                (
                    Operation::SetFenced { candidate, retention, .. },
                    [reply, Value::Int(raised), Value::Int(left)],
                ) => match decode(operation, set, reply) {
                    // A TTL of -1 means that the counter was just created. `expire_new_counter`
                    // gives it one.
                    Reply::Granted
                        if *raised == 1 && (*left == -1 || covers_retention(*left, *retention)) =>
                    {
                        Reply::Fenced(FencingToken::new(*candidate))
                    }
                    reply => reply,
                },
                _ => garbled(value),
            }
        }
        (Form::Set, Value::Nil) => Reply::Held(Holder::UNNAMED),
        (Form::SetGet | Form::SetIfEq, Value::BulkString(found)) => {
            match HolderValue::read(found) {
                // The key has this owner's value. An owner is sent in only one plain set per node,
                // so that set created the key. (Two addresses for one server would break this, but
                // the second has no vote.)
                HolderValue::Owner(found) if Some(found) == operation.owner() => Reply::Granted,
                value
                    if operation.tombstone_owner().map(HolderValue::tombstone_of).as_ref()
                        == Some(&value) =>
                {
                    Reply::Granted
                }
                value => Reply::Held(Holder { value, remaining: None }),
            }
        }
        (Form::Delete(_), Value::Int(0)) => Reply::NotOurs,
        (Form::SetIfEq, Value::Nil) if operation.creates() => Reply::Held(Holder::UNNAMED),
        (Form::SetIfEq, Value::Nil) => Reply::Absent,
        (Form::Get, Value::Nil) => Reply::Found(Found { holder: None, waiting: 0 }),
        (Form::Get, Value::BulkString(found)) => {
            let holder = Holder { value: HolderValue::read(found), remaining: None };
            Reply::Found(Found { holder: Some(holder), waiting: 0 })
        }
        (
            Form::Digest | Form::Text | Form::ReleaseAlone | Form::Record | Form::RecordWhenFull,
            value,
        ) => decode_script(operation, value),
        _ => garbled(value),
    }
}

/// The reply of `queue.lua`, or of `slot_queue.lua` for a semaphore.
fn decode_poll(semaphore: Option<&Semaphore>, value: &Value) -> Option<Reply> {
    use Value::{BulkString, Int};
    let parts = match (value, semaphore) {
        (Int(RESERVED), None) => return Some(Reply::Reserved),
        (Int(QUEUE_FULL), _) => return Some(Reply::QueueFull),
        (Int(SLOT_QUEUES_IN_USE), Some(_)) => return Some(Reply::SlotQueuesInUse),
        (Value::Array(parts), _) => parts.as_slice(),
        _ => return None,
    };

    let offered = |slot: i64, score: Option<u64>| {
        let slot = u8::try_from(slot).ok()?;
        semaphore?.slots().contains(&slot).then_some(Reply::Offered { slot, score })
    };
    match parts {
        [Int(slot)] => offered(*slot, None),
        [Int(slot), Int(score)] => offered(*slot, Some(u64::try_from(*score).ok()?)),
        [
            Int(before),
            Int(score),
            Int(entered),
            Int(time),
            BulkString(ahead),
            Int(unfinished),
            Int(was_in_use),
            rest @ ..,
        ] => Some(Reply::Queued(Box::new(Position {
            before: u32::try_from(*before).ok()?,
            ahead: Owner::from_hex(ahead),
            score: u64::try_from(*score).ok()?,
            entered: *entered == 1,
            time: u64::try_from(*time).ok()?,
            holder: holder(rest)?,
            unfinished: *unfinished == 1,
            was_in_use: *was_in_use == 1,
        }))),
        _ => None,
    }
}

fn decode_script(operation: &Operation, value: &Value) -> Reply {
    match (operation, value) {
        (Operation::Auxiliary { request, .. }, _) => {
            primitives::decode(request, value).unwrap_or_else(|| garbled(value))
        }
        (
            Operation::Reader { action: ReaderAction::Release { asks: true }, .. },
            Value::Int(AWAITED),
        ) => Reply::Awaited,
        (Operation::Queue { key, owner, .. }, _) => {
            decode_poll(Semaphore::of_waiter(key, *owner).as_ref(), value)
                .unwrap_or_else(|| garbled(value))
        }
        (Operation::Inspect { .. }, Value::Array(parts)) => match parts.as_slice() {
            [Value::Int(waiting), rest @ ..] => match (u32::try_from(*waiting), holder(rest)) {
                (Ok(waiting), Some(holder)) => Reply::Found(Found { holder, waiting }),
                _ => garbled(value),
            },
            _ => garbled(value),
        },
        (Operation::Inspect { .. }, _) => garbled(value),
        (Operation::Release { asks: true, .. }, Value::Int(AWAITED)) => Reply::Awaited,
        (Operation::HandOver { .. }, Value::Int(HANDED_OVER)) => Reply::HandedOver,
        (Operation::HandOver { .. }, Value::Array(parts))
            if matches!(parts[..], [_, _, Value::Int(OTHERS_WAIT)]) =>
        {
            holder(&parts[..2]).flatten().map_or_else(|| garbled(value), Reply::HeldWithWaiters)
        }
        (
            Operation::SetFenced { .. } | Operation::Claim { fence: Some(_), .. },
            Value::Int(COUNTER_EXHAUSTED),
        ) => Reply::CounterExhausted,
        (
            Operation::SetFenced { .. } | Operation::Claim { fence: Some(_), .. },
            Value::Int(number),
        ) => match u64::try_from(*number) {
            Ok(number) if number < END => Reply::Fenced(FencingToken::new(number)),
            _ => garbled(value),
        },
        (_, Value::Int(DONE)) => Reply::Granted,
        // A claim creates a missing key.
        (_, Value::Int(ABSENT)) if !operation.creates() => Reply::Absent,
        (_, Value::Array(parts)) => match holder(parts) {
            Some(Some(holder)) => Reply::Held(holder),
            _ => garbled(value),
        },
        _ => garbled(value),
    }
}

/// Combines the replies to a fenced set into one array: the `SET`'s reply, whether the counter
/// rose, and its TTL. An error from a counter command counts as "not raised", and the script that
/// follows reports the cause.
pub(crate) fn joined(set: Value, counter: &[Value]) -> Value {
    let (raised, left) = match counter {
        [Value::Int(raised), .., Value::Int(left)] => (*raised, *left),
        _ => (0, 0),
    };
    Value::Array(vec![set, Value::Int(raised), Value::Int(left)])
}

/// Like [`joined`], for a set whose counter went into a batch script. `raised` is `None` if that
/// failed.
pub(crate) fn counted_set(set: Value, raised: Option<Value>) -> Value {
    const TTL_CHECKED_BY_SCRIPT: Value = Value::Int(i64::MAX);
    Value::Array(vec![set, raised.unwrap_or(Value::Int(0)), TTL_CHECKED_BY_SCRIPT])
}

/// The follow-up form, if this reply leaves the operation incomplete. A scriptless claim that finds
/// its own value must still extend the TTL. A fenced set that got the key but no token continues
/// with the claim script.
pub(crate) fn next_form(
    operation: &Operation,
    form: Form,
    reply: &Value,
    capabilities: Capabilities,
) -> Option<Form> {
    if matches!(form, Form::SetAndCount { .. }) {
        return matches!(decode(operation, form, reply), Reply::Granted).then_some(Form::Digest);
    }
    let Value::BulkString(found) = reply else { return None };
    let claims = matches!(operation, Operation::Claim { .. })
        && form == Form::SetGet
        && capabilities.set_ifeq;
    let owns = operation.owner().is_some_and(|owner| found[..] == owner.to_hex()[..]);
    (claims && owns).then_some(Form::SetIfEq)
}

/// Codes with which servers refuse before executing anything.
const REFUSALS: [&str; 17] = [
    "ASK",
    "BUSY",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "DENIED",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "MOVED",
    "NOAUTH",
    "NOPERM",
    "NOREPLICAS",
    "NOSCRIPT",
    "OOM",
    "READONLY",
    "TRYAGAIN",
    "UNKILLABLE",
];

/// Decodes an error reply for which no fallback form is left (rule 5).
pub(crate) fn decode_error(form: Form, error: &ServerError) -> Reply {
    match form {
        Form::Set | Form::SetGet | Form::SetAndCount { .. } | Form::SetIfEq | Form::Delete(_)
            if error.is_of_wrong_type() =>
        {
            Reply::Held(Holder { value: HolderValue::NotALock, remaining: None })
        }
        Form::Get if error.is_of_wrong_type() => {
            let holder = Holder { value: HolderValue::NotALock, remaining: None };
            Reply::Found(Found { holder: Some(holder), waiting: 0 })
        }
        // A plain command that fails has no effect. But a proxy may return its own error after
        // forwarding the command, so only known server errors count as refusals.
        Form::Set
        | Form::SetGet
        | Form::SetAndCount { .. }
        | Form::SetIfEq
        | Form::Get
        | Form::Record
        | Form::Delete(_) => {
            if is_malformed(error) {
                Reply::Forbidden(error.message())
            } else {
                refused(error)
            }
        }
        // A script may have written before it failed; servers mark such errors with the script's
        // name. Scripts report a wrongly typed lock key as a value, so a `WRONGTYPE` error concerns
        // a counter or a queue.
        Form::Digest | Form::Text | Form::ReleaseAlone | Form::RecordWhenFull => {
            if error.is_from_script() {
                Reply::Unknown(Unknown::Error(error.message()))
            } else {
                refused(error)
            }
        }
    }
}

/// Whether the server does not understand a plain command's arguments.
fn is_malformed(error: &ServerError) -> bool {
    let known = ["syntax error", "wrong number of arguments", "invalid expire"];
    error.code == "ERR" && known.iter().any(|text| error.detail.contains(text))
}

/// Corrects a reply for what the call may already have written. A fenced set falls back to the
/// script only after setting the key, so a refused script makes its outcome unknown. An auxiliary
/// script that an ACL stopped has written nothing, because only its last command writes.
pub(crate) fn with_earlier_form(operation: &Operation, form: Form, reply: Reply) -> Reply {
    match (operation, reply) {
        (Operation::SetFenced { .. }, Reply::Refused(message) | Reply::Forbidden(message))
            if form.is_script() =>
        {
            Reply::Unknown(Unknown::Error(message))
        }
        (Operation::Auxiliary { .. }, Reply::Unknown(Unknown::Error(message)))
            if matches!(message.fault(), NodeFault::Denied(Denial::Command | Denial::InScript)) =>
        {
            Reply::Forbidden(message)
        }
        (_, reply) => reply,
    }
}

/// Classifies an error as a refusal if it proves that nothing was executed, and as unknown
/// otherwise.
fn refused(error: &ServerError) -> Reply {
    let message = error.message();
    if error.is_unknown_command() {
        Reply::Forbidden(message)
    } else if !REFUSALS.contains(&error.code.as_str()) {
        Reply::Unknown(Unknown::Error(message))
    } else if error.is_about_keys() {
        Reply::Forbidden(message)
    } else {
        Reply::Refused(message)
    }
}

/// Whether a counter's remaining TTL, in milliseconds, covers the retention period.
fn covers_retention(left: i64, retention: Retention) -> bool {
    u64::try_from(left).is_ok_and(|left| left >= retention.least_millis())
}

/// The reply for a malformed value. The message gives only its type, because the content could be
/// large or sensitive.
fn garbled(value: &Value) -> Reply {
    let shape = match value {
        Value::Nil => "nil".to_owned(),
        Value::Int(number) => format!("the number {number}"),
        Value::BulkString(bytes) => format!("a string of {} bytes", bytes.len()),
        Value::Array(items) => format!("an array of {}", items.len()),
        Value::SimpleString(_) | Value::Okay => "a status".to_owned(),
        Value::Map(_) => "a map".to_owned(),
        Value::Set(_) => "a set".to_owned(),
        Value::Double(_) => "a fraction".to_owned(),
        Value::Boolean(_) => "a truth value".to_owned(),
        _ => "something else".to_owned(),
    };
    Reply::Unknown(Unknown::Garbled(format!("the server answered with {shape}").into()))
}
