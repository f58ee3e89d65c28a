//! Feeds probe results to the protocol's [`Memory`], and publishes the resulting vote eligibility
//! in the [`NodeTable`].

use std::sync::Arc;
use std::time::Duration;

use redis::RedisError;

use super::canary::Canary;
use super::counter::Count;
use super::info::Info;
use super::log::Log;
use super::marker::{self, SET_MARKER};
use super::reading::{MarkerValue, Plan, Probe};
use super::writes::{LockReplies, Writes};
use crate::clock::Clock;
use crate::node::redis::address::Address;
use crate::node::redis::command::Capabilities;
use crate::node::redis::permissions::script_use;
use crate::node::redis::server_error;
use crate::node::redis::settings::Settings;
use crate::node::topology::Topology;
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::group::Confirmation;
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::nodes::reconnect::Demotion;
use crate::protocol::nodes::restart::{
    Eligibility, Evidence, Id, Marker, MarkerPolicy, MarkerSeen, Memory, Reading, RestartDelay, Role, Run,
    UPTIME_ROUNDING,
};
use crate::protocol::nodes::unknown_errors::UnknownErrors;
use crate::registry::{ListsInUse, NodeTable, Remembered, ScriptUse, ServerInfo};

/// What the probes have found out about one node. It persists across reconnections.
pub(crate) struct Findings {
    node: NodeId,
    node_table: Arc<NodeTable>,
    clock: Clock,
    /// Whether the client has a restart delay.
    has_delay: bool,
    memory: Memory,
    markers: MarkerPolicy,
    server_info: ServerInfo,
    /// The number of pauses of the client's clock that have already been applied to `memory`.
    pauses: u64,
    /// Whether the node's clock jumped ahead. Logging waits for the next probe, because the cause
    /// may turn out to be a pause of the client's clock.
    unlogged_jump: bool,
    pub(crate) demotion: Demotion,
    /// Whether the last probe incremented the probe counter. The next increment then makes a trial write unnecessary.
    is_counting: bool,
    unknown_errors: UnknownErrors,
    /// The server's error, while it refuses writes.
    write_refusal: Option<ServerMessage>,
    /// Why the client sets no locks here, if it could not release them.
    script_refusal: Option<ServerMessage>,
    /// Whether the node has been a replica for long enough to reconnect, in case its host name now
    /// points to the new primary.
    pub(crate) is_demoted: bool,
    pub(crate) log: Log,
}

impl Findings {
    pub(crate) fn new(
        node: NodeId,
        address: Arc<str>,
        node_table: Arc<NodeTable>,
        delay: Option<RestartDelay>,
        clock: Clock,
    ) -> Self {
        let Remembered { memory, run_id } =
            node_table.remembered(node).unwrap_or(Remembered { memory: Memory::new(delay), run_id: None });
        Self {
            node,
            node_table,
            clock,
            has_delay: delay.is_some(),
            memory,
            markers: MarkerPolicy::default(),
            server_info: ServerInfo { run_id, ..ServerInfo::default() },
            pauses: 0,
            unlogged_jump: false,
            demotion: Demotion::default(),
            is_counting: false,
            unknown_errors: UnknownErrors::default(),
            write_refusal: None,
            script_refusal: None,
            is_demoted: false,
            log: Log::new(node, address),
        }
    }

    /// Applies the address's replication settings. Called once, before the first probe.
    pub(crate) fn set_topology(&mut self, topology: &Topology) {
        let is_group = topology.is_group();
        self.node_table
            .update_group(self.node, |group| (group.is_group, group.confirm) = (is_group, topology.confirm));
        if is_group {
            self.memory.expect_failovers();
        } else if topology.confirm.is_some() {
            // `confirm=0` on a plain address. The other groups never stay connected to a replica.
            self.demotion.expect_failovers();
        }
        if topology.required_acks().is_some() {
            self.node_table.set_confirmation(self.node, Confirmation::default());
        }
    }

    /// Chooses the commands for the next probe.
    pub(crate) fn plan(&self, settings: &Settings, whole: bool, tracked: bool) -> Plan {
        let needs_trial = !self.is_replica() && (!self.is_counting || self.write_refusal.is_some());
        Plan {
            prefix: settings.marker_prefix().cloned(),
            whole,
            tracked: tracked && self.has_delay,
            run: self.server_info.run_id.clone().filter(|_| self.has_delay),
            doubts: self.node_table.doubts(self.node),
            replaces: self.server_info.marker.clone().filter(|_| self.needs_marker()),
            canary: Canary::of(settings),
            // Keep checking for the canary script wherever it may be loaded, because `SCRIPT FLUSH` may have removed
            // it.
            checks_canary: whole || (self.has_delay && self.may_leave_canary()),
            tries_write: (whole || needs_trial).then(|| settings.prefix.clone()),
        }
    }

