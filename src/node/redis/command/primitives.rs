//! Encoding and decoding for read locks, semaphores and auxiliary requests.

use redis::{Cmd, Value};

use super::scripts::{
    DONATE_TURN, GATE_HAND_OVER, LEAVE_QUEUE, PROBE, RAISE_COUNT, READER, RELEASE, REVOKE, SCAN,
    SLOT_HAND_OVER, SLOT_QUEUE, Source,
};
use super::values::{holder, remaining};
use crate::node::redis::names;
use crate::protocol::lock::message::{
    Auxiliary, Data, Found, GATE_SUFFIX, Key, MAX_LONG_RECORD, MAX_READERS, MAX_RECORD, Operation,
    OwnerHex, POLLS_SUFFIX, READERS_SUFFIX, ReaderAction, Reply, Scanned, auxiliary_key, tombstone,
};
use crate::protocol::primitives::slots::Semaphore;

/// The script for a request; `None` if it uses a plain command.
pub(super) fn source(request: &Auxiliary) -> Option<&'static Source> {
    match request {
        Auxiliary::WriteRecord { .. } | Auxiliary::RestoreRecord { .. } => None,
        Auxiliary::ReadRecord | Auxiliary::ReadLongRecord | Auxiliary::ReadTtl => None,
        Auxiliary::AwaitReplicas { .. } | Auxiliary::ProbeQueue | Auxiliary::ProbeOffer(_) => None,
        Auxiliary::SetTombstone { .. } => None,
        Auxiliary::RaiseCount { .. } => Some(&RAISE_COUNT),
        Auxiliary::CountReaders => Some(&READER),
        Auxiliary::Revoke(_) => Some(&REVOKE),
        Auxiliary::ClearTombstone(_) => Some(&RELEASE),
        Auxiliary::LeaveQueue { .. } => Some(&LEAVE_QUEUE),
        Auxiliary::DonateTurn { .. } => Some(&DONATE_TURN),
        Auxiliary::Probe(_) => Some(&PROBE),
        Auxiliary::Scan { .. } => Some(&SCAN),
    }
}

/// The script that polls a semaphore's queue, or hands over a slot or a gate. `None` for any other
/// operation.
pub(super) fn queue_source(operation: &Operation) -> Option<&'static Source> {
    match operation {
        Operation::Queue { key, owner, .. } => {
            Semaphore::of_waiter(key, *owner).map(|_| &*SLOT_QUEUE)
        }
        Operation::HandOver { key, .. } if key.ends_with(GATE_SUFFIX) => Some(&GATE_HAND_OVER),
        Operation::HandOver { key, .. } => Semaphore::of_slot(key).map(|_| &*SLOT_HAND_OVER),
        _ => None,
    }
}

/// Adds the keys of `slot_queue.lua`.
pub(super) fn semaphore_keys(cmd: &mut Cmd, semaphore: &Semaphore, prefix: &[u8]) {
    cmd.arg(2 + 2 * semaphore.slots().len());
    names::add_queue_and_polls(cmd, semaphore.queue(), prefix);
    semaphore.for_each_slot(|slot| _ = cmd.arg(slot));
    semaphore.for_each_slot(|slot| names::add_queue(cmd, slot, prefix));
}

/// Adds the arguments of a reader's script.
pub(super) fn encode_reader(
    cmd: &mut Cmd,
    key: &Key,
    owner: &OwnerHex,
    action: &ReaderAction,
    prefix: &[u8],
) {
    let (name, ttl, third) = match action {
        ReaderAction::Claim { ttl, gate } => ("claim", ttl.as_millis(), gate.clone()),
        ReaderAction::Extend { ttl } => ("extend", ttl.as_millis(), None),
        ReaderAction::Release { asks } => {
            ("release", 0, asks.then(|| auxiliary_key(key, prefix, POLLS_SUFFIX)))
        }
    };
    reader_keys(cmd, key, third.as_deref(), prefix)
        .arg(name)
        .arg(&owner[..])
        .arg(ttl)
        .arg(MAX_READERS);
}

