//! One server: the real `Store`, a clock of its own, and its faults.

use std::collections::BTreeMap;
use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::fencing::{Fence, FencingToken};
use redquorum::protocol::lock::message::{
    Holder, HolderValue, Key, Operation, Owner, Reply, Unknown,
};
use redquorum::protocol::nodes::judge::{Action, Forbidden, Observation};
use redquorum::protocol::nodes::rank::NodeName;
use redquorum::protocol::nodes::restart::{Id, Marker, MarkerSeen, Reading, Run, marker_date};

use super::groups::Membership;
use super::network::{Connection, NO_OWNER, Purpose};
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::checks::queue_witness::Change;
use crate::simulation::checks::request_invariants::gate_refuses_readers;
use crate::simulation::checks::witness::FIRST_CALL;
use crate::simulation::engine::clock::{Clock, MILLI, TrueTime};
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::injection::inject;
use crate::simulation::node_client::{LedgerTest, Response, eviction_settings, persistence};
use crate::simulation::workload::primitives::{carries, exclusive_form, holder_for, meets_writer};

/// The state of a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    Up,
    /// It executes nothing, and keeps the requests that reach it.
    Frozen,
    Down,
}

/// How a running server handles commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mood {
    Well,
    /// Refuses to write, before executing anything.
    Refusing,
    /// Fails in the middle: an error that leaves open whether the command was executed.
    Failing,
}

/// The eviction of a key that had no entry in the ledger.
#[derive(Clone, Debug)]
pub struct UnrecordedEviction {
    pub key: usize,
    pub value: HolderValue,
    /// No later than the birth of the ledger, which has covered the key since then.
    pub at: TrueTime,
}

/// An independent node, or one of the servers of a replicated group.
#[derive(Debug)]
pub struct Server {
    pub node: usize,
    pub membership: Membership,
    pub store: Store,
    pub clock: Clock,
    pub presence: Presence,
    pub mood: Mood,
    /// Requests that reached a frozen node.
    pub unread: Vec<usize>,
    /// How often its marker was recreated, and the marker's date on the node's clock. The date is
    /// `None` until a client sets a marker.
    marker: u64,
    marked: Option<u64>,
    /// When it was last started, on its own clock. `None` if that is long ago.
    started: Option<Instant>,
    /// How often it was started.
    pub run: u64,
    /// The probe counter of each run.
    probe_counters: BTreeMap<u64, u64>,
    /// Whether it fsyncs every write before replying, and reports so.
    durable: bool,
    /// Whether it has a native compare-and-delete. A release that checks for waiters is then two
    /// commands.
    pub deletes_natively: bool,
    /// Nobody may publish on it.
    pub forbids_wake_ups: bool,
    pub evicted_keys: u64,
    /// When it last lost its memory.
    pub lost_memory: Option<TrueTime>,
    /// When it last evicted each key, by the key's index.
    pub evicted_at: BTreeMap<usize, TrueTime>,
    pub unrecorded: Vec<UnrecordedEviction>,
    /// When it comes back.
    pub down_until: TrueTime,
    /// If another server has replaced it: the time by which all keys that it may lack have expired.
    pub is_replaced_until: TrueTime,
}

/// The value of one run's probe counter. A client may read it only after the server has restarted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProbeCount {
    pub run: u64,
    pub count: u64,
}

impl Server {
    pub fn new(clock: Clock, node: usize, forbids_wake_ups: bool, durable: bool) -> Self {
        let mut store = Store::default();
        store.set_may_publish(!forbids_wake_ups);
        // Low enough that some polls hit the limit for skipping dead entries: one on the first
        // node, three on the third.
        store.set_max_skipped(1 + node as u64 % 3);
        Self {
            store,
            node,
            membership: Membership::default(),
            marker: 0,
            marked: Some(0),
            started: None,
            run: 0,
            probe_counters: BTreeMap::new(),
            durable,
            deletes_natively: node.is_multiple_of(2),
            forbids_wake_ups,
            clock,
            presence: Presence::Up,
            mood: Mood::Well,
            unread: Vec::new(),
            evicted_keys: 0,
            lost_memory: None,
            evicted_at: BTreeMap::new(),
            unrecorded: Vec::new(),
            down_until: 0,
            is_replaced_until: 0,
        }
    }

