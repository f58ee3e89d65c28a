//! The set-ups for which the client refuses a node, and the words in which it says so.
//!
//! A refused node stays connected, so that its locks can be read and released, and so that the
//! client notices a cure.

use std::sync::Arc;

use super::Findings;
use crate::node::redis::address::Address;
use crate::node::redis::probe::info::Info;
use crate::node::redis::probe::reading::{MarkerValue, Probe};
use crate::node::refusal;
use crate::protocol::lock::message::ServerMessage;
use crate::protocol::lock::verdict::Refusal;
use crate::protocol::nodes::address_check::PASS_VALIDITY;
use crate::protocol::nodes::replicas::{Confirm, ReplicaState, Replicas};
use crate::protocol::nodes::restart::{Id, Role};
use crate::registry::KnownSetup;

/// The evidence on one node's set-up.
#[derive(Default)]
pub(super) struct Setup {
    pub(super) known: KnownSetup,
    confirm: Confirm,
    option_separator: char,
    /// Whether the server is known to lack a command that the `confirm` option needs.
    lacks_confirm: bool,
    has_replication_id: bool,
    is_info_forbidden: bool,
    replicas: ReplicaState,
    lacks_marker: bool,
    is_time_forbidden: bool,
    has_several_servers: bool,
}

impl Setup {
    pub(super) fn new(known: KnownSetup) -> Self {
        Self { known, option_separator: '?', ..Self::default() }
    }

    pub(super) fn set_address(&mut self, address: &Address) {
        self.confirm = address.topology().confirm_choice();
        self.option_separator = address.option_separator();
    }

    fn handle_replicas(&mut self, info: &Info, run: Option<&Arc<str>>) {
        if info.role == Some(Role::Replica) {
            self.known.replicas.handle_replica();
            self.replicas = ReplicaState::Safe;
            return;
        }

        let servers = || info.replicas.iter().filter(|replica| !replica.is_tool());
        if let Some(follower) = servers().find(|replica| replica.is_in_sync()) {
            self.known.follower = Some(follower.address.clone());
        }
        let replicas = Replicas {
            run: run.map(|run| Id::of(run.as_bytes())),
            are_hidden: info.may_hide_replicas(),
            listed: servers().count(),
            silent: servers().filter(|replica| replica.is_silent).count(),
            in_sync: servers().filter(|replica| replica.is_in_sync()).count(),
        };
        self.replicas = self.known.replicas.handle_primary(self.confirm, replicas);
    }

    fn refusal(&self) -> Option<Refusal> {
        if self.has_several_servers {
            return Some(Refusal::SeveralServers);
        }
        let no_marker = if self.is_time_forbidden { Refusal::NoTime } else { Refusal::NoMarker };
        self.replica_refusal().or(self.lacks_marker.then_some(no_marker))
    }

    fn replica_refusal(&self) -> Option<Refusal> {
        Some(match self.replicas {
            ReplicaState::Safe | ReplicaState::Deserted => return None,
            ReplicaState::Unconfirmed(count) if self.confirm != Confirm::Absent => {
                Refusal::TooManyReplicas { count: count as u8 }
            }
            ReplicaState::Unconfirmed(count) => Refusal::Replicas {
                count: count as u8,
                supports_confirm: !self.lacks_confirm && self.has_replication_id,
            },
            ReplicaState::Hidden => {
                Refusal::HiddenReplicas { is_info_forbidden: self.is_info_forbidden }
            }
            ReplicaState::LeftBeforeUse => Refusal::ReplicaLeft,
        })
    }
}

impl Findings {
    /// Judges what the probe shows of the server's replicas and marker.
    pub(super) fn update_setup(&mut self, probe: &Probe) {
        let setup = &mut self.setup;
        if probe.whole || probe.info.role.is_some() {
            setup.is_info_forbidden = probe.forbidden.contains(&"INFO");
            setup.has_replication_id = probe.info.replication.is_some();
            setup.handle_replicas(&probe.info, self.server_info.run_id.as_ref());
        }

        // A client that may read the marker but not write it finds it absent and unusable in turn.
        if self.has_delay && probe.marker != MarkerValue::Absent {
            let is_replica = self.server_info.role == Some(Role::Replica);
            setup.is_time_forbidden = probe.forbidden.contains(&"TIME");
            setup.lacks_marker = probe.marker == MarkerValue::Unread && !is_replica;
        }

        let run = self.server_info.run_id.clone().unwrap_or_default();
        if probe.pass.age_of(&run, probe.time).is_some_and(|age| age < PASS_VALIDITY) {
            setup.known.passed_run = Some(run);
        }
        if !self.needs_address_check() {
            self.setup.has_several_servers = false;
        }
        self.publish_setup();
    }

    /// Applies a reply to `INFO replication`.
    pub(super) fn handle_replication(&mut self, info: &Info) {
        let follower = self.setup.known.follower.clone();
        self.setup.handle_replicas(info, self.server_info.run_id.as_ref());
        if self.setup.known.follower != follower {
            self.publish(None);
        }
    }

    /// Records whether the server has the commands that `confirm` needs.
    pub(crate) fn note_confirm_support(&mut self, is_supported: bool) {
        self.setup.lacks_confirm = !is_supported;
    }

    /// Why the client must not use the server at present, if the replica that it had gained has
    /// left it.
    pub(crate) fn lost_replica(&self) -> Option<ServerMessage> {
        if self.setup.replicas != ReplicaState::Deserted {
            return None;
        }
        let follower = self.setup.known.follower.as_deref().unwrap_or_default();
        Some(refusal::describe_desertion(follower, self.setup.option_separator))
    }

    /// Whether the server is a primary that has not passed the address check. A holder that
    /// reconnects to the same server must not wait for another one.
    pub(crate) fn needs_address_check(&self) -> bool {
        let run = self.server_info.run_id.as_deref().unwrap_or_default();
        !self.is_replica() && self.setup.known.passed_run.as_deref() != Some(run)
    }

    /// Whether the node is refused because its address leads to several servers.
    pub(crate) fn has_several_servers(&self) -> bool {
        self.setup.has_several_servers
    }

    /// Records that the handshake has only the address check left.
    pub(crate) fn begin_address_check(&mut self) {
        self.server_info.is_checking_address = true;
        self.publish(None);
    }

    /// Applies the result of an address check.
    pub(crate) fn handle_address_check(&mut self, has_passed: bool) {
        self.setup.has_several_servers = !has_passed;
        if has_passed {
            self.setup.known.passed_run = Some(self.server_info.run_id.clone().unwrap_or_default());
        }
        self.publish_setup();
        self.publish(None);
    }

    fn publish_setup(&self) {
        let refusal = self.setup.refusal();
        if refusal != self.node_table.refusal(self.node) {
            let why = refusal.map(|it| refusal::describe(it, self.setup.option_separator));
            self.log.refused(why.as_ref());
            self.node_table.set_refusal(self.node, refusal);
        }
    }
}
