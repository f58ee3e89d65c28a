//! What a probe shows of the server: its process, its settings and its replicas.

use std::sync::Arc;

use super::Findings;
use crate::node::redis::probe::marker;
use crate::node::redis::probe::reading::{MarkerValue, Probe};
use crate::protocol::nodes::restart::{Id, Reading, Run, UPTIME_ROUNDING};

impl Findings {
    pub(super) fn update_replicas(&mut self, probe: &Probe) {
        if probe.info.role.is_some() {
            let replicas = &probe.info.replicas;
            self.node_table.update_group(self.node, |group| group.replicas.clone_from(replicas));
        }
    }

    /// A whole probe replaces what is known. A periodic one keeps what it has not read.
    pub(super) fn update_server_info(&mut self, probe: &Probe) {
        let info = &probe.info;
        if probe.whole || self.is_another_run(probe) {
            self.server_info.run_id = info.run_id.clone();
        }

        let known = &mut self.server_info;
        if probe.whole || probe.has_settings {
            known.append_only = info.append_only;
            known.settings_read = Some(probe.sent);
        }
        if probe.whole {
            known.version = info.version();
            known.fsync = info.fsync.clone();
            known.uptime = None;
            known.role = None;
            known.replication = None;
        }

        if probe.whole || probe.has_settings || info.eviction.is_some() {
            known.eviction = info.eviction.clone();
            known.max_memory = info.max_memory;
        }

        known.uptime = info.uptime.map(|uptime| (uptime, probe.received)).or(known.uptime);
        known.role = info.role.or(known.role);
        known.replication = info.replication.clone().or(known.replication.take());
        known.former = info.former.clone();
        known.has_evicted = info.evicted_keys.map_or(known.has_evicted, |count| count > 0);
        (known.marker, known.marker_date) = match &probe.marker {
            MarkerValue::Found(marker) => (Some(marker.clone()), Some(marker::since(marker))),
            // The next marker will be no older than the present.
            MarkerValue::Absent => (None, Some(u64::MAX)),
            MarkerValue::Unread => (None, None),
        };
    }

    /// Whether the server continues the previous one's replication history, and ran beside it. A
    /// primary that has restarted from a snapshot does only the former.
    pub(super) fn is_successor(&self, probe: &Probe) -> bool {
        let Some((uptime, (_, read))) = probe.info.uptime.zip(self.server_info.uptime) else {
            return false;
        };
        let ran_beside = uptime > probe.received.since(read) + UPTIME_ROUNDING;
        ran_beside
            && probe.info.former.is_some()
            && probe.info.former == self.server_info.replication
    }

    /// Whether the run ID has changed, which can happen without a reconnection behind a proxy.
    fn is_another_run(&self, probe: &Probe) -> bool {
        matches!(
            (&self.server_info.run_id, &probe.info.run_id),
            (Some(known), Some(found)) if known != found
        )
    }

    /// The probe in the protocol's terms.
    pub(super) fn reading(&self, probe: &Probe) -> Reading {
        let id = |text: &Arc<str>| Id::of(text.as_bytes());
        let info = &probe.info;
        // A periodic probe does not read the persistence settings. So if it finds a new server
        // process, that process is not known to be durable. Without a run ID, only the uptime can
        // reveal a restart.
        let run = Run {
            id: info.run_id.as_ref().map(id),
            uptime: info.uptime,
            durable: info.is_durable(),
        };

        Reading {
            time: probe.time,
            replication: info.replication.as_ref().map(id),
            role: info.role,
            marker: marker::seen(&probe.marker),
            run: (probe.whole
                || self.is_another_run(probe)
                || (run.id.is_none() && run.uptime.is_some()))
            .then_some(run),
            former: info.former.as_ref().map(id),
            probe_count: probe.probe_count,
            has_served: probe.has_served,
            can_evict: self.can_evict(probe),
            evictions: self.eviction_count(probe),
            ..Reading::nothing(probe.sent, probe.received)
        }
    }
}
