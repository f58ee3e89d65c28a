//! Jobs on one replicated group, through a failover or the loss of a replica. Times are in
//! milliseconds.
//!
//! The lock and the confirmation are ideal: a primary votes for 3 s after it last had a majority,
//! and its successor grants no lock that is still valid.

use std::collections::BTreeMap;
use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::message::{Auxiliary, Data, Key, Operation, Reply};
use redquorum::protocol::lock::{Instant, NodeSet, Quorum, Ttl};
use redquorum::protocol::primitives::once::{
    Acks, Call, Context, End, Followers, Job, Params, Step,
};

use super::invariants::{Invariant, Witness};
use crate::simulation::engine::draw::Draw;

const SEEDS: u64 = 200;
const TTL: u64 = 10_000;
const CONFIRMATION: u64 = 3_000;
const RETENTION: u64 = 600_000;
const FAULT_AT: u64 = 20_000;
/// By now every failover has ended.
const CALM: u64 = 120_000;
const JOBS: u8 = 30;
/// The jobs share this many connections.
const CONNECTIONS: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    /// Sentinel promotes a replica, and then moves the others one at a time.
    Planned,
    Isolation,
    ReplicaDown,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    IgnoresReplicas,
    MajoritySuffices,
}

enum Event {
    Step(usize, Step),
    Result(usize),
    /// A server follows this primary, or none.
    Follow(usize, Option<usize>),
    /// Clients turn to the successor.
    Redirect,
}

#[derive(Clone, Default)]
struct Server {
    store: Store,
    follows: Option<usize>,
    syncs: u64,
    confirmed_until: u64,
}

/// One request for the job with the number `name`.
struct Client {
    job: Job,
    name: u8,
    locked_at: u64,
    valid_until: u64,
}