    /// The replica with this number in the server's group. Its clock is `ahead` by so many
    /// nanoseconds.
    pub fn replica(&self, number: usize, ahead: i64) -> Self {
        let mut replica = Self::new(self.clock, self.node, self.forbids_wake_ups, self.durable);
        replica.clock.step(ahead);
        replica.membership = Membership { number, is_replica: true, ..Membership::default() };
        replica.run = (number as u64) << 32;
        replica
    }

    /// Catches up with its primary.
    pub fn copy_from(&mut self, primary: &Self) {
        self.store.copy_data_from(&primary.store);
        self.probe_counters.clone_from(&primary.probe_counters);
        (self.marker, self.marked, self.lost_memory) =
            (primary.marker, primary.marked, primary.lost_memory);
        self.evicted_at.clone_from(&primary.evicted_at);
        self.unrecorded.clone_from(&primary.unrecorded);
        self.membership.missed_record = primary.membership.missed_record;
        self.membership.lags = false;
    }

    pub fn answers(&self) -> bool {
        self.presence == Presence::Up
    }

    /// The marker that names the node for all clients. It changes when the memory is lost. Some
    /// clients may know an older one.
    pub fn name(&self, older: bool) -> NodeName {
        let older = if older { "old " } else { "" };
        NodeName::of(format!("{older}marker {} of {}", self.marker, self.node).as_bytes())
    }

    /// All its data is gone, the marker too.
    pub fn forget(&mut self) {
        self.store.wipe();
        self.probe_counters.clear();
        self.marker += 1;
        self.marked = None;
    }

    /// It is started again, with its data.
    pub fn start(&mut self, now: TrueTime) {
        self.started = Some(self.clock.at(now));
        // If a replacement server restarts before any client has probed it, clients mistake it for
        // the old one. The design assumes that this does not happen.
        self.durable &= self.is_replaced_until <= now;
        self.evicted_keys = 0;
        self.run += 1;
    }

    /// Executes a judge's action. `known` is the run that the client saw last, whose probe counter
    /// it reads.
    pub fn serve(
        &mut self,
        action: Action,
        known: Option<u64>,
        can_evict: bool,
        now: TrueTime,
    ) -> Response {
        let local = self.clock.at(now);
        match action {
            Action::Probe => Response::Observed(self.observe(now, known, can_evict)),
            Action::WriteMarker { age } => {
                // It forbids replacing its marker, which would move the queues. The other worlds
                // replace theirs.
                let forbidden =
                    Forbidden { marker_write: self.marked.is_some(), ..Forbidden::default() };
                let time = local.as_nanos() / 1_000;
                self.marked.get_or_insert(marker_date(time, age, false));
                let reading = Reading {
                    time: Some(time),
                    marker: self.marker(),
                    ..Reading::nothing(local, local)
                };
                Response::Observed(Observation { forbidden, ..reading.into() })
            }
            Action::FollowUp(follow_up) => Response::FollowedUp {
                count: follow_up.counts.then(|| self.raise_probe_counter()),
                ledger: follow_up
                    .tests_ledger
                    .then(|| LedgerTest(Ok(self.store.touch_ledger(self.run, local)), None)),
            },
            Action::CheckAddress | Action::Reconnect(_) => panic!("{action:?} has no cause here"),
        }
    }

    fn observe(&self, now: TrueTime, known: Option<u64>, can_evict: bool) -> Observation {
        let local = self.clock.at(now);
        let time = local.as_nanos() / 1_000;
        // Whole seconds, as the difference of two rounded times.
        let seconds = |moment: Instant| moment.as_nanos() / 1_000_000_000;
        let uptime = self.started.map_or(100_000, |started| time / 1_000_000 - seconds(started));
        let id = |number: u64| Id::of(&number.to_le_bytes());
        let run = Run {
            id: Some(id(self.run)),
            uptime: Some(Duration::from_secs(uptime)),
            ..Run::default()
        };
        let marker = self.marker();
        let kept = known.map(|run| self.probe_counters.get(&run).copied().unwrap_or_default());
        // Until then the server looks like a promoted replica to new clients: it has a marker, but
        // no canary script.
        let is_copy = now < self.is_replaced_until;
        let reading = Reading {
            time: Some(time),
            marker,
            run: Some(run),
            probe_count: kept,
            former: is_copy.then(|| Id::of(b"its primary's")),
            has_served: Some(!is_copy),
            evicted_keys: Some(self.evicted_keys),
            eviction_settings: Some(eviction_settings(can_evict)),
            ledger: self.store.birth(self.run, local),
            ..Reading::nothing(local, local)
        };
        Observation { persistence: persistence(self.durable), ..reading.into() }
    }

