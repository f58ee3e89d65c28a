//! The scripts of a semaphore's queue and of a gate reply and publish as `Store` does, in random
//! histories on a real server.

use std::collections::BTreeSet;
use std::time::Duration;

use harness::Server;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use redquorum::node::store::Store;
use redquorum::protocol::lock::message::{Auxiliary, ClientId, Key, Operation, Owner, Reply};
use redquorum::protocol::lock::{Instant, Ttl};
use redquorum::protocol::primitives::owner::OwnerKind;
use redquorum::protocol::primitives::slots::Semaphore;
use redquorum::testing::hooks::{script_command, script_reply};

use crate::runner::BEFORE;

/// The scripts see a staged time, but keys expire in real time. So every TTL is in hours, and a
/// history is shorter than the TTL of a queue.
const HOUR: Duration = Duration::from_secs(3_600);
const START: u64 = 1_800_000_000_000;
const STEPS: usize = 60;

/// The third client has no subscription, and the fourth polls.
const CLIENTS: [u8; 4] = [1, 2, 3, 4];

fn client(number: u8) -> ClientId {
    ClientId::from_bytes([number; 16])
}

fn channel(client: ClientId) -> String {
    format!("redquorum:wake:{}", String::from_utf8_lossy(&client.to_hex()))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Scene {
    Semaphore,
    /// Some waiters stand in the slots' own queues.
    MixedSemaphore,
    Gate,
}

fn draw(scene: Scene, random: &mut StdRng) -> Operation {
    let number = random.random_range(0..10);
    let member = CLIENTS[usize::from(number % 4)];
    let semaphore = Semaphore::new(b"s", if number == 5 { 1 } else { 3 }).unwrap();
    let slot = semaphore.random_slot(random.random());
    let (queue, key, kind) = match scene {
        Scene::Gate => {
            let gate = Key::new(*b"{k}:redquorum:gate");
            (
                gate.clone(),
                gate,
                if number < 2 { OwnerKind::Writer } else { OwnerKind::QueuedReader },
            )
        }
        Scene::MixedSemaphore if number < 2 => {
            (semaphore.slot(0), semaphore.slot(0), OwnerKind::Plain)
        }
        _ => (semaphore.queue().clone(), semaphore.slot(slot), semaphore.waiter_kind()),
    };
    let (owner, client, holder) =
        (kind.owner([number; 16]), client(member), Owner::from_bytes([0x20 + slot; 16]));
    // Offers lapse in the staged time. Reservations must not, since they are keys.
    let hand_over =
        Ttl::unchecked(if scene == Scene::Semaphore { Duration::from_millis(1_500) } else { HOUR });
    match random.random_range(0..11) {
        0..5 => {
            let earlier = kind.owner([(number + 4) % 8; 16]);
            let rename_from =
                (number < 8 && number != 5 && random.random_ratio(1, 4)).then_some(earlier);
            Operation::Queue {
                key: queue,
                owner,
                client,
                polls: member == 4,
                rename_from,
                yields: false,
                // A waiter that knows its score searches all slots for its offer.
                score: (number % 3 == 0).then_some(START * 1_000 + u64::from(number)),
                hand_over,
            }
        }
        5..7 => Operation::Claim {
            key,
            owner: holder,
            ttl: Ttl::unchecked(HOUR * (2 + u32::from(slot))),
            fence: None,
        },
        // The undo of a refused attempt.
        7 if number < 3 => {
            Operation::HandOver { key, owner: Owner::from_bytes([0x30; 16]), client, hand_over }
        }
        7 => Operation::HandOver { key, owner: holder, client, hand_over },
        8 => {
            // Before all entries, or among them.
            let score =
                (START - 1 + random.random_range(0..2) * random.random_range(0..9_000)) * 1_000;
            Operation::Auxiliary {
                key: queue,
                request: Auxiliary::DonateTurn { owner, client, score },
            }
        }
        _ => Operation::HandOver { key, owner, client, hand_over },
    }
}

/// What a try asks before it keeps the gate or this slot.
fn probe(scene: Scene, slot: u8) -> Operation {
    if scene == Scene::Gate {
        Operation::Auxiliary {
            key: Key::new(*b"{k}:redquorum:gate"),
            request: Auxiliary::ProbeQueue,
        }
    } else {
        Operation::Auxiliary {
            key: Semaphore::queue_key(b"s"),
            request: Auxiliary::ProbeOffer(slot),
        }
    }
}

/// Without the TTLs of keys. Among reservations and offers of the same length, either may be
/// reported.
fn comparable(mut reply: Reply, scene: Scene) -> Reply {
    let is_queued = matches!(reply, Reply::Queued(_));
    let holder = match &mut reply {
        Reply::Held(holder) => Some(holder),
        Reply::Queued(position) => position.holder.as_mut(),
        _ => None,
    };
    if let Some(holder) = holder {
        holder.remaining = holder.remaining.filter(|left| *left < HOUR / 2);
        if is_queued && matches!(scene, Scene::MixedSemaphore) {
            holder.value = redquorum::protocol::lock::message::HolderValue::Unnamed;
        }
    }
    reply
}

#[test]
fn semaphore_and_writer_queues_match_the_in_memory_store() {
    let server = Server::start();
    let mut connection = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
    let mut listener = connection.as_pubsub();
    listener.subscribe(&[channel(client(1)), channel(client(2)), "end".into()]).unwrap();
    let (mut seen, mut probes) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..harness::repeats(50, 150) {
        let (mut random, mut store) = (StdRng::seed_from_u64(seed), Store::default());
        let scene = [Scene::Semaphore, Scene::MixedSemaphore, Scene::Gate][seed as usize % 3];
        let denied = *["", "", "MGET", "EXISTS"]
            .choose(&mut random)
            .filter(|_| scene == Scene::Semaphore)
            .unwrap_or(&"");
        let mut millis = START;
        server.command(&["FLUSHALL"]);
        [1, 2].into_iter().for_each(|number| store.subscribe(client(number)));
        for step in 0..STEPS {
            millis += random.random_range(0..900) * u64::from(random.random_ratio(1, 2));
            let operation = draw(scene, &mut random);
            let expected = comparable(
                store.execute(&operation, Instant::from_nanos(millis * 1_000_000)),
                scene,
            );
            let mut words = script_command(std::slice::from_ref(&operation));
            words[1] = [BEFORE.as_bytes(), &words[1]].concat();
            let (seconds, micros) =
                ((millis / 1_000).to_string(), (millis % 1_000 * 1_000).to_string());
            words.extend(
                [&seconds, &micros, denied, "", "NOPERM", "", "", "0", "300"].map(Vec::from),
            );
            let reply = comparable(script_reply(&operation, server.command(&words)), scene);
            assert_eq!(reply, expected, "seed {seed}, step {step}: {operation:?}");

            let probe = probe(scene, step as u8 % 3);
            let probed =
                script_reply(&probe, server.command(&script_command(std::slice::from_ref(&probe))));
            let expected = store.execute(&probe, Instant::from_nanos(millis * 1_000_000));
            assert_eq!(probed, expected, "seed {seed}, step {step}: {probe:?} after {operation:?}");
            probes.insert((scene == Scene::Gate, probed == Reply::Awaited));

            server.command(&["PUBLISH", "end", ""]);
            let messages = std::iter::repeat_with(|| listener.get_message().unwrap());
            let published: Vec<_> = messages
                .take_while(|message| message.get_channel_name() != "end")
                .map(|message| {
                    (message.get_channel_name().to_owned(), message.get_payload_bytes().to_vec())
                })
                .collect();
            let woken = store.take_wake_ups().into_iter();
            let woken: Vec<_> = woken
                .map(|to| (channel(to.client), [&to.owner.to_hex()[..], &to.key].concat()))
                .collect();
            assert_eq!(published, woken, "seed {seed}, step {step}: {operation:?}");

            seen.extend(match reply {
                Reply::Offered { .. } => Some("offered"),
                Reply::Granted if operation.owner().is_none() => Some("donated"),
                Reply::HeldWithWaiters(_) if scene == Scene::Semaphore => Some("waiters reported"),
                Reply::SlotQueuesInUse => Some("slot queues"),
                Reply::HandedOver if scene == Scene::Semaphore => Some("slot handed over"),
                _ => (scene == Scene::Gate && woken.len() > 1).then_some("readers together"),
            });
        }
    }
    assert_eq!(seen.len(), 6, "{seen:?}");
    assert_eq!(probes.len(), 4, "each probe must have had both replies: {probes:?}");
}

#[test]
fn a_free_permit_takes_as_many_commands_in_a_large_semaphore_as_in_a_small_one() {
    let server = Server::start();
    let [small, large] = [10, 250].map(|permits| {
        server.command(&["FLUSHALL"]);
        let semaphore = Semaphore::new(b"s", permits).unwrap();
        for slot in semaphore.slots().step_by(2) {
            server.command(&[b"SET".to_vec(), semaphore.slot(slot).to_vec(), b"held".to_vec()]);
        }
        let poll = Operation::Queue {
            key: semaphore.queue().clone(),
            owner: semaphore.waiter_kind().owner([4; 16]),
            client: client(1),
            polls: false,
            rename_from: None,
            yields: false,
            score: None,
            hand_over: Ttl::unchecked(HOUR),
        };

        server.command(&["CONFIG", "RESETSTAT"]);
        let reply =
            script_reply(&poll, server.command(&script_command(std::slice::from_ref(&poll))));
        assert!(matches!(reply, Reply::Offered { slot: 5, .. }), "{reply:?}");
        server.info("stats", "total_commands_processed").unwrap()
    });
    assert_eq!(small, large);
}

/// The offer to a client's first waiter can end that client's record: if the wake-up finds no
/// subscriber, or if an eviction has reset its count of entries.
#[test]
fn a_polling_waiter_gets_a_free_slot_whatever_becomes_of_its_clients_record() {
    let semaphore = Semaphore::new(b"s", 2).unwrap();
    let slots: Vec<_> = semaphore.slots().map(|slot| semaphore.slot(slot)).collect();
    let (holder, ttl) = (Owner::from_bytes([0x20; 16]), Ttl::unchecked(HOUR));

    for is_evicted in [false, true] {
        let (server, mut store) = (Server::start(), Store::default());
        let mut execute = |operation: Operation| {
            let reply = server.command(&script_command(std::slice::from_ref(&operation)));
            [script_reply(&operation, reply), store.execute(&operation, Instant::default())]
        };
        let poll = |number| Operation::Queue {
            key: semaphore.queue().clone(),
            owner: semaphore.waiter_kind().owner([number; 16]),
            client: client(1),
            polls: is_evicted,
            rename_from: None,
            yields: false,
            score: None,
            hand_over: ttl,
        };

        for key in slots.iter().cloned() {
            execute(Operation::Claim { key, owner: holder, ttl, fence: None });
        }
        execute(poll(1));
        for key in slots.iter().cloned() {
            execute(Operation::Release { key, owner: holder, asks: false });
        }
        if is_evicted {
            let evict = "return redis.call('DEL', redis.call('KEYS', '*:lives')[1])";
            server.command(&["EVAL", evict, "0"]);
        }

        for reply in execute(poll(2)) {
            assert!(matches!(reply, Reply::Offered { .. }), "evicted: {is_evicted}, {reply:?}");
        }
    }
}
