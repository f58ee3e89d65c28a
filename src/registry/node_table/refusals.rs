//! The nodes that refuse all writes, as when they are full. A grant counts whatever this says. The
//! status, the metrics, admission and `change_nodes` read it.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{NodeEntry, NodeTable};
use crate::protocol::lock::message::ServerMessage;
use crate::protocol::lock::{Instant, NodeId};
use crate::sync::Mutex;

#[derive(Debug, Default)]
pub(super) struct Refusal {
    /// Whether there is a `reason`. It is read for every grant.
    is_set: AtomicBool,
    reason: Mutex<Option<ServerMessage>>,
}

impl NodeTable {
    pub(crate) fn set_refusal(&self, node: NodeId, reason: Option<ServerMessage>) {
        let Some(NodeEntry { refusal, .. }) = self.entry(node) else { return };
        refusal.is_set.store(reason.is_some(), Ordering::Relaxed);
        *refusal.reason.lock() = reason;
    }

    /// The server's error, if it refuses all writes.
    pub(crate) fn refusal(&self, node: NodeId) -> Option<ServerMessage> {
        self.entry(node)?.refusal.reason.lock().clone()
    }

    pub(crate) fn refuses_writes(&self, node: NodeId) -> bool {
        self.entry(node).is_some_and(|entry| entry.refusal.is_set.load(Ordering::Relaxed))
    }

    /// Whether the node, if connected, can grant a lock that counts, as far as the last probe
    /// shows.
    pub(crate) fn votes(&self, node: NodeId, now: Instant) -> bool {
        self.last_eligibility(node).objection(now).is_none() && !self.refuses_writes(node)
    }
}
