//! Readings that follow the commands of one write, and so show what had happened to the server when
//! it executed them. A probe can be seconds late for that.
//!
//! A server that cannot evict, reports a flush and has gained no replica needs none of them.

use crate::protocol::lock::message::{Operation, Reply};
use crate::protocol::nodes::ledger;
use crate::protocol::nodes::restart::EvictionCheck;

/// What to read behind a write. The results reach the judge before that write's replies count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readback {
    pub evictions: EvictionCheck,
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
        if self.evictions == EvictionCheck::Ledger {
            needed.evictions = EvictionCheck::Ledger;
        }

        for operation in operations {
            if operation.creates() {
                return self;
            }
            // An extension shows by itself that its key is still there. But once others rely on the
            // ledger, it needs an entry.
            if operation.extends() || matches!(operation, Operation::Raise { .. }) {
                needed.replicas |= self.replicas && operation.extends();
                if self.evictions == EvictionCheck::BirthAndCount {
                    needed.evictions = EvictionCheck::Birth;
                }
            }
        }
        needed
    }

    /// Whether a reply may count, if the check that has followed it was `done`. `self` is what the
    /// judge asks for *after* it has got that check's results.
    ///
    /// Otherwise the client learnt of evictions only after it had sent the write, or the check has
    /// failed. It may then make the right check in a later write, and ask again.
    pub fn is_met_by(self, done: EvictionCheck, operation: &Operation, reply: &Reply) -> bool {
        done.includes(self.behind([operation]).evictions) || !ledger::needs_cover(operation, reply)
    }
}
