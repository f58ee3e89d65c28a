//! The servers: the real `Store`, and what a probe can read beside it.

use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::{Operation, Reply};
use redquorum::protocol::nodes::address_check::Sample;
use redquorum::protocol::nodes::judge::{Forbidden, Observation};
use redquorum::protocol::nodes::ledger::EvictionSettings;
use redquorum::protocol::nodes::replicas::Replicas;
use redquorum::protocol::nodes::restart::{Id, Marker, MarkerSeen, Reading, Role, Run};

use crate::simulation::server_side::{eviction_settings, persistence};

/// The settings and permissions that all servers of a history share.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    pub hides_replicas: bool,
    pub hides_run_id: bool,
    pub tracks_marker: bool,
    pub forbids_marker: bool,
    pub forbids_time: bool,
    pub can_evict: bool,
    /// Whether it has its eviction policy even while it has no memory limit.
    pub keeps_policy: bool,
    /// Whether the ledger itself can be evicted, as under `allkeys-lru`.
    pub evicts_all_keys: bool,
    pub refuses_script: bool,
    /// Whether it syncs every write, and so keeps its data in a restart.
    pub is_durable: bool,
    pub has_append_only_file: bool,
}

impl Settings {
    fn eviction(self) -> EvictionSettings {
        if self.keeps_policy && !self.can_evict {
            return EvictionSettings::new(Some("volatile-lru"), Some(0));
        }
        eviction_settings(self.can_evict)
    }
}

#[derive(Debug)]
pub struct Server {
    pub run: Id,
    pub started: Instant,
    pub role: Role,
    pub replication: Id,
    pub former: Option<Id>,
    /// The replicas that are in sync. One gets a `Server` only when it is promoted.
    pub replicas: u8,
    pub store: Store,
    pub marker: Option<Marker>,
    pub has_canary: bool,
    /// When this process last passed the address check.
    pub passed: Option<Instant>,
    pub has_job_record: bool,
    pub evicted_keys: u64,
    /// A count of evictions that a client has recorded, and when.
    pub dated_count: Option<(u64, Instant)>,
    pub restarts: u64,
}

pub fn micros(now: Instant) -> u64 {
    now.as_nanos() / 1_000
}

impl Server {
    pub fn new(id: Id, started: Instant) -> Self {
        Self {
            run: id,
            started,
            role: Role::Primary,
            replication: id,
            former: None,
            replicas: 0,
            store: Store::default(),
            marker: None,
            has_canary: false,
            passed: None,
            has_job_record: false,
            evicted_keys: 0,
            dated_count: None,
            restarts: 0,
        }
    }

    /// One of its replicas, as a primary with the same data.
    pub fn promote_replica(&mut self, id: Id) -> Self {
        self.replicas -= 1;
        let mut successor = Self {
            former: Some(self.replication),
            marker: self.marker,
            has_job_record: self.has_job_record,
            ..Self::new(id, self.started)
        };
        successor.store.copy_data_from(&self.store);
        successor
    }

    /// The run under which clients record the ledger's birth.
    pub fn ledger_run(&self, settings: Settings) -> u64 {
        if settings.hides_run_id { 0 } else { self.restarts }
    }

    pub fn execute(&mut self, operation: &Operation, now: Instant) -> Reply {
        if self.role == Role::Replica {
            return Reply::Refused("READONLY".into());
        }
        self.store.execute(operation, now)
    }

    pub fn flush(&mut self) {
        self.store.wipe();
        self.marker = None;
        self.passed = None;
    }

    /// Without `TIME` a client cannot write a marker, but can read another client's.
    pub fn marker(&self, settings: Settings) -> MarkerSeen {
        if settings.forbids_marker || (settings.forbids_time && self.marker.is_none()) {
            return MarkerSeen::Unread;
        }
        self.marker.map_or(MarkerSeen::Absent, MarkerSeen::Found)
    }

    pub fn replicas(&self, settings: Settings) -> Replicas {
        let listed = if settings.hides_replicas { 0 } else { self.replicas };
        Replicas { are_hidden: settings.hides_replicas, listed, silent: 0, in_sync: listed }
    }

    pub fn sample(&self, settings: Settings) -> Sample {
        Sample {
            marker: self.marker(settings),
            role: Some(self.role),
            replication: Some(self.replication),
        }
    }

    pub fn observe(&self, settings: Settings, now: Instant) -> Observation {
        let uptime = Some(Duration::from_secs(now.since(self.started).as_secs()));
        let id = (!settings.hides_run_id).then_some(self.run);
        let reading = Reading {
            time: (!settings.forbids_time).then(|| micros(now)),
            replication: Some(self.replication),
            role: Some(self.role),
            marker: self.marker(settings),
            run: Some(Run { id, uptime, ..Run::default() }),
            former: self.former,
            // No history rolls data back.
            probe_count: Some(u64::MAX),
            has_served: Some(self.has_canary),
            eviction_settings: Some(settings.eviction()),
            evicted_keys: Some(self.evicted_keys),
            ledger: self.store.birth(self.ledger_run(settings), now),
            ..Reading::nothing(now, now)
        };
        Observation {
            persistence: persistence(settings.is_durable),
            is_tracked: Some(settings.tracks_marker),
            replicas: self.replicas(settings),
            forbidden: Forbidden { time: settings.forbids_time, ..Forbidden::default() },
            pass_age: self.passed.map(|passed| now.since(passed)),
            ..reading.into()
        }
    }
}
