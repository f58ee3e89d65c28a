//! Nodes, network and the driver of each short-lived client. Times are in milliseconds.

use std::collections::BTreeMap;
use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::message::{Auxiliary, Data, Key, Operation, Reply, Unknown};
use redquorum::protocol::lock::{Instant, NodeSet, Quorum, Ttl};
use redquorum::protocol::primitives::once::{
    Batch, Call, Context, End, Job, Params, Step, Until, is_recorded,
};

use super::invariants::Witness;
use crate::simulation::engine::draw::Draw;

const TTL: u64 = 200;
const TIMEOUT: u64 = 60;
const CLIENTS: usize = 40;
const PERIODS: u8 = 3;
/// Faulty clients start within this time.
const STORM: u64 = 6_000;
/// By now every faulty client has ended.
const CALM: u64 = 30_000;

/// A fault of the driver, which an invariant must notice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    StartsBeforeTheRecord,
    CountCanFall,
    ReadsBeforeConnecting,
    FailureCountsAsSuccess,
    RepairRenewsRetention,
}

/// Records are promised to survive either kind, but not both together.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Faults {
    /// Any call may be lost or late.
    Network,
    /// Of three nodes, the first is unreachable for some clients, the second loses its data, and
    /// the third connects slowly.
    DataLoss,
}

enum Event {
    Step(usize, Step),
    Connected(usize),
    Execute {
        client: usize,
        batch: u32,
        index: usize,
        node: usize,
        call: Call,
        repair_sent: Option<u64>,
    },
    Reply {
        client: usize,
        batch: u32,
        index: usize,
        node: usize,
        reply: Reply,
    },
    Timeout {
        client: usize,
        batch: u32,
    },
    Result(usize),
    Wipe,
}

struct Client {
    job: Job,
    period: u8,
    /// When it can first use each node.
    connected: Vec<u64>,
    locked_at: u64,
    valid_until: u64,
    /// When its machine chose the current step.
    decided_at: u64,
    /// When its work ended.
    ended_at: u64,
    /// The number of its current batch, and the replies so far.
    batch: u32,
    replies: Vec<Vec<Reply>>,
    pending: usize,
    until: Until,
}

pub struct World {
    draw: Draw,
    bug: Option<Bug>,
    faults: Faults,
    retention: Ttl,
    now: u64,
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    nodes: Vec<Store>,
    clients: Vec<Client>,
    witness: Witness,
}

