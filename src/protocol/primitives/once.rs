//! Running a job once per period: a lock, and a record for each period that is done.
//!
//! The record is read and written under the lock. A write that a quorum confirmed precedes the next holder's read of a
//! quorum, and the two quorums share a node.

use super::nodes_where;
use crate::protocol::message::{DONE_SUFFIX, Data, Key, Reply, auxiliary_key};
use crate::protocol::quorum::{NodeSet, Quorum};

/// The most bytes of a period's id.
pub const MAX_PERIOD: usize = 128;

/// The record of a period. The id is in hex, so that no two pairs of key and id share a record.
pub fn record_key(key: &Key, prefix: &[u8], period: &[u8]) -> Key {
    let hex: String = period.iter().map(|byte| format!("{byte:02x}")).collect();
    auxiliary_key(key, prefix, &[b":", hex.as_bytes(), DONE_SUFFIX].concat())
}

/// What the nodes know of a period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Period {
    /// A node has the record. Only a finished job writes one, so one copy is proof.
    Done {
        /// The nodes that lack it.
        missing: NodeSet,
    },
    /// A quorum has no record. The holder of the lock may run the job.
    Due,
    /// Too few nodes replied.
    Unknown,
}

impl Period {
    /// Reads each node's reply to a read of the record.
    pub fn of(quorum: Quorum, replies: &[Reply]) -> Self {
        let missing = nodes_where(replies, |reply| *reply == Reply::Absent);
        if replies.iter().any(|reply| matches!(reply, Reply::Data(Data::Record(_)))) {
            Self::Done { missing }
        } else if quorum.is_reached_by(missing) {
            Self::Due
        } else {
            Self::Unknown
        }
    }
}

/// Whether these replies to a write of the record let the holder release the lock.
pub fn is_recorded(quorum: Quorum, replies: &[Reply]) -> bool {
    quorum.is_reached_by(nodes_where(replies, Reply::is_granted))
}
