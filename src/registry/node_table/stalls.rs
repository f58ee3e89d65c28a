//! The nodes' stalls, and which nodes they make [erratic](crate::protocol::load::delay::erratic).

use std::sync::atomic::Ordering;

use tokio::sync::Notify;

use super::NodeTable;
use crate::protocol::load::delay::erratic::ErraticNodes;
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum};
use crate::sync::Mutex;

#[derive(Debug)]
pub(super) struct Stalls {
    record: Mutex<ErraticNodes>,
    noted: Notify,
}

impl Stalls {
    pub(super) fn new(quorum: Quorum) -> Self {
        Self { record: Mutex::new(ErraticNodes::new(quorum)), noted: Notify::new() }
    }
}

impl NodeTable {
    pub(crate) fn note_stall(&self, node: NodeId, now: Instant) {
        self.stalls.record.lock().handle_stall(node, now);
        self.stalls.noted.notify_one();
    }

    /// Waits for a stall that was noted since the last such wait.
    pub(crate) async fn stall_noted(&self) {
        self.stalls.noted.notified().await;
    }

    /// Updates [`NodeTable::is_erratic`], and returns when that is due again.
    pub(crate) fn judge_stalls(&self, usable: NodeSet, now: Instant) -> Option<Instant> {
        let mut record = self.stalls.record.lock();
        let erratic = record.judge(usable, now);
        for (index, entry) in self.entries.iter().enumerate() {
            entry.is_erratic.store(erratic.contains(NodeId::new(index)), Ordering::Relaxed);
        }
        record.poll_timeout(now)
    }

    pub(crate) fn is_erratic(&self, node: NodeId) -> bool {
        self.entry(node).is_some_and(|entry| entry.is_erratic.load(Ordering::Relaxed))
    }
}
