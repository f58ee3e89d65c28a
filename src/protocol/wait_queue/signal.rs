//! What a waiter learns besides answers: from nodes that wake it, and from the other waiters of its client.

use crate::protocol::quorum::{NodeId, NodeSet};
use crate::protocol::time::Instant;

/// A message to a waiter that is not an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Signal {
    /// A node has given its vote to the owner.
    Woken,
    /// A semaphore's queue has offered this slot to the owner.
    Offered(u8),
    /// A look is worthwhile.
    Nudged,
    /// From now on it looks for its group, next at this moment; `None` ends that.
    Leads(Option<Instant>),
    /// This node takes work again.
    Usable(NodeId),
    /// This node can keep no queue.
    Useless(NodeId),
    /// It is this waiter's turn to enter the queue of this node.
    Enter(NodeId),
}

/// The signals to one waiter that it has not taken yet. Nothing is queued: each kind is a mark.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Signals {
    pub(super) woken: bool,
    pub(super) offered: Option<u8>,
    pub(super) nudged: bool,
    pub(super) leads: Option<Option<Instant>>,
    pub(super) usable: NodeSet,
    pub(super) leaves: Option<NodeId>,
    pub(super) enters: Option<NodeId>,
}

impl Signals {
    /// Adds one.
    pub fn add(&mut self, signal: Signal) {
        match signal {
            Signal::Woken => self.woken = true,
            Signal::Offered(slot) => self.offered = Some(slot),
            Signal::Nudged => self.nudged = true,
            Signal::Leads(leads) => self.leads = Some(leads),
            Signal::Usable(node) => self.usable.insert(node),
            Signal::Useless(node) => self.leaves = Some(node),
            Signal::Enter(node) => self.enters = Some(node),
        }
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