    /// When it last lost the key with this index, alone or with all others.
    pub fn lost(&self, key: usize) -> Option<TrueTime> {
        self.lost_memory.max(self.evicted_at.get(&key).copied())
    }

    /// When it last lost the key with this index, and with it all trace of a rival of `owner`.
    pub fn forgot(&self, key: usize, owner: Owner) -> Option<TrueTime> {
        let own = HolderValue::Owner(owner);
        let of_rivals = self.unrecorded.iter().filter(|it| it.key == key && it.value != own);
        self.lost_memory.max(of_rivals.map(|it| it.at).max())
    }

    pub fn marker(&self) -> MarkerSeen {
        let id = Id::of(&self.marker.to_le_bytes());
        self.marked.map_or(MarkerSeen::Absent, |since| MarkerSeen::Found(Marker { id, since }))
    }

    /// Increments the probe counter of the current run.
    fn raise_probe_counter(&mut self) -> u64 {
        let count = self.probe_counters.entry(self.run).or_default();
        *count += 1;
        *count
    }

    /// Rolls the probe counters back below the values that the clients remember.
    pub fn lower_probe_counters(&mut self, probed: &[ProbeCount]) {
        for ProbeCount { run, count: remembered } in probed {
            let count = self.probe_counters.entry(*run).or_default();
            *count = (*count).min(remembered - 1);
        }
    }

    /// Another server, which has been running for long, takes its place.
    pub fn is_another_run(&mut self) {
        self.run += 1;
        self.started = None;
        self.evicted_keys = 0;
    }

    /// What the node shows under a key at `now`.
    pub fn value(&mut self, key: &Key, now: TrueTime) -> Option<HolderValue> {
        self.store.holder(key, self.clock.at(now)).map(|holder| holder.value)
    }

    /// The time until which the node really keeps a key for `owner`. `None` if the key has another
    /// value, or is free.
    pub fn keeps_until(&mut self, key: &Key, owner: Owner, now: TrueTime) -> Option<TrueTime> {
        let local = self.clock.at(now);
        let holder = holder_for(&mut self.store, key, owner, local)?;
        if holder.value.revoked().unwrap_or(holder.value) != HolderValue::Owner(owner) {
            return None;
        }
        let remaining = holder.remaining?.as_nanos() as u64;
        // A key is kept through the millisecond in which it expires.
        let last = local.as_nanos() / MILLI * MILLI + remaining + MILLI;
        Some(self.clock.when(Instant::from_nanos(last)))
    }

    pub fn carries(&mut self, key: &Key, owner: Owner, now: TrueTime) -> bool {
        carries(&mut self.store, key, owner, self.clock.at(now))
    }
}

impl World {
    /// A request has reached the node.
    pub fn read_request(&mut self, call: usize) {
        let connection = &mut self.connections[self.calls[call].connection];
        if connection.divided {
            return connection.behind.push(call);
        }
        let server = connection.server;
        match self.servers[server].presence {
            Presence::Up => self.perform(server, call),
            Presence::Frozen => self.servers[server].unread.push(call),
            Presence::Down => {}
        }
    }

    fn perform(&mut self, server: usize, call: usize) {
        if let Some(batch) = self.batch_of(call) {
            return self.perform_batch(server, batch);
        }
        let reply = match self.servers[server].mood {
            Mood::Well if self.is_divided(server, call) => return self.first_command(server, call),
            Mood::Well => self.execute(server, call),
            Mood::Refusing => {
                self.counters.add(Seen::ServerRefused);
                Reply::Refused(self.words.refused.clone())
            }
            Mood::Failing => {
                self.counters.add(Seen::ServerInDoubt);
                if self.draw.chance(500) {
                    self.execute(server, call);
                    self.calls[call].truly_granted = false;
                }
                Reply::Unknown(Unknown::Error(self.words.failed.clone()))
            }
        };
        self.answer_with(server, call, reply);
    }

