//! A client: takes one lock by its judge's verdict.

use std::time::Duration;

use redquorum::protocol::lock::fencing::{FencingToken, Retention};
use redquorum::protocol::lock::message::{HolderValue, Operation, Owner, Reply};
use redquorum::protocol::lock::verdict::Verdict;
use redquorum::protocol::lock::{Drift, Instant, Quorum, Ttl, Validity};
use redquorum::protocol::nodes::judge::{Readings, Replication, Rules};
use redquorum::protocol::nodes::ledger::{EvictionCheck, Finding, Readback};
use redquorum::protocol::nodes::replicas::Confirm;
use redquorum::protocol::nodes::restart::{LongLocks, RestartDelay, Role};
use redquorum::protocol::primitives::once::{Storage, VolatileNodes};

use super::bugs::Bug;
use super::server::micros;
use super::world::{Kind, Violation, World};
use crate::simulation::node_client::{NodeClient, Part, Request};

#[derive(Debug)]
pub struct Client {
    pub ttl: Ttl,
    pub task: NodeClient,
    /// The server to which it is connected.
    pub server: Option<usize>,
    pub probed: Instant,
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
    /// How many replicas the server had at the last probe.
    pub saw_replicas: u8,
    pub grants: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Guard {
    pub owner: Owner,
    pub validity: Validity,
}

#[derive(Debug)]
pub struct InFlight {
    part: Part,
    started: Instant,
    readback: Readback,
}

impl Client {
    pub fn new(ttl: Ttl, is_group: bool) -> Self {
        let confirm = if is_group { Confirm::Implied(1) } else { Confirm::Absent };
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
            address_check: None,
            paused_until: Instant::default(),
            guard: None,
            write: None,
            long_locks: LongLocks::default(),
            met_long_lock: Instant::default(),
            saw_replicas: 0,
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
            self.drive_judge(index);
            return Ok(());
        };
        if let Some(write) = client.write.take() {
            return self.finish_write(index, server, write);
        }
        client.task.tick();

        // As in the real client, a write follows a probe without waiting for its reply.
        client.task.before_requests(self.now);
        let readback = client.task.judge.readback();
        let is_refused = self.verdict(index).refusal.is_some();
        self.drive_judge(index);
        if self.clients[index].server.is_none() {
            return Ok(());
        }
        if self.draw.chance(20) {
            return self.run_job(index, server);
        }
        if self.clients[index].guard.is_some() || (!is_refused && self.wants_lock(index)) {
            self.use_lock(index, server, readback);
        }
        Ok(())
    }

    pub fn verdict(&self, index: usize) -> Verdict {
        let client = &self.clients[index];
        let mut verdict = client.task.verdict(self.now);
        if self.has(Bug::GrantsDuringAddressCheck) && client.address_check.is_some() {
            verdict.eligibility = client.task.judge.memory().eligibility();
        }
        verdict.refusal.take_if(|refusal| self.has(Bug::ignoring(*refusal)));
        verdict
    }

    /// Asks for the lock, renews it, or releases it.
    fn use_lock(&mut self, index: usize, server: usize, readback: Readback) {
        let (key, ttl) = (self.key.clone(), self.clients[index].ttl);
        let operation = match self.clients[index].guard {
            // A token's step would hide a fault in that of the grant.
            None if self.draw.chance(500) => Operation::Set { key, owner: self.new_owner(), ttl },
            None => {
                // The clients' clocks differ by less than the restart delay.
                let candidate = micros(self.now) - 3_000_000 * index as u64;
                let (owner, retention) =
                    (self.new_owner(), Retention::new(Duration::from_secs(600)));
                Operation::SetFenced { key, owner, ttl, candidate, retention }
            }
            Some(Guard { owner, validity })
                if !validity.holds_at(self.now) || self.draw.chance(self.release_chance) =>
            {
                self.clients[index].guard = None;
                Operation::Release { key, owner, asks: false }
            }
            Some(Guard { owner, .. }) => Operation::Extend { key, owner, ttl, carry: None },
        };
        self.send(index, server, operation, readback);
    }

    fn send(&mut self, index: usize, server: usize, operation: Operation, readback: Readback) {
        let reply = self.servers[server].execute(&operation, self.now);
        let readback = readback.behind([&operation]);
        let request = Request { id: 0, operation, may_repeat: true, ends_valid_lock: false };
        let part = Part::Answered(request, reply);
        self.clients[index].write = Some(InFlight { part, started: self.now, readback });
    }