    pub(crate) fn handle_probe(&mut self, probe: &Probe) {
        let reading = self.reading(probe);
        let has_canary = probe.has_canary == Some(true);
        self.node_table.saw_marker(self.node, reading.marker, has_canary);
        if let Some(time) = probe.time {
            self.node_table.note_time(self.node, time, probe.received);
        }
        // The probe's timestamps must match the clock that `memory` uses. If the client's clock was corrected for a
        // pause after they were taken, apply the probe first and the correction second.
        if probe.put_forward == self.clock.times_put_forward() {
            self.sync_clock();
        }
        let cause = self.memory.handle_reading(&reading);
        self.markers.handle_reading(&reading, probe.whole, probe.forbidden.contains(&SET_MARKER));
        if let Some(jump) = self.memory.jump() {
            self.node_table.jumped(self.node, jump, |by| {
                self.clock.put_forward(by);
                tracing::warn!(?by, "the clock of this client stood still: its locks end that much earlier");
            });
        }
        self.node_table.set_eligibility(self.node, self.memory.eligibility());
        self.sync_clock();
        if self.is_successor(probe) || matches!(cause, Some(Evidence::Replaced | Evidence::RoleChanged)) {
            self.server_info.took_over = Some(probe.received);
            self.node_table.update_group(self.node, |group| group.first_confirmed = None);
        }
        self.update_server_info(probe);
        self.update_replicas(probe);
        self.is_demoted = self.demotion.handle_role(self.is_replica(), probe.whole, probe.received);
        self.publish(cause);
        let began = if self.has_delay { probe.sent } else { Instant::FAR_FUTURE };
        self.node_table.probed(self.node, probe.doubts, began);

        let has_jumped = cause == Some(Evidence::ClockSet) && self.memory.jump().is_some();
        let earlier = std::mem::replace(&mut self.unlogged_jump, has_jumped).then_some(Evidence::ClockSet);
        self.log.note_missing(&probe.forbidden);
        if self.has_delay && !self.is_replica() {
            self.log.marker(probe);
        }
        self.log.state(
            &self.server_info,
            self.memory.eligibility(),
            cause.filter(|_| !has_jumped).or(earlier),
            probe.received,
        );
    }

    pub(crate) fn handle_count(&mut self, count: &Count) {
        let cause = count.count.and_then(|number| self.memory.handle_count(number, count.received));
        self.is_counting = count.count.is_some();
        if self.is_counting {
            self.unknown_errors.handle_accepted_write();
        } else {
            self.memory.handle_refused_count();
        }
        self.publish(cause);
        self.log.note_missing(&count.forbidden);
        self.log.state(&self.server_info, self.memory.eligibility(), cause, count.received);
    }

    /// Publishes whether the server refuses writes. Call it after the probe that shows the server's role.
    pub(crate) fn handle_writes(&mut self, writes: &Writes, address: &Address) {
        let refusal = match writes {
            Writes::Unknown => self.write_refusal.take(),
            Writes::Accepted => {
                self.unknown_errors.handle_accepted_write();
                None
            }
            Writes::Refused(error) => Some(server_error::describe(error, address)),
            // The counter is a real write, so it outweighs the trial.
            Writes::Inconclusive(_) if self.is_counting => None,
            Writes::Inconclusive(error) => {
                let why = server_error::describe(error, address);
                self.unknown_errors.handle_probe_error(&why);
                // If scripts are refused too, the client sends no lock that could fail.
                let is_refusal =
                    self.script_refusal.is_some() || self.unknown_errors.is_refusal(self.clock.now());
                is_refusal.then_some(why)
            }
        };
        // A replica's role says it all.
        self.write_refusal = refusal.filter(|_| !self.is_replica());
        self.log.writes(self.write_refusal.as_ref(), self.clock.now());
        self.publish_refusal();
    }

    /// Publishes what the error that has ended a probe shows of the server.
    pub(crate) fn handle_failed_probe(&mut self, error: &RedisError, address: &Address) {
        let is_reply = error.code().is_some();
        if !is_reply {
            return;
        }
        self.is_counting = false;
        // Whatever the error means, no grant counts once the last good probe is out of date.
        let writes = if NodeFault::of_error(error).stops_all_writes() || self.is_out_of_date() {
            Writes::Refused(error.clone())
        } else {
            Writes::Inconclusive(error.clone())
        };
        self.handle_writes(&writes, address);
    }

