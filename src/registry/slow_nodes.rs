//! A client's [slow nodes](slow_nodes), behind a mutex that is skipped while no node is slow.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::protocol::lock::{NodeId, NodeSet};
use crate::protocol::nodes::rank::NodeName;
use crate::protocol::waiting::slow_nodes;

#[derive(Debug, Default)]
pub(crate) struct SlowNodes {
    is_any_slow: AtomicBool,
    state: Mutex<slow_nodes::SlowNodes>,
}

impl SlowNodes {
    /// The state, unless no node is slow.
    pub(crate) fn any(&self) -> Option<MutexGuard<'_, slow_nodes::SlowNodes>> {
        self.is_any_slow.load(Ordering::Relaxed).then(|| self.lock())
    }

    pub(crate) fn nodes(&self) -> NodeSet {
        self.any().map_or(NodeSet::EMPTY, |slow_nodes| slow_nodes.nodes())
    }

    /// Replaces the slow nodes.
    pub(crate) fn update(&self, nodes: NodeSet, name: impl Fn(NodeId) -> Option<NodeName>) {
        if !nodes.is_empty() || self.is_any_slow.load(Ordering::Relaxed) {
            let mut state = self.lock();
            state.set(nodes, name);
            self.is_any_slow.store(!nodes.is_empty(), Ordering::Relaxed);
        }
    }

    fn lock(&self) -> MutexGuard<'_, slow_nodes::SlowNodes> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