    /// The server executes the readings behind a write, and the client reads all its replies.
    fn finish_write(
        &mut self,
        index: usize,
        server: usize,
        sent: InFlight,
    ) -> Result<(), Violation> {
        let InFlight { part, started, readback } = sent;
        let operation = part.request().operation.clone();
        let readings = self.read_back(index, server, readback, &operation);
        let is_overlooked =
            readback.evictions == EvictionCheck::None && self.has(Bug::CountsGrantBehindProbe);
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

        let client = &mut self.clients[index];
        let Some(reply) = overlooked.or(result.replies.pop().map(|(_, reply)| reply)) else {
            let readback = client.task.readback(&operation);
            let part = result.held_back.pop().map(Part::HeldBack);
            client.write = part.map(|part| InFlight { part, started, readback });
            return Ok(());
        };
        let grants = client.grants;
        self.count_reply(index, server, operation, reply, started, readback)?;
        if self.clients[index].grants > grants {
            self.check_grant(index, &readings)?;
        }
        Ok(())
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

    /// No grant counts on a server that its client has refused, or has just seen as a replica.
    fn check_grant(&self, index: usize, readings: &Readings) -> Result<(), Violation> {
        let is_replica = readings.replication.is_some_and(|it| it.role == Some(Role::Replica));
        if is_replica || self.verdict(index).refusal.is_some() {
            return Err(Violation::UnsafeGrant);
        }
        Ok(())
    }

    fn count_reply(
        &mut self,
        index: usize,
        server: usize,
        operation: Operation,
        reply: Reply,
        started: Instant,
        readback: Readback,
    ) -> Result<(), Violation> {
        let eligibility = self.verdict(index).for_reply_to(&operation);
        let client = &mut self.clients[index];
        let validity = Validity::new(started, client.ttl, Drift::default());
        match operation {
            Operation::Set { key, owner, .. } | Operation::SetFenced { key, owner, .. } => {
                match client.long_locks.apply(&key, eligibility).weigh(reply, started) {
                    reply @ (Reply::Granted | Reply::Fenced(_)) if validity.holds_at(self.now) => {
                        client.guard = Some(Guard { owner, validity });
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
                        let undo = Operation::Release { key, owner, asks: false };
                        self.send(index, server, undo, readback);
                    }
                }
            }
            Operation::Extend { owner, .. } => {
                let counts = eligibility.weigh_extension(reply, started).is_granted();
                if counts && client.holds(self.now) {
                    client.guard = Some(Guard { owner, validity });
                }
            }
            Operation::Release { owner, .. }
                if reply.answers_release() && readback.evictions == EvictionCheck::Ledger =>
            {
                return self.check_released(server, owner);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_token(&mut self, token: FencingToken) -> Result<(), Violation> {
        let has_fallen = self.last_token.replace(token).is_some_and(|last| token <= last);
        if has_fallen && self.kind == Kind::Cache { Err(Violation::TokenFalls) } else { Ok(()) }
    }

    /// A client that keeps the ledger leaves no entry there with a release that was answered.
    fn check_released(&mut self, server: usize, owner: Owner) -> Result<(), Violation> {
        let mut store = self.servers[server].store.clone();
        let query = Operation::Inspect { key: self.key.clone() };
        let findings = store.record(0, &query, Duration::ZERO, self.now).findings;
        let own = HolderValue::Owner(owner);
        let is_own = |it: &Finding| matches!(it, Finding::Rival(holder) if holder.value == own);
        if findings.iter().any(is_own) { Err(Violation::EntryLeft) } else { Ok(()) }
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

    /// Runs the history's one job, unless the server has its record or could have lost that.
    fn run_job(&mut self, index: usize, server: usize) -> Result<(), Violation> {
        let quorum = Quorum::of(1).expect("one node");
        let storage = Storage {
            can_evict: self.settings.can_evict,
            lacks_append_only_file: !self.settings.has_append_only_file,
            ..Storage::default()
        };
        let is_refused = VolatileNodes::among(quorum, |_| storage).refuse_jobs(quorum)
            && !self.has(Bug::AcceptsVolatileRecords);
        if !self.has_job || is_refused || self.servers[server].has_job_record {
            return Ok(());
        }

        self.note(format!("c{index} runs the job on s{server}"));
        self.servers[server].has_job_record = true;
        if std::mem::replace(&mut self.has_run_job, true) {
            return Err(Violation::JobRepeated);
        }
        Ok(())
    }
}
