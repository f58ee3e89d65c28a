//! An answer on its way from a node to its caller.

use crate::protocol::message::{CallId, ConnectionId, Reply};
use crate::protocol::quorum::NodeId;
use crate::protocol::restart::Eligibility;
use crate::protocol::time::Instant;

/// The answer to one call, with everything that is needed to count it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// Who answered.
    pub node: NodeId,
    /// Which call this is the answer to.
    pub call: CallId,
    /// The connection on which the call went.
    pub connection: ConnectionId,
    /// Whether the call was a set or claim.
    pub creates: bool,
    /// What became of it.
    pub reply: Reply,
    /// What the node's grants were worth when it answered.
    pub eligibility: Eligibility,
    /// When the answer was read from the node.
    pub read: Instant,
}

/// Grants that cannot decide the current round, so that its caller need not be woken for them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeferrableGrants {
    /// The current round. All grants of other rounds can be deferred.
    pub call: CallId,
    /// How many of its next grants can be deferred.
    pub count: u8,
}
