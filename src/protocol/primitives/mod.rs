//! The decision logic of the primitives that are built on leases. Mutual exclusion always comes
//! from the leases themselves.
//!
//! A minimum hold is only a postponed release. It is shorter than the TTL, so it needs no renewal.
//! Metadata and job records block nobody, so they need no cleanup and may outlast any lock.

pub mod holder;
pub mod long_lock;
pub mod loops;
pub mod once;
pub mod owner;
pub mod revocation;
pub mod slots;
#[cfg(test)]
mod tests;

use crate::protocol::lock::message::Reply;
use crate::protocol::lock::{NodeId, NodeSet};

/// The nodes whose reply passes a test. `replies` has one entry for each node.
pub fn nodes_where(replies: &[Reply], test: impl Fn(&Reply) -> bool) -> NodeSet {
    replies
        .iter()
        .enumerate()
        .filter(|(_, reply)| test(reply))
        .map(|(index, _)| NodeId::new(index))
        .collect()
}
