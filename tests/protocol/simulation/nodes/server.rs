//! One server: the real `Store`, a clock of its own, and its faults.

use std::collections::BTreeMap;
use std::time::Duration;

use redquorum::node::store::{Entries, Store};
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::{HolderValue, Key, Owner};
use redquorum::protocol::nodes::judge::{Action, Forbidden, Observation};
use redquorum::protocol::nodes::rank::NodeName;
use redquorum::protocol::nodes::restart::{Id, Marker, MarkerSeen, Reading, Run, marker_date};

use super::groups::Membership;
use crate::simulation::engine::clock::{Clock, MILLI, TrueTime};
use crate::simulation::node_client::{Increment, LedgerTest, Response};
use crate::simulation::server_side::{ProbeCounters, eviction_settings, persistence};
use crate::simulation::workload::primitives::{carries, holder_for};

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
pub enum Health {
    Normal,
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
    /// Who relied on the key then. No rival of theirs did, since the script would have refused it.
    pub entries: Entries,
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
    pub health: Health,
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
    pub probe_counters: ProbeCounters,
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
    /// When it last evicted or deleted each key, by the key's index.
    pub removed_at: BTreeMap<usize, TrueTime>,
    pub unrecorded: Vec<UnrecordedEviction>,
    /// When it comes back.
    pub down_until: TrueTime,
    /// If another server has replaced it: the time by which all keys that it may lack have expired.
    pub is_replaced_until: TrueTime,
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
            probe_counters: ProbeCounters::default(),
            durable,
            deletes_natively: node.is_multiple_of(2),
            forbids_wake_ups,
            clock,
            presence: Presence::Up,
            health: Health::Normal,
            unread: Vec::new(),
            evicted_keys: 0,
            lost_memory: None,
            removed_at: BTreeMap::new(),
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
        self.removed_at.clone_from(&primary.removed_at);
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
        self.probe_counters = ProbeCounters::default();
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
                count: if follow_up.counts {
                    Increment::Done(self.probe_counters.increment(self.run))
                } else {
                    Increment::NotSent
                },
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
        let kept = known.map(|run| self.probe_counters.get(run));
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
        self.lost_memory.max(self.removed_at.get(&key).copied())
    }

    /// When it last lost the key with this index, and with it all trace of a rival of `owner`.
    pub fn forgot(&self, key: usize, owner: Owner) -> Option<TrueTime> {
        let own = HolderValue::Owner(owner);
        let is_own = |it: &UnrecordedEviction| {
            it.value == own
                || it.entries.holder.as_ref() == Some(&own)
                || it.entries.readers.contains(&owner)
        };
        let of_rivals = self.unrecorded.iter().filter(|it| it.key == key && !is_own(it));
        self.lost_memory.max(of_rivals.map(|it| it.at).max())
    }

    pub fn marker(&self) -> MarkerSeen {
        let id = Id::of(&self.marker.to_le_bytes());
        self.marked.map_or(MarkerSeen::Absent, |since| MarkerSeen::Found(Marker { id, since }))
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
