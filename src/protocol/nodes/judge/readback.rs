//! Readings that follow the commands of one write, and so show what had happened to the server when
//! it executed them. A probe can be seconds late for that.
//!
//! A server that cannot evict, reports a flush and has gained no replica needs none of them.

use crate::protocol::lock::message::Operation;

/// What to read behind a write. The results reach the judge before that write's replies count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readback {
    /// The count of evictions, on a server that can evict.
    pub evictions: bool,
    /// The marker, on a server that does not report a flush.
    pub marker: bool,
    /// The replicas of a primary that has gained one, and whose address has no `confirm`.
    pub replicas: bool,
}

impl Readback {
    pub fn is_needed(self) -> bool {
        self != Self::default()
    }

    /// The part that a write with these operations needs.
    pub fn behind<'a>(self, operations: impl IntoIterator<Item = &'a Operation>) -> Self {
        let mut needed = Self::default();
        for operation in operations {
            if operation.creates() {
                return self;
            }
            // An extension shows by itself that its key is still there.
            needed.replicas |= self.replicas && operation.extends();
        }
        needed
    }
}
