//! Feeds probe results to the protocol's [`Memory`], and publishes the resulting vote eligibility
//! in the [`NodeTable`].

mod evictions;
mod refusals;
mod server;
mod setup;

use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use self::setup::Setup;
use super::canary::Canary;
use super::counter::Count;
use super::hazards::ServerHazards;
use super::info::Info;
use super::log::Log;
use super::reading::{Plan, Probe};
use super::stamp;
use super::witness::{Testimony, Witness};
use crate::clock::Clock;
use crate::node::redis::address::Address;
use crate::node::redis::permissions::SET_MARKER;
use crate::node::redis::settings::Settings;
use crate::node::topology::Topology;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::group::Confirmation;
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::nodes::reconnect::Demotion;
use crate::protocol::nodes::restart::{
    Eligibility, Evidence, MarkerPolicy, Memory, RestartDelay, Role,
};
use crate::registry::{ListsInUse, NodeTable, Remembered, ServerInfo};

/// What the probes have found out about one node. It persists across reconnections.
pub(crate) struct Findings {
    node: NodeId,
    node_table: Arc<NodeTable>,
    clock: Clock,
    /// Whether the client has a restart delay.
    has_delay: bool,
    allows_eviction: bool,
    /// Whether the server reports a change of the marker on this connection.
    is_tracked: bool,
    memory: Memory,
    markers: MarkerPolicy,
    server_info: ServerInfo,
    /// The number of pauses of the client's clock that have already been applied to `memory`.
    pauses: u64,
    /// Whether the node's clock jumped ahead. Logging waits for the next probe, because the cause
    /// may turn out to be a pause of the client's clock.
    unlogged_jump: bool,
    pub(crate) demotion: Demotion,
    /// Whether the node has been a replica for long enough to reconnect, in case its host name now
    /// points to the new primary.
    is_demoted: bool,
    refusals: refusals::Refusals,
    setup: Setup,
    hazards: ServerHazards,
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
        let Remembered { memory, run_id, setup } = node_table
            .remembered(node)
            .unwrap_or(Remembered { memory: Memory::new(delay), ..Remembered::default() });
        Self {
            node,
            node_table,
            clock,
            has_delay: delay.is_some(),
            allows_eviction: false,
            is_tracked: false,
            memory: memory.with_delay(delay),
            markers: MarkerPolicy::default(),
            server_info: ServerInfo { run_id, ..ServerInfo::default() },
            pauses: 0,
            unlogged_jump: false,
            demotion: Demotion::default(),
            is_demoted: false,
            refusals: Default::default(),
            setup: Setup::new(setup),
            hazards: ServerHazards::new(node, address.clone()),
            log: Log::new(node, address),
        }
    }

    /// Applies the address's options. Called once, before the first probe.
    pub(crate) fn set_address(&mut self, address: &Address) {
        let topology = address.topology();
        self.setup.set_address(address);
        self.allows_eviction = topology.allows_eviction;

        let is_group = topology.is_group();
        self.node_table.update_group(self.node, |group| {
            (group.is_group, group.confirm) = (is_group, topology.confirm);
        });
        if is_group {
            self.memory.expect_failovers();
        } else if topology.confirm.is_some() {
            // `confirm=0` on a plain address. The other groups never stay connected to a replica.
            self.demotion.expect_failovers();
        }
        if topology.required_acks().is_some() {
            self.node_table.set_confirmation(self.node, Confirmation::default());
        }
        self.server_info.allows_eviction = topology.allows_eviction;
    }

    /// Chooses the commands for the next probe.
    pub(crate) fn plan(&self, settings: &Settings, whole: bool, tracked: bool) -> Plan {
        let needs_trial = !self.is_replica() && self.refusals.needs_trial_write();
        Plan {
            prefix: settings.marker_prefix().cloned(),
            whole,
            rereads_settings: false,
            tracked: tracked && self.has_delay,
            run: self.server_info.run_id.clone().filter(|_| self.has_delay),
            doubts: self.node_table.doubts(self.node),
            replaces: self.server_info.marker.clone().filter(|_| self.needs_marker()),
            canary: Canary::of(settings),
            // Keep checking for the canary script wherever it may be loaded, because `SCRIPT FLUSH`
            // may have removed it.
            checks_canary: whole || (self.has_delay && self.may_leave_canary()),
            reads_memory: self.counts_evictions(),
            reads_evictions: self.counts_evictions()
                && (whole || self.memory.evictions().are_possible()),
            reads_pass: (whole && settings.checks_address())
                .then(|| stamp::get(&settings.prefix, &stamp::alone(&settings.address))),
            tries_write: (whole || needs_trial).then(|| settings.prefix.clone()),
        }
    }

    /// Applies a probe. The order of the steps matters, as each one's comment says.
    pub(crate) fn handle_probe(&mut self, probe: &Probe) {
        // These two compare the probe with `server_info`, so they precede its update.
        let cause = self.judge_memory(probe);
        self.note_takeover(probe, cause);

        // The set-up and the demotion depend on the new run ID and role.
        self.update_server_info(probe);
        self.update_replicas(probe);
        self.update_setup(probe);
        self.is_tracked = probe.tracked.unwrap_or(self.is_tracked && !probe.whole);
        self.is_demoted = self.demotion.handle_role(self.is_replica(), probe.whole, probe.received);

        // `probed` lets a suspended node vote again, so all findings are published before it.
        self.publish(cause);
        let began = if self.has_delay { probe.sent } else { Instant::FAR_FUTURE };
        self.node_table.probed(self.node, probe.doubts, began);

        self.log_probe(probe, cause);
    }

    /// Decides from when the node may vote. Returns the reason if the probe has postponed that.
    fn judge_memory(&mut self, probe: &Probe) -> Option<Evidence> {
        let reading = self.reading(probe);
        let has_canary = probe.has_canary == Some(true);
        self.node_table.saw_marker(self.node, reading.marker, has_canary);
        if let Some(time) = probe.time {
            self.node_table.note_time(self.node, time, probe.received);
        }

        // The probe's timestamps must match the clock that `memory` uses. If the client's clock was
        // corrected for a pause after they were taken, apply the probe first and the correction
        // second.
        if probe.put_forward == self.clock.times_put_forward() {
            self.sync_clock();
        }
        let cause = self.memory.handle_reading(&reading);
        self.markers.handle_reading(&reading, probe.whole, probe.forbidden.contains(&SET_MARKER));
        self.report_jump();

        self.node_table.set_eligibility(self.node, self.memory.eligibility());
        self.sync_clock();
        cause
    }

    /// Reports a jump of the node's clock, which may prove that the client's own has paused.
    fn report_jump(&self) {
        let Some(jump) = self.memory.jump() else { return };
        self.node_table.jumped(self.node, jump, |by| {
            self.clock.put_forward(by);
            tracing::warn!(
                ?by,
                "this machine's clock has missed some time, as in a suspend: the client deducts \
                 it from the locks that it holds"
            );
        });
    }

    /// Records that the server has replaced another as the primary, if it has.
    fn note_takeover(&mut self, probe: &Probe, cause: Option<Evidence>) {
        if self.is_successor(probe)
            || matches!(cause, Some(Evidence::Replaced | Evidence::RoleChanged))
        {
            self.server_info.took_over = Some(probe.received);
            self.node_table.update_group(self.node, |group| group.first_confirmed = None);
        }
    }

    fn log_probe(&mut self, probe: &Probe, cause: Option<Evidence>) {
        let has_jumped = cause == Some(Evidence::ClockSet) && self.memory.jump().is_some();
        let earlier =
            std::mem::replace(&mut self.unlogged_jump, has_jumped).then_some(Evidence::ClockSet);
        self.log.note_missing(&probe.forbidden);
        if self.has_delay && !self.is_replica() {
            self.log.marker(probe);
        }
        self.hazards.version(&probe.info);
        self.hazards.eviction(self.server_info.active_eviction().filter(|_| !self.allows_eviction));
        self.log.vote(
            self.memory.eligibility(),
            cause.filter(|_| !has_jumped).or(earlier),
            probe.received,
        );
    }

    /// What to read behind each write that may grant a lock.
    pub(crate) fn witness(&self) -> Witness {
        Witness {
            evictions: self.memory.evictions().need_watching(),
            marker: self.has_delay && !self.is_tracked,
            replicas: self.setup.known.replicas.needs_watching(),
        }
    }

    /// Applies what was read behind a write. Call it before that write's replies are counted.
    pub(crate) fn handle_testimony(&mut self, testimony: Testimony, address: &Address) {
        if let Some(stats) = &testimony.stats {
            self.handle_stats(stats);
        }
        if let Some(reply) = &testimony.marker {
            let found =
                if let Value::BulkString(marker) = reply { Some(&marker[..]) } else { None };
            if found != self.server_info.marker.as_deref() {
                self.node_table.doubt(self.node);
            }
        }
        if let Some(replication) = &testimony.replication {
            let info = Info::of([replication], address);
            if info.role == Some(Role::Replica) {
                // Only a probe handles a change of role.
                self.node_table.doubt(self.node);
            } else {
                self.handle_replication(&info);
            }
        }
    }

    pub(crate) fn handle_count(&mut self, count: &Count) {
        let cause = count.count.and_then(|number| self.memory.handle_count(number, count.received));
        self.refusals.handle_count(count.count.is_some());
        if count.count.is_none() {
            self.memory.handle_refused_count();
        }
        self.publish(cause);
        self.log.note_missing(&count.forbidden);
        self.log.vote(self.memory.eligibility(), cause, count.received);
    }

    fn publish(&mut self, cause: Option<Evidence>) {
        self.server_info.evictions = self.memory.evictions();
        self.server_info.delayed_by = cause.or(self.server_info.delayed_by);
        self.node_table.set_eligibility(self.node, self.memory.eligibility());
        self.node_table.set_evicts_until(self.node, self.memory.evictions().persist_until());
        self.node_table.note(self.node, self.server_info.clone());
        self.node_table.remember(
            self.node,
            Remembered {
                memory: self.memory,
                run_id: self.server_info.run_id.clone(),
                setup: self.setup.known.clone(),
            },
        );
    }

    /// Passes the node lists that clients have recorded on this node, and the node's name, to
    /// `lists_in_use`.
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
            && self.node_table.server_eligibility(self.node, self.clock.now())
                == Eligibility::UNSEEN
    }

    /// Whether the next probe should come early, to get another reading of the node's clock.
    pub(crate) fn awaits_clock(&self) -> bool {
        self.memory.awaits_clock()
    }

    /// The server's uptime at the last probe, by which a first marker is backdated.
    pub(crate) fn uptime(&self) -> Duration {
        // Such an `INFO` may be a proxy's, whose uptime outlasts a restart of the server.
        if self.server_info.replication.is_none() {
            return Duration::ZERO;
        }
        self.server_info.uptime.map(|(uptime, _)| uptime).unwrap_or_default()
    }

    /// The run ID under which the probe counter is incremented. `None` if no counter is kept, which
    /// is the case on a replica or without a restart delay.
    pub(crate) fn run_to_count(&self) -> Option<Arc<str>> {
        self.server_info.run_id.clone().filter(|_| self.has_delay && !self.is_replica())
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.server_info.role == Some(Role::Replica)
    }

    /// Whether to reconnect in search of a primary. A group's address never stays connected to a
    /// replica.
    pub(super) fn must_leave_replica(&self, topology: &Topology) -> bool {
        self.is_demoted || (self.is_replica() && topology.is_group())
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
        let run_id = self.server_info.run_id.as_deref().map(str::as_bytes);
        self.server_info.marker.as_deref().or(run_id).map(NodeName::of)
    }
}

#[cfg(test)]
mod tests;
