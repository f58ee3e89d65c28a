//! Waiters for a permit against the store of their queue node: a slot that is withheld after a
//! failed claim is offered again without waiting for a regular poll.

use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::message::{ClientId, ConnectionId, Key, Operation, Owner};
use redquorum::protocol::lock::{Drift, Instant, Quorum, Ttl};
use redquorum::protocol::nodes::rank::{NodeName, rank};
use redquorum::protocol::primitives::owner::OwnerKind;
use redquorum::protocol::primitives::slots::Semaphore;
use redquorum::protocol::waiting::signal::{Signal, Signals};
use redquorum::protocol::waiting::waiter::{ClaimFailure, Event, Waiter, WaiterSettings};

const CLIENT: ClientId = ClientId::from_bytes([9; 16]);
const HOLDER: Owner = Owner::from_bytes([1; 16]);
const OFFER: Duration = Duration::from_millis(500);

/// A semaphore whose two permits are taken, and two waiters.
struct Scene {
    semaphore: Semaphore,
    store: Store,
    now: Instant,
    waiters: Vec<Waiter>,
    owners: u8,
}

impl Scene {
    fn new() -> Self {
        let semaphore = Semaphore::new(b"s", 2).unwrap();
        let mut scene = Self {
            semaphore,
            store: Store::default(),
            now: Instant::default(),
            waiters: Vec::new(),
            owners: 0,
        };
        scene.store.subscribe(CLIENT);
        (0..2).for_each(|slot| scene.take(slot));
        let settings = WaiterSettings {
            client: CLIENT,
            hand_over: Ttl::unchecked(OFFER),
            reply_timeout: OFFER,
            drift: Drift::default(),
        };
        for index in 0..2 {
            let ranks = rank(b"s", &[Some(NodeName::of(b"a"))], Quorum::of(1).unwrap());
            scene.waiters.push(Waiter::new(scene.semaphore.queue().clone(), ranks, settings, 7));
            scene.waiters[index].wait_for_turns();
            scene.drain(index);
        }
        scene
    }

    fn take(&mut self, slot: u8) {
        let (key, ttl) = (self.semaphore.slot(slot), Ttl::unchecked(Duration::from_secs(10)));
        assert!(
            self.store.execute(&Operation::Set { key, owner: HOLDER, ttl }, self.now).is_granted()
        );
    }

    fn release(&mut self, slot: u8) {
        let (key, hand_over) = (self.semaphore.slot(slot), Ttl::unchecked(OFFER));
        self.store.execute(
            &Operation::HandOver { key, owner: HOLDER, client: CLIENT, hand_over },
            self.now,
        );
        self.deliver_wake_ups();
    }

    /// Executes a waiter's commands.
    fn drain(&mut self, index: usize) {
        let waiter = &mut self.waiters[index];
        if waiter.wants_owner() {
            self.owners += 1;
            waiter.supply(
                OwnerKind::QueuedForPermit { last_slot: 1 }.owner([self.owners; 16]),
                false,
                true,
                self.now,
            );
        }
        while let Some(send) = waiter.poll_send() {
            waiter.handle_sent(send.call, Ok(ConnectionId(1)), self.now);
            waiter.handle_reply(
                send.call,
                ConnectionId(1),
                self.store.execute(&send.operation, self.now),
                self.now,
            );
        }
        self.deliver_wake_ups();
    }

    fn deliver_wake_ups(&mut self) {
        for wake_up in self.store.take_wake_ups() {
            let mut signals = Signals::default();
            signals.add(Signal::Offered(Semaphore::of_slot(&wake_up.key).unwrap().1));
            let waiter =
                self.waiters.iter_mut().find(|waiter| waiter.owner() == wake_up.owner).unwrap();
            waiter.handle_signals(&signals, self.now);
        }
    }

    /// The slot that a waiter wants to claim now.
    fn claims(&mut self, index: usize) -> Option<Key> {
        let waiter = &mut self.waiters[index];
        matches!(waiter.poll_event(), Some(Event::Claim(_))).then(|| waiter.offered_key())
    }

    fn fail_claim(&mut self, index: usize) {
        let failure = ClaimFailure {
            best: true,
            refused: true,
            holder: false,
            remaining: None,
            endless: false,
            foreign: false,
        };
        let waiter = &mut self.waiters[index];
        waiter.claim_failed(waiter.doubt(), failure, self.now);
        self.drain(index);
    }
}

#[test]
fn a_waiter_that_gets_another_permit_passes_its_withheld_slot_on() {
    let mut scene = Scene::new();
    scene.release(0);
    assert_eq!(scene.claims(0), Some(scene.semaphore.slot(0)));
    scene.fail_claim(0);

    scene.release(1);
    assert_eq!([scene.claims(0), scene.claims(1)], [Some(scene.semaphore.slot(1)), None]);
    scene.take(1);
    scene.waiters[0].give_up();
    scene.drain(0);

    assert_eq!(scene.claims(1), Some(scene.semaphore.slot(0)));
}

#[test]
fn a_waiter_polls_when_its_withheld_slot_is_due_even_if_another_polls_for_its_client() {
    let mut scene = Scene::new();
    (0..2).for_each(|slot| scene.release(slot));
    assert_eq!(
        [scene.claims(0), scene.claims(1)],
        [0, 1].map(|slot| Some(scene.semaphore.slot(slot)))
    );
    scene.take(0);
    scene.fail_claim(0);
    scene.fail_claim(1);
    scene.waiters[1].set_leads(false, scene.now);

    scene.now = scene.now.after(Duration::from_millis(20));
    (0..2).for_each(|index| {
        scene.waiters[index].handle_timeout(scene.now);
        scene.drain(index);
    });

    assert_eq!(scene.claims(0), Some(scene.semaphore.slot(1)));
}
