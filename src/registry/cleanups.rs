//! The channel of open outcomes, from the nodes to the task that settles them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::protocol::in_doubt::Cleanup;
use crate::protocol::message::ConnectionId;
use crate::protocol::quorum::NodeId;
use crate::sync::{AtomicBool, AtomicUsize, mpsc};

/// What a node tells the task that settles cleanups.
#[derive(Debug)]
pub(crate) enum Notice {
    /// A release was not settled by its answer, or could not be sent.
    Owed(Cleanup),
    /// A node takes work again.
    Usable(NodeId),
    /// A node has forgotten the connections before this one.
    Forgotten(NodeId, ConnectionId),
    /// No process listens at a node's address.
    Gone(NodeId),
}

/// The channel of cleanups and other notices to the task that settles them.
///
/// It counts notices on their way. Otherwise a client would seem idle while a cleanup is in the channel.
#[derive(Debug)]
pub(crate) struct CleanupChannel {
    notices: mpsc::UnboundedSender<Notice>,
    under_way: AtomicUsize,
    left: AtomicBool,
}

impl CleanupChannel {
    /// The way, and its end.
    pub(crate) fn channel() -> (Arc<Self>, mpsc::UnboundedReceiver<Notice>) {
        let (notices, receiver) = mpsc::unbounded_channel();
        (Arc::new(Self { notices, under_way: AtomicUsize::new(0), left: AtomicBool::new(false) }), receiver)
    }

    /// How many notices are on their way.
    pub(crate) fn under_way(&self) -> usize {
        self.under_way.load(Ordering::SeqCst)
    }

    /// Whether a cleanup was left to its TTL, because the task that settles cleanups has ended.
    pub(crate) fn were_left(&self) -> bool {
        self.left.load(Ordering::SeqCst)
    }

    /// These notices were taken, and are now counted by the cleanup queue.
    pub(crate) fn arrived(&self, count: usize) {
        self.under_way.fetch_sub(count, Ordering::SeqCst);
    }

    /// Tells it.
    pub(crate) fn send(&self, notice: Notice) {
        self.under_way.fetch_add(1, Ordering::SeqCst);
        if let Err(refused) = self.notices.send(notice) {
            // The client is gone; the TTL clears what it leaves.
            if matches!(refused.0, Notice::Owed(_)) {
                self.left.store(true, Ordering::SeqCst);
            }
            self.arrived(1);
        }
    }
}
