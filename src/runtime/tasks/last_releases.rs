//! Tells a program that ends how far the releases of an epoch have come.

use std::sync::{Arc, Weak};

use crate::node::{Node, State};
use crate::protocol::lock::message::NodeFault;
use crate::protocol::lock::{NodeId, Quorum};
use crate::runtime::epoch::Epoch;
use crate::runtime::executor::Releases;

/// A view of an epoch that does not keep it alive.
#[derive(Debug)]
pub(super) struct LastReleases {
    epoch: Weak<Epoch>,
    /// The epoch's tasks keep these after `epoch` is gone, until the last reply.
    nodes: Weak<[Node]>,
    quorum: Quorum,
}

impl LastReleases {
    pub(crate) fn of(epoch: &Arc<Epoch>) -> Self {
        Self {
            epoch: Arc::downgrade(epoch),
            nodes: Arc::downgrade(&epoch.nodes),
            quorum: epoch.quorum,
        }
    }
}

impl Releases for LastReleases {
    fn is_dropped(&self) -> bool {
        self.epoch.strong_count() == 0
    }

    fn has_ended(&self) -> bool {
        self.nodes.strong_count() == 0
    }

    fn are_more_to_come(&self) -> bool {
        self.epoch.upgrade().is_some_and(|epoch| epoch.open_work.has_unreleased_leases())
    }

    fn have_reached_all(&self) -> bool {
        self.epoch
            .upgrade()
            .is_none_or(|epoch| epoch.open_work.has_sent_releases(epoch.has_ended()))
    }

    fn have_reached_quorum(&self) -> bool {
        if self.epoch.upgrade().is_some_and(|epoch| epoch.open_work.has_unsent_releases()) {
            return false;
        }
        let Some(nodes) = self.nodes.upgrade() else { return true };
        let replied = self.quorum.all().filter(|node: &NodeId| has_replied(&nodes[node.index()]));
        self.quorum.is_reached_by(replied.collect()) || nodes.iter().all(Node::is_idle)
    }

    fn warn_of_leftovers(&self) {
        let Some(epoch) = self.epoch.upgrade().filter(|epoch| !epoch.closes()) else { return };
        if epoch.open_work.holds_valid_locks(epoch.clock.now()) {
            epoch.leftovers.warn("the program has ended while locks are held");
        } else if !self.have_reached_quorum() {
            epoch
                .leftovers
                .warn("the program has ended before the release of some locks was confirmed");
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
