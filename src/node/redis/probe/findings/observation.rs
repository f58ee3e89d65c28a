//! Translates a server's replies into the protocol's terms. It leaves nothing out and decides
//! nothing.

use std::sync::Arc;

use crate::node::redis::command::ledger::Ledger;
use crate::node::redis::permissions::SET_MARKER;
use crate::node::redis::probe::marker;
use crate::node::redis::probe::reading::Probe;
use crate::protocol::nodes::judge::{Forbidden, Observation};
use crate::protocol::nodes::ledger::{Birth, EvictionSettings};
use crate::protocol::nodes::restart::{Id, Reading, Run};

pub(super) fn of(probe: &Probe) -> Observation {
    let run_id = probe.info.run_id.as_deref().unwrap_or_default();
    Observation {
        reading: reading(probe),
        persistence: probe.info.persistence(),
        is_first: probe.whole,
        doubts: probe.doubts,
        is_tracked: probe.tracked,
        replicas: probe.info.count_replicas(),
        is_cluster_node: probe.info.cluster,
        forbidden: Forbidden {
            info: probe.forbidden.contains(&"INFO"),
            time: probe.forbidden.contains(&"TIME"),
            marker_write: probe.forbidden.contains(&SET_MARKER),
        },
        pass_age: probe.pass.age_of(run_id, probe.time),
    }
}

fn reading(probe: &Probe) -> Reading {
    let id = |text: &Arc<str>| Id::of(text.as_bytes());
    let info = &probe.info;
    let has_read_settings = probe.whole || info.eviction.is_some();
    let eviction_settings = EvictionSettings::new(info.eviction.as_deref(), info.max_memory);
    let run_id = info.run_id.as_deref().unwrap_or_default();
    let born = Ledger { prefix: &[], run_id }.birth_in(&probe.births);

    Reading {
        time: probe.time,
        replication: info.replication.as_ref().map(id),
        role: info.role,
        marker: marker::seen(&probe.marker),
        run: Some(Run { id: info.run(), uptime: info.uptime, ..Run::default() }),
        former: info.former.as_ref().map(id),
        probe_count: probe.probe_count,
        has_served: probe.has_served,
        eviction_settings: has_read_settings.then_some(eviction_settings),
        evicted_keys: info.evicted_keys,
        ledger: born.map(|born| Birth::new(born, probe.time.unwrap_or(0) / 1_000)),
        ..Reading::nothing(probe.sent, probe.received)
    }
}
