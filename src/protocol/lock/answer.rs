//! The `Answer` type: a node's reply together with its connection, its timing and the node's vote
//! eligibility.

use crate::protocol::lock::eligibility::Eligibility;
use crate::protocol::lock::message::{CallId, ConnectionId, Reply};
use crate::protocol::lock::{Instant, NodeId};

/// The reply to one call, with the context that a lease needs to count it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Answer {
    pub node: NodeId,
    pub call: CallId,
    /// The connection on which the call was sent.
    pub connection: ConnectionId,
    /// Whether the call can create a key, as a set, a claim or a queue poll can.
    pub creates: bool,
    pub reply: Reply,
    /// The node's vote eligibility at the time of the reply.
    pub eligibility: Eligibility,
    /// When the reply was read from the socket.
    pub read: Instant,
}

/// The number of grants that are too few to decide the current round. The mailbox buffers that many
/// without waking the driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeferrableGrants {
    /// The call ID of the current round. Grants with any other ID never need to wake the driver.
    pub call: CallId,
    /// How many more grants of the current round can arrive before the driver must be woken.
    pub count: u8,
}
