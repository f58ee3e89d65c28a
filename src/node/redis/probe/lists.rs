//! Reads and writes the sorted set in which clients record their node lists.

use std::time::Duration;

use redis::{Cmd, Value};

use crate::node::redis::names;
use crate::node::redis::query::command;
use crate::protocol::nodes::lists_in_use::{Change, MAX_ENTRIES_READ, Record};

/// The sorted set's TTL.
const LISTS_TTL: Duration = Duration::from_secs(7 * 86_400);

/// The command that reads the newest entries and their timestamps.
pub(crate) fn get(prefix: &[u8]) -> Cmd {
    command!("ZREVRANGE", names::lists(prefix), 0, MAX_ENTRIES_READ - 1, "WITHSCORES")
}

/// Parses the reply to [`get`]: a flat array in RESP2, and an array of pairs in RESP3.
pub(crate) fn read_lists(reply: &Value, time: u64) -> Record {
    let Value::Array(values) = reply else { return Record::default() };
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
    // The cast saturates if a timestamp is out of range.
    Record::read(time, entries.map(|(text, at)| (text, at as u64)))
}

/// The commands that apply a change. The record is advisory, so their replies can be ignored.
pub(crate) fn write(prefix: &[u8], change: &Change) -> Vec<Cmd> {
    let name = names::lists(prefix);
    let entries: Vec<_> = change.write.iter().map(|entry| (change.time, entry)).collect();
    // The set may have been evicted since it was read, and must not come back without a TTL.
    let condition = (!change.renews_ttl).then_some("XX");
    let mut commands = vec![command!("ZADD", &name, condition, entries)];
    commands.extend((!change.remove.is_empty()).then(|| command!("ZREM", &name, &change.remove)));
    if change.renews_ttl {
        commands.push(command!("PEXPIRE", &name, LISTS_TTL.as_secs() * 1_000));
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_writes_and_removes_its_entries_and_creates_no_set_without_a_ttl() {
        let commands = |remove: &[&str], renews_ttl| {
            let remove = remove.iter().map(|entry| entry.to_string()).collect();
            let change = Change { write: vec!["new".into()], time: 5, remove, renews_ttl };
            let commands = write(b"", &change);
            let words = |command: &Cmd| {
                let packed = String::from_utf8(command.get_packed_command()).unwrap();
                let mut words: Vec<_> = packed.lines().skip(2).step_by(2).collect();
                words.remove(1);
                words.join(" ")
            };
            commands.iter().map(words).collect::<Vec<_>>()
        };
        assert_eq!(commands(&[], false), ["ZADD XX 5 new"]);
        assert_eq!(commands(&["old"], true), ["ZADD 5 new", "ZREM old", "PEXPIRE 604800000"]);
    }
}