fn reader_keys<'c>(
    cmd: &'c mut Cmd,
    key: &Key,
    third: Option<&[u8]>,
    prefix: &[u8],
) -> &'c mut Cmd {
    let readers = auxiliary_key(key, prefix, READERS_SUFFIX);
    cmd.arg(2 + usize::from(third.is_some())).arg(key.as_bytes()).arg(readers.as_bytes()).arg(third)
}

/// Appends the whole command for a plain request, or the keys and arguments for a scripted one.
pub(super) fn encode(cmd: &mut Cmd, key: &Key, request: &Auxiliary, prefix: &[u8]) {
    match request {
        Auxiliary::WriteRecord { value, ttl } => {
            cmd.arg("SET").arg(key.as_bytes()).arg(&value[..]).arg("PX").arg(ttl.as_millis())
        }
        // For a group, the session passes `AwaitReplicas` to its replicator instead.
        Auxiliary::ReadRecord | Auxiliary::AwaitReplicas { .. } => {
            cmd.arg("GETRANGE").arg(key.as_bytes()).arg(0).arg(MAX_RECORD - 1)
        }
        Auxiliary::ReadLongRecord => {
            cmd.arg("GETRANGE").arg(key.as_bytes()).arg(0).arg(MAX_LONG_RECORD - 1)
        }
        Auxiliary::ReadTtl => cmd.arg("PTTL").arg(key.as_bytes()),
        Auxiliary::RestoreRecord { value, ttl } => cmd
            .arg("SET")
            .arg(key.as_bytes())
            .arg(&value[..])
            .arg("NX")
            .arg("PX")
            .arg(ttl.as_millis()),
        Auxiliary::RaiseCount { count, ttl } => {
            cmd.arg(1).arg(key.as_bytes()).arg(count).arg(ttl.as_millis())
        }
        Auxiliary::CountReaders => {
            reader_keys(cmd, key, None, prefix).arg("count").arg("").arg(0).arg(MAX_READERS)
        }
        Auxiliary::Revoke(value) => cmd.arg(1).arg(key.as_bytes()).arg(&value[..]),
        // It is always sent in the form of a lock's `SET`.
        Auxiliary::SetTombstone { .. } => cmd,
        Auxiliary::ClearTombstone(owner) => cmd.arg(1).arg(key.as_bytes()).arg(tombstone(*owner)),
        Auxiliary::LeaveQueue { owner, client } => {
            names::add_queue_and_polls(cmd.arg(2), key, prefix);
            cmd.arg(&owner.to_hex()[..]).arg(&client.to_hex()[..])
        }
        Auxiliary::DonateTurn { owner, client, score } => {
            names::add_queue(cmd.arg(1), key, prefix);
            cmd.arg(&owner.to_hex()[..]).arg(&client.to_hex()[..]).arg(score)
        }
        Auxiliary::Probe(keys) => {
            keys.iter().fold(cmd.arg(keys.len()), |cmd, key| cmd.arg(key.as_bytes()))
        }
        Auxiliary::ProbeQueue => {
            cmd.arg("EXISTS").arg(auxiliary_key(key, prefix, POLLS_SUFFIX).as_bytes())
        }
        // See `offer.lua`.
        Auxiliary::ProbeOffer(slot) => cmd
            .arg("HGET")
            .arg(auxiliary_key(key, prefix, POLLS_SUFFIX).as_bytes())
            .arg(format!("@{slot}")),
        Auxiliary::Scan { pattern, cursor, count } => {
            let glob: Vec<u8> = escaped(key, b"\\[]*?").chain(escaped(pattern, b"\\[]")).collect();
            cmd.arg(0).arg(cursor).arg(glob).arg(count).arg(key.as_bytes()).arg(MAX_RECORD - 1)
        }
    };
}

/// Appends the `EVAL` that writes a record on a server at `maxmemory`.
pub(super) fn encode_record_script(cmd: &mut Cmd, operation: &Operation) {
    cmd.arg("EVAL")
        .arg(include_str!("../../scripts/primitives/record.lua"))
        .arg(1)
        .arg(operation.key().as_bytes());
    let Operation::Auxiliary { request, .. } = operation else { return };
    match request {
        Auxiliary::WriteRecord { value, ttl } => cmd.arg(&value[..]).arg(ttl.as_millis()),
        Auxiliary::RestoreRecord { value, ttl } => {
            cmd.arg(&value[..]).arg(ttl.as_millis()).arg("NX")
        }
        _ => cmd,
    };
}