struct World {
    draw: Draw,
    bug: Option<Bug>,
    fault: Fault,
    confirm: u8,
    now: u64,
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    servers: Vec<Server>,
    /// The server that clients talk to.
    primary: usize,
    connections: [Followers; CONNECTIONS],
    clients: Vec<Client>,
    witness: Witness,
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut draw = Draw::new(seed);
        let servers = draw.pick(&[3, 3, 4, 5]);
        let confirm = servers as u8 / 2;
        let max_attempts = draw.pick(&[None, Some(1), Some(1)]);
        let mut world = Self {
            fault: draw.pick(&[
                Fault::Planned,
                Fault::Planned,
                Fault::Isolation,
                Fault::ReplicaDown,
            ]),
            draw,
            bug,
            confirm,
            now: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            servers: vec![Server::default(); servers],
            primary: 0,
            connections: [Followers::new(confirm); CONNECTIONS],
            clients: Vec::new(),
            witness: Witness::new(max_attempts, RETENTION),
        };
        (1..servers).for_each(|replica| world.after(0, Event::Follow(replica, Some(0))));
        world.plan_fault();
        for name in 0..JOBS {
            let first = world.draw.between(FAULT_AT - 4_000, FAULT_AT + 4_000);
            let standby = first + world.draw.below(20_000);
            [first, standby, CALM]
                .into_iter()
                .for_each(|start| world.add_client(start, name, max_attempts));
        }
        world
    }

    fn plan_fault(&mut self) {
        self.after(FAULT_AT, Event::Follow(1, None));
        if self.fault == Fault::ReplicaDown {
            let back = self.draw.between(100, 20_000);
            return self.after(FAULT_AT + back, Event::Follow(1, Some(0)));
        }
        let mut at = FAULT_AT + self.draw.between(100, 1_500);
        for replica in 2..self.servers.len() {
            let leaves = if self.fault == Fault::Isolation { FAULT_AT } else { at };
            self.after(leaves, Event::Follow(replica, None));
            if replica == 1 + usize::from(self.confirm) {
                let noticed = self.draw.between(100, 6_000);
                self.after(at + noticed, Event::Redirect);
            }
            at += self.draw.pick(&[100, 1_000, 7_000]);
            self.after(at, Event::Follow(replica, Some(1)));
        }
        self.after(at + 10_000, Event::Follow(0, Some(1)));
    }

    fn add_client(&mut self, start: u64, name: u8, max_attempts: Option<u32>) {
        let params = Params {
            period: b"today".into(),
            retention: Ttl::unchecked(Duration::from_millis(RETENTION)),
            max_attempts,
            again: false,
            runner: self.clients.len().to_string(),
            utc_offset: None,
        };
        self.after(start, Event::Step(self.clients.len(), Step::Connect));
        self.clients.push(Client {
            job: Job::new(&Key::new([name]), b"", params),
            name,
            locked_at: 0,
            valid_until: 0,
        });
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), event);
    }

    fn run(mut self) -> Witness {
        while let Some(((at, _), event)) = self.events.pop_first() {
            self.now = at;
            for server in 0..self.servers.len() {
                if self.replicas_of(server) >= self.confirm.into() {
                    self.servers[server].confirmed_until = at + CONFIRMATION;
                }
            }
            self.handle(event);
        }
        self.witness
    }

    fn instant(&self) -> Instant {
        Instant::default().after(Duration::from_millis(self.now))
    }

    fn replicas_of(&self, primary: usize) -> u64 {
        self.servers.iter().filter(|server| server.follows == Some(primary)).count() as u64
    }

    fn is_confirmed(&self) -> bool {
        self.now < self.servers[self.primary].confirmed_until
    }

    /// Applies a change to the primary and its replicas, and returns the primary's result.
    fn apply<T>(&mut self, mut change: impl FnMut(&mut Store) -> T) -> T {
        let replicas =
            self.servers.iter_mut().filter(|server| server.follows == Some(self.primary));
        replicas.for_each(|replica| drop(change(&mut replica.store)));
        change(&mut self.servers[self.primary].store)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Step(client, step) => self.step(client, step),
            Event::Result(client) if self.draw.chance(300) => {
                self.advance(client, |job, context| job.handle_result(Err(String::new()), context));
            }
            Event::Result(client) => {
                self.witness.success(self.clients[client].name);
                self.advance(client, |job, context| job.handle_result(Ok(()), context));
            }
            Event::Follow(replica, primary) => {
                self.servers[replica].follows = primary;
                if let Some(primary) = primary {
                    self.servers[primary].syncs += 1;
                    self.servers[replica].store = self.servers[primary].store.clone();
                }
            }
            Event::Redirect => {
                self.primary = 1;
                self.connections = [Followers::new(self.confirm); CONNECTIONS];
            }
        }
    }

    /// Renews the client's lock if possible, and reports an event to its machine.
    fn advance(&mut self, client: usize, handle: impl FnOnce(&mut Job, Context) -> Step) {
        let now = self.instant();
        let Client { name, valid_until, .. } = self.clients[client];
        let request = Auxiliary::AwaitReplicas { value: client.to_string().as_bytes().into() };
        let read = Operation::Auxiliary { key: Key::new([name]), request };
        let has_key = self.servers[self.primary].store.execute(&read, now).is_granted();
        if has_key && self.is_confirmed() && self.now < valid_until {
            self.clients[client].valid_until = self.now + TTL;
        }
        let context = Context {
            quorum: Quorum::of(1).unwrap(),
            groups: NodeSet::first(usize::from(self.bug != Some(Bug::IgnoresReplicas))),
            now,
            wall: self.now,
            validity: Duration::from_millis(
                self.clients[client].valid_until.saturating_sub(self.now),
            ),
        };
        let step = handle(&mut self.clients[client].job, context);
        let delay = if let Step::Send(batch) = &step { batch.delay.as_millis() as u64 } else { 0 };
        let latency = self.draw.between(1, 8);
        self.after(delay + latency, Event::Step(client, step));
    }

    fn step(&mut self, client: usize, step: Step) {
        let Client { name, locked_at, valid_until, .. } = self.clients[client];
        match step {
            Step::ClaimStandby => unreachable!("these jobs have a fixed wait"),
            Step::Connect => self.advance(client, Job::handle_connected),
            Step::Lock => self.lock(client),
            Step::Send(batch) => {
                let replies: Vec<_> =
                    batch.calls.into_iter().map(|call| vec![self.execute(client, call)]).collect();
                self.advance(client, |job, context| job.handle_replies(&replies, context));
            }
            Step::Start if self.now < valid_until => {
                self.witness.start(name, locked_at, self.now);
                let work = self.draw.spread(1, 2_000);
                self.after(work, Event::Result(client));
            }
            Step::Start => {}
            Step::End(end) => {
                if self.now < valid_until && end == (End::Finished { recorded: true }) {
                    self.witness.confirmed(name, locked_at);
                }
                self.witness.end(name, &end, self.fault != Fault::ReplicaDown && self.now < CALM);
                self.clients[client].valid_until = 0;
            }
        }
    }

    fn lock(&mut self, client: usize) {
        let name = self.clients[client].name;
        if std::mem::take(&mut self.clients[client].valid_until) != 0 {
            self.witness.seen.insert("relock");
        }
        let is_held =
            self.clients.iter().any(|other| other.name == name && other.valid_until > self.now);
        if is_held || !self.is_confirmed() {
            return self.after(500, Event::Step(client, Step::Lock));
        }
        let now = self.instant();
        let owner = client.to_string();
        self.apply(|store| store.put_foreign(&Key::new([name]), owner.as_bytes(), None, now));
        self.clients[client].locked_at = self.now;
        self.clients[client].valid_until = self.now + TTL;
        self.advance(client, |job, context| job.handle_lock(Some(owner.as_bytes()), context));
    }

    fn execute(&mut self, client: usize, Call { key, request, .. }: Call) -> Reply {
        let now = self.instant();
        let awaits_replicas = matches!(request, Auxiliary::AwaitReplicas { .. });
        if matches!(request, Auxiliary::RaiseCount { .. }) {
            self.witness.attempt(self.clients[client].name, client);
        }
        let operation = Operation::Auxiliary { key, request };
        let reply = self.apply(|store| store.execute(&operation, now));
        if !self.is_confirmed() {
            return Reply::Refused("not confirmed".into());
        }
        if !(awaits_replicas && reply.is_granted()) {
            return reply;
        }
        let replicas = self.replicas_of(self.primary);
        let acks = Acks { acks: replicas, replicas, syncs: self.servers[self.primary].syncs };
        match self.connections[client % CONNECTIONS].handle_acks(acks, now, now) {
            Reply::Data(Data::PartlyReplicated(_)) if self.bug == Some(Bug::MajoritySuffices) => {
                Reply::Granted
            }
            reply => reply,
        }
    }
}

#[test]
fn job_invariants_hold_through_failovers() {
    let mut has_relocked = false;
    for seed in 0..SEEDS {
        let witness = World::new(seed, None).run();
        assert_eq!(witness.violation, None, "seed {seed}");
        has_relocked |= witness.seen.contains("relock");
    }
    assert!(has_relocked);
}

#[test]
fn an_unreplicated_record_lets_a_job_start_twice() {
    for bug in [Bug::IgnoresReplicas, Bug::MajoritySuffices] {
        for invariant in [Invariant::StartsWithinLimit, Invariant::NoStartAfterSuccess] {
            let is_found = (0..SEEDS)
                .any(|seed| World::new(seed, Some(bug)).run().violation == Some(invariant));
            assert!(is_found, "{bug:?} did not break {invariant:?}");
        }
    }
}
