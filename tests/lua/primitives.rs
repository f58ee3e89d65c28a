//! The scripts in `scripts/primitives` reply as `Store` does, in random histories on a real server.

use std::time::Duration;

use harness::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use redis::Value;
use redquorum::node::store::Store;
use redquorum::protocol::lock::message::{
    Auxiliary, Data, Found, Holder, Key, MAX_READERS, Operation, Owner, ReaderAction, Reply,
};
use redquorum::protocol::lock::{Instant, Ttl};
use redquorum::testing::hooks::{script_command, script_reply};

use crate::runner::{BEFORE, PASS};

/// Time passes in hours, and TTLs end at half hours. So the real duration of a test does not
/// matter.
const HOUR: u64 = 3_600;
const READERS: &str = "{k}:redquorum:readers";

fn ttl(hours: u64) -> Ttl {
    Ttl::unchecked(Duration::from_secs(hours * HOUR + HOUR / 2))
}

fn reader(owner: u8, action: ReaderAction) -> Operation {
    Operation::Reader { key: Key::new(*b"k"), owner: Owner::from_bytes([owner; 16]), action }
}

fn claim(owner: u8) -> Operation {
    reader(owner, ReaderAction::Claim { ttl: ttl(1), gate: None })
}

/// A random operation on one key or its gate.
pub fn draw(random: &mut StdRng) -> Operation {
    let (key, gate, ttl) = (Key::new(*b"k"), Key::new(*b"gate"), ttl(random.random_range(0..4)));
    let byte = *[0x7f, 0x80, 0xf0].choose(random).unwrap();
    let owner = Owner::from_bytes([byte; 16]);
    let either = if random.random() { key.clone() } else { gate.clone() };
    match random.random_range(0..16) {
        0..4 => {
            reader(byte, ReaderAction::Claim { ttl, gate: random.random::<bool>().then_some(gate) })
        }
        4..6 => reader(byte, ReaderAction::Extend { ttl }),
        6..9 => reader(byte, ReaderAction::Release { asks: random.random() }),
        9..11 => Operation::Claim { key: either, owner, ttl, fence: None },
        11 => Operation::Release { key: either, owner, asks: false },
        12 => {
            Operation::Auxiliary { key: either, request: Auxiliary::Revoke(owner.to_hex().into()) }
        }
        13 if random.random() => {
            Operation::Auxiliary { key: either, request: Auxiliary::ClearTombstone(owner) }
        }
        13 => Operation::Auxiliary { key, request: Auxiliary::CountReaders },
        14 => {
            Operation::Auxiliary { key: key.clone(), request: Auxiliary::Probe([key, gate].into()) }
        }
        _ => {
            let request = Auxiliary::Scan { pattern: (*b"?").into(), cursor: 0, count: 100 };
            Operation::Auxiliary { key: Key::new([]), request }
        }
    }
}

/// Runs a script at this hour. The key of `expiry` expires right before that command.
fn execute(server: &Server, operation: &Operation, hour: u64, expiry: [&str; 2]) -> Reply {
    let mut words = script_command(std::slice::from_ref(operation));
    words[1] = [BEFORE.as_bytes(), &words[1]].concat();
    words.extend(
        [&(hour * HOUR).to_string(), "0", "", "", "", expiry[0], expiry[1], "0", "30"]
            .map(Vec::from),
    );
    in_hours(script_reply(operation, server.command(&words)))
}

fn in_hours(mut reply: Reply) -> Reply {
    let round = |left: &mut Duration| *left = Duration::from_secs(left.as_secs() / HOUR);
    let holder = |holder: &mut Holder| holder.remaining.iter_mut().for_each(round);
    match &mut reply {
        Reply::Held(held) | Reply::Found(Found { holder: Some(held), .. }) => holder(held),
        Reply::Data(Data::Revoked(left)) => round(left),
        Reply::Data(Data::Page { locks, .. }) => {
            std::sync::Arc::make_mut(locks)
                .iter_mut()
                .flat_map(|lock| &mut lock.found.holder)
                .for_each(holder);
        }
        _ => {}
    }
    reply
}

