//! The ledger's script gives the same replies and data with and without its fast path.
//!
//! Two servers get the same history of writes. The scripts get their time from the test.

use std::time::Duration;

use harness::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use redis::Value;
use redquorum::protocol::lock::Ttl;
use redquorum::protocol::lock::message::{Key, Operation, Owner, ReaderAction};
use redquorum::protocol::nodes::ledger::{Finding, steps};
use redquorum::testing::hooks::{ledger_findings, ledger_removal, ledger_script, script_text};

use crate::ledger::{command_of, draw};

const FAST_PATH: &str = include_str!("../../src/node/scripts/upkeep/fresh_grants.lua");
const LEDGER: &str = "redquorum:ledger";
const KEYS: [&str; 4] = ["a", "b", "c", "d"];
const HOUR: Duration = Duration::from_secs(3_600);
const WRITES: u64 = 1_500;

/// No TTL is a multiple of this step. So a restored key has minutes left, and outlasts the test.
const CLOCK_STEP: Duration = Duration::from_secs(25 * 60);

/// A server, and the form in which it gets the script.
struct Side {
    server: Server,
    /// Without one, it also gets the long form of the arguments.
    fast_path: Option<String>,
}

/// What a script has returned, and left on its server.
#[derive(PartialEq, Debug)]
struct Outcome {
    born: Option<u64>,
    findings: Vec<Finding>,
    ledger: Value,
    keys: Value,
}

impl Side {
    /// `None` if the operations need no script.
    fn record(&self, operations: &[Operation], prunes: usize, now: Duration) -> Option<Outcome> {
        let skips_fast_path = self.fast_path.is_none();
        let mut words = ledger_script(&Vec::from_iter(operations), prunes, HOUR, skips_fast_path)?;
        let script = String::from_utf8_lossy(&words[1]).into_owned();
        let rest = script.strip_prefix(&script_text(FAST_PATH)).expect("the fast path is first");

        // `ECHO` counts the runs of the full script.
        let fast_path = self.fast_path.as_deref().unwrap_or_default();
        let script = format!("{fast_path}\nredis.call('ECHO', '')\n{rest}");
        let time = format!("{{ '{}', '{}' }}", now.as_secs(), now.subsec_micros());
        words[1] = script.replace("call('TIME')", &time).into_bytes();

        let reply = self.server.command(&words);
        let recorded =
            ledger_findings([None, Some(reply)], operations.iter().flat_map(steps).count());
        Some(Outcome {
            born: recorded.birth.map(|birth| birth.at),
            findings: recorded.findings,
            ledger: self.server.command(&["ZRANGE", LEDGER, "0", "-1", "WITHSCORES"]),
            keys: self.server.command(&[&["MGET"], &KEYS[..]].concat()),
        })
    }
}

struct History {
    random: StdRng,
    now: Duration,
    sides: [Side; 2],
}

impl History {
    fn new(fast_path: &str) -> Self {
        let sides = [Some(fast_path.to_owned()), None]
            .map(|fast_path| Side { server: Server::start(), fast_path });
        // Readers get their deadlines from the server's own clock, which must be ahead of this one.
        let now = Duration::from_secs(1_000_000_000);
        Self { random: StdRng::seed_from_u64(0), now, sides }
    }

    fn send(&self, words: &[impl AsRef<[u8]>]) {
        let words: Vec<_> = words.iter().map(AsRef::as_ref).collect();
        self.sides.iter().for_each(|side| drop(side.server.command(&words)));
    }

