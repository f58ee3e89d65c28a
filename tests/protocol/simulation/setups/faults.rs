//! What happens to the servers and the clients.

use std::time::Duration;

use redquorum::protocol::lock::message::{HolderValue, Operation};
use redquorum::protocol::lock::{Instant, Ttl};
use redquorum::protocol::nodes::restart::{PROBE_VALIDITY, Role};

use super::bugs::Bug;
use super::client::Client;
use super::server::{Disk, Server};
use super::world::{Kind, LONG_TTL, TTL, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    ReplicaJoins,
    ReplicaLeaves,
    /// The old primary keeps running, and its clients stay connected.
    ReplicaIsPromoted,
    /// The same, but the old primary becomes a replica, which another one may still follow.
    Switchover,
    /// The address comes to lead to a second, independent server too.
    SecondServerJoins,
    /// Two new servers take the place of the one behind the address.
    ReplacedByTwo,
    /// The address comes to lead only to the other of two independent servers.
    AddressFlips,
    /// The primary stops, and a replica that lacks its latest writes takes over.
    Failover,
    Flush,
    Restart,
    /// It restarts from a backup, which has its marker.
    Restore,
    /// It restarts from a snapshot with its marker. The proxy's errors make its clients probe it.
    RestartBehindProxy,
    /// The lock's key is evicted, or its fencing counter, the ledger or another key.
    Evict,
    EvictCounter,
    EvictLedger,
    EvictOther,
    /// A waiter reserves the lock's key as soon as that is evicted.
    EvictAndReserve,
    /// An application deletes the lock's key by a pattern, which may match the ledger too.
    Sweep,
    SweepWithLedger,
    /// A job's records are evicted, with all other keys.
    EvictRecords,
    /// An operator deletes the record of a job's success.
    DeleteRecord,
    /// The holder's entry gives way to a rival's, whose key was evicted. A holder meets that on a
    /// node where its script has failed, if the other nodes have granted.
    RivalEntry,
    /// Eviction is turned on or off. The first is done while some clients are paused.
    EvictionSetting,
    ResetStatistics,
    /// The permission for the marker, `TIME` or the probe counter is taken away or given back.
    MarkerPermission,
    TimePermission,
    CounterPermission,
    /// A running client changes its nodes or its password, and so its judge.
    NewRules,
    Pause,
    Disconnect,
    NewProcess,
}

impl Kind {
    /// Each history has one subject, since the limits of `docs/safety.md` exclude most mixtures.
    fn faults(self) -> &'static [Fault] {
        use Fault::*;
        match self {
            Self::Replicas => {
                &[ReplicaJoins, ReplicaJoins, ReplicaLeaves, ReplicaIsPromoted, Switchover]
            }
            Self::HiddenReplicas => &[ReplicaJoins, ReplicaIsPromoted],
            Self::Sentinel => &[ReplicaIsPromoted],
            Self::Balancer => &[SecondServerJoins, ReplacedByTwo, Restart],
            Self::Alternating => &[AddressFlips],
            Self::Restarts => &[Restart, Restore, CounterPermission],
            Self::Proxy => &[RestartBehindProxy],
            Self::Permissions => &[MarkerPermission, TimePermission, Flush, Flush],
            Self::LongLocks => &[Flush, Restart],
            Self::Jobs => &[EvictRecords, Restart, Flush, Restore, Failover, DeleteRecord],
            Self::Cache => &[
                Evict,
                Evict,
                Evict,
                EvictCounter,
                EvictCounter,
                EvictLedger,
                EvictOther,
                EvictAndReserve,
                Sweep,
                SweepWithLedger,
                RivalEntry,
                EvictionSetting,
                ResetStatistics,
                Restart,
            ],
        }
    }
}