#[test]
fn primitive_scripts_match_the_in_memory_store() {
    let (server, mut store, mut random) =
        (Server::start(), Store::default(), StdRng::seed_from_u64(0));
    let (key, mut hour) = (Key::new(*b"k"), 500_000);
    for step in 0..harness::repeats(2_000, 5_000) {
        match random.random_range(0..40) {
            0..6 => {
                hour += 1;
                server.command(&["EVAL", PASS, "0", &(HOUR * 1_000).to_string()]);
            }
            // The set of readers stays behind.
            6 => assert_eq!(server.command(&["DEL", "k"]), {
                let now = Instant::default().after(Duration::from_secs(hour * HOUR));
                Value::Int((store.holder(&key, now).is_some() && store.remove(&key)).into())
            }),
            _ => {}
        }
        let now = Instant::default().after(Duration::from_secs(hour * HOUR));
        for operation in [draw(&mut random), Operation::Inspect { key: key.clone() }] {
            let expected = in_hours(store.execute(&operation, now));
            assert_eq!(
                execute(&server, &operation, hour, [""; 2]),
                expected,
                "step {step}: {operation:?}"
            );
        }
        assert_ne!(server.command(&["PTTL", READERS]), Value::Int(-1));
    }
}

/// On some servers keys expire during a script.
#[test]
fn a_key_that_expires_during_a_script_is_not_confirmed() {
    let server = Server::start();
    for action in
        [ReaderAction::Extend { ttl: ttl(2) }, ReaderAction::Claim { ttl: ttl(2), gate: None }]
    {
        for key in ["k", READERS] {
            server.command(&["FLUSHALL"]);
            assert_eq!(execute(&server, &claim(1), 1, [""; 2]), Reply::Granted);
            assert!(
                execute(&server, &reader(1, action.clone()), 1, ["PEXPIRE", key])
                    .denies_ownership()
            );
        }
    }
    server.command(&["SET", "k", "v", "EX", "1000"]);
    let revoke =
        Operation::Auxiliary { key: Key::new(*b"k"), request: Auxiliary::Revoke((*b"v").into()) };
    assert_eq!(
        (execute(&server, &revoke, 1, ["SET", "k"]), server.get("k")),
        (Reply::Absent, None)
    );
}

#[test]
fn a_full_or_evicted_reader_set_admits_no_readers() {
    let server = Server::start();
    execute(&server, &claim(1), 1, [""; 2]);
    let fill = "for i = 2, tonumber(ARGV[1]) do redis.call('ZADD', KEYS[1], 3600000, i) end";
    server.command(&["EVAL", fill, "1", READERS, &MAX_READERS.to_string()]);
    assert!(matches!(execute(&server, &claim(2), 1, [""; 2]), Reply::Held(_)));
    assert_eq!(
        execute(&server, &claim(2), 2, [""; 2]),
        Reply::Granted,
        "expired readers make room"
    );
    assert_eq!(server.command(&["ZCARD", READERS]), Value::Int(MAX_READERS as i64 - 7));

    server.command(&["DEL", READERS]);
    assert!(matches!(execute(&server, &claim(3), 2, [""; 2]), Reply::Held(_)));
}

#[test]
fn raise_count_never_lowers_the_count_or_its_ttl() {
    let (server, mut store) = (Server::start(), Store::default());
    let call = |request| Operation::Auxiliary { key: Key::new(*b"count"), request };
    for (count, hours, highest, longest) in [(2, 1, "2", 1), (1, 3, "2", 3), (10, 0, "10", 3)] {
        let raise = call(Auxiliary::RaiseCount { count, ttl: ttl(hours) });
        assert_eq!(execute(&server, &raise, 1, [""; 2]), store.execute(&raise, Instant::default()));

        let stored = [Auxiliary::ReadRecord, Auxiliary::ReadTtl]
            .map(|read| store.execute(&call(read), Instant::default()));
        assert_eq!(
            stored,
            [Data::Record(highest.as_bytes().into()), Data::Ttl(ttl(longest).duration())]
                .map(Reply::Data)
        );
        assert_eq!(server.get("count").as_deref(), Some(highest));
        assert_eq!(server.pttl("count").unwrap().as_secs() / HOUR, longest);
    }
}
