//! What goes to a node and what comes back: operations, replies, and the names in them.
//!
//! One request and one reply type serve every kind of node. A reply is decoded by the operation that was *sent*,
//! which is the node's business; here it only has a meaning.

mod auxiliary;
mod names;
mod operation;
mod reply;
#[cfg(test)]
mod tests;

pub use auxiliary::{
    Auxiliary, Data, GATE_SUFFIX, HOLDER_SUFFIX, MAX_READERS, MAX_RECORD, READERS, Scanned, TOMBSTONE,
    auxiliary_key, write_auxiliary_key,
};
pub use names::{CallId, ClientId, ConnectionId, Key, Owner, OwnerHex};
pub use operation::{Extension, Extensions, MOST_EXTENSIONS, Operation, ReaderAction};
pub use reply::{Found, Holder, HolderValue, NotSent, Place, Reply, ServerMessage, Uncounted, Unknown};