    /// The next probe publishes any change that these replies cause.
    pub(crate) fn handle_lock_replies(&mut self, replies: &LockReplies) {
        if replies.has_grant {
            self.unknown_errors.handle_grant();
        }
        if let Some(error) = &replies.error {
            let now = self.clock.now();
            self.unknown_errors.handle_lock_error(now);
            self.log.lock_error(error, now);
        }
    }

    /// Publishes a lack of scripts, and whether it rules out all locks. An open connection can lose that permission.
    pub(crate) fn handle_script_refusal(&mut self, capabilities: Capabilities) {
        let refusal = capabilities.refuses_all_locks();
        if self.script_refusal != refusal {
            self.script_refusal = refusal;
            self.publish_refusal();
        }
        let scripts = script_use(capabilities);
        if self.server_info.scripts.is_some_and(|known| known != scripts) {
            self.server_info.scripts = Some(scripts);
            self.publish(None);
        }
    }

    fn publish_refusal(&self) {
        let refusal = self.write_refusal.as_ref().or(self.script_refusal.as_ref());
        self.node_table.set_refusal(self.node, refusal.cloned());
    }

    pub(crate) fn handle_capabilities(&mut self, capabilities: Capabilities) {
        self.handle_script_refusal(capabilities);
        self.server_info.has_no_touch = capabilities.no_touch;
        let scripts = script_use(capabilities);
        self.server_info.scripts = Some(scripts);
        self.publish(None);
        self.log.note_missing(match scripts {
            ScriptUse::Allowed => &[],
            ScriptUse::Replaced => &["scripts"],
            ScriptUse::Missing => &["scripts, and SET IFEQ in their place"],
        });
    }

    fn publish(&mut self, cause: Option<Evidence>) {
        self.server_info.delayed_by = cause.or(self.server_info.delayed_by);
        self.node_table.set_eligibility(self.node, self.memory.eligibility());
        self.node_table.note(self.node, self.server_info.clone());
        self.node_table
            .remember(self.node, Remembered { memory: self.memory, run_id: self.server_info.run_id.clone() });
    }

    /// Passes the node lists that clients have recorded on this node, and the node's name, to `lists_in_use`.
    pub(crate) fn share_lists(&self, probe: &mut Probe, lists_in_use: &ListsInUse) {
        let name = self.server_info.marker.as_deref().map(NodeName::of);
        lists_in_use.saw(self.node, name, probe.lists.take(), probe.received);
    }

    /// Informs `memory` of any new pause of the client's clock, and updates the vote eligibility.
    pub(crate) fn sync_clock(&mut self) {
        let pauses = self.node_table.pause_count();
        if self.pauses == pauses && !self.memory.has_unexplained_jump() {
            return;
        }
        self.pauses = pauses;
        let Some(pause) = self.node_table.paused() else { return };
        if self.memory.handle_pause(pause) {
            self.unlogged_jump = false;
        }
        self.node_table.set_eligibility(self.node, self.memory.eligibility());
    }

    /// Whether the node's votes are suspended until it is probed again.
    pub(crate) fn is_out_of_date(&self) -> bool {
        self.has_delay
            && self.node_table.server_eligibility(self.node, self.clock.now()) == Eligibility::UNSEEN
    }

    /// Whether the next probe should come early, to get another reading of the node's clock.
    pub(crate) fn awaits_clock(&self) -> bool {
        self.memory.awaits_clock()
    }

    /// The server's uptime at the last probe.
    pub(crate) fn uptime(&self) -> Duration {
        self.server_info.uptime.map(|(uptime, _)| uptime).unwrap_or_default()
    }

    /// The run ID under which the probe counter is incremented. `None` if no counter is kept, which is the case on a
    /// replica or without a restart delay.
    pub(crate) fn run_to_count(&self) -> Option<Arc<str>> {
        self.server_info.run_id.clone().filter(|_| self.has_delay && !self.is_replica())
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.server_info.role == Some(Role::Replica)
    }

    /// Whether the node has a marker, usable or not.
    pub(crate) fn has_marker(&self) -> bool {
        self.server_info.marker.is_some()
    }

    pub(crate) fn needs_marker(&self) -> bool {
        self.markers.needs_marker(&self.memory, self.node_table.shares_server(self.node))
    }

    pub(crate) fn may_leave_canary(&self) -> bool {
        self.markers.may_leave_canary(&self.memory, self.node_table.shares_server(self.node))
    }

    /// The marker, if it was copied from another node and must be replaced.
    pub(crate) fn copied_marker(&self) -> Option<Arc<[u8]>> {
        self.server_info.marker.clone().filter(|_| self.node_table.has_copied_marker(self.node))
    }

