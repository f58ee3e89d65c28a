//! A client: takes one lock by its judge's verdict.

use std::time::Duration;

use redquorum::protocol::lock::eligibility::Eligibility;
use redquorum::protocol::lock::fencing::Retention;
use redquorum::protocol::lock::message::{Operation, Owner, Reply};
use redquorum::protocol::lock::verdict::Verdict;
use redquorum::protocol::lock::{Drift, Instant, Ttl, Validity};
use redquorum::protocol::nodes::judge::{Readings, Replication, Rules};
use redquorum::protocol::nodes::ledger::{EvictionCheck, Readback};
use redquorum::protocol::nodes::replicas::Confirm;
use redquorum::protocol::nodes::restart::{LongLocks, RestartDelay, Role};

use super::bugs::Bug;
use super::jobs::Host;
use super::server::micros;
use super::world::{Kind, Violation, World};
use crate::simulation::node_client::{NodeClient, Part, Request};
use crate::simulation::server_side::ProbeCount;

#[derive(Debug)]
pub struct Client {
    pub ttl: Ttl,
    pub task: NodeClient,
    /// The server to which it is connected.
    pub server: Option<usize>,
    /// The times of its last probe, and of the one before.
    pub probed: Instant,
    pub probed_before: Instant,
    /// The time of its first probe after eviction was turned on.
    pub saw_policy: Instant,
    /// The number of a check of the address that is under way.
    pub address_check: Option<u64>,
    pub paused_until: Instant,
    pub guard: Option<Guard>,
    /// A command that the server has executed, while the readings behind it are still due.
    pub write: Option<InFlight>,
    long_locks: LongLocks,
    /// When it last saw a rival's lock with two thirds of a long TTL left, unless it has had the
    /// lock since.
    pub met_long_lock: Instant,
    /// The server's replicas and role at the last probe.
    pub saw_replicas: u8,
    pub saw_role: Role,
    /// The server processes that it has probed, the latest last.
    pub runs: Vec<u64>,
    /// When it last found one again that it had left.
    pub returned_at: Instant,
    /// Its last increment of the probe counter, unless a later one was refused.
    pub counted: Option<ProbeCount>,
    pub has_new_rules: bool,
    pub host: Host,
    pub grants: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Guard {
    pub owner: Owner,
    pub validity: Validity,
    /// When the last grant or extension that counted was sent.
    pub started: Instant,
}

#[derive(Debug)]
pub struct InFlight {
    part: Part,
    started: Instant,
    readback: Readback,
    /// For an inspection: the holder that it must not miss.
    holder: Option<Owner>,
}

impl Client {
    pub fn new(ttl: Ttl, kind: Kind) -> Self {
        let is_group = kind == Kind::Sentinel;
        let confirm = match kind {
            Kind::Sentinel => Confirm::Implied(1),
            Kind::Jobs => Confirm::Written,
            _ => Confirm::Absent,
        };
        let delay = RestartDelay::new(ttl, Drift::default());
        Self {
            ttl,
            task: NodeClient::new(Rules {
                confirm,
                is_group,
                checks_address: !is_group,
                ..Rules::new(Some(delay))
            }),
            server: None,
            probed: Instant::default(),
            probed_before: Instant::default(),
            saw_policy: Instant::default(),
            address_check: None,
            paused_until: Instant::default(),
            guard: None,
            write: None,
            long_locks: LongLocks::default(),
            met_long_lock: Instant::default(),
            saw_replicas: 0,
            saw_role: Role::Primary,
            runs: Vec::new(),
            returned_at: Instant::default(),
            counted: None,
            has_new_rules: false,
            host: Host::default(),
            grants: 0,
        }
    }

    pub fn disconnect(&mut self) {
        self.server = None;
        self.write = None;
        self.task.disconnect();
    }