fn escaped(text: &[u8], special: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().flat_map(|byte| special.contains(byte).then_some(b'\\').into_iter().chain([*byte]))
}

/// Decodes the reply to an auxiliary request; `None` if it is malformed.
pub(super) fn decode(request: &Auxiliary, value: &Value) -> Option<Reply> {
    let data = match (request, value) {
        (request, Value::Okay) if request.writes_record() => return Some(Reply::Granted),
        (Auxiliary::RestoreRecord { .. }, Value::Nil)
        | (Auxiliary::RaiseCount { .. }, Value::Int(1)) => {
            return Some(Reply::Granted);
        }
        (Auxiliary::ReadTtl, Value::Int(left @ 0..)) => Data::Ttl(remaining(*left)?),
        (Auxiliary::ReadRecord | Auxiliary::ReadLongRecord, Value::BulkString(record))
            if !record.is_empty() =>
        {
            Data::Record(record[..].into())
        }
        (Auxiliary::ReadRecord | Auxiliary::ReadLongRecord, Value::BulkString(_) | Value::Nil)
        | (Auxiliary::ReadTtl, Value::Int(_))
        | (Auxiliary::Revoke(_) | Auxiliary::DonateTurn { .. }, Value::Int(0)) => {
            return Some(Reply::Absent);
        }
        (Auxiliary::AwaitReplicas { value }, Value::BulkString(found)) => {
            return Some(if **value == **found { Reply::Granted } else { Reply::Absent });
        }
        (
            Auxiliary::ClearTombstone(_)
            | Auxiliary::LeaveQueue { .. }
            | Auxiliary::DonateTurn { .. },
            Value::Int(1),
        ) => {
            return Some(Reply::Granted);
        }
        (Auxiliary::ClearTombstone(_), Value::Int(0) | Value::Array(_)) => {
            return Some(Reply::NotOurs);
        }
        (Auxiliary::CountReaders, Value::Int(count)) => Data::Readers(u32::try_from(*count).ok()?),
        (Auxiliary::Revoke(_), Value::Array(parts)) => match parts.as_slice() {
            [Value::Int(left)] => Data::Revoked(remaining(*left)?),
            parts => return holder(parts)?.map(Reply::Held),
        },
        (Auxiliary::Probe(keys), Value::Array(parts)) if parts.len() == keys.len() => {
            Data::Taken(parts.iter().map(|part| *part != Value::Int(0)).collect())
        }
        (Auxiliary::ProbeQueue, Value::Int(1))
        | (Auxiliary::ProbeOffer(_), Value::BulkString(_)) => {
            return Some(Reply::Awaited);
        }
        (Auxiliary::ProbeQueue, Value::Int(0)) | (Auxiliary::ProbeOffer(_), Value::Nil) => {
            return Some(Reply::Absent);
        }
        (Auxiliary::Scan { .. }, Value::Int(0)) => Data::PageTooLarge,
        (Auxiliary::Scan { .. }, Value::Array(parts)) => {
            let [Value::BulkString(cursor), locks @ ..] = parts.as_slice() else { return None };
            let cursor = str::from_utf8(cursor).ok()?.parse().ok()?;
            Data::Page { cursor, locks: locks.chunks(5).map(scanned).collect::<Option<_>>()? }
        }
        _ => return None,
    };
    Some(Reply::Data(data))
}

fn scanned(parts: &[Value]) -> Option<Scanned> {
    let [Value::BulkString(key), held @ .., Value::Int(waiting), Value::BulkString(record)] = parts
    else {
        return None;
    };
    Some(Scanned {
        key: Key::new(&key[..]),
        found: Found { holder: holder(held)?, waiting: u32::try_from(*waiting).ok()? },
        record: (!record.is_empty()).then(|| record[..].into()),
    })
}
