//! The in-memory node replies exactly as a real server does, for random sequences of operations.
//!
//! Everything that runs on in-memory nodes relies on this: the simulations, the demo, users' own
//! tests. `make test-matrix` runs it against each supported server.

use std::sync::LazyLock;
use std::time::{Duration, Instant as Wall, SystemTime, UNIX_EPOCH};

use harness::Server;
use proptest::prelude::*;
use redquorum::node::store::Store;
use redquorum::protocol::lock::fencing::{Carry, Counter, END, Fence, FencingToken, Retention};
use redquorum::protocol::lock::message::{
    ClientId, Holder, HolderValue, Key, Operation, Owner, Reply,
};
use redquorum::protocol::lock::{Drift, Instant, Ttl};
use redquorum::testing::hooks::RawNode;

/// One step: an operation through the node, or a change of the data by another client.
#[derive(Clone, Debug)]
enum Step {
    Operation(Operation),
    Batch(Box<[Operation; 4]>),
    Foreign {
        key: usize,
        value: Vec<u8>,
        expires: bool,
    },
    OtherType {
        key: usize,
    },
    Remove {
        key: usize,
    },
    /// A fencing counter that another client set.
    Counter {
        key: usize,
        number: u64,
    },
    RemoveCounter {
        key: usize,
    },
    FlushScripts,
}

/// TTLs that outlast a run, and differ enough to distinguish an extended key from an unchanged one.
const TTLS: [u64; 3] = [60_000, 120_000, 240_000];

/// Counter values in microseconds from the start of the test: in the past, an hour and ten years
/// ahead, and close to the maximum. They differ from each other and from the current time by far
/// more than the two clocks can.
const NUMBERS: [i64; 5] =
    [-1_000_000_000_000, -5_000_000_000, 3_600_000_000, 315_360_000_000_000, i64::MAX];

fn number(which: usize) -> u64 {
    match NUMBERS[which] {
        i64::MAX => END - 2,
        apart => beginning().saturating_add_signed(apart),
    }
}

/// When the test began, in microseconds since 1970.
fn beginning() -> u64 {
    static BEGINNING: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);
    BEGINNING.duration_since(UNIX_EPOCH).expect("a clock").as_micros() as u64
}

fn keys() -> [Key; 4] {
    [
        Key::new(*b"k"),
        Key::new(*b"{tag}:x"),
        Key::new(*b"\x00\xff\r\n"),
        Key::new(vec![b'x'; 2_000]),
    ]
}

fn operation() -> impl Strategy<Value = Step> {
    let fencing = (0..5usize, 0..3usize);
    (
        0..14,
        0..4usize,
        0..3u8,
        0..3usize,
        1..3u8,
        any::<bool>(),
        proptest::option::of(0..3u8),
        fencing,
    )
        .prop_map(|drawn| {
            let (kind, key, owner, ttl, client, polls, earlier, (which, days)) = drawn;
            let retention = Retention::new(Duration::from_secs(86_400 * (1 + days as u64)));
            let carry = Carry { token: FencingToken::new(number(which)), retention };
            // Client 1 is the node's own and listens on its channel. Client 2 does not listen, and
            // counts as dead.
            let client = ClientId::from_bytes([client; 16]);
            let rename_from = earlier.map(|byte| Owner::from_bytes([byte; 16]));
            let (key, owner) = (keys()[key].clone(), Owner::from_bytes([owner; 16]));
            let duration = Duration::from_millis(TTLS[ttl]);
            let ttl = Ttl::new(duration, Drift::default(), duration).expect("a sensible TTL");
            Step::Operation(match kind {
                0 if polls => Operation::Set { key, owner, ttl },
                // The numbers that are ahead are too far for it.
                0 => {
                    let candidate = number(which % 2);
                    Operation::SetFenced { key, owner, ttl, candidate, retention }
                }
                1 => Operation::Claim { key, owner, ttl, fence: None },
                2 => Operation::Extend { key, owner, ttl, carry: None },
                3 => Operation::Release { key, owner, asks: polls },
                4 | 5 => Operation::HandOver { key, owner, client, hand_over: ttl },
                6 => Operation::Inspect { key },
                7 => {
                    // Some of them are fenced, as the bits of the random number say.
                    let carried =
                        |key: &Key| (key.as_bytes().len() % 3 == which % 3).then_some(carry);
                    let extension =
                        |key: Key| Operation::Extend { carry: carried(&key), key, owner, ttl };
                    return Step::Batch(keys().map(extension).into());
                }
                8 | 9 => {
                    let fence = Fence::Advance { candidate: number(which), retention };
                    Operation::Claim { key, owner, ttl, fence: Some(fence) }
                }
                10 => Operation::Claim { key, owner, ttl, fence: Some(Fence::Carry(carry)) },
                11 => Operation::Extend { key, owner, ttl, carry: Some(carry) },
                12 => Operation::Raise { key, owner, carry },
                _ => Operation::Queue {
                    key,
                    owner,
                    client,
                    polls,
                    rename_from,
                    yields: false,
                    score: None,
                    hand_over: ttl,
                },
            })
        })
}

