//! What the servers of all worlds have in common: their settings, their probe counters, and their
//! readings for evictions.

use std::collections::BTreeMap;
use std::time::Duration;

use redquorum::node::store::{Recorded, Store};
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::Operation;
use redquorum::protocol::nodes::judge::Persistence;
use redquorum::protocol::nodes::ledger::{
    EvictionCheck, EvictionReadings, EvictionSettings, Finding, ScriptReply,
};

pub fn eviction_settings(can_evict: bool) -> EvictionSettings {
    let policy = if can_evict { "volatile-lru" } else { "noeviction" };
    EvictionSettings::new(Some(policy), Some(1 << 30))
}

/// The settings of a server that syncs every write, or of one that does so once a second.
pub fn persistence(is_durable: bool) -> Persistence {
    Persistence {
        has_append_only_file: true,
        syncs_always: is_durable,
        syncs_in_rewrite: true,
        replay_errors: Some(0),
        ..Persistence::default()
    }
}

/// The value of one run's probe counter. A client may read it only after the server has restarted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProbeCount {
    pub run: u64,
    pub count: u64,
}

/// A server's probe counter for each run.
#[derive(Clone, Debug, Default)]
pub struct ProbeCounters(BTreeMap<u64, u64>);

impl ProbeCounters {
    pub fn get(&self, run: u64) -> u64 {
        self.0.get(&run).copied().unwrap_or_default()
    }

    pub fn increment(&mut self, run: u64) -> u64 {
        let count = self.0.entry(run).or_default();
        *count += 1;
        *count
    }

    /// Goes back to before the increments that the clients remember.
    pub fn roll_back(&mut self, remembered: impl IntoIterator<Item = ProbeCount>) {
        for ProbeCount { run, count: remembered } in remembered {
            let count = self.0.entry(run).or_default();
            *count = (*count).min(remembered - 1);
        }
    }
}

/// The part of a server that the readings for evictions concern.
pub struct EvictingServer<'a> {
    pub store: &'a mut Store,
    /// The run under which it keeps its ledger.
    pub run: u64,
    pub evicted_keys: u64,
    pub now: Instant,
}

impl EvictingServer<'_> {
    /// Executes a check behind an operation.
    pub fn read(
        self,
        check: EvictionCheck,
        operation: &Operation,
        token_retention: Duration,
    ) -> EvictionReadings {
        let Self { store, run, evicted_keys, now } = self;
        let evicted_keys = check.reads_count.then_some(evicted_keys);
        if !check.keeps_ledger {
            return EvictionReadings { check, evicted_keys, ..EvictionReadings::default() };
        }

        let Recorded { removed, birth, findings } =
            store.record(run, operation, token_retention, now);
        let script = birth.map(|birth| ScriptReply { birth, findings });
        EvictionReadings { check, evicted_keys, script, removed: removed.into_iter().collect() }
    }
}

/// The readings behind a batch of sets, from those behind two parts of it.
pub fn joined(mut first: EvictionReadings, second: EvictionReadings) -> EvictionReadings {
    if let (Some(script), Some(rest)) = (&mut first.script, second.script) {
        script.findings.extend(rest.findings);
    }
    first
}

/// For an injected bug: the finding of the same step that lets any reply count.
pub fn without_conflict(finding: &Finding) -> Finding {
    match finding {
        Finding::Token { .. } => Finding::Token { before: 0, now: u64::MAX },
        _ => Finding::NoConflict,
    }
}
