//! Keeps what the probes show of the server for status reports and messages: its process, its
//! settings and its replicas.

use super::Findings;
use crate::node::redis::probe::info::Info;
use crate::node::redis::probe::marker;
use crate::node::redis::probe::reading::{MarkerValue, Probe};
use crate::protocol::nodes::restart::{Role, UPTIME_ROUNDING};

impl Findings {
    pub(super) fn update_replicas(&mut self, probe: &Probe) {
        if probe.info.role.is_some() {
            let replicas = &probe.info.replicas;
            self.node_table.update_group(self.node, |group| group.replicas.clone_from(replicas));
        }
        self.note_follower(&probe.info);
    }

    /// Remembers a replica that is in sync. Returns whether it is another one than before.
    pub(super) fn note_follower(&mut self, info: &Info) -> bool {
        let Some(follower) = info.replica_servers().find(|replica| replica.is_in_sync()) else {
            return false;
        };
        let is_new =
            info.role != Some(Role::Replica) && self.follower.as_ref() != Some(&follower.address);
        if is_new {
            self.follower = Some(follower.address.clone());
        }
        is_new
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
            known.has_faulty_set_ifeq = info.has_faulty_set_ifeq();
            known.fsync = info.fsync.clone();
            known.has_append_only_setting = info.has_append_only_setting();
            known.has_confirm_fields = info.has_confirm_fields();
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
}