    fn answer_with(&mut self, server: usize, call: usize, reply: Reply) {
        let done = &self.calls[call];
        note!(self, "s{server} executes {} o{}: {reply:?}", done.operation.name(), done.owner);
        self.calls[call].reply = Some(reply);
        self.respond(call);
    }

    /// Whether a request is two commands, between which other clients' commands may run.
    fn is_divided(&self, server: usize, call: usize) -> bool {
        match self.calls[call].operation {
            Operation::SetFenced { .. } => self.injected_bug != Some(Bug::TokenOfAllNodes),
            Operation::Release { asks: true, .. } => self.servers[server].deletes_natively,
            _ => false,
        }
    }

    /// Executes the first of a request's two commands, and schedules the second. A release deletes
    /// the key and then checks for waiters; an injected bug reverses that. A fenced set sets the
    /// key and then raises its counter.
    fn first_command(&mut self, server: usize, call: usize) {
        // The removal of its entry precedes a release.
        if self.calls[call].operation.releases() {
            self.read_back(call);
        }
        let reply = match self.calls[call].operation.clone() {
            Operation::SetFenced { key, owner, ttl, .. } => {
                self.execute_instead(server, call, Operation::Set { key, owner, ttl })
            }
            _ if self.injected_bug == Some(Bug::AsksBeforeDeleting) => self.ask(server, call),
            _ => self.execute(server, call),
        };
        self.calls[call].reply = Some(reply);
        self.connections[self.calls[call].connection].divided = true;
        let pause = self.draw.below(self.plan.latency);
        self.schedule(self.now + pause, Event::SecondCommand(call));
    }

    /// Executes the second of a request's two commands, and then the requests that arrived
    /// meanwhile on the same connection.
    pub fn second_command(&mut self, call: usize) {
        let connection = self.calls[call].connection;
        let Connection { node, server, .. } = self.connections[connection];
        let first = self.calls[call].reply.take().unwrap_or(Reply::Absent);
        let reply = if let Operation::SetFenced { .. } = self.calls[call].operation {
            self.count(server, call, first)
        } else {
            let (deleted, asked) = match first {
                asked if self.injected_bug == Some(Bug::AsksBeforeDeleting) => {
                    (self.execute(server, call), asked)
                }
                deleted => (deleted, self.ask(server, call)),
            };
            let was_ours = matches!(deleted, Reply::Granted | Reply::Awaited);
            let reply = if was_ours { asked } else { deleted };
            if was_ours {
                self.witness_release_that_asked(node, self.calls[call].owner, &reply);
            }
            reply
        };
        self.answer_with(server, call, reply);
        self.connections[connection].divided = false;
        for next in std::mem::take(&mut self.connections[connection].behind) {
            self.read_request(next);
        }
    }

    /// The second part of a fenced set: raises the counter. If the key was set, and the counter is
    /// as high as the candidate already, the claim that follows is made at once.
    fn count(&mut self, server: usize, call: usize, set: Reply) -> Reply {
        let Operation::SetFenced { key, owner, ttl, candidate, retention } =
            self.calls[call].operation.clone()
        else {
            return set;
        };
        let place = &mut self.servers[server];
        let taken =
            place.store.offer_candidate(&key, candidate, retention, place.clock.at(self.now));
        let taken = match self.injected_bug {
            Some(Bug::CandidateAlwaysTaken) => Some(Reply::Fenced(FencingToken::new(candidate))),
            _ => taken,
        };
        match taken {
            _ if set != Reply::Granted => {
                self.counters.add(Seen::RaisedByRefused);
                set
            }
            Some(fenced) => {
                self.counters.add(Seen::CandidateTaken);
                self.witness_counter(server, call, &fenced);
                fenced
            }
            // It was released in between, on a later connection. Then the client sends no claim.
            None if !self.servers[server].carries(&key, owner, self.now) => {
                Reply::Unknown(Unknown::Error(self.words.failed.clone()))
            }
            None => {
                self.counters.add(Seen::CandidateTooLow);
                let fence = Some(Fence::Advance { candidate, retention });
                self.execute_instead(server, call, Operation::Claim { key, owner, ttl, fence })
            }
        }
    }