    pub fn holds(&self, now: Instant) -> bool {
        self.guard.is_some_and(|guard| guard.validity.holds_at(now))
    }
}

impl World {
    /// One step of a client: it connects, probes, writes, or reads the replies to a write.
    pub fn step(&mut self, index: usize) -> Result<(), Violation> {
        let client = &mut self.clients[index];
        if self.now < client.paused_until {
            return Ok(());
        }
        let Some(server) = client.server else {
            client.server = Some(self.draw.pick(&self.route));
            client.task.connect(self.now);
            let is_overlooked = self.has(Bug::AssumesConfirmSupport);
            let judge = &mut self.clients[index].task.judge;
            judge.handle_confirm_support(self.settings.supports_confirm || is_overlooked);
            self.drive_judge(index);
            return self.check_refusal(index);
        };
        if let Some(write) = client.write.take() {
            return self.finish_write(index, server, write);
        }
        client.task.tick();

        // As in the real client, a write follows a probe without waiting for its reply.
        client.task.before_requests(self.now);
        let readback = client.task.judge.readback();
        let is_refused = self.verdict(index).refusal.is_some();
        let holder = self.holder_to_show(index);
        self.drive_judge(index);
        if self.clients[index].server.is_none() {
            return Ok(());
        }

        if self.kind == Kind::Jobs && self.draw.chance(200) {
            return self.step_job(index, server);
        }
        if holder.is_some() && self.draw.chance(100) {
            let inspect = Operation::Inspect { key: self.key.clone() };
            self.send(index, server, inspect, readback).holder = holder;
        } else if self.clients[index].guard.is_some() || (!is_refused && self.wants_lock(index)) {
            self.use_lock(index, server, readback);
        }
        Ok(())
    }

    pub fn verdict(&self, index: usize) -> Verdict {
        let client = &self.clients[index];
        let now = if self.has(Bug::ProbeNeverExpires) { Instant::default() } else { self.now };
        let mut verdict = client.task.verdict(now);
        if self.has(Bug::GrantsDuringAddressCheck) && client.address_check.is_some() {
            verdict.eligibility = client.task.judge.memory().eligibility();
        }
        let is_overlooked = match verdict.eligibility {
            Eligibility::Replica => self.has(Bug::ReplicaVotes),
            Eligibility::Several => self.has(Bug::AlternatingServersVote),
            _ => false,
        };
        if is_overlooked {
            verdict.eligibility = Eligibility::COUNTS;
        }
        verdict.refusal.take_if(|refusal| self.has(Bug::ignoring(*refusal)));
        verdict
    }

    /// Asks for the lock, renews it, or releases it.
    fn use_lock(&mut self, index: usize, server: usize, readback: Readback) {
        let (key, ttl) = (self.key.clone(), self.clients[index].ttl);
        let is_working = self.clients[index].host.running.is_some();
        let operation = match self.clients[index].guard {
            None if is_working => return,
            // A token's step would hide a fault in that of the grant.
            None if self.draw.chance(500) => Operation::Set { key, owner: self.new_owner(), ttl },
            None => {
                // The clients' clocks differ by less than the restart delay.
                let candidate = micros(self.now) - 3_000_000 * index as u64;
                let (owner, retention) =
                    (self.new_owner(), Retention::new(Duration::from_secs(600)));
                Operation::SetFenced { key, owner, ttl, candidate, retention }
            }
            Some(Guard { owner, validity, .. })
                if !validity.holds_at(self.now)
                    || (!is_working && self.draw.chance(self.release_chance)) =>
            {
                self.clients[index].guard = None;
                Operation::Release { key, owner, asks: false }
            }
            Some(Guard { owner, .. }) => Operation::Extend { key, owner, ttl, carry: None },
        };
        self.send(index, server, operation, readback);
    }

    fn send(
        &mut self,
        index: usize,
        server: usize,
        operation: Operation,
        readback: Readback,
    ) -> &mut InFlight {
        let reply = self.servers[server].execute(&operation, self.settings, self.now);
        let readback = readback.behind([&operation]);
        let request = Request { id: 0, operation, may_repeat: true, ends_valid_lock: false };
        let part = Part::Answered(request, reply);
        self.clients[index].write.insert(InFlight {
            part,
            started: self.now,
            readback,
            holder: None,
        })
    }