impl World {
    pub fn strike(&mut self) {
        let fault = if self.draw.chance(400) {
            self.draw.pick(&[Fault::Pause, Fault::Disconnect, Fault::NewProcess, Fault::NewRules])
        } else {
            self.draw.pick(self.kind.faults())
        };
        if !self.is_detectable(fault) {
            return;
        }

        let index = self.draw.below(self.clients.len() as u64) as usize;
        let primary = self.route[0];
        self.note(format!("fault: {fault:?}, c{index}, s{primary}"));
        if self.kind.faults().contains(&fault) {
            self.changed_at = self.now;
        }
        match fault {
            Fault::ReplicaJoins => self.servers[primary].replicas = 1,
            Fault::ReplicaLeaves => self.servers[primary].replicas = 0,
            Fault::ReplicaIsPromoted => self.promote(primary),
            Fault::Switchover => {
                self.promote(primary);
                self.servers[primary].role = Role::Replica;
                self.servers[primary].replicas = self.draw.pick(&[0, 1]);
            }
            Fault::SecondServerJoins => self.add_server(),
            Fault::ReplacedByTwo => {
                std::mem::take(&mut self.route).into_iter().for_each(|server| self.stop(server));
                self.add_server();
                self.add_server();
            }
            Fault::AddressFlips => self.flip_address(primary),
            Fault::Failover => {
                let run = self.new_number();
                self.stop(primary);
                self.servers[primary] = self.servers[primary].successor(run);
                self.servers[primary].store.wipe();
                self.lose_records();
            }
            Fault::Flush => {
                self.note_loss();
                self.servers[primary].flush();
                self.tell_of_marker(primary);
                self.lose_records();
            }
            Fault::Restart => self.restart(primary),
            Fault::Restore => {
                self.restart(primary);
                let counted = self.clients.iter().filter_map(|client| client.counted);
                self.servers[primary].probe_counters.roll_back(counted);
                self.servers[primary].store.wipe();
                self.lose_records();
            }
            Fault::RestartBehindProxy => {
                let run = self.new_number();
                self.servers[primary] = self.servers[primary].without_keys(run, self.now);
                self.make_clients_doubt(primary);
            }
            Fault::RivalEntry => self.enter_rival(primary),
            Fault::Evict
            | Fault::EvictCounter
            | Fault::EvictLedger
            | Fault::EvictOther
            | Fault::EvictAndReserve
            | Fault::EvictRecords => self.evict(primary, fault),
            Fault::Sweep => _ = self.servers[primary].store.remove(&self.key),
            Fault::SweepWithLedger => {
                self.servers[primary].store.remove(&self.key);
                self.servers[primary].store.remove_ledger();
                self.hidden_loss_until = self.now.after(TTL);
            }
            Fault::DeleteRecord => self.delete_record(primary),
            Fault::EvictionSetting => self.switch_eviction(),
            Fault::ResetStatistics => self.servers[primary].evicted_keys = 0,
            Fault::MarkerPermission => {
                // The server still reports the next change of a key that was tracked.
                self.tell_of_marker(primary);
                self.settings.forbids_marker ^= true;
            }
            Fault::TimePermission => self.settings.forbids_time ^= true,
            Fault::CounterPermission => self.settings.forbids_counter ^= true,
            Fault::Pause | Fault::Disconnect | Fault::NewProcess | Fault::NewRules => {
                self.strike_client(index, fault)
            }
        }
    }

    fn strike_client(&mut self, index: usize, fault: Fault) {
        let forgets_evidence = self.has(Bug::NewRulesForgetEvidence);
        let client = &mut self.clients[index];
        match fault {
            Fault::Pause => {
                let pause = Duration::from_millis(self.draw.spread(500, 200_000));
                client.paused_until = client.paused_until.max(self.now.after(pause));
            }
            Fault::NewProcess => *client = Client::new(client.ttl, self.kind),
            Fault::NewRules => {
                client.disconnect();
                client.has_new_rules = true;
                client.task = if forgets_evidence {
                    Client::new(client.ttl, self.kind).task
                } else {
                    client.task.successor()
                };
            }
            _ => client.disconnect(),
        }
        self.excuse_unknown_records();
    }

