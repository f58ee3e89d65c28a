//! What each server reported about itself, and which nodes that shows to be one server.

use std::sync::Arc;
use std::time::Duration;

use super::{NodeTable, lock};
use crate::protocol::quorum::NodeId;
use crate::protocol::restart::{Double, Evidence, Id, Identity, Memory, Role, double};
use crate::protocol::time::Instant;

/// What a server told of itself, as far as it told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerInfo {
    pub(crate) version: Option<Arc<str>>,
    pub(crate) run_id: Option<Arc<str>>,
    pub(crate) role: Option<Role>,
    /// How long it had been running, and when that was read.
    pub(crate) uptime: Option<(Duration, Instant)>,
    pub(crate) append_only: Option<bool>,
    /// When it writes its append-only file to disk.
    pub(crate) fsync: Option<Arc<str>>,
    /// What it does when its memory is full.
    pub(crate) eviction: Option<Arc<str>>,
    pub(crate) marker: Option<Arc<[u8]>>,
    /// Its replication history, and the one that this follows on.
    pub(crate) replication: Option<Arc<str>>,
    pub(crate) former: Option<Arc<str>>,
    /// Whether scripts may be used.
    pub(crate) scripts: Option<ScriptUse>,
    /// Why its restart delay began last.
    pub(crate) delayed_by: Option<Evidence>,
}

/// Whether scripts may be used on a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScriptUse {
    Allowed,
    /// Refused, but the server has commands of its own instead.
    Replaced,
    /// Refused, and the server has no commands for this.
    Missing,
}

/// What the client remembers of a node when it changes its nodes, or only its password.
#[derive(Clone, Debug)]
pub(crate) struct Remembered {
    pub(crate) memory: Memory,
    /// The run that the memory is about.
    pub(crate) run_id: Option<Arc<str>>,
}

/// One node.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeRecord {
    server_info: ServerInfo,
    /// The marker that it had when it was last seen as a replica.
    followed_with: Option<Id>,
    remembered: Option<Remembered>,
}

impl NodeRecord {
    fn identity(&self) -> Identity {
        let id = |text: &Option<Arc<str>>| text.as_ref().map(|text| Id::of(text.as_bytes()));
        let server_info = &self.server_info;
        Identity {
            run: id(&server_info.run_id),
            role: server_info.role,
            marker: server_info.marker.as_deref().map(Id::of),
            replication: id(&server_info.replication),
            former: id(&server_info.former),
            followed_with: self.followed_with,
        }
    }
}

impl NodeTable {
    /// What the node told of itself last.
    pub(crate) fn server_info(&self, node: NodeId) -> ServerInfo {
        lock(&self.records).get(node.index()).map(|record| record.server_info.clone()).unwrap_or_default()
    }

    /// What the node tells of itself now. What follows for the votes of all nodes is said once.
    pub(crate) fn note(&self, node: NodeId, server_info: ServerInfo) {
        let mut records = lock(&self.records);
        let Some(record) = records.get_mut(node.index()) else { return };
        if server_info.role == Some(Role::Replica) && server_info.marker.is_some() {
            record.followed_with = server_info.marker.as_deref().map(Id::of);
        }
        record.server_info = server_info;
        let identities: Vec<_> = records.iter().map(NodeRecord::identity).collect();
        for (index, cell) in self.cells.iter().enumerate() {
            let found = double(&identities, index);
            let (Some(found), true) = (found, cell.set_double(found)) else { continue };
            let (node, other) = (NodeId::new(index), NodeId::new(found.other()));
            match found {
                Double::SameAs(_) => {
                    tracing::warn!(%node, %other, "two addresses lead to one server: the later one does not vote");
                }
                Double::CopyOf(_) => tracing::warn!(
                    %node, %other,
                    "this node was a replica and has the other's marker: it does not vote until it has its own"
                ),
            }
        }
    }

    /// What the client knows of the node's memory, for its next nodes.
    pub(crate) fn remember(&self, node: NodeId, remembered: Remembered) {
        if let Some(record) = lock(&self.records).get_mut(node.index()) {
            record.remembered = Some(remembered);
        }
    }

    /// What the client knew of the node before these tasks were started, or what they have told since.
    pub(crate) fn remembered(&self, node: NodeId) -> Option<Remembered> {
        lock(&self.records).get(node.index())?.remembered.clone()
    }
}
