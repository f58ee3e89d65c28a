//! The operations that a node executes, their replies, and the identifiers in them.
//!
//! These types are independent of the wire format. The node layer encodes an operation, and decodes
//! the reply according to the operation that was sent.

mod auxiliary;
mod explanation;
mod fault;
mod names;
mod operation;
mod reply;
#[cfg(test)]
mod tests;

pub use auxiliary::{
    Auxiliary, MAX_LONG_RECORD, MAX_READERS, MAX_RECORD, READERS, TOMBSTONE, auxiliary_key,
    has_tag, key_of_auxiliary, tombstone, write_auxiliary_key,
};
pub use explanation::Explanation;
pub use fault::{Announcement, Denial, NodeFault, ServerMessage};
pub use names::*;
pub use operation::{Operation, ReaderAction};
pub use reply::{
    Data, Found, Holder, HolderValue, NotSent, Position, Reply, Scanned, Uncounted, Unknown,
};
