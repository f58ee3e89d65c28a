//! A server's keys as text: saved, and restored at a later time.

use std::time::{SystemTime, UNIX_EPOCH};

use harness::Server;
use regex::{Captures, Regex};
use serde_json::{Value, json};

const DAY_MS: i64 = 86_400_000;

const LEDGER_SUFFIX: &str = "redquorum:ledger";

/// The milliseconds of a Unix time, and the digits after them: microseconds, or a flag.
const TIME: &str = r"(?<before>\b|\bw|\bp)(?<ms>[12]\d{12})(?<after>\d{0,3})\b";

pub struct Key {
    pub name: String,
    /// As `TYPE` names it.
    kind: String,
    expires: bool,
    /// A string's value, a hash's fields and values, or a sorted set's members and scores.
    content: Vec<String>,
}

/// Keys, and the time at which they were read.
pub struct Snapshot {
    unix_ms: i64,
    pub keys: Vec<Key>,
}

fn unix_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970");
    now.as_millis().try_into().expect("a time in range")
}

fn strings(server: &Server, command: &[&str]) -> Vec<String> {
    redis::from_redis_value(server.command(command)).expect("text")
}

impl Key {
    /// `None` if there is no such key.
    pub fn read(server: &Server, name: &str) -> Option<Self> {
        let kind: String =
            redis::from_redis_value(server.command(&["TYPE", name])).expect("a type");
        let content = match kind.as_str() {
            "none" => return None,
            "string" => vec![server.get(name)?],
            "hash" => strings(server, &["HGETALL", name]),
            "zset" => strings(server, &["ZRANGE", name, "0", "-1", "WITHSCORES"]),
            other => panic!("{name} is a {other}"),
        };
        let expires = server.command(&["PTTL", name]) != redis::Value::Int(-1);
        Some(Self { name: name.to_owned(), kind, expires, content })
    }

    /// Writes the key with all its times moved by `shift_ms`.
    fn restore(&self, server: &Server, shift_ms: i64) {
        let time = Regex::new(TIME).expect("a pattern");
        let moved = |found: &Captures| {
            let ms: i64 = found["ms"].parse().expect("a number");
            format!("{}{}{}", &found["before"], ms + shift_ms, &found["after"])
        };
        let content: Vec<_> =
            self.content.iter().map(|text| time.replace_all(text, moved)).collect();
        for entry in content.chunks(2) {
            match self.kind.as_str() {
                "string" => server.command(&["SET", &self.name, &entry[0]]),
                "hash" => server.command(&["HSET", &self.name, &entry[0], &entry[1]]),
                _ => server.command(&["ZADD", &self.name, &entry[1], &entry[0]]),
            };
        }
        if self.expires {
            server.command(&["EXPIRE", &self.name, "3600"]);
        }
    }
}

/// Gives a restored ledger's birth to this run of the server, and moves it from a day ahead to a
/// day back. The ledger would otherwise begin anew.
fn adopt_ledger(server: &Server, ledger: &str) {
    let birth = strings(server, &["ZPOPMIN", ledger]);
    let [member, score] = &birth[..] else { panic!("an empty ledger") };

    let run_id = server.info("server", "run_id").expect("a run ID");
    let member = Regex::new("[0-9a-f]{40}").expect("a pattern").replace(member, run_id);
    // The score is minus the time.
    let score = score.parse::<i64>().expect("a time") + 2 * DAY_MS;
    server.command(&["ZADD", ledger, &score.to_string(), &member]);
}

impl Snapshot {
    pub fn take(server: &Server) -> Self {
        let mut names = server.keys();
        names.sort();
        Self {
            unix_ms: unix_ms(),
            keys: names.iter().filter_map(|name| Key::read(server, name)).collect(),
        }
    }

    /// Writes the keys, with the times in the node's own keys a day back, and those of the locks a
    /// day ahead.
    ///
    /// So the node may vote, and no waiter or reader lapses. And a fencing token, which follows the
    /// clock, exceeds its counter only if the client has read that counter.
    pub fn restore(&self, server: &Server) {
        let age_ms = unix_ms() - self.unix_ms;
        for key in &self.keys {
            let is_ledger = key.name.ends_with(LEDGER_SUFFIX);
            let is_of_lock = is_ledger || key.name.contains('{');
            key.restore(server, if is_of_lock { age_ms + DAY_MS } else { age_ms - DAY_MS });
            if is_ledger {
                adopt_ledger(server, &key.name);
            }
        }
    }

    /// JSON lines: the time, and then the keys.
    pub fn to_text(&self) -> String {
        let keys =
            self.keys.iter().map(|key| json!([key.name, key.kind, key.expires, key.content]));
        [json!(self.unix_ms)].into_iter().chain(keys).map(|line| format!("{line}\n")).collect()
    }

    pub fn from_text(text: &str) -> Self {
        let mut lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let unix_ms = lines.next().and_then(|time| time.as_i64()).expect("a time");
        let key = |line| {
            let (name, kind, expires, content) = serde_json::from_value(line).expect("a key");
            Key { name, kind, expires, content }
        };
        Self { unix_ms, keys: lines.map(key).collect() }
    }
}
