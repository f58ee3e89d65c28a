//! Reports the lasting hazards that a node's probes show, and withdraws them when they are gone.

use std::sync::Arc;

use super::info::Info;
use super::reading::{MarkerValue, Probe};
use crate::hazard::{Details, Hazard, Lasting};
use crate::protocol::lock::NodeId;

/// The hazards of one node's server.
pub(crate) struct ServerHazards {
    node: NodeId,
    address: Arc<str>,
    /// Whether the server is known to lack a command that the `confirm` option needs.
    pub(crate) lacks_confirm: bool,
    replicas: Lasting,
    /// Replicas come and go, but one warning is enough.
    has_warned_of_replicas: bool,
    no_marker: Lasting,
    eviction: Lasting,
    eviction_policy: Option<Arc<str>>,
    old_version: Lasting,
}

impl ServerHazards {
    pub(super) fn new(node: NodeId, address: Arc<str>) -> Self {
        Self {
            node,
            address,
            lacks_confirm: false,
            replicas: Lasting::absent(Hazard::HasReplicas),
            has_warned_of_replicas: false,
            no_marker: Lasting::absent(Hazard::NoMarker),
            eviction: Lasting::absent(Hazard::Eviction),
            eviction_policy: None,
            old_version: Lasting::absent(Hazard::OldVersion),
        }
    }

    fn details(&self) -> Details<'_> {
        Details::of_node(self.node, &self.address)
    }

    /// Judges the replicas of a primary whose address has no `confirm`.
    pub(super) fn unconfirmed_replicas(&mut self, info: &Info) {
        let replicas = info.replicas.iter().filter(|replica| !replica.is_backup()).count();
        if replicas == 0 {
            if !info.may_hide_replicas() {
                self.replicas.clear();
            }
            return;
        }

        let advice = if self.lacks_confirm || info.replication.is_none() {
            "this server does not support confirm; use fencing tokens, and add ?confirm=0 to its \
             address"
                .into()
        } else {
            format!(
                "add ?confirm={} to its address to prevent that, or ?confirm=0",
                replicas.div_ceil(2)
            )
        };
        let message = format!(
            "this node has replicas, so a failover can give a lock two holders: {advice} to \
             accept the risk"
        );
        self.raise_replicas(Some(replicas), &message);
    }

    /// Reports a server that hides its replication, and whose address has no `confirm`.
    pub(super) fn unknown_replicas(&mut self, is_info_forbidden: bool) {
        let advice = if is_info_forbidden {
            "allow INFO, or add ?confirm=0 to its address if it has none"
        } else {
            "its INFO hides replication; add ?confirm=0 to its address to accept the risk"
        };
        let message = format!(
            "cannot check this node for replicas, with which a failover can give a lock two \
             holders: {advice}"
        );
        self.raise_replicas(None, &message);
    }

    fn raise_replicas(&mut self, replicas: Option<usize>, message: &str) {
        self.replicas.set_present(true);
        if !self.has_warned_of_replicas {
            self.has_warned_of_replicas = true;
            Hazard::HasReplicas.report(Details { replicas, ..self.details() }, message);
        }
    }

    /// Reports if the node has ended up without a marker, whatever the cause.
    pub(super) fn marker(&self, probe: &Probe) {
        let message = match probe.marker {
            MarkerValue::Found(_) => return self.no_marker.clear(),
            MarkerValue::Absent if !probe.follows_write => return,
            MarkerValue::Absent => {
                "this node refuses to store redquorum:node, the key by which clients notice a \
                 flush, and grants no locks until it does"
            }
            MarkerValue::Unread => {
                "the server does not let this client use redquorum:node, the key by which it \
                 notices a flush: check the client's prefix, and that the ACL allows TIME, and GET \
                 and SET under that prefix. Without this key, a flush can give a lock two holders"
            }
        };
        self.no_marker.raise(self.details(), message);
    }

    /// Reports each new policy by which the server may evict keys.
    pub(super) fn eviction(&mut self, policy: Option<Arc<str>>) {
        self.eviction.set_present(policy.is_some());
        if policy.is_some() && policy != self.eviction_policy {
            Hazard::Eviction.report(
                Details { policy: policy.as_deref(), ..self.details() },
                "this node may evict held locks and job records: keep locks on a server with \
                 maxmemory-policy noeviction. On a shared cache, that setting makes writes fail \
                 when it is full",
            );
        }
        self.eviction_policy = policy;
    }

    pub(super) fn version(&self, info: &Info) {
        let Some(version) = info.version() else { return };
        if !info.is_too_old() {
            return self.old_version.clear();
        }

        let message = format!(
            "this node runs {version}, which is too old: anything beyond a plain lock may fail. \
             Use Redis 6.2 or newer, or Valkey"
        );
        self.old_version.raise(self.details(), &message);
    }
}
