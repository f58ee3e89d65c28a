//! The nodes that grant no locks, although they are connected.
//!
//! Some refuse all writes, as when they are full. Others are refused by the client, because their
//! set-up is unsafe. Both are part of a node's [`Verdict`](crate::protocol::lock::verdict::Verdict).

use std::sync::atomic::{AtomicBool, Ordering};

use super::{NodeEntry, NodeTable};
use crate::protocol::lock::NodeId;
use crate::protocol::lock::message::ServerMessage;
use crate::protocol::lock::verdict::Refusal;
use crate::sync::Mutex;

/// An `Option` that is read for every reply, and is nearly always `None`.
#[derive(Debug)]
pub(super) struct Rare<T> {
    is_set: AtomicBool,
    value: Mutex<Option<T>>,
}

impl<T> Default for Rare<T> {
    fn default() -> Self {
        Self { is_set: AtomicBool::new(false), value: Mutex::new(None) }
    }
}

impl<T: Clone> Rare<T> {
    pub(super) fn set(&self, value: Option<T>) {
        let mut stored = self.value.lock();
        self.is_set.store(value.is_some(), Ordering::Relaxed);
        *stored = value;
    }

    pub(super) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }

    pub(super) fn get(&self) -> Option<T> {
        if self.is_set() { self.value.lock().clone() } else { None }
    }
}

impl NodeTable {
    /// Publishes the error with which the server refuses all writes, or that it accepts them.
    pub(crate) fn set_write_error(&self, node: NodeId, error: Option<ServerMessage>) {
        if let Some(NodeEntry { write_error, .. }) = self.entry(node) {
            write_error.set(error);
        }
    }

    /// The server's error, if it refuses all writes.
    pub(crate) fn write_error(&self, node: NodeId) -> Option<ServerMessage> {
        self.entry(node)?.write_error.get()
    }

    pub(crate) fn set_refusal(&self, node: NodeId, refusal: Option<Refusal>) {
        if let Some(entry) = self.entry(node) {
            entry.refusal.set(refusal);
        }
    }

    /// The verdict's refusal alone, which is read before each request for a lock.
    pub(crate) fn refusal(&self, node: NodeId) -> Option<Refusal> {
        self.entry(node)?.refusal.get()
    }
}
