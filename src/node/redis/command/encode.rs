//! Encodes operations as Redis commands.

use redis::{Cmd, Pipeline, Value};

use super::capabilities::NativeDelete;
use super::form::Form;
use super::scripts::{
    CLAIM, EXTEND, FENCED_CLAIM, HAND_OVER, INSPECT, QUEUE, RAISE, READER, RELEASE, Source,
};
use super::values::ttl;
use super::{batch, primitives};
use crate::node::redis::names;
use crate::node::redis::query::command;
use crate::protocol::lock::fencing::{Carry, Fence};
use crate::protocol::lock::message::{Operation, Owner, OwnerHex, tombstone};
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::waiting::{MAX_QUEUED_WAITERS, MAX_SKIPPED_ENTRIES};

/// The key length up to which a command fits in its initial allocation.
const SHORT_KEY: usize = 64;

/// An empty command with enough capacity for this form. A `SET` gets no more than it needs, because
/// small allocations are faster.
pub(crate) fn with_room_for(operation: &Operation, form: Form) -> Cmd {
    if let Operation::HandOver { key, .. } = operation {
        // It names up to five keys, each of which contains the lock's key.
        return Cmd::with_capacity(14, 5 * (key.len() + SHORT_KEY));
    }
    Cmd::with_capacity(
        7,
        if form.only_creates() { operation.key().len() + SHORT_KEY } else { 3 * SHORT_KEY },
    )
}

/// The digest of the script that performs `operation`, if there is one.
pub(crate) fn digest(operation: &Operation) -> Option<&'static str> {
    source(operation).map(|source| source.digest.as_str())
}

/// Overwrites `cmd` with the first command of `operation` in `form`. `prefix` is the client's key
/// prefix.
pub(crate) fn encode(cmd: &mut Cmd, operation: &Operation, form: Form, prefix: &[u8]) {
    let key = operation.key().as_bytes();
    let owner = operation.owner().map(Owner::to_hex).unwrap_or_default();
    let tombstone = operation.tombstone_owner().map(tombstone);
    let value = tombstone.as_deref().unwrap_or(&owner[..]);
    cmd.clear();

    match form {
        Form::Set | Form::SetGet | Form::SetAndCount { .. } => {
            cmd.arg("SET").arg(key).arg(value).arg("NX");
            if form.asks_for_holder() {
                cmd.arg("GET");
            }
            cmd.arg("PX").arg(ttl(operation));
        }
        Form::Delete(native) => encode_delete(cmd, native, key, value),
        Form::SetIfEq => {
            cmd.arg("SET").arg(key).arg(value).arg("IFEQ").arg(value).arg("GET");
            cmd.arg("PX").arg(ttl(operation).unwrap_or(1));
        }
        Form::Get => drop(cmd.arg("GET").arg(key)),
        Form::ReleaseAlone => encode_script_delete(cmd, key, value),
        Form::RecordWhenFull => primitives::encode_record_script(cmd, operation),
        Form::Digest | Form::Text | Form::Record => {
            if let Some(source) = source(operation) {
                match form {
                    Form::Digest => cmd.arg("EVALSHA").arg(source.digest.as_str()),
                    _ => cmd.arg("EVAL").arg(&source.code),
                };
            }
            script_arguments(cmd, operation, &owner, prefix);
        }
    }
}

/// Appends the counter commands that follow the `SET` of a fenced set. Other forms have only one
/// command.
pub(crate) fn add_rest(pipeline: &mut Pipeline, operation: &Operation, form: Form, prefix: &[u8]) {
    let (Operation::SetFenced { key, candidate, retention, .. }, Form::SetAndCount { expire, .. }) =
        (operation, form)
    else {
        return;
    };
    let counter = names::counter(key.as_bytes(), prefix);
    let on_counter = |name: &str| {
        let mut cmd = Cmd::with_capacity(6, 2 * SHORT_KEY);
        cmd.arg(name).arg(&counter[..]);
        cmd
    };
    let mut raise = on_counter("ZADD");
    raise.arg("GT").arg("CH").arg(candidate).arg(COUNTER_MEMBER);
    pipeline.add_command(raise);
    if expire {
        let mut set_ttl = on_counter("PEXPIRE");
        set_ttl.arg(retention.given_millis()).arg("NX");
        pipeline.add_command(set_ttl);
    }
    pipeline.add_command(on_counter("PTTL"));
}

