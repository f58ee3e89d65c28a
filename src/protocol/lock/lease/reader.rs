//! A lease that shares its key with other readers. Rounds, validity and cleanup work as for an
//! exclusive lease; only the commands differ.

use super::{Lease, Purpose};
use crate::protocol::lock::message::{Key, Operation, ReaderAction};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Reader {
    gate: Option<Key>,
}

impl Lease {
    /// Makes this a reader's lease, before its first command. Nodes on which a writer holds `gate`
    /// refuse the acquire.
    pub fn share(&mut self, gate: Option<Key>) {
        self.reader = Some(Box::new(Reader { gate }));
    }

    pub fn is_reader(&self) -> bool {
        self.reader.is_some()
    }

    /// The reader's form of an exclusive lease's operation.
    pub(super) fn for_reader(&self, reader: &Reader, operation: Operation) -> Operation {
        let action = match operation {
            Operation::Set { ttl, .. } | Operation::Claim { ttl, .. } => {
                // A reader that restores a lost key already holds the lock, so it does not yield to
                // waiting writers.
                let gate =
                    reader.gate.clone().filter(|_| matches!(self.request, Purpose::Acquire(_)));
                ReaderAction::Claim { ttl, gate }
            }
            Operation::Extend { ttl, .. } => ReaderAction::Extend { ttl },
            Operation::Release { asks, .. } => ReaderAction::Release { asks },
            // Only the node knows whether this reader is the last one, so check for waiters instead
            // of handing over directly.
            Operation::HandOver { .. } => ReaderAction::Release { asks: true },
            other => return other,
        };
        Operation::Reader { key: self.key.clone(), owner: self.owner, action }
    }
}