    /// Whether `docs/safety.md` promises that clients notice this fault now.
    fn is_detectable(&self, fault: Fault) -> bool {
        let primary = &self.servers[self.route[0]];
        let is_moving = self.moves.is_some();
        match fault {
            // A new replica, or a new process, cannot tell that the old primary has a successor.
            Fault::ReplicaJoins => !is_moving,
            Fault::NewProcess => !is_moving && self.now > self.hidden_loss_until,
            // Nor can a client that was paused or cut off while the replica was there.
            Fault::ReplicaIsPromoted | Fault::Switchover => {
                let knows = |client: &Client| {
                    client.saw_replicas > 0 && client.server == Some(self.route[0])
                };
                !is_moving && primary.replicas > 0 && self.clients.iter().all(knows)
            }
            Fault::SecondServerJoins => self.route.len() == 1,
            // Nor does a client notice a server that came and went while it was away.
            Fault::AddressFlips => {
                self.clients.iter().all(|client| client.runs.last() == Some(&primary.run))
            }
            // Without a run ID there is no probe counter, so a backup looks like the latest data.
            Fault::Restore if self.kind == Kind::Jobs && self.settings.hides_run_id => false,
            // A restart hides a failover from a client that has not seen it yet.
            Fault::Restart if self.kind == Kind::Jobs => !self.is_writing_back(),
            Fault::Flush | Fault::Restore | Fault::Failover if self.kind == Kind::Jobs => {
                self.may_lose_records()
            }
            Fault::DeleteRecord => self.may_delete_record(),
            // A client allows for a longer lock only once it has waited for it.
            Fault::Flush | Fault::Restart if self.kind == Kind::LongLocks => {
                let knows =
                    |client: &Client| self.now.since(client.met_long_lock) < Duration::from_secs(5);
                self.clients[0].holds(self.now) && self.clients[1..].iter().all(knows)
            }
            Fault::EvictLedger if !self.settings.evicts_all_keys => false,
            // Each client must have had the chance to notice the policy.
            Fault::Evict
            | Fault::EvictCounter
            | Fault::EvictLedger
            | Fault::EvictOther
            | Fault::EvictAndReserve
            | Fault::EvictRecords => {
                let knows = |client: &Client| {
                    // Renewals go on during a check of the address, and no probe precedes them.
                    let probes_first = client.write.is_none()
                        && client.address_check.is_none()
                        && self.now.since(client.probed) > PROBE_VALIDITY;
                    client.probed > self.evicts_since || probes_first
                };
                let is_watched = self.settings.keeps_policy
                    || self.settings.hides_policy
                    || self.clients.iter().all(knows);
                // Without a ledger, no client notices an eviction that its server does not count.
                let is_hidden =
                    self.settings.hides_evictions && self.settings.script_error.is_some();
                self.settings.can_evict && is_watched && !is_hidden && !self.holder_awaits_entry()
            }
            // A client misses eviction that is turned on and off between two of its probes.
            Fault::EvictionSetting if self.settings.can_evict => {
                self.clients.iter().all(|client| client.probed > self.evicts_since)
            }
            Fault::Sweep if self.holder_awaits_entry() => false,
            // Until the ledger is one restart delay old, a lock may depend on the count.
            Fault::ResetStatistics | Fault::Sweep => self.ledger_age() > Some(2 * TTL),
            // Only a client that has known this ledger can tell the next one from the first.
            Fault::SweepWithLedger => {
                let knows = |client: &Client| {
                    let evictions = client.task.judge.memory().evictions();
                    client.server.is_some()
                        && evictions.need_ledger()
                        && !evictions.is_ledger_missing()
                };
                self.ledger_age().is_some() && self.clients.iter().all(knows)
            }
            Fault::RivalEntry => self.ledger_age().is_some(),
            Fault::Restart if self.kind == Kind::Cache && self.now <= self.hidden_loss_until => {
                false
            }
            // A client that has missed the policy takes the restart of a cache for a durable one.
            Fault::Restart if self.settings.disk.is_durable() => {
                self.clients.iter().all(|client| client.probed > self.evicts_since)
            }
            _ => true,
        }
    }

    /// Whether the holder has no entry, because it has last renewed its lock after `noeviction` was
    /// replaced, but before its next probe. A ledger's delay covers such a lock only if the ledger
    /// has begun since that renewal.
    fn holder_awaits_entry(&self) -> bool {
        self.clients.iter().filter(|client| client.holds(self.now)).any(|client| {
            let guard = client.guard.expect("a holder");
            let was_unaware =
                client.probed <= self.evicts_since || guard.started < client.saw_policy;
            guard.started > self.evicts_since
                && was_unaware
                && self.ledger_age() > Some(self.now.since(guard.started))
                && !self.has_entry(self.route[0], guard.owner)
        })
    }

    fn ledger_age(&self) -> Option<Duration> {
        let primary = &self.servers[self.route[0]];
        Some(primary.store.birth(primary.ledger_run(self.settings), self.now)?.age)
    }