    /// The name by which all clients rank this node: derived from its marker, or else from its run
    /// ID.
    pub(crate) fn name(&self) -> Option<NodeName> {
        self.server_info
            .marker
            .as_deref()
            .or(self.server_info.run_id.as_deref().map(str::as_bytes))
            .map(NodeName::of)
    }

    fn update_replicas(&mut self, probe: &Probe) {
        let info = &probe.info;
        if info.may_hide_replicas() {
            let is_forbidden = probe.forbidden.contains(&"INFO");
            if (probe.whole || is_forbidden) && self.node_table.group(self.node).confirm.is_none() {
                self.log.unknown_replicas(is_forbidden);
            }
        }
        if info.role.is_none() {
            return;
        }
        let confirm = self.node_table.update_group(self.node, |group| {
            group.replicas.clone_from(&info.replicas);
            group.confirm
        });
        if confirm.flatten().is_none() && info.role == Some(Role::Primary) {
            self.log.unconfirmed_replicas(info);
        }
    }

    fn update_server_info(&mut self, probe: &Probe) {
        let info = &probe.info;
        if !probe.whole && self.is_another_run(info) {
            self.server_info.run_id = info.run_id.clone();
        }
        if !probe.whole {
            self.server_info.uptime =
                info.uptime.map(|uptime| (uptime, probe.received)).or(self.server_info.uptime);
        } else {
            self.server_info = ServerInfo {
                version: info.version(),
                run_id: info.run_id.clone(),
                uptime: info.uptime.map(|uptime| (uptime, probe.received)),
                append_only: info.append_only,
                fsync: info.fsync.clone(),
                eviction: info.eviction.clone(),
                max_memory: info.max_memory,
                scripts: self.server_info.scripts,
                has_no_touch: self.server_info.has_no_touch,
                delayed_by: self.server_info.delayed_by,
                took_over: self.server_info.took_over,
                ..ServerInfo::default()
            };
        }
        self.server_info.role = info.role.or(self.server_info.role);
        self.server_info.replication = info.replication.clone().or(self.server_info.replication.take());
        self.server_info.former = info.former.clone();
        self.server_info.marker = match &probe.marker {
            MarkerValue::Found(marker) => Some(marker.clone()),
            MarkerValue::Unread | MarkerValue::Absent => None,
        };
        self.server_info.marker_date = match &probe.marker {
            MarkerValue::Found(marker) => Some(marker::since(marker)),
            // The next marker will be no older than the present.
            MarkerValue::Absent => Some(u64::MAX),
            MarkerValue::Unread => None,
        };
    }

    /// Whether the server continues the previous one's replication history, and ran beside it. A primary that has
    /// restarted from a snapshot does only the former.
    fn is_successor(&self, probe: &Probe) -> bool {
        let uptimes = probe.info.uptime.zip(self.server_info.uptime);
        probe.info.former.is_some()
            && probe.info.former == self.server_info.replication
            && uptimes
                .is_some_and(|(uptime, (_, read))| uptime > probe.received.since(read) + UPTIME_ROUNDING)
    }

    /// Whether the run ID has changed, which can happen without a reconnection behind a proxy.
    fn is_another_run(&self, info: &Info) -> bool {
        self.server_info.run_id.is_some() && info.run_id.is_some() && self.server_info.run_id != info.run_id
    }

    fn reading(&self, probe: &Probe) -> Reading {
        let id = |text: &Arc<str>| Id::of(text.as_bytes());
        let info = &probe.info;
        // A periodic probe does not read the persistence settings. So if it finds a new server process, that process is
        // not known to be durable. Without a run ID, only the uptime can reveal a restart.
        let run = Run { id: info.run_id.as_ref().map(id), uptime: info.uptime, durable: info.is_durable() };
        Reading {
            time: probe.time,
            replication: info.replication.as_ref().map(id),
            role: info.role,
            marker: match &probe.marker {
                MarkerValue::Unread => MarkerSeen::Unread,
                MarkerValue::Absent => MarkerSeen::Absent,
                MarkerValue::Found(marker) => {
                    MarkerSeen::Found(Marker { id: Id::of(marker), since: marker::since(marker) })
                }
            },
            run: (probe.whole || self.is_another_run(info) || (run.id.is_none() && run.uptime.is_some()))
                .then_some(run),
            former: info.former.as_ref().map(id),
            probe_count: probe.probe_count,
            has_served: probe.has_served,
            ..Reading::nothing(probe.sent, probe.received)
        }
    }
}

#[cfg(test)]
mod tests;
