//! What a crowd in the queue costs a real server: entries of dead clients, and poll times of
//! clients that left.

use std::thread;
use std::time::{Duration, Instant};

use harness::Server;
use redis::{Connection, Pipeline, Value};
use redquorum::protocol::lock::Ttl;
use redquorum::protocol::lock::message::{ClientId, Key, Operation, Owner, Reply};
use redquorum::protocol::waiting::MAX_SKIPPED_ENTRIES;
use redquorum::testing::hooks::{script_command, script_reply};

use crate::history::{channel, client, helper, keys, owner};

/// The TTL of reservations and claims here.
fn ttl() -> Ttl {
    Ttl::unchecked(Duration::from_secs(30))
}

fn connect(server: &Server) -> Connection {
    let client = redis::Client::open(server.unix_url()).expect("an address");
    client.get_connection().expect("a connection")
}

fn command(operation: &Operation) -> redis::Cmd {
    let words = script_command(std::slice::from_ref(operation));
    let mut command = redis::Cmd::new();
    for word in &words {
        command.arg(&word[..]);
    }
    command
}

fn ask(connection: &mut Connection, operation: &Operation) -> Reply {
    let reply: Value = command(operation).query(connection).expect("a reply");
    script_reply(operation, reply)
}

fn poll(key: &Key, owner: Owner, client: ClientId) -> Operation {
    let (polls, rename_from, score) = (false, None, None);
    Operation::Queue {
        key: key.clone(),
        owner,
        client,
        polls,
        rename_from,
        yields: false,
        score,
        hand_over: ttl(),
    }
}

fn leave(key: &Key, owner: Owner, client: ClientId) -> Operation {
    Operation::HandOver { key: key.clone(), owner, client, hand_over: ttl() }
}

fn numbered(number: u64) -> (Owner, ClientId) {
    let mut bytes = [0xaa; 16];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    (Owner::from_bytes(bytes), ClientId::from_bytes(bytes))
}

/// The way in which a crowd died.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Crowd {
    /// The clients are silent.
    Silent,
    /// The clients polled just now, but their connections are gone.
    Deaf,
}

/// Puts this number of dead entries into the queue, each of another client.
fn add_crowd(connection: &mut Connection, key: &Key, crowd: Crowd, size: u64) {
    let now = std::time::UNIX_EPOCH.elapsed().expect("a year after 1970").as_millis() as u64;
    let polled_at = if crowd == Crowd::Silent { now - 10_000 } else { now };
    for first in (0..size).step_by(1_000) {
        let (mut entries, mut polls) = (redis::cmd("ZADD"), redis::cmd("HSET"));
        entries.arg(helper(key, "line"));
        polls.arg(helper(key, "lives"));
        for number in first..(first + 1_000).min(size) {
            let (owner, client) = numbered(number);
            entries.arg(1_000 + number).arg([owner.to_hex(), client.to_hex()].concat());
            polls.arg(&client.to_hex()[..]).arg(format!("w{polled_at}1"));
        }
        let mut both = Pipeline::new();
        both.add_command(entries).add_command(polls).exec(connection).expect("a crowd");
    }
}

/// The cost of a crowd: how long scripts took, and the longest reply to a `PING` at the same time.
#[derive(Debug)]
struct Figures {
    middle: Duration,
    longest: Duration,
    ping: Duration,
}