/// The member of a fencing counter's sorted set whose score is the counter's value. The scripts use
/// the same name.
const COUNTER_MEMBER: &str = "n";

/// The `PEXPIRE` for a fencing counter that a fenced set has just created without a TTL. It is
/// needed even if the `SET` itself failed.
pub(crate) fn expire_new_counter(
    operation: &Operation,
    reply: &Value,
    prefix: &[u8],
) -> Option<Cmd> {
    let (Operation::SetFenced { key, retention, .. }, Value::Array(parts)) = (operation, reply)
    else {
        return None;
    };
    let has_no_ttl = matches!(parts.as_slice(), [_, Value::Int(_), Value::Int(-1)]);
    has_no_ttl.then(|| {
        let mut cmd = Cmd::new();
        cmd.arg("PEXPIRE")
            .arg(&names::counter(key.as_bytes(), prefix)[..])
            .arg(retention.given_millis());
        cmd
    })
}

fn encode_delete(cmd: &mut Cmd, native: NativeDelete, key: &[u8], value: &[u8]) {
    match native {
        NativeDelete::Delex => cmd.arg("DELEX").arg(key).arg("IFEQ").arg(value),
        NativeDelete::Delifeq => cmd.arg("DELIFEQ").arg(key).arg(value),
    };
}

/// Encodes a compare-and-delete as an `EVAL` of the release script.
fn encode_script_delete(cmd: &mut Cmd, key: &[u8], value: &[u8]) {
    cmd.arg("EVAL").arg(&RELEASE.code).arg(1).arg(key).arg(value);
}

/// The command that deletes `key` if it has `value`: native for [`Form::Delete`], and by script
/// otherwise.
pub(crate) fn delete_if(key: &[u8], value: &[u8], form: Form) -> Cmd {
    let mut cmd = Cmd::new();
    match form {
        Form::Delete(native) => encode_delete(&mut cmd, native, key, value),
        _ => encode_script_delete(&mut cmd, key, value),
    }
    cmd
}

