//! A client: drives its judge as a node's task does, and takes one lock by its verdict.

use std::time::Duration;

use redquorum::protocol::lock::fencing::{FencingToken, Retention};
use redquorum::protocol::lock::message::{HolderValue, Operation, Owner, Reply};
use redquorum::protocol::lock::verdict::Verdict;
use redquorum::protocol::lock::{Drift, Instant, Quorum, Ttl, Validity};
use redquorum::protocol::nodes::address_check::{CONNECTIONS, CheckResult};
use redquorum::protocol::nodes::judge::{AddressCheck, Demand, Departure, Judge, Readback, Rules};
use redquorum::protocol::nodes::ledger::Finding;
use redquorum::protocol::nodes::replicas::Confirm;
use redquorum::protocol::nodes::restart::{
    EvictionCheck, LongLocks, Marker, PROBE_INTERVAL, RestartDelay, Role, marker_date,
};
use redquorum::protocol::primitives::once::{Storage, VolatileNodes};

use super::bugs::Bug;
use super::server::micros;
use super::world::{Kind, Violation, World};

const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Client {
    pub ttl: Ttl,
    pub judge: Judge,
    pub doubts: u64,
    /// The server to which it is connected.
    pub server: Option<usize>,
    pub probed: Instant,
    checked_address: Instant,
    pub paused_until: Instant,
    pub guard: Option<Guard>,
    /// A command that the server has executed, while the readings behind it are still due.
    pub write: Option<Write>,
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
pub struct Write {
    operation: Operation,
    reply: Reply,
    started: Instant,
    readback: Readback,
}

impl Client {
    pub fn new(ttl: Ttl, is_group: bool) -> Self {
        let confirm = if is_group { Confirm::Implied(1) } else { Confirm::Absent };
        let delay = RestartDelay::new(ttl, Drift::default());
        Self {
            ttl,
            judge: Judge::new(Rules {
                confirm,
                is_group,
                checks_address: !is_group,
                ..Rules::new(Some(delay))
            }),
            doubts: 0,
            server: None,
            probed: Instant::default(),
            checked_address: Instant::default(),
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
            self.connect(index);
            return Ok(());
        };
        if let Some(write) = client.write.take() {
            return self.finish_write(index, server, write);
        }

        // As in the real client, a write follows a probe without waiting for its reply.
        let readback = client.judge.readback();
        let is_doubted = client.doubts != client.judge.judgement().checked_doubts;
        if is_doubted || self.now.since(client.probed) >= PROBE_INTERVAL {
            self.probe(index, server, false);
        }
        self.recheck_address(index);
        if self.clients[index].server.is_none() {
            return Ok(());
        }
        if self.draw.chance(20) {
            return self.run_job(index, server);
        }
        self.use_lock(index, server, readback);
        Ok(())
    }

    fn connect(&mut self, index: usize) {
        let server = self.draw.pick(&self.route);
        self.clients[index].server = Some(server);
        self.probe(index, server, true);
        if self.clients[index].judge.address_check() == AddressCheck::BeforeUse {
            self.check_address(index);
        }
    }

    fn probe(&mut self, index: usize, server: usize, is_first: bool) {
        self.observe(index, server, is_first);
        let departure = self.clients[index].judge.departure(self.now);
        let stays = self.has(match departure {
            Some(Departure::Outdated) => Bug::NeverLeavesRefusedServer,
            _ => Bug::StaysWithDesertedPrimary,
        });
        let is_unconfirmed = self.is_group && self.servers[server].replicas == 0;
        if is_unconfirmed || (departure.is_some() && !stays) {
            self.note(format!("c{index} leaves s{server}: {departure:?}"));
            return self.clients[index].disconnect();
        }

        let may_mark = !self.settings.forbids_time && !self.settings.forbids_marker;
        if may_mark && self.clients[index].judge.needs_marker(false) {
            let replaces = self.servers[server].marker.is_some();
            let since = marker_date(micros(self.now), Duration::ZERO, replaces);
            self.servers[server].marker = Some(Marker { id: self.new_id(), since });
            self.tell_of_marker(server);
            self.observe(index, server, false);
        }
        self.test_ledger(index, server);
        self.servers[server].has_canary |= self.clients[index].judge.may_leave_canary(false);
    }

    fn observe(&mut self, index: usize, server: usize, is_first: bool) {
        let mut observation = self.servers[server].observe(self.settings, is_first, self.now);
        self.falsify_evictions(index, &mut observation);
        let client = &mut self.clients[index];
        observation.doubts = client.doubts;
        client.probed = self.now;
        client.saw_replicas = self.servers[server].replicas;
        if let Some(cause) = client.judge.handle_probe(&observation) {
            self.note(format!("c{index}: s{server} is too young: {cause}"));
        }
        let count = self.new_number();
        self.clients[index].judge.handle_count(Some(count), self.now);
    }

    /// A server tells the clients that track its marker of a change.
    pub fn tell_of_marker(&mut self, server: usize) {
        let is_tracked = self.settings.tracks_marker && !self.settings.forbids_marker;
        for client in &mut self.clients {
            client.doubts += u64::from(is_tracked && client.server == Some(server));
        }
    }

    /// A check beside the renewals takes some steps.
    fn recheck_address(&mut self, index: usize) {
        let client = &self.clients[index];
        let is_due = match client.judge.address_check() {
            AddressCheck::NotNeeded | AddressCheck::BeforeUse => false,
            AddressCheck::BesideRenewals => self.draw.chance(30) || self.turn.is_some(),
            AddressCheck::Periodic => {
                self.now.since(client.checked_address) >= ADDRESS_CHECK_INTERVAL
                    && !self.has(Bug::ChecksAddressOnlyOnce)
            }
        };
        if is_due && self.check_address(index) == Some(CheckResult::Elsewhere) {
            self.clients[index].disconnect();
        }
    }

    fn check_address(&mut self, index: usize) -> Option<CheckResult> {
        let client = &mut self.clients[index];
        let server = client.server?;
        let sample = |server: &usize| self.servers[*server].sample(self.settings);
        let own = sample(&server);
        let others: Vec<_> = self.route.iter().cycle().take(CONNECTIONS).map(sample).collect();
        let result = own.judge(&others, Some(own));

        client.checked_address = self.now;
        client.judge.handle_address_check(result);
        if matches!(result, CheckResult::Passed { .. }) {
            self.servers[server].passed = Some(self.now);
        }
        Some(result)
    }

    pub fn verdict(&self, index: usize) -> Verdict {
        let client = &self.clients[index];
        let mut judgement = client.judge.judgement();
        if self.has(Bug::GrantsDuringAddressCheck) {
            judgement.eligibility = client.judge.memory().eligibility();
        }
        let mut verdict = judgement.verdict(client.doubts, self.now);
        verdict.refusal = verdict.refusal.filter(|refusal| !self.has(Bug::ignoring(*refusal)));
        verdict
    }

    /// Asks for the lock, renews it, or releases it.
    fn use_lock(&mut self, index: usize, server: usize, readback: Readback) {
        let (key, ttl) = (self.key.clone(), self.clients[index].ttl);
        let operation = match self.clients[index].guard {
            None if self.verdict(index).refusal.is_some() || !self.wants_lock(index) => return,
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
        let reply = self.servers[server].store.execute(&operation, self.now);
        let mut readback = readback.behind([&operation]);
        readback.replicas &= !self.has(Bug::ReadsNoReplicasBehindWrites);
        self.clients[index].write = Some(Write { operation, reply, started: self.now, readback });
    }

    fn finish_write(&mut self, index: usize, server: usize, write: Write) -> Result<(), Violation> {
        let Write { operation, reply, started, readback } = write;
        let reply = self.check_evictions(index, server, readback.evictions, &operation, reply);
        self.read_back(index, server, readback);
        let is_deserted =
            self.clients[index].judge.is_deserted() && !self.has(Bug::StaysWithDesertedPrimary);
        if is_deserted || (self.is_group && self.servers[server].replicas == 0) {
            self.clients[index].disconnect();
            return Ok(());
        }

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
                        let readback = client.judge.readback();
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
        let (_, findings) = store.record(0, &query, Duration::ZERO, self.now);
        let own = HolderValue::Owner(owner);
        let is_own = |it: &Finding| matches!(it, Finding::Rival(holder) if holder.value == own);
        if findings.iter().any(is_own) { Err(Violation::EntryLeft) } else { Ok(()) }
    }

    fn read_back(&mut self, index: usize, server: usize, readback: Readback) {
        let (client, server) = (&mut self.clients[index], &self.servers[server]);
        let mut demands = Vec::new();
        if readback.marker {
            demands.push(client.judge.handle_marker(server.marker(self.settings)));
        }
        if readback.replicas {
            let replicas = server.replicas(self.settings);
            demands.push(client.judge.handle_replication(Some(Role::Primary), replicas, self.now));
        }
        client.doubts += u64::from(demands.contains(&Demand::Probe));
    }

    /// A waiter's poll shows the holder's remaining TTL.
    fn meet_holder(&mut self, index: usize, server: usize) {
        let holder = self.servers[server].store.holder(&self.key, self.now);
        let Some(remaining) = holder.and_then(|holder| holder.remaining) else { return };
        let remembers = !self.has(Bug::ForgetsLongLocks);
        let client = &mut self.clients[index];
        if let Some(delay) = client.judge.rules().delay.filter(|_| remembers) {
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
