//! Reads and writes the record of the node lists that clients use.

use std::time::Duration;

use redis::{Cmd, Value};

use crate::node::redis::names;
use crate::node::redis::query::command;
use crate::protocol::lists_in_use::{Change, MAX_ENTRIES_READ, Record};

/// How long the record of lists stays on a node that no client uses.
const LISTS_LAST: Duration = Duration::from_secs(7 * 86_400);

/// Reads the newest entries, each with its time.
pub(crate) fn get(prefix: &[u8]) -> Cmd {
    command!("ZREVRANGE", names::lists(prefix), 0, MAX_ENTRIES_READ - 1, "WITHSCORES")
}

/// With RESP3 each entry and its time are an array of their own.
pub(crate) fn read_lists(answer: &Value, time: u64) -> Record {
    let Value::Array(values) = answer else { return Record::default() };
    let pairs: Vec<&[Value]> = match values.first() {
        Some(Value::Array(_)) => values
            .iter()
            .filter_map(|pair| if let Value::Array(pair) = pair { Some(&**pair) } else { None })
            .collect(),
        _ => values.chunks(2).collect(),
    };
    let entries = pairs.into_iter().filter_map(|pair| match pair {
        [Value::BulkString(text), Value::Double(at)] => Some((text.as_slice(), *at)),
        [Value::BulkString(text), Value::BulkString(at)] => {
            Some((text.as_slice(), std::str::from_utf8(at).ok()?.parse().ok()?))
        }
        _ => None,
    });
    // A time out of range saturates.
    Record::read(time, entries.map(|(text, at)| (text, at as u64)))
}

/// The commands that apply a change. The record is only advice, so their replies do not matter.
pub(crate) fn write(prefix: &[u8], change: &Change) -> Vec<Cmd> {
    let name = names::lists(prefix);
    let entries: Vec<_> = change.write.iter().map(|entry| (change.time, entry)).collect();
    let mut commands = vec![command!("ZADD", &name, entries)];
    commands.extend((!change.remove.is_empty()).then(|| command!("ZREM", &name, &change.remove)));
    commands.push(command!("PEXPIRE", &name, LISTS_LAST.as_secs() * 1_000));
    commands
}
