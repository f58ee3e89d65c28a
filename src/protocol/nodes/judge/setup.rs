//! The set-ups for which a client refuses a server: replicas that its address does not provide for,
//! a marker that the client may not use, and several servers behind one address.

use super::{AddressCheck, Observation, Rules};
use crate::protocol::lock::Instant;
use crate::protocol::lock::verdict::UnsafeSetup;
use crate::protocol::nodes::address_check::{CheckResult, PASS_VALIDITY};
use crate::protocol::nodes::replicas::{ReplicaCheck, ReplicaState, Replicas};
use crate::protocol::nodes::restart::{Id, MarkerSeen, Role};

/// The evidence on one server's set-up.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Setup {
    replica_check: ReplicaCheck,
    replicas: ReplicaState,
    /// Whether the server is known to lack a command that the `confirm` option needs.
    lacks_confirm: bool,
    has_replication_id: bool,
    is_info_forbidden: bool,
    marker_refusal: Option<UnsafeSetup>,
    /// The server that has last passed the address check.
    passed: Option<ServerId>,
    /// Whether this connection, or the process behind it, has yet to be checked.
    is_unchecked: bool,
    has_several_servers: bool,
    is_cluster_node: bool,
}

/// Tells one server from another behind the same address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ServerId(Option<Id>);

impl ServerId {
    /// Without a run ID, only the marker is left to go by.
    pub(super) fn of(run: Option<Id>, marker: MarkerSeen) -> Self {
        Self(run.or(marker.found().map(|marker| marker.id)))
    }
}

impl Setup {
    /// The part that no new probe could find again.
    pub(super) fn lasting(&self) -> Self {
        Self { replica_check: self.replica_check, passed: self.passed, ..Self::default() }
    }

    /// `run` and `role` are the server's after this probe.
    pub(super) fn handle_probe(
        &mut self,
        probe: &Observation,
        rules: &Rules,
        run: Option<Id>,
        role: Option<Role>,
    ) {
        if probe.is_first || probe.reading.role.is_some() {
            self.judge_replicas(probe, rules, run);
        }
        if rules.delay.is_some() || rules.is_test {
            self.judge_marker(probe, role);
        }

        let server = ServerId::of(run, probe.reading.marker);
        if probe.pass_age.is_some_and(|age| age < PASS_VALIDITY) {
            self.passed = Some(server);
        }
        if role == Some(Role::Replica) || self.passed == Some(server) {
            self.has_several_servers = false;
            self.is_unchecked = false;
        } else if rules.checks_address && (probe.is_first || !self.has_several_servers) {
            self.is_unchecked = true;
        }
        if probe.is_first {
            self.is_cluster_node = probe.is_cluster_node;
        }
    }

    fn judge_replicas(&mut self, probe: &Observation, rules: &Rules, run: Option<Id>) {
        let now = probe.reading.received;
        self.is_info_forbidden = probe.forbidden.info;
        self.has_replication_id = probe.reading.replication.is_some();
        if probe.reading.role == Some(Role::Replica) {
            self.replica_check.handle_replica();
            self.replicas = ReplicaState::Safe;
        } else {
            // Only a new connection shows where the address leads now.
            if probe.is_first && probe.replicas.listed == 0 && self.may_forget_replica(run, now) {
                self.replica_check = ReplicaCheck::default();
            }
            self.handle_primary(probe.replicas, rules, run, now);
        }
    }

    fn judge_marker(&mut self, probe: &Observation, role: Option<Role>) {
        self.marker_refusal = match probe.reading.marker {
            // A client that may read the marker but not write it finds it absent and unusable in
            // turn.
            MarkerSeen::Absent => self.marker_refusal,
            MarkerSeen::Found(_) => None,
            MarkerSeen::Unread if role == Some(Role::Replica) => None,
            MarkerSeen::Unread if probe.forbidden.time => Some(UnsafeSetup::NoTime),
            MarkerSeen::Unread => Some(UnsafeSetup::NoMarker),
        };
    }

    pub(super) fn handle_primary(
        &mut self,
        replicas: Replicas,
        rules: &Rules,
        run: Option<Id>,
        now: Instant,
    ) {
        self.replicas = self.replica_check.handle_primary(rules.confirm, run, replicas, now);
    }

    pub(super) fn may_forget_replica(&self, run: Option<Id>, now: Instant) -> bool {
        self.replica_check.may_forget(run, now)
    }

    pub(super) fn handle_confirm_support(&mut self, is_supported: bool) {
        self.lacks_confirm = !is_supported;
    }

    pub(super) fn handle_address_check(&mut self, result: CheckResult, server: ServerId) {
        self.has_several_servers = match result {
            // A few samples do not outweigh an earlier finding on the same connection.
            CheckResult::Passed { is_thorough } => !is_thorough && !self.is_unchecked,
            CheckResult::Refused | CheckResult::Elsewhere => true,
            CheckResult::Unclear => return,
        };
        self.is_unchecked = false;
        if !self.has_several_servers {
            self.passed = Some(server);
        }
    }

    pub(super) fn address_check(&self) -> AddressCheck {
        match (self.is_unchecked, self.passed) {
            (true, None) => AddressCheck::BeforeUse,
            (true, Some(_)) => AddressCheck::BesideRenewals,
            (false, _) if self.has_several_servers => AddressCheck::Periodic,
            (false, _) => AddressCheck::NotNeeded,
        }
    }

    pub(super) fn needs_watching(&self) -> bool {
        self.replica_check.needs_watching()
    }

    pub(super) fn is_deserted(&self) -> bool {
        self.replicas == ReplicaState::Deserted
    }

    pub(super) fn refusal(&self) -> Option<UnsafeSetup> {
        if self.has_several_servers {
            return Some(UnsafeSetup::SeveralServers { are_shards: self.is_cluster_node });
        }
        match self.replicas {
            ReplicaState::Safe | ReplicaState::Deserted => self.marker_refusal,
            ReplicaState::Unconfirmed(count) => Some(UnsafeSetup::Replicas {
                count,
                supports_confirm: self.has_replication_id && !self.lacks_confirm,
            }),
            ReplicaState::TooMany(count) => Some(UnsafeSetup::TooManyReplicas { count }),
            ReplicaState::Hidden => {
                Some(UnsafeSetup::HiddenReplicas { is_info_forbidden: self.is_info_forbidden })
            }
            ReplicaState::LeftBeforeUse => Some(UnsafeSetup::ReplicaLeft),
        }
    }
}