    /// Executes `part` as one of the commands of a call.
    fn execute_instead(&mut self, server: usize, call: usize, part: Operation) -> Reply {
        let whole = std::mem::replace(&mut self.calls[call].operation, part);
        let reply = self.execute(server, call);
        self.calls[call].operation = whole;
        reply
    }

    /// Checks for waiters. Returns the reply of a release that has deleted the key.
    fn ask(&mut self, server: usize, call: usize) -> Reply {
        let place = &mut self.servers[server];
        let local = place.clock.at(self.now);
        let awaited = place.store.is_awaited(self.calls[call].operation.key(), local);
        if awaited { Reply::Awaited } else { Reply::Granted }
    }

    /// Executes one operation on the store, watching what it does to the key.
    pub fn execute(&mut self, server: usize, call: usize) -> Reply {
        let (node, owner) = (self.servers[server].node, self.calls[call].owner);
        if owner == NO_OWNER {
            return self.execute_auxiliary(server, call);
        }
        self.owners[owner].nodes[node].executed_release |= self.calls[call].operation.releases();
        let (subject, is_reader) = (self.owners[owner].owner, self.owners[owner].is_reader);
        let protected = if is_reader { self.protected_by(server, Some(owner)) } else { Vec::new() };
        // The other readers of a key are no obstacle to a reader. `protected` checks that they keep
        // it.
        let seen = |holder: Option<Holder>| {
            holder
                .filter(|holder| !(is_reader && holder.value.is_shared()))
                .map(|holder| (holder.value, holder.remaining))
                .unzip()
        };
        let place = &mut self.servers[server];
        let local = place.clock.at(self.now);
        let key = self.calls[call].operation.key();
        let (before, life) = seen(holder_for(&mut place.store, key, subject, local));
        let operation = &self.calls[call].operation;
        // A reader that comes from the gate's queue, or heals its key, may pass the gate.
        let is_attempt = matches!(self.calls[call].purpose, Purpose::Lease { driver, call: FIRST_CALL } if self.drivers[driver].bypasses.is_some());
        let is_gated =
            is_attempt && meets_writer(&mut place.store, operation, &self.keys[0], local);
        let released = match self.injected_bug {
            Some(Bug::HandsOverToReleased) => self.retired_before(owner),
            _ => None,
        };
        let place = &mut self.servers[server];
        let reply = inject::execute(
            self.injected_bug,
            &mut place.store,
            operation,
            &self.plan.ttls,
            released,
            local,
        );
        let (after, left) = seen(holder_for(&mut place.store, key, subject, local));
        let wake_ups = place.store.take_wake_ups();

        let carried = before == Some(HolderValue::Owner(subject));
        let carries = after == Some(HolderValue::Owner(subject));
        let operation = exclusive_form(operation).into_owned();
        let creates = operation.creates();
        let change = Change { before, after };
        self.calls[call].truly_granted = reply.is_granted() && (creates || carried);
        if self.plan.without_scripts && reply.is_granted() {
            self.overwrite_ttl(server, call);
        }
        self.demand(
            Invariant::OthersAreUntouched,
            invariants::others_are_untouched(subject, &operation, &change),
        );
        self.demand(Invariant::GateRefusesReaders, gate_refuses_readers(is_gated, &reply));
        // A release can hand the key to an entry of its own owner that it cannot remove: that of
        // the giver of a transfer.
        let is_kept = carries && carried;
        if is_kept && self.owners[owner].is_transferred && reply == Reply::HandedOver {
            note!(self, "s{server} hands a transferred lock's key to its own owner");
        } else if is_kept {
            self.demand(
                Invariant::LivesOnlyGrow,
                invariants::lives_only_grow(&operation, life.flatten(), left.flatten()),
            );
        }
        if matches!(&operation, Operation::Extend { ttl, .. } if !self.plan.ttls.contains(ttl)) {
            self.counters.add(Seen::AskedForWhatIsLeft);
        }
        if carries {
            self.demand(
                Invariant::SettledStaysClear,
                invariants::settled_stays_clear(&self.owners[owner], node),
            );
        }
        self.witness_execution(node, call, creates && carries && !carried, carries && carried);
        if is_reader {
            self.see_still_protected(server, Some(owner), &protected);
        }
        self.witness_queue(node, owner, &operation, &reply, &change, &wake_ups);
        self.witness_counter(server, call, &reply);
        self.publish(server, wake_ups);
        reply
    }
}