fn step() -> impl Strategy<Value = Step> {
    let value = prop_oneof![
        Just(b"someone".to_vec()),
        Just(Vec::new()),
        // Another client's value that looks like an owner of ours.
        Just(Owner::from_bytes([1; 16]).to_hex().to_vec()),
        proptest::collection::vec(any::<u8>(), 0..100),
    ];
    prop_oneof![
        20 => operation(),
        2 => (0..4usize, value, any::<bool>()).prop_map(|(key, value, expires)| Step::Foreign { key, value, expires }),
        1 => (0..4usize).prop_map(|key| Step::OtherType { key }),
        1 => (0..4usize).prop_map(|key| Step::Remove { key }),
        1 => (0..4usize, 0..5usize).prop_map(|(key, which)| Step::Counter { key, number: number(which) }),
        1 => (0..4usize).prop_map(|key| Step::RemoveCounter { key }),
        1 => Just(Step::FlushScripts),
    ]
}

/// Two servers side by side: the real one, and the one in memory.
struct Pair {
    server: Server,
    node: RawNode,
    store: Store,
    started: Wall,
}

impl Pair {
    fn now(&self) -> Instant {
        Instant::from_nanos(1_000 * beginning()).after(self.started.elapsed())
    }

    async fn take(&mut self, step: &Step) -> Result<(), TestCaseError> {
        let now = self.now();
        match step {
            // Each owner is in one first attempt only, and only some servers name it.
            Step::Operation(Operation::SetFenced { key, owner, .. })
                if self
                    .store
                    .holder(key, now)
                    .is_some_and(|holder| holder.value == HolderValue::Owner(*owner)) => {}
            Step::Operation(operation) => {
                let expected = self.store.execute(operation, now);
                let real = self.node.execute(operation.clone()).await;
                prop_assert!(
                    self.agree(operation, &expected, &real),
                    "{operation:?}: expected {expected:?}, real {real:?}"
                );
            }
            Step::Batch(operations) => {
                let expected =
                    operations.each_ref().map(|operation| self.store.execute(operation, now));
                let real = self.node.execute_together(&operations[..]).await;
                let agrees = (0..4)
                    .all(|index| self.agree(&operations[index], &expected[index], &real[index]));
                prop_assert!(agrees, "{operations:?}: expected {expected:?}, real {real:?}");
            }
            Step::Foreign { key, value, expires } => {
                let key = &keys()[*key];
                let ttl = expires.then_some(Duration::from_millis(TTLS[1]));
                self.store.put_foreign(key, value, ttl, now);
                self.server.command(&[b"SET", key.as_bytes(), value]);
                if *expires {
                    self.server.command(&[
                        b"PEXPIRE",
                        key.as_bytes(),
                        TTLS[1].to_string().as_bytes(),
                    ]);
                }
            }
            Step::OtherType { key } => {
                let key = &keys()[*key];
                self.store.put_other_type(key, now);
                self.server.command(&[b"DEL", key.as_bytes()]);
                self.server.command(&[b"RPUSH", key.as_bytes(), b"data"]);
            }
            Step::Remove { key } => {
                self.store.remove(&keys()[*key]);
                self.server.command(&[b"DEL", keys()[*key].as_bytes()]);
            }
            Step::Counter { key, number } => {
                let key = &keys()[*key];
                let expires = (beginning() + 86_400_000_000) / 1_000;
                self.store.put_counter(key, Counter { number: *number, expires });
                self.server.set_fencing_counter(counter(key), *number);
                let life = expires.to_string();
                self.server.command(&[b"PEXPIREAT", &counter(key)[..], life.as_bytes()]);
            }
            Step::RemoveCounter { key } => {
                let key = &keys()[*key];
                self.store.remove_counter(key);
                self.server.command(&[b"DEL", &counter(key)[..]]);
            }
            Step::FlushScripts => {
                self.server.command(&["SCRIPT", "FLUSH"]);
            }
        }
        self.compare()
    }

    /// Whether two replies match, allowing for what this server cannot report. Before Redis 7.0 a
    /// refused set does not name the holder. A native compare-and-delete does not report why it
    /// deleted nothing.
    fn agree(&self, operation: &Operation, expected: &Reply, real: &Reply) -> bool {
        let version = self.server.version();
        match (expected, real) {
            (Reply::Held(expected), Reply::Held(real)) => {
                let named = expected.value == real.value;
                let unnamed =
                    matches!(operation, Operation::Set { .. } | Operation::SetFenced { .. })
                        && real.value == HolderValue::Unnamed
                        && !version.at_least((7, 0), (0, 0));
                (named || unnamed) && close(expected, real)
            }
            // A set found the client's own value: this round made it, or the server does not report
            // that.
            (Reply::Granted | Reply::Fenced(_), Reply::Held(real)) => {
                matches!(operation, Operation::Set { .. } | Operation::SetFenced { .. })
                    && real.value == HolderValue::Unnamed
                    && !version.at_least((7, 0), (0, 0))
            }
            (Reply::Absent | Reply::Held(_), Reply::NotOurs) => {
                matches!(operation, Operation::Release { .. }) && version.at_least((8, 4), (9, 0))
            }
            // Scores are times of the two clocks.
            (Reply::Queued(expected), Reply::Queued(real)) => {
                (expected.before, expected.entered) == (real.before, real.entered)
                    && like(expected.holder.as_ref(), real.holder.as_ref())
            }
            (Reply::Fenced(expected), Reply::Fenced(real)) => {
                near(expected.as_u64(), real.as_u64())
            }
            (Reply::Found(expected), Reply::Found(real)) => {
                expected.waiting == real.waiting
                    && like(expected.holder.as_ref(), real.holder.as_ref())
            }
            (expected, real) => expected == real,
        }
    }

