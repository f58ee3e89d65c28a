//! A client's [avoided nodes](avoided_nodes), behind a mutex that is skipped while no node is avoided.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::protocol::lock::{NodeId, NodeSet};
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::waiting::avoided_nodes;

#[derive(Debug, Default)]
pub(crate) struct AvoidedNodes {
    is_any_avoided: AtomicBool,
    state: Mutex<avoided_nodes::AvoidedNodes>,
}

impl AvoidedNodes {
    /// The state, unless no node is avoided.
    pub(crate) fn any(&self) -> Option<MutexGuard<'_, avoided_nodes::AvoidedNodes>> {
        self.is_any_avoided.load(Ordering::Relaxed).then(|| self.lock())
    }

    pub(crate) fn nodes(&self) -> NodeSet {
        self.any().map_or(NodeSet::EMPTY, |avoided_nodes| avoided_nodes.nodes())
    }

    /// Replaces the avoided nodes.
    pub(crate) fn update(&self, nodes: NodeSet, name: impl Fn(NodeId) -> Option<NodeName>) {
        if !nodes.is_empty() || self.is_any_avoided.load(Ordering::Relaxed) {
            let mut state = self.lock();
            state.set(nodes, name);
            self.is_any_avoided.store(!nodes.is_empty(), Ordering::Relaxed);
        }
    }

    fn lock(&self) -> MutexGuard<'_, avoided_nodes::AvoidedNodes> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
