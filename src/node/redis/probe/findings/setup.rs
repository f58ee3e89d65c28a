//! The set-ups for which the client refuses a node, and the words in which it says so.
//!
//! A refused node stays connected, so that its locks can be read and released, and so that the
//! client notices a cure.

use std::sync::Arc;

use super::Findings;
use crate::node::redis::address::Address;
use crate::node::redis::probe::info::Info;
use crate::node::redis::probe::reading::{MarkerValue, Probe};
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::nodes::address_check::PASS_VALIDITY;
use crate::protocol::nodes::replicas::{Confirm, ReplicaState, Replicas, safe_confirm};
use crate::protocol::nodes::restart::{Id, Role};
use crate::registry::KnownSetup;

const SEVERAL_SERVERS: &str = "its address leads to several independent servers, and each would \
                               grant the same lock. Give every server its own address, and list \
                               them all. To accept two holders, use `without_address_check`";

const NO_MARKER: &str = "this client may not use its key redquorum:node, by which it notices a \
                         flush, so a flush could give a lock two holders. Check the client's \
                         prefix, and let its ACL user run TIME, and GET and SET on keys with that \
                         prefix";

const NO_TIME: &str = "this client may not run TIME, and so cannot write the key redquorum:node, by \
                       which it notices a flush. A flush could then give a lock two holders. Let \
                       its ACL user run TIME (+time), and GET and SET on keys with its prefix";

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

    fn refusal(&self) -> Option<String> {
        if self.has_several_servers {
            return Some(SEVERAL_SERVERS.to_owned());
        }
        let no_marker = if self.is_time_forbidden { NO_TIME } else { NO_MARKER };
        self.replica_refusal().or_else(|| self.lacks_marker.then(|| no_marker.to_owned()))
    }

    fn replica_refusal(&self) -> Option<String> {
        let add =
            |confirm: usize| format!("{}confirm={confirm} to its address", self.option_separator);
        let accept = format!(
            "If nothing ever promotes a replica, or to accept two holders after a failover, add {}",
            add(0)
        );
        Some(match self.replicas {
            ReplicaState::Safe | ReplicaState::Deserted => return None,
            ReplicaState::Unconfirmed(count) if self.confirm != Confirm::Absent => format!(
                "its primary has {count} replicas, but a Sentinel address has confirm=1 by \
                 default, so a partition can give a lock two holders. Add {}. If the further \
                 replicas are temporary, or to accept that risk, add {}",
                add(safe_confirm(count)),
                add(1)
            ),
            ReplicaState::Unconfirmed(count) => {
                let replicas = if count == 1 { "replica" } else { "replicas" };
                let acks = safe_confirm(count);
                let cure = if self.lacks_confirm || !self.has_replication_id {
                    "This server does not support confirm, so use one without replicas, or fencing \
                     tokens"
                        .to_owned()
                } else {
                    let price = if count == 1 {
                        "either server is down"
                    } else {
                        "too few replicas are in sync"
                    };
                    format!("Add {}; locks then stop while {price}", add(acks))
                };
                format!(
                    "it has {count} {replicas}, and its address has no confirm, so a failover can \
                     give a lock two holders. {cure}. {accept}"
                )
            }
            ReplicaState::Hidden => {
                let (seen, cure) = if self.is_info_forbidden {
                    ("it forbids INFO, and so hides", "Allow INFO (ACL +info)")
                } else {
                    ("its INFO hides", "Use a server that lists its replicas, or fencing tokens")
                };
                format!(
                    "{seen} whether it has replicas, with which a failover can give a lock two \
                     holders. {cure}. {accept}"
                )
            }
            ReplicaState::LeftBeforeUse => format!(
                "its replica has left it, and may be the primary now, which would give a lock two \
                 holders. If the replica was removed on purpose, restart this client. {accept}"
            ),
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
        let text = format!(
            "its replica {} no longer follows it, and may be the primary now. Bring that replica \
             back, or point the address at the new primary; if it was removed on purpose, restart \
             this client. To accept two holders after a failover, add {}confirm=0 to the address",
            self.setup.known.follower.as_deref().unwrap_or_default(),
            self.setup.option_separator
        );
        Some(ServerMessage::new(NodeFault::ReplicaLost, text))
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
        let refusal = self.setup.refusal().map(|why| ServerMessage::new(NodeFault::Unsafe, why));
        if refusal != self.node_table.why_unsafe(self.node) {
            self.log.refused(refusal.as_ref());
            self.node_table.set_unsafe(self.node, refusal);
        }
    }
}
