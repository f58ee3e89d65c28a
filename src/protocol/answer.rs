//! A node's reply, with the context that a lease needs to count it.

use crate::protocol::message::{CallId, ConnectionId, Reply};
use crate::protocol::quorum::NodeId;
use crate::protocol::restart::Eligibility;
use crate::protocol::time::Instant;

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

/// Grants that cannot decide the current round, so that the driver need not be woken for them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeferrableGrants {
    /// The current round. All grants of other rounds can be deferred.
    pub call: CallId,
    /// How many more grants of the current round can arrive before the driver must be woken.
    pub count: u8,
}
