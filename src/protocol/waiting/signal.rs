//! Messages to a waiter from its client: wake-ups, and coordination within its cohort.

use crate::protocol::lock::{Instant, NodeId, NodeSet};

/// A message to a waiter, other than a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Signal {
    /// The queue node has reserved the key for the owner.
    Woken,
    /// A semaphore's queue has offered this slot to the owner.
    Offered(u8),
    /// The waiter must poll now, because the node may have dropped its queue entry or it has taken
    /// over the polling for its cohort.
    Nudged,
    /// The waiter's role has changed. With `Some`, it now polls for all of its client's waiters on
    /// the key, next at the given time. With `None`, it no longer does.
    Leads(Option<Instant>),
    /// This node accepts calls again.
    Usable(NodeId),
    /// This node's clock has stopped, so it cannot keep a queue.
    Useless(NodeId),
    /// The rate limit now allows the waiter to enter this node's queue.
    Enter(NodeId),
}

/// A waiter's pending signals. Repeated signals of one kind coalesce, so the size is fixed.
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

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
