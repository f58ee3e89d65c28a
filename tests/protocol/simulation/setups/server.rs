//! The servers: the real `Store`, and what a probe can read beside it.

use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::{NodeFault, Operation, Reply};
use redquorum::protocol::nodes::address_check::Sample;
use redquorum::protocol::nodes::judge::{Forbidden, Observation, Persistence};
use redquorum::protocol::nodes::ledger::{EvictionSettings, ScriptError};
use redquorum::protocol::nodes::replicas::Replicas;
use redquorum::protocol::nodes::restart::{Id, Marker, MarkerSeen, Reading, Role, Run};

use crate::simulation::server_side::{ProbeCounters, eviction_settings, persistence};

pub const CROSS_SLOT: ScriptError<'static> =
    ScriptError { code: Some("CROSSSLOT"), is_withheld: false, fault: NodeFault::Misconfigured };

pub const NO_PERMISSION: ScriptError<'static> =
    ScriptError { code: Some("NOPERM"), is_withheld: true, fault: NodeFault::Misconfigured };

/// The settings and permissions that all servers of a history share.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    pub hides_replicas: bool,
    pub hides_run_id: bool,
    pub supports_confirm: bool,
    pub has_writable_replicas: bool,
    pub tracks_marker: bool,
    pub forbids_marker: bool,
    /// Whether it refuses to replace a marker, as a full server does.
    pub keeps_marker: bool,
    pub forbids_time: bool,
    pub forbids_counter: bool,
    pub can_evict: bool,
    /// Whether it has its eviction policy even while it has no memory limit.
    pub keeps_policy: bool,
    pub hides_policy: bool,
    pub hides_evictions: bool,
    /// Whether the ledger itself can be evicted, as under `allkeys-lru`.
    pub evicts_all_keys: bool,
    /// Its error for the ledger's script, if it cannot run that.
    pub script_error: Option<ScriptError<'static>>,
    pub disk: Disk,
}

impl Settings {
    pub fn forbids_script(self) -> bool {
        self.script_error.is_some_and(|error| error.is_withheld)
    }

    fn eviction(self) -> EvictionSettings {
        if self.hides_policy {
            EvictionSettings::new(None, None)
        } else if self.keeps_policy && !self.can_evict {
            EvictionSettings::new(Some("volatile-lru"), Some(0))
        } else {
            eviction_settings(self.can_evict)
        }
    }
}

/// What a server keeps in a crash. All but the first keep the marker and the probe counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Disk {
    #[default]
    NoFile,
    Durable,
    /// Redis 7, whose I/O threads reply only after the sync.
    DurableWithIoThreads,
    /// These lose their last writes.
    SyncsEachSecond,
    NoSyncInRewrite,
    Redis8WithIoThreads,
    ReplayErrors,
}

impl Disk {
    pub const ALL: [Self; 7] = [
        Self::NoFile,
        Self::Durable,
        Self::DurableWithIoThreads,
        Self::SyncsEachSecond,
        Self::NoSyncInRewrite,
        Self::Redis8WithIoThreads,
        Self::ReplayErrors,
    ];

    pub fn is_durable(self) -> bool {
        matches!(self, Self::Durable | Self::DurableWithIoThreads)
    }

    fn settings(self) -> Persistence {
        let durable = Persistence { major_version: Some(8), ..persistence(true) };
        match self {
            Self::NoFile => Persistence { has_append_only_file: false, ..durable },
            Self::Durable => durable,
            Self::DurableWithIoThreads => {
                Persistence { has_io_threads: true, major_version: Some(7), ..durable }
            }
            Self::SyncsEachSecond => Persistence { syncs_always: false, ..durable },
            Self::NoSyncInRewrite => Persistence { syncs_in_rewrite: false, ..durable },
            Self::Redis8WithIoThreads => Persistence { has_io_threads: true, ..durable },
            Self::ReplayErrors => Persistence { replay_errors: Some(1), ..durable },
        }
    }
}

#[derive(Debug)]
pub struct Server {
    /// The number of its process.
    pub run: u64,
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
    pub probe_counters: ProbeCounters,
    pub evicted_keys: u64,
    /// A count of evictions that a client has recorded, and when.
    pub dated_count: Option<(u64, Instant)>,
}

pub fn micros(now: Instant) -> u64 {
    now.as_nanos() / 1_000
}

pub fn id(number: u64) -> Id {
    Id::of(&number.to_le_bytes())
}

impl Server {
    pub fn new(run: u64, started: Instant) -> Self {
        Self {
            run,
            started,
            role: Role::Primary,
            replication: id(run),
            former: None,
            replicas: 0,
            store: Store::default(),
            marker: None,
            has_canary: false,
            passed: None,
            probe_counters: ProbeCounters::default(),
            evicted_keys: 0,
            dated_count: None,
        }
    }

    /// A replica of it, as a primary with the same data.
    pub fn successor(&self, run: u64) -> Self {
        let mut successor =
            Self { former: Some(self.replication), ..self.without_keys(run, self.started) };
        successor.store.copy_data_from(&self.store);
        successor
    }

    /// Another process, which has only its marker and its probe counters.
    pub fn without_keys(&self, run: u64, started: Instant) -> Self {
        let probe_counters = self.probe_counters.clone();
        Self { marker: self.marker, probe_counters, ..Self::new(run, started) }
    }

    /// The run under which clients record the ledger's birth.
    pub fn ledger_run(&self, settings: Settings) -> u64 {
        if settings.hides_run_id { 0 } else { self.run }
    }

    pub fn execute(&mut self, operation: &Operation, settings: Settings, now: Instant) -> Reply {
        if self.role == Role::Replica && !settings.has_writable_replicas {
            return Reply::Refused("READONLY".into());
        }
        self.store.execute(operation, now)
    }

    pub fn flush(&mut self) {
        self.store.wipe();
        self.marker = None;
        self.probe_counters = ProbeCounters::default();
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

    /// `known` is the run that the client saw last, whose probe counter it reads.
    pub fn observe(&self, settings: Settings, known: Option<u64>, now: Instant) -> Observation {
        let uptime = Some(Duration::from_secs(now.since(self.started).as_secs()));
        let id = (!settings.hides_run_id).then(|| id(self.run));
        let reading = Reading {
            time: (!settings.forbids_time).then(|| micros(now)),
            replication: Some(self.replication),
            role: Some(self.role),
            marker: self.marker(settings),
            run: Some(Run { id, uptime, ..Run::default() }),
            former: self.former,
            probe_count: known.filter(|_| id.is_some()).map(|run| self.probe_counters.get(run)),
            has_served: Some(self.has_canary),
            eviction_settings: Some(settings.eviction()),
            evicted_keys: (!settings.hides_evictions).then_some(self.evicted_keys),
            ledger: self.store.birth(self.ledger_run(settings), now),
            ..Reading::nothing(now, now)
        };
        Observation {
            persistence: settings.disk.settings(),
            is_tracked: Some(settings.tracks_marker),
            replicas: self.replicas(settings),
            forbidden: Forbidden { time: settings.forbids_time, ..Forbidden::default() },
            pass_age: self.passed.map(|passed| now.since(passed)),
            ..reading.into()
        }
    }
}
