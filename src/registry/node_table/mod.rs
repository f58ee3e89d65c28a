//! The state of a client's nodes. Each node's task writes its own entry, and the request path reads
//! it without locking.
//!
//! | file | holds |
//! | --- | --- |
//! | `eligibility` | each node's verdict, and requests for probes |
//! | `judgement` | what a node's own probes have shown, as part of that verdict |
//! | `server_info` | what each server reported, and which nodes are duplicates |
//! | `long_locks` | the locks that outlast the restart delay |
//! | `clocks` | the nodes' clocks, and pauses of the client's own |
//! | `groups` | the primary, replicas and confirmation of a replicated group |
//! | `stalls` | when the nodes have stalled, and which of them are erratic |
//! | `first_use` | whether any client has used these nodes before |

mod clocks;
mod eligibility;
mod first_use;
mod groups;
mod judgement;
mod long_locks;
mod rare;
mod server_info;
mod stalls;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use smallvec::SmallVec;
use tokio::sync::{Notify, watch};

use self::clocks::{ClockOffset, Clocks};
use self::eligibility::EligibilityCell;
use self::groups::ConfirmationCell;
pub(crate) use self::groups::{GroupInfo, Replica};
use self::long_locks::SharedLongLocks;
use self::rare::Rare;
use self::server_info::NodeRecord;
pub(crate) use self::server_info::{Remembered, ServerInfo};
pub use self::server_info::{Scripts, can_evict};
use self::stalls::Stalls;
use crate::protocol::lock::message::ServerMessage;
use crate::protocol::lock::{NodeId, NodeSet, Quorum, RoundTrip};
use crate::protocol::nodes::restart::FirstUse;
use crate::sync::Mutex;

/// The shared state of one set of nodes. `change_nodes` creates a new table.
#[derive(Debug)]
pub(crate) struct NodeTable {
    quorum: Quorum,
    entries: Box<[NodeEntry]>,
    /// Incremented to make every node's task probe its node.
    probe_generation: AtomicU64,
    eligibility_changed: Notify,
    clocks: Clocks,
    first_use: watch::Sender<FirstUse>,
    stalls: Stalls,
    long_locks: Arc<SharedLongLocks>,
}

/// All that the table knows about one node. `docs/design.md` lists the verdicts that follow from
/// it.
#[derive(Debug, Default)]
struct NodeEntry {
    eligibility: EligibilityCell,
    confirmation: ConfirmationCell,
    write_error: Rare<ServerMessage>,
    is_erratic: AtomicBool,
    lost_data: Notify,
    /// The bits of a [`RoundTrip`].
    round_trip: AtomicU64,
    clock_offset: ClockOffset,
    record: Mutex<NodeRecord>,
    group: Mutex<GroupInfo>,
}

impl NodeTable {
    pub(crate) fn new(quorum: Quorum) -> Arc<Self> {
        Self::with(quorum, Clocks::new(quorum), Arc::default())
    }

    /// Creates the table for a new set of nodes. `earlier` gives each new node's ID in this table,
    /// if it has one. Such a node keeps its evidence of data loss, so that changing the node list
    /// or a password cannot end a restart delay.
    pub(crate) fn next(&self, quorum: Quorum, earlier: &[Option<NodeId>]) -> Arc<Self> {
        let next = Self::with(quorum, self.next_clocks(quorum), self.long_locks.clone());
        for (index, earlier) in earlier.iter().enumerate() {
            if let Some(remembered) = earlier.and_then(|node| self.remembered(node)) {
                next.remember(NodeId::new(index), remembered);
            }
        }
        next
    }

    fn with(quorum: Quorum, clocks: Clocks, long_locks: Arc<SharedLongLocks>) -> Arc<Self> {
        Arc::new(Self {
            quorum,
            entries: (0..quorum.node_count()).map(|_| NodeEntry::default()).collect(),
            probe_generation: AtomicU64::new(0),
            eligibility_changed: Notify::new(),
            clocks,
            first_use: watch::Sender::new(FirstUse::new(quorum)),
            stalls: Stalls::new(quorum),
            long_locks,
        })
    }

    fn entry(&self, node: NodeId) -> Option<&NodeEntry> {
        self.entries.get(node.index())
    }

    pub(crate) fn quorum(&self) -> Quorum {
        self.quorum
    }

    /// Publishes the error with which the server refuses all writes, or that it accepts them.
    pub(crate) fn set_write_error(&self, node: NodeId, error: Option<ServerMessage>) {
        if let Some(entry) = self.entry(node) {
            entry.write_error.set(error);
        }
    }

    /// The server's error, if it refuses all writes.
    pub(crate) fn write_error(&self, node: NodeId) -> Option<ServerMessage> {
        self.entry(node)?.write_error.get()
    }

    /// Reports a loss of data that the client has seen, and not merely failed to rule out.
    pub(crate) fn note_lost_data(&self, node: NodeId) {
        if let Some(entry) = self.entry(node) {
            entry.lost_data.notify_one();
        }
    }

    /// Resolves at the next such report. Only one task may wait for each node.
    pub(crate) async fn lost_data(&self, node: NodeId) {
        match self.entry(node) {
            Some(entry) => entry.lost_data.notified().await,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn note_round_trip(&self, node: NodeId, sample: Duration) {
        if let Some(entry) = self.entry(node) {
            entry
                .round_trip
                .store(self.round_trip(node).with_sample(sample).to_bits(), Ordering::Relaxed);
        }
    }

    /// The smoothed round trip of the quickest quorum; zero until a quorum has replied.
    pub(crate) fn quorum_round_trip(&self) -> Duration {
        let known =
            self.quorum.all().filter_map(|node| Some((self.round_trip(node).smoothed()?, node)));
        let mut round_trips: SmallVec<_, 8> = known.collect();
        self.quorum.reached_at_in_place(NodeSet::EMPTY, &mut round_trips).unwrap_or_default()
    }

    pub(crate) fn round_trip(&self, node: NodeId) -> RoundTrip {
        RoundTrip::from_bits(
            self.entry(node).map_or(0, |entry| entry.round_trip.load(Ordering::Relaxed)),
        )
    }
}
