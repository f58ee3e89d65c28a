//! What the nodes' replies have told a client about other waiters.
//!
//! Each table has its own mutex. A flag skips the mutex while the table is empty, as it is for a
//! free lock on healthy nodes.

use std::sync::atomic::Ordering;

use crate::protocol::lock::message::{CallId, Key, Operation, Reply};
use crate::protocol::lock::{Instant, NodeId, NodeSet};
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::waiting::avoided_nodes::AvoidedNodes;
use crate::protocol::waiting::contended_keys::{ContendedKeys, QueueHint};
use crate::protocol::waiting::possible_waiters::PossibleWaiters;
use crate::sync::{AtomicBool, Mutex, MutexGuard};

/// Which keys have waiters, which may have some, and on which nodes they do not queue.
#[derive(Debug, Default)]
pub(crate) struct WaiterHints {
    is_any_contended: AtomicBool,
    contended_keys: Mutex<ContendedKeys>,
    /// Boxed, because it is too large for the stack of a loom model.
    pub(crate) possible_waiters: Mutex<Box<PossibleWaiters>>,
    is_any_avoided: AtomicBool,
    avoided_nodes: Mutex<AvoidedNodes>,
}

impl WaiterHints {
    /// Learns from a node's reply to any call.
    pub(crate) fn handle_reply(
        &self,
        node: NodeId,
        call: CallId,
        sent: &Operation,
        reply: &Reply,
        now: Instant,
    ) {
        if let Operation::HandOver { key, .. } | Operation::Release { key, asks: true, .. } = sent {
            let hint = QueueHint::of_call(call, reply);
            // The other hints matter only if there is a key to remove.
            if hint == QueueHint::Waiters || self.is_any_contended.load(Ordering::Relaxed) {
                self.change_contended_keys(|keys| keys.released(key, node, hint));
            }
            self.possible_waiters.lock().released(key, node, reply, now);
        }
        if let Some(mut avoided_nodes) = self.avoidance() {
            avoided_nodes.handle_reply(sent.key(), reply, now);
        }
    }

    /// See [`ContendedKeys::note`].
    pub(crate) fn note_contended(&self, key: &Key, node: NodeId) {
        self.change_contended_keys(|keys| keys.note(key, node));
    }

    /// See [`ContendedKeys::contains`].
    pub(crate) fn is_contended(&self, key: &Key) -> bool {
        self.is_any_contended.load(Ordering::Relaxed) && self.contended_keys.lock().contains(key)
    }

    fn change_contended_keys(&self, change: impl FnOnce(&mut ContendedKeys)) {
        let mut keys = self.contended_keys.lock();
        change(&mut keys);
        self.is_any_contended.store(keys.count() > 0, Ordering::Relaxed);
    }

    /// The avoided nodes with their tag and disputes; `None` if no node is avoided.
    pub(crate) fn avoidance(&self) -> Option<MutexGuard<'_, AvoidedNodes>> {
        self.is_any_avoided.load(Ordering::Relaxed).then(|| self.avoided_nodes.lock())
    }

    pub(crate) fn avoided_nodes(&self) -> NodeSet {
        self.avoidance().map_or(NodeSet::EMPTY, |avoided_nodes| avoided_nodes.nodes())
    }

    pub(crate) fn set_avoided_nodes(
        &self,
        nodes: NodeSet,
        name: impl Fn(NodeId) -> Option<NodeName>,
    ) {
        if !nodes.is_empty() || self.is_any_avoided.load(Ordering::Relaxed) {
            let mut avoided_nodes = self.avoided_nodes.lock();
            avoided_nodes.set(nodes, name);
            self.is_any_avoided.store(!nodes.is_empty(), Ordering::Relaxed);
        }
    }
}