/// Puts a waiter behind a dead crowd. Each of its polls passes over a bounded part of the crowd,
/// until it has its turn.
fn pass_over(crowd: Crowd, size: u64) -> Figures {
    let server = Server::start();
    let mut connection = connect(&server);
    let (mut subscriber, [key, _]) = (connect(&server), keys());
    let mut subscriber = subscriber.as_pubsub();
    let (holder, holders_client) = (owner(0), client(1));
    let (waiter, waiters_client) = (owner(1), client(2));
    for client in [holders_client, waiters_client] {
        subscriber.subscribe(channel(client)).expect("a channel");
    }
    let claim = Operation::Claim { key: key.clone(), owner: holder, ttl: ttl(), fence: None };
    assert_eq!(ask(&mut connection, &claim), Reply::Granted);
    add_crowd(&mut connection, &key, crowd, size);
    let Reply::Queued(place) = ask(&mut connection, &poll(&key, waiter, waiters_client)) else {
        panic!("no place")
    };
    assert_eq!(u64::from(place.before), size);
    for [name, value] in [["slowlog-log-slower-than", "0"], ["slowlog-max-len", "10000"]] {
        redis::cmd("CONFIG")
            .arg("SET")
            .arg(name)
            .arg(value)
            .exec(&mut connection)
            .expect("a setting");
    }
    redis::cmd("SLOWLOG").arg("RESET").exec(&mut connection).expect("an empty log");

    let (mut pinging, mut ping) = (connect(&server), Duration::ZERO);
    let measure_ping = || {
        let asked = Instant::now();
        redis::cmd("PING").exec(&mut pinging).expect("a reply");
        ping = ping.max(asked.elapsed());
        thread::sleep(Duration::from_millis(1));
    };
    harness::while_repeating(measure_ping, || {
        let released = ask(&mut connection, &leave(&key, holder, holders_client));
        assert_eq!(
            released,
            Reply::Granted,
            "{crowd:?}: the key is free, and all that were passed over were dead"
        );
        let mut before = size - MAX_SKIPPED_ENTRIES;
        loop {
            match ask(&mut connection, &poll(&key, waiter, waiters_client)) {
                Reply::Queued(place) => {
                    let left = u64::from(place.before);
                    assert!(place.unfinished && place.holder.is_none(), "{place:?}");
                    assert_eq!(
                        left,
                        before - MAX_SKIPPED_ENTRIES,
                        "{crowd:?}: each poll passes over so many"
                    );
                    before = left;
                }
                Reply::Reserved => break,
                other => panic!("{other:?}"),
            }
        }
        assert!(before <= MAX_SKIPPED_ENTRIES, "{before} dead entries were passed over at once");
    });
    let held = server.get("k").expect("the waiter's reservation");
    assert_eq!(held.as_bytes(), &waiter.to_hex()[..]);

    let log: Vec<Vec<Value>> =
        redis::cmd("SLOWLOG").arg("GET").arg(10_000).query(&mut connection).expect("the log");
    let script = |entry: &Vec<Value>| match (&entry[2], &entry[3]) {
        (Value::Int(micros), Value::Array(words)) => (words[0]
            == Value::BulkString(b"EVALSHA".to_vec())
            || words[0] == Value::BulkString(b"EVAL".to_vec()))
        .then_some(*micros as u64),
        other => panic!("{other:?}"),
    };
    let mut micros: Vec<u64> = log.iter().filter_map(script).collect();
    micros.sort_unstable();
    let of = |part: usize| Duration::from_micros(micros[(micros.len() - 1) * part / 100]);
    Figures { middle: of(50), longest: of(100), ping }
}

/// However many dead entries stand before a waiter, no script passes over more than
/// [`MAX_SKIPPED_ENTRIES`] of them, and the waiter gets its turn.
#[test]
fn dead_waiters_are_skipped_in_bounded_batches() {
    for crowd in [Crowd::Silent, Crowd::Deaf] {
        pass_over(crowd, 12 * MAX_SKIPPED_ENTRIES + 7);
    }
}

/// A benchmark: it prints the times for the largest crowd that a queue takes, beside their goals.
/// It asserts only that the batches are bounded, since the times depend on the machine.
#[test]
#[ignore = "measures: make bench PARTS=scripts"]
fn skipping_a_full_queue_of_dead_waiters_is_measured() {
    for crowd in [Crowd::Silent, Crowd::Deaf] {
        let Figures { middle, longest, ping } = pass_over(crowd, harness::soak_size(99_900));
        println!(
            "{crowd:?}: median poll {middle:?} (goal 1 ms), longest {longest:?} (2 ms), PING {ping:?} (10 ms)"
        );
    }
}

/// Lets this number of clients wait for a key and leave again, some of them with a reservation,
/// while one always waits. Returns the number of poll times that are left.
fn poll_times_after(clients: u64) -> u64 {
    let server = Server::start();
    let mut connection = connect(&server);
    let [key, _] = keys();
    let (waiter, its_client) = (owner(1), client(2));
    let claim = Operation::Claim { key: key.clone(), owner: owner(0), ttl: ttl(), fence: None };
    assert_eq!(ask(&mut connection, &claim), Reply::Granted);
    assert!(matches!(ask(&mut connection, &poll(&key, waiter, its_client)), Reply::Queued(_)));
    for first in (0..clients).step_by(500) {
        let mut all = Pipeline::new();
        for number in first..(first + 500).min(clients) {
            let (owner, client) = numbered(number);
            // Every second client polls twice, and has a second entry that leaves first.
            let second = Owner::from_bytes([0xbb; 16]);
            all.add_command(command(&poll(&key, owner, client)));
            if number % 2 == 0 {
                all.add_command(command(&poll(&key, second, client)));
                all.add_command(command(&poll(&key, owner, client)));
                all.add_command(command(&leave(&key, second, client)));
            }
            all.add_command(command(&leave(&key, owner, client)));
        }
        all.add_command(command(&poll(&key, waiter, its_client)));
        let replies: Vec<Value> = all.query(&mut connection).expect("replies");
        let errors = replies.iter().filter(|reply| matches!(reply, Value::ServerError(_)));
        assert_eq!(errors.count(), 0);
    }
    redis::cmd("HLEN").arg(helper(&key, "lives")).query(&mut connection).expect("a number")
}

/// The poll times of clients that left are not kept. Only those of waiting clients are.
#[test]
fn poll_times_are_kept_only_for_waiting_clients() {
    assert_eq!(poll_times_after(1_000), 1);
}

/// The same after a hundred thousand clients.
#[test]
#[ignore = "half a minute"]
fn poll_times_stay_bounded_after_100_000_clients() {
    assert_eq!(poll_times_after(harness::soak_size(100_000)), 1);
}
