//! Tells a program that ends how far the releases of an epoch have come.

use std::sync::{Arc, Weak};

use crate::node::{Node, State};
use crate::protocol::lock::message::NodeFault;
use crate::protocol::lock::{NodeId, Quorum};
use crate::runtime::epoch::Shared;
use crate::runtime::executor::Releases;

/// A view of an epoch that does not keep it alive.
#[derive(Debug)]
pub(super) struct LastReleases {
    shared: Weak<Shared>,
    /// The epoch's tasks keep these after `shared` is gone, until the last reply.
    nodes: Weak<[Node]>,
    quorum: Quorum,
}

impl LastReleases {
    pub(crate) fn of(shared: &Arc<Shared>) -> Self {
        Self { shared: Arc::downgrade(shared), nodes: Arc::downgrade(&shared.nodes), quorum: shared.quorum }
    }
}

impl Releases for LastReleases {
    fn is_dropped(&self) -> bool {
        self.shared.strong_count() == 0
    }

    fn has_ended(&self) -> bool {
        self.nodes.strong_count() == 0
    }

    fn are_more_to_come(&self) -> bool {
        self.shared.upgrade().is_some_and(|shared| shared.has_unreleased_leases())
    }

    fn have_reached_all(&self) -> bool {
        self.shared.upgrade().is_none_or(|shared| shared.has_sent_releases())
    }

    fn have_reached_quorum(&self) -> bool {
        if self.shared.upgrade().is_some_and(|shared| shared.has_unsent_releases()) {
            return false;
        }
        let Some(nodes) = self.nodes.upgrade() else { return true };
        let replied = self.quorum.all().filter(|node: &NodeId| has_replied(&nodes[node.index()]));
        self.quorum.is_reached_by(replied.collect()) || nodes.iter().all(Node::is_idle)
    }

    fn warn_of_leftovers(&self) {
        let Some(shared) = self.shared.upgrade().filter(|shared| !shared.closes()) else { return };
        if shared.holds_valid_locks() {
            shared.leftovers.warn("the program has ended while locks are held");
        } else if !self.have_reached_quorum() {
            shared.leftovers.warn("the program has ended before the release of some locks was confirmed");
        }
    }
}

/// Whether a node has replied to all calls. One that is down is idle too, but has released nothing.
fn has_replied(node: &Node) -> bool {
    node.is_idle()
        && match &*node.state().borrow() {
            State::Up => true,
            State::Down(reason) => reason.fault() == NodeFault::ClientClosed,
            State::Connecting | State::Suspect => false,
        }
}