    fn draw_name(&mut self) -> &'static str {
        KEYS.choose(&mut self.random).expect("a key")
    }

    /// Most operations are claims, since one other keeps a whole write from the fast path.
    fn draw_operation(&mut self) -> Operation {
        let key = Key::new(self.draw_name().as_bytes());
        let owner = Owner::from_bytes([self.random.random_range(0..3); 16]);
        match self.random.random_range(0..10) {
            0..2 => draw(&mut self.random, key),
            2 => {
                let action = ReaderAction::Claim { ttl: Ttl::unchecked(HOUR), gate: None };
                Operation::Reader { key, owner, action }
            }
            3 => claim(key, owner, 2 * HOUR),
            _ => claim(key, owner, HOUR),
        }
    }

    /// Now and then deletes keys, entries or the ledger, or sets the clock.
    fn disturb(&mut self) {
        match self.random.random_range(0..40) {
            0..8 => self.send(&[&["DEL"], &KEYS[..]].concat()),
            // The entries go, and their deadlines stay.
            8..20 => {
                self.send(&[&["DEL"], &KEYS[..]].concat());
                self.send(&["ZREMRANGEBYSCORE", LEDGER, &(1_u64 << 45).to_string(), "+inf"]);
            }
            20 => self.send(&["DEL", LEDGER]),
            21..27 => self.now += CLOCK_STEP,
            27 => self.now -= 4 * CLOCK_STEP,
            _ => self.now += Duration::from_micros(self.random.random_range(0..5_000)),
        }
    }

    /// Sends one write. Returns the difference that it has made between the servers.
    fn write(&mut self, operations: &[Operation]) -> Option<String> {
        for operation in operations {
            let commands = ledger_removal(operation).into_iter().chain([command_of(operation)]);
            commands.for_each(|words| self.send(&words));
        }
        // An eviction can come between a command and the script, and so can a rival.
        if self.random.random_ratio(1, 10) {
            self.disturb();
        }

        let prunes = *[0, 16].choose(&mut self.random).expect("a limit");
        let is_full = self.random.random_ratio(1, 20);
        self.send(&["CONFIG", "SET", "maxmemory", if is_full { "1" } else { "0" }]);
        let [with, without] =
            self.sides.each_ref().map(|side| side.record(operations, prunes, self.now));
        self.send(&["CONFIG", "SET", "maxmemory", "0"]);
        (with != without).then(|| format!("{operations:?} gives {with:?}, not {without:?}"))
    }

    fn first_difference(&mut self) -> Option<String> {
        (0..WRITES).find_map(|_| {
            self.disturb();
            let count = *[1, 1, 2, 3].choose(&mut self.random).expect("a size");
            let operations: Vec<_> = (0..count).map(|_| self.draw_operation()).collect();
            self.write(&operations)
        })
    }

    /// How many scripts have ended in the fast path.
    fn fast_runs(&self) -> u64 {
        let [with, without] = self.sides.each_ref().map(|side| side.server.commandstats("echo"));
        without - with
    }
}

fn claim(key: Key, owner: Owner, ttl: Duration) -> Operation {
    Operation::Claim { key, owner, ttl: Ttl::unchecked(ttl), fence: None }
}

#[test]
fn the_fast_path_changes_no_reply_and_no_data() {
    let mut history = History::new(FAST_PATH);

    assert_eq!(history.first_difference(), None);
    assert!(history.fast_runs() > WRITES / 10, "{} fast runs", history.fast_runs());
}

#[test]
fn a_write_of_more_grants_than_one_command_can_take_is_recorded() {
    let mut history = History::new(FAST_PATH);
    let owner = Owner::from_bytes([1; 16]);
    let claims = |name: &str, count| -> Vec<_> {
        (0..count)
            .map(|it| claim(Key::new(format!("{name}{it}").as_bytes()), owner, HOUR))
            .collect()
    };

    for (name, count) in [("first", 1), ("few", 200), ("many", 2_100)] {
        assert_eq!(history.write(&claims(name, count)), None);
    }
    assert_eq!(history.fast_runs(), 1);
}

#[test]
fn each_broken_rule_of_the_fast_path_is_noticed() {
    for (from, to) in [
        ("are_fresh and try", "try"),
        ("== owner", ""),
        ("index, index + 1", "index, index"),
        ("index, index + 1", "index + 1, index + 1"),
        ("born <= 0 or", ""),
        ("or born > now", ""),
        ("and not needs_pruning", ""),
        ("arguments[3] + 1", "arguments[3]"),
        ("'GT', ", ""),
        ("== 'number' then return", "then return"),
    ] {
        assert!(FAST_PATH.contains(from), "the fast path lacks {from}");
        let mut history = History::new(&FAST_PATH.replace(from, to));
        assert!(history.first_difference().is_some(), "{from} changed to {to}");
    }
}