    /// Whether both have the same keys, with the same values and TTLs.
    fn compare(&mut self) -> Result<(), TestCaseError> {
        let now = self.now();
        for key in keys() {
            self.compare_counters(&key, now)?;
            let expected = self.store.holder(&key, now);
            let left = self.server.pttl(key.as_bytes());
            prop_assert_eq!(expected.is_some(), left.is_some(), "{} exists on one side only", key);
            let (Some(expected), Some(left)) = (expected, left) else { continue };
            let real = match self.server.try_command(&[b"GET", key.as_bytes()]) {
                Ok(redis::Value::BulkString(value)) => HolderValue::read(&value),
                _ => HolderValue::NotALock,
            };
            prop_assert_eq!(&expected.value, &real, "{} has another value", key);
            let remaining = (left != Duration::MAX).then_some(left);
            prop_assert!(
                close(&expected, &Holder { value: real, remaining }),
                "{} lives for {:?}",
                key,
                left
            );
        }
        Ok(())
    }
}

impl Pair {
    /// Whether both fencing counters have the same value and TTL.
    fn compare_counters(&mut self, key: &Key, now: Instant) -> Result<(), TestCaseError> {
        let expected = self.store.counter(key, now);
        let real = self.server.fencing_counter(counter(key));
        prop_assert_eq!(
            expected.is_some(),
            real.is_some(),
            "the counter of {} is on one side only",
            key
        );
        let (Some(expected), Some(number)) = (expected, real) else { return Ok(()) };
        prop_assert!(
            near(expected.number, number),
            "{key}: expected {}, real {number}",
            expected.number
        );
        // A new counter gets its TTL right after the reply.
        let started = Wall::now();
        let mut left = self.server.pttl(counter(key)).unwrap_or_default();
        while left == Duration::MAX && started.elapsed() < Duration::from_secs(10) {
            left = self.server.pttl(counter(key)).unwrap_or_default();
        }
        let left = left.as_millis() as u64;
        let expected = expected.expires - now.as_nanos() / 1_000_000;
        prop_assert!(
            expected.abs_diff(left) < 2_000,
            "{key}: lives for {left} ms, not {expected} ms"
        );
        Ok(())
    }
}

/// The name of a key's fencing counter.
fn counter(key: &Key) -> Vec<u8> {
    let key = key.as_bytes();
    let tagged = key.starts_with(b"{tag}");
    let (open, close) = if tagged { (&b""[..], &b""[..]) } else { (&b"{"[..], &b"}"[..]) };
    [open, key, close, b":redquorum:fence"].concat()
}

/// Whether two numbers are the same, except for two clocks that were read one after the other.
fn near(expected: u64, real: u64) -> bool {
    expected.abs_diff(real) < 2_000_000
}

fn like(expected: Option<&Holder>, real: Option<&Holder>) -> bool {
    match (expected, real) {
        (Some(expected), Some(real)) => expected.value == real.value && close(expected, real),
        (expected, real) => expected == real,
    }
}

/// Whether two remaining TTLs are within two seconds. The TTLs in the test differ by a minute.
fn close(expected: &Holder, real: &Holder) -> bool {
    match (expected.remaining, real.remaining) {
        (Some(expected), Some(real)) => expected.abs_diff(real) < Duration::from_secs(2),
        (expected, real) => expected == real,
    }
}

/// For every sequence of operations, foreign writes and script flushes, both nodes give the same
/// replies and keep the same data.
#[test]
fn in_memory_node_matches_a_real_server() {
    let server = Server::start();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let node = runtime
        .block_on(RawNode::connect(&server.url(), ClientId::from_bytes([1; 16])))
        .expect("a connection");
    let mut store = Store::default();
    store.subscribe(ClientId::from_bytes([1; 16]));
    let pair = std::cell::RefCell::new(Pair {
        server,
        node,
        store,
        started: {
            beginning();
            Wall::now()
        },
    });
    let cases = harness::repeats(60, 300);
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };

    proptest!(config, |(steps in proptest::collection::vec(step(), 1..40))| {
        let mut pair = pair.borrow_mut();
        pair.store.wipe();
        pair.server.command(&["FLUSHALL"]);
        for step in &steps {
            runtime.block_on(pair.take(step))?;
        }
    });
}
