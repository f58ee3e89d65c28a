//! Reports the lasting hazards that a node's probes show, and withdraws them when they are gone.

use std::sync::Arc;

use super::info::Info;
use crate::hazard::{Details, Hazard, Lasting};
use crate::node::redis::names::with_hash_tag;
use crate::protocol::lock::NodeId;
use crate::protocol::nodes::ledger::EvictionRisk;

/// The hazards of one node's server.
pub(crate) struct ServerHazards {
    node: NodeId,
    address: Arc<str>,
    eviction: Lasting,
    eviction_risk: Option<(EvictionRisk, Arc<str>)>,
    eviction_allowed: Lasting,
    no_hash_tag: Lasting,
    old_version: Lasting,
}

impl ServerHazards {
    pub(super) fn new(node: NodeId, address: Arc<str>) -> Self {
        Self {
            node,
            address,
            eviction: Lasting::absent(Hazard::Eviction),
            eviction_risk: None,
            eviction_allowed: Lasting::absent(Hazard::EvictionAllowed),
            no_hash_tag: Lasting::absent(Hazard::NoHashTag),
            old_version: Lasting::absent(Hazard::OldVersion),
        }
    }

    fn details(&self) -> Details<'_> {
        Details::of_node(self.node, &self.address)
    }

    /// Reports each new risk of a cache, which comes with its policy.
    pub(super) fn eviction(&mut self, risk: Option<(EvictionRisk, Arc<str>)>) {
        self.eviction.set_present(risk.is_some());
        if let Some((found, policy)) = risk.as_ref().filter(|_| risk != self.eviction_risk) {
            Hazard::Eviction.report(
                Details { policy: Some(policy), ..self.details() },
                &format!(
                    "this node can evict keys, and {}. To avoid that: {}",
                    found.consequence(),
                    found.cure()
                ),
            );
        }
        self.eviction_risk = risk;
    }

    /// Takes the place of [`eviction`](Self::eviction) if the address has `eviction=allow`.
    pub(super) fn eviction_allowed(&self, may_evict: bool) {
        if !may_evict {
            return self.eviction_allowed.clear();
        }
        self.eviction_allowed.raise(
            self.details(),
            "this node may evict keys, and its address has eviction=allow, so an evicted lock can \
             get a second holder. Remove that option from every client",
        );
    }

    /// `prefix` is given if the server has refused a script with two of its keys, as being in
    /// different slots.
    pub(super) fn no_hash_tag(&self, prefix: Option<&[u8]>) {
        let Some(prefix) = prefix else { return self.no_hash_tag.clear() };
        let message = format!(
            "this node has shards and may evict keys, but the prefix has no hash tag. Once the \
             node is full, it will grant no locks. Use the prefix \"{}\" instead: \
             \"Change a prefix\" in docs/operations.md has the steps",
            with_hash_tag(&String::from_utf8_lossy(prefix)).escape_debug()
        );
        self.no_hash_tag.raise(self.details(), &message);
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