fn script_arguments(cmd: &mut Cmd, operation: &Operation, owner: &OwnerHex, prefix: &[u8]) {
    match operation {
        Operation::Set { key, .. }
        | Operation::Claim { key, fence: None, .. }
        | Operation::Release { key, asks: false, .. } => {
            cmd.arg(1).arg(key.as_bytes()).arg(&owner[..]).arg(ttl(operation));
        }
        Operation::Release { key, asks: true, .. } => {
            names::add_polls(cmd.arg(2).arg(key.as_bytes()), key, prefix);
            cmd.arg(&owner[..]);
        }
        Operation::Claim { key, fence: Some(Fence::Advance { candidate, retention }), .. }
        | Operation::SetFenced { key, candidate, retention, .. } => {
            cmd.arg(2).arg(key.as_bytes()).arg(&names::counter(key.as_bytes(), prefix)[..]);
            cmd.arg(&owner[..]).arg(ttl(operation)).arg(retention.given_millis()).arg(candidate);
        }
        Operation::Claim { key, fence: Some(Fence::Carry(Carry { token, retention })), .. } => {
            cmd.arg(2).arg(key.as_bytes()).arg(&names::counter(key.as_bytes(), prefix)[..]);
            cmd.arg(&owner[..])
                .arg(ttl(operation))
                .arg(retention.given_millis())
                .arg("")
                .arg(token.as_u64());
        }
        Operation::Raise { key, carry: Carry { token, retention }, .. } => {
            cmd.arg(2).arg(key.as_bytes()).arg(&names::counter(key.as_bytes(), prefix)[..]);
            cmd.arg(&owner[..]).arg(token.as_u64()).arg(retention.given_millis());
        }
        Operation::Extend { .. } => batch::extension_arguments(cmd, &[operation], prefix),
        Operation::HandOver { key, client, hand_over, .. } => {
            let (semaphore, slot) = Semaphore::of_slot(key).unzip();
            cmd.arg(if semaphore.is_some() { 5 } else { 3 }).arg(key.as_bytes());
            for key in [key].into_iter().chain(&semaphore) {
                names::add_queue_and_polls(cmd, key, prefix);
            }
            cmd.arg(&owner[..]).arg(&client.to_hex()[..]).arg(hand_over.as_millis());
            cmd.arg(&names::channels(prefix)[..]).arg(MAX_SKIPPED_ENTRIES).arg(slot.map(u32::from));
        }
        Operation::Queue {
            key,
            owner: waiter,
            client,
            polls,
            rename_from,
            yields,
            score,
            hand_over,
        } => {
            match Semaphore::of_waiter(key, *waiter) {
                Some(semaphore) => primitives::semaphore_keys(cmd, &semaphore, prefix),
                None => names::add_queue_and_polls(cmd.arg(3).arg(key.as_bytes()), key, prefix),
            }

            cmd.arg(&owner[..]).arg(&client.to_hex()[..]).arg(u8::from(*polls));
            match rename_from {
                Some(earlier) => cmd.arg(&earlier.to_hex()[..]),
                None => cmd.arg(""),
            };
            match score {
                Some(score) => cmd.arg(score),
                None => cmd.arg(""),
            };
            cmd.arg(hand_over.as_millis())
                .arg(MAX_QUEUED_WAITERS)
                .arg(&names::channels(prefix)[..])
                .arg(MAX_SKIPPED_ENTRIES)
                .arg(yields.then_some(1));
        }
        Operation::Reader { key, action, .. } => {
            primitives::encode_reader(cmd, key, owner, action, prefix)
        }
        Operation::Auxiliary { key, request } => primitives::encode(cmd, key, request, prefix),
        Operation::Inspect { key } => names::add_queue(cmd.arg(2).arg(key.as_bytes()), key, prefix),
    }
}

fn source(operation: &Operation) -> Option<&'static Source> {
    Some(match operation {
        Operation::SetFenced { .. } | Operation::Claim { fence: Some(_), .. } => &FENCED_CLAIM,
        Operation::Set { .. } | Operation::Claim { .. } => &CLAIM,
        Operation::Raise { .. } => &RAISE,
        Operation::Extend { .. } => &EXTEND,
        Operation::Release { .. } => &RELEASE,
        Operation::HandOver { .. } => primitives::queue_source(operation).unwrap_or(&HAND_OVER),
        Operation::Queue { .. } => primitives::queue_source(operation).unwrap_or(&QUEUE),
        Operation::Inspect { .. } => &INSPECT,
        Operation::Reader { .. } => &READER,
        Operation::Auxiliary { request, .. } => return primitives::source(request),
    })
}

/// A `SET … NX GET` of the marker, which tests that the command returns an existing key's value.
/// The version is not proof enough: if a server replied nil, every refusal would be read as a
/// grant. If the marker has just been deleted, this sets an empty value for 1 ms.
pub(crate) fn holder_probe(prefix: &[u8]) -> Cmd {
    command!("SET", names::marker(prefix), "", "NX", "GET", "PX", 1)
}

/// An `EVALSHA` and an `EVAL` that test whether scripts may run. They do nothing, whatever `key`
/// holds, because their owner is longer than the part of a value that scripts compare.
pub(crate) fn script_probes(key: &[u8]) -> [Cmd; 2] {
    const NOBODY: &[u8] = &[b'-'; 65];
    let mut digest = Cmd::new();
    digest.arg("EVALSHA").arg(EXTEND.digest.as_str()).arg(1).arg(key).arg(NOBODY).arg(1);
    // Use a real script, because a proxy may allow only known ones. This is the shortest that every
    // lock needs.
    [digest, delete_if(key, NOBODY, Form::Text)]
}
