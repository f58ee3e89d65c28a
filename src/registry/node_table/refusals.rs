//! The nodes that grant no locks, although they are connected.
//!
//! Some refuse all writes, as when they are full. A grant of theirs counts nevertheless: only the
//! status, the metrics, admission and `change_nodes` read that. Others are refused by the client,
//! because their set-up is unsafe. They get no command that could grant a lock.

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

impl Refusal {
    fn set(&self, reason: Option<ServerMessage>) {
        let mut stored = self.reason.lock();
        self.is_set.store(reason.is_some(), Ordering::Relaxed);
        *stored = reason;
    }
}

impl NodeTable {
    pub(crate) fn set_refusal(&self, node: NodeId, reason: Option<ServerMessage>) {
        if let Some(NodeEntry { refusal, .. }) = self.entry(node) {
            refusal.set(reason);
        }
    }

    pub(crate) fn set_unsafe(&self, node: NodeId, reason: Option<ServerMessage>) {
        if let Some(NodeEntry { unsafe_setup, .. }) = self.entry(node) {
            unsafe_setup.set(reason);
        }
    }

    /// Why the client takes no locks on the node, if it does not.
    pub(crate) fn why_unsafe(&self, node: NodeId) -> Option<ServerMessage> {
        let entry = self.entry(node).filter(|_| self.is_unsafe(node))?;
        entry.unsafe_setup.reason.lock().clone()
    }

    pub(crate) fn is_unsafe(&self, node: NodeId) -> bool {
        self.entry(node).is_some_and(|entry| entry.unsafe_setup.is_set.load(Ordering::Relaxed))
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
        self.last_eligibility(node).objection(now).is_none()
            && !self.refuses_writes(node)
            && !self.is_unsafe(node)
    }
}