    fn promote(&mut self, primary: usize) {
        let run = self.new_number();
        let mut successor = self.servers[primary].successor(run);
        self.servers[primary].replicas -= 1;
        if self.is_group {
            // A partition: a second replica follows the successor, and any others stay.
            self.servers[primary].replicas -= 1;
            successor.replicas = 1;
            self.route = vec![self.servers.len()];
            // During it, no client can count the replicas. Those that were refused have not
            // started.
            for index in 0..self.clients.len() {
                if self.verdict(index).refusal.is_some() {
                    self.clients[index].paused_until = Instant::FAR_FUTURE;
                }
            }
        }
        self.servers.push(successor);

        // An address that moves over 2 minutes later is an undetected case.
        let lag = if self.is_group { 1_000_000 } else { self.draw.spread(100, 110_000) };
        self.moves = Some((self.now.after(Duration::from_millis(lag)), self.servers.len() - 1));
    }

    fn add_server(&mut self) {
        let run = self.new_number();
        self.route.push(self.servers.len());
        self.servers.push(Server::new(run, self.now));
    }

    fn flip_address(&mut self, from: usize) {
        if self.servers.len() == 1 {
            self.add_server();
        }
        self.stop(from);
        self.route = vec![1 - from];
        self.hidden_loss_until = self.now.after(TTL);
    }

    fn restart(&mut self, server: usize) {
        self.note_loss();
        self.stop(server);
        let (run, last) = (self.new_number(), &self.servers[server]);
        if self.settings.disk == Disk::NoFile {
            self.servers[server] = Server::new(run, self.now);
            return;
        }

        let mut next = last.without_keys(run, self.now);
        next.store = last.store.clone();
        if !self.settings.disk.is_durable() {
            next.store.remove(&self.key);
            next.store.remove_counter(&self.key);
            next.store.remove_ledger();
        }
        self.servers[server] = next;
    }

    fn enter_rival(&mut self, server: usize) {
        let (key, now, rival) = (self.key.clone(), self.now, self.new_owner());
        let set = |owner, ttl| Operation::Set { key: key.clone(), owner, ttl };
        let run = self.servers[server].ledger_run(self.settings);
        let store = &mut self.servers[server].store;
        let Some(holder) = store.holder(&key, now) else { return };
        let (HolderValue::Owner(owner), Some(left)) = (holder.value, holder.remaining) else {
            return;
        };

        let release = Operation::Release { key: key.clone(), owner, asks: false };
        for operation in [release, set(rival, self.clients[0].ttl)] {
            store.execute(&operation, now);
            store.record(run, &operation, Duration::ZERO, now);
        }
        store.remove(&key);
        store.execute(&set(owner, Ttl::unchecked(left)), now);
    }

    fn switch_eviction(&mut self) {
        self.settings.can_evict ^= true;
        if !self.settings.can_evict {
            return;
        }
        self.evicts_since = self.now;
        for client in self.clients.iter_mut().filter(|client| client.guard.is_none()) {
            client.paused_until = self.now.after(Duration::from_secs(self.draw.pick(&[0, 20, 60])));
        }
    }

    fn note_loss(&mut self) {
        if self.kind == Kind::LongLocks {
            self.hidden_loss_until = self.now.after(LONG_TTL);
        }
    }

    pub fn stop(&mut self, server: usize) {
        let clients = self.clients.iter_mut();
        clients.filter(|client| client.server == Some(server)).for_each(Client::disconnect);
    }

    fn evict(&mut self, server: usize, fault: Fault) {
        let (key, waiter) = (self.key.clone(), self.new_owner());
        let Server { store, evicted_keys, .. } = &mut self.servers[server];
        *evicted_keys += 1;
        match fault {
            Fault::Evict => _ = store.remove(&key),
            Fault::EvictAndReserve => {
                let ttl = Ttl::unchecked(Duration::from_millis(self.draw.between(500, 3_000)));
                store.remove(&key);
                store.execute(&Operation::Set { key, owner: waiter, ttl }, self.now);
            }
            Fault::EvictCounter => _ = store.remove_counter(&key),
            Fault::EvictLedger => store.remove_ledger(),
            Fault::EvictRecords => store.wipe(),
            _ => {}
        }
    }
}