impl World {
    pub fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut draw = Draw::new(seed);
        let (faults, nodes) =
            draw.pick(&[(Faults::Network, 3), (Faults::Network, 5), (Faults::DataLoss, 3)]);
        let (max_attempts, retention) =
            (draw.pick(&[None, Some(1), Some(2), Some(3)]), draw.pick(&[2_000, 60_000]));
        let mut world = Self {
            draw,
            bug,
            faults,
            retention: Ttl::unchecked(Duration::from_millis(retention)),
            now: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            nodes: vec![Store::default(); nodes],
            clients: Vec::new(),
            witness: Witness::new(max_attempts, retention),
        };
        for _ in 0..CLIENTS {
            let (start, period) = (world.draw.below(STORM), world.draw.below(PERIODS.into()) as u8);
            world.add_client(start, period, max_attempts);
        }
        (0..PERIODS).for_each(|period| {
            world.add_client(CALM + 1_000 * u64::from(period), period, max_attempts)
        });
        for _ in (0..20).filter(|_| faults == Faults::DataLoss) {
            let at = world.draw.below(STORM);
            world.after(at, Event::Wipe);
        }
        world
    }

    fn add_client(&mut self, start: u64, period: u8, max_attempts: Option<u32>) {
        let runner = self.clients.len().to_string();
        let params = Params {
            period: vec![period],
            retention: self.retention,
            max_attempts,
            again: false,
            runner,
            utc_offset: None,
        };
        let mut connected = vec![start; self.nodes.len()];
        if self.faults == Faults::DataLoss && start < CALM {
            (connected[0], connected[2]) = (self.draw.pick(&[start, u64::MAX]), start + 150);
        }
        self.after(start, Event::Step(self.clients.len(), Step::Connect));
        self.clients.push(Client {
            job: Job::new(&Key::new(*b"job"), b"", params),
            period,
            connected,
            locked_at: 0,
            valid_until: 0,
            decided_at: 0,
            ended_at: 0,
            batch: 0,
            replies: Vec::new(),
            pending: 0,
            until: Until::Sent,
        });
    }

    pub fn run(mut self) -> Witness {
        while let Some(((at, _), event)) = self.events.pop_first() {
            self.now = at;
            self.handle(event);
        }
        self.witness
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), event);
    }

    fn is_faulty(&mut self, per_mille: u64) -> bool {
        self.now < CALM && self.draw.chance(per_mille)
    }

    fn context(&self, client: usize) -> Context {
        Context {
            quorum: Quorum::of(self.nodes.len()).unwrap(),
            groups: NodeSet::EMPTY,
            now: Instant::default().after(Duration::from_millis(self.now)),
            wall: self.now,
            validity: Duration::from_millis(
                self.clients[client].valid_until.saturating_sub(self.now),
            ),
        }
    }

    /// Reports an event to a client's machine. The client may crash or be paused before it takes
    /// the next step.
    fn advance(&mut self, client: usize, handle: impl FnOnce(&mut Job, Context) -> Step) {
        let context = self.context(client);
        self.clients[client].decided_at = self.now;
        let step = handle(&mut self.clients[client].job, context);
        let delay = if let Step::Send(batch) = &step { batch.delay.as_millis() as u64 } else { 0 };
        let pause = if self.is_faulty(40) { self.draw.spread(50, 1_500) } else { 0 };
        if !self.is_faulty(20) {
            self.after(delay + pause, Event::Step(client, step));
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Step(client, step) => self.step(client, step),
            Event::Connected(client) => self.advance(client, Job::handle_connected),
            Event::Execute { client, batch, index, node, call, repair_sent } => {
                let reply = self.execute(node, call, repair_sent);
                self.transmit(Event::Reply { client, batch, index, node, reply });
            }
            Event::Reply { client, batch, index, node, reply }
                if self.clients[client].batch == batch =>
            {
                let quorum = self.context(client).quorum;
                let Client { replies, pending, until, .. } = &mut self.clients[client];
                (replies[index][node], *pending) = (reply, *pending - 1);
                if *pending == 0 || *until == Until::Confirmed && is_recorded(quorum, &replies[0]) {
                    self.end_batch(client);
                }
            }
            Event::Timeout { client, batch } if self.clients[client].batch == batch => {
                self.end_batch(client)
            }
            Event::Reply { .. } | Event::Timeout { .. } => {}
            Event::Result(client) => {
                let succeeds = !self.is_faulty(750);
                if succeeds {
                    self.witness.success(self.clients[client].period);
                }
                let is_ok = succeeds || self.bug == Some(Bug::FailureCountsAsSuccess);
                self.clients[client].ended_at = self.now;
                self.advance(client, |job, context| {
                    job.handle_result(is_ok.then_some(()).ok_or_else(String::new), context)
                });
            }
            Event::Wipe => self.nodes[1] = Store::default(),
        }
    }

    fn step(&mut self, client: usize, step: Step) {
        let Client { period, locked_at, valid_until, ended_at, .. } = self.clients[client];
        let is_valid = self.now < valid_until;
        match step {
            Step::ClaimStandby => unreachable!("these jobs have a fixed wait"),
            Step::Connect => {
                let attempts = self.clients[client].connected.iter().filter(|at| **at != u64::MAX);
                let last = attempts.max().filter(|_| self.bug != Some(Bug::ReadsBeforeConnecting));
                self.after(last.map_or(0, |at| at - self.now), Event::Connected(client));
            }
            Step::Lock => {
                let is_free = self.clients.iter().all(|other| other.valid_until <= self.now);
                if is_free {
                    (self.clients[client].locked_at, self.clients[client].valid_until) =
                        (self.now, self.now + TTL);
                } else if self.draw.chance(950) {
                    return self.after(20, Event::Step(client, Step::Lock));
                }
                self.advance(client, |job, context| {
                    job.handle_lock(is_free.then_some(b"owner"), context)
                });
            }
            Step::Send(batch) => self.send(client, batch),
            Step::Start if is_valid => {
                self.witness.start(period, locked_at, self.now);
                let work = self.draw.spread(1, TTL);
                self.after(work, Event::Result(client));
            }
            Step::Start => {}
            Step::End(end) => {
                if is_valid && end == (End::Finished { recorded: true }) {
                    self.witness.confirmed(period, ended_at);
                }
                self.witness.end(period, &end, self.now < CALM);
                self.clients[client].valid_until = 0;
            }
        }
    }

    fn send(&mut self, client: usize, Batch { calls, until, .. }: Batch) {
        let Client { period, batch, decided_at, ended_at, .. } = self.clients[client];
        let is_repair = until == Until::Replied && ended_at == 0;
        let (mut replies, mut pending) = (Vec::new(), 0);
        for (index, mut call) in calls.into_iter().enumerate() {
            replies.push(vec![Reply::Unknown(Unknown::Closed); self.nodes.len()]);
            match (self.bug, &mut call.request) {
                (Some(Bug::RepairRenewsRetention), Auxiliary::RestoreRecord { ttl, .. }) => {
                    *ttl = self.retention
                }
                (Some(Bug::CountCanFall), Auxiliary::RaiseCount { count, ttl }) => {
                    call.request = Auxiliary::WriteRecord {
                        value: count.to_string().as_bytes().into(),
                        ttl: *ttl,
                    };
                }
                _ => {}
            }
            for node in call.nodes.map(|node| node.index()) {
                if self.clients[client].connected[node] <= self.now {
                    let (call, repair_sent) = (call.clone(), is_repair.then_some(decided_at));
                    self.transmit(Event::Execute { client, batch, index, node, call, repair_sent });
                    pending += 1;
                }
            }
        }
        let is_hasty = until == Until::Confirmed && self.bug == Some(Bug::StartsBeforeTheRecord);
        if is_hasty {
            replies[0].fill(Reply::Granted);
        }
        if until == Until::Confirmed {
            self.witness.attempt(period, client);
        }
        let sender = &mut self.clients[client];
        (sender.replies, sender.pending, sender.until) = (replies, pending, until);
        self.after(
            if until == Until::Sent || is_hasty { 0 } else { TIMEOUT },
            Event::Timeout { client, batch },
        );
    }

    fn transmit(&mut self, event: Event) {
        let is_lossy = self.faults == Faults::Network;
        let delay = if is_lossy && self.is_faulty(60) {
            self.draw.spread(30, 1_500)
        } else {
            self.draw.between(1, 8)
        };
        if !(is_lossy && self.is_faulty(60)) {
            self.after(delay, event);
        }
    }

    fn end_batch(&mut self, client: usize) {
        self.clients[client].batch += 1;
        let replies = std::mem::take(&mut self.clients[client].replies);
        self.advance(client, |job, context| job.handle_replies(&replies, context));
    }

    fn execute(
        &mut self,
        node: usize,
        Call { key, request, .. }: Call,
        repair_sent: Option<u64>,
    ) -> Reply {
        let (now, writes) = (self.context(0).now, request.writes_record());
        let mut execute = |request| {
            self.nodes[node].execute(&Operation::Auxiliary { key: key.clone(), request }, now)
        };
        let reply = execute(request);
        if let (true, Reply::Data(Data::Ttl(left))) = (writes, execute(Auxiliary::ReadTtl)) {
            let took = repair_sent.map(|sent| self.now - sent);
            self.witness.write(&key, self.now + left.as_millis() as u64, took, self.now);
        }
        reply
    }
}