    /// The server executes the readings behind a write, and the client reads all its replies.
    fn finish_write(
        &mut self,
        index: usize,
        server: usize,
        sent: InFlight,
    ) -> Result<(), Violation> {
        let InFlight { part, started, readback, holder } = sent;
        let operation = part.request().operation.clone();
        let readings = self.read_back(index, server, readback, &operation);
        let is_overlooked =
            readback.evictions == EvictionCheck::NONE && self.has(Bug::CountsGrantBehindProbe);
        let overlooked = match &part {
            Part::Answered(_, reply) if is_overlooked => Some(reply.clone()),
            _ => None,
        };

        let mut result = self.clients[index].task.handle_write(vec![part], &readings, self.now);
        if result.cause.is_some() {
            self.note(format!("c{index} waits after {:?}", readings.evictions));
        }
        let is_deserted = result.leaves && !self.has(Bug::StaysWithDesertedPrimary);
        if is_deserted || self.is_unconfirmed(server) {
            self.clients[index].disconnect();
            return Ok(());
        }

        let Some(reply) = overlooked.or(result.replies.pop().map(|(_, reply)| reply)) else {
            let client = &mut self.clients[index];
            let readback = client.task.readback(&operation);
            let part = result.held_back.pop().map(Part::HeldBack);
            client.write = part.map(|part| InFlight { part, started, readback, holder });
            return Ok(());
        };
        match (&operation, holder) {
            (Operation::Inspect { .. }, Some(holder)) => {
                self.check_inspection(index, server, holder, reply, &readings)
            }
            (Operation::Release { owner, .. }, _) => {
                let is_removed = reply.answers_release() && readback.evictions.keeps_ledger;
                if is_removed { self.check_released(server, *owner) } else { Ok(()) }
            }
            _ if operation.extends() => {
                self.count_extension(index, server, &operation, reply, started, &readings)
            }
            _ => self.count_grant(index, server, &operation, reply, started, &readings),
        }
    }

    fn read_back(
        &mut self,
        index: usize,
        server: usize,
        readback: Readback,
        operation: &Operation,
    ) -> Readings {
        let evictions = self.check_evictions(index, server, readback.evictions, operation);
        let server = &self.servers[server];
        let replication =
            Replication { role: Some(server.role), replicas: server.replicas(self.settings) };
        let reads_replicas = readback.replicas && !self.has(Bug::ReadsNoReplicasBehindWrites);
        Readings {
            evictions,
            marker: readback.marker.then(|| server.marker(self.settings)),
            replication: reads_replicas.then_some(replication),
        }
    }

    fn count_grant(
        &mut self,
        index: usize,
        server: usize,
        operation: &Operation,
        reply: Reply,
        started: Instant,
        readings: &Readings,
    ) -> Result<(), Violation> {
        let (key, owner) = (operation.key().clone(), operation.owner().expect("a lock's owner"));
        let eligibility = self.verdict(index).for_reply_to(operation);
        let eligibility = self.clients[index].long_locks.apply(&key, eligibility);
        let is_granted = reply.is_granted();
        let reply = eligibility.weigh(reply, started);
        if is_granted {
            self.check_grant(index, readings, reply.is_granted())?;
        }

        let client = &mut self.clients[index];
        let validity = Validity::new(started, client.ttl, Drift::default());
        match reply {
            Reply::Granted | Reply::Fenced(_) if validity.holds_at(self.now) => {
                client.guard = Some(Guard { owner, validity, started });
                client.grants += 1;
                client.long_locks.handle_acquired(&key);
                client.met_long_lock = Instant::default();
                self.note(format!("c{index} holds the lock on s{server}"));
                if let Reply::Fenced(token) = reply {
                    return self.check_token(token);
                }
            }
            Reply::Held(_) => self.meet_holder(index, server),
            _ => {
                let readback = client.task.judge.readback();
                self.send(index, server, Operation::Release { key, owner, asks: false }, readback);
            }
        }
        Ok(())
    }

    fn count_extension(
        &mut self,
        index: usize,
        server: usize,
        operation: &Operation,
        reply: Reply,
        started: Instant,
        readings: &Readings,
    ) -> Result<(), Violation> {
        let owner = operation.owner().expect("a lock's owner");
        let eligibility = self.verdict(index).for_reply_to(operation);
        let client = &mut self.clients[index];
        if !eligibility.weigh_extension(reply, started).is_granted() || !client.holds(self.now) {
            return Ok(());
        }

        let validity = Validity::new(started, client.ttl, Drift::default());
        client.guard = Some(Guard { owner, validity, started });
        self.check_extension(server, owner, readings)
    }

    /// A waiter's poll shows the holder's remaining TTL.
    fn meet_holder(&mut self, index: usize, server: usize) {
        let holder = self.servers[server].store.holder(&self.key, self.now);
        let Some(remaining) = holder.and_then(|holder| holder.remaining) else { return };
        let remembers = !self.has(Bug::ForgetsLongLocks);
        let client = &mut self.clients[index];
        if let Some(delay) = client.task.judge.rules().delay.filter(|_| remembers) {
            client.long_locks.handle_holder(&self.key, remaining, delay, self.now);
        }
        if remaining >= super::world::LONG_TTL * 2 / 3 {
            client.met_long_lock = self.now;
        }
    }
}
