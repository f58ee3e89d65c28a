//! The channel from the node tasks to the janitor.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::protocol::lock::NodeId;
use crate::protocol::lock::in_doubt::Cleanup;
use crate::protocol::lock::message::ConnectionId;
use crate::sync::{AtomicBool, AtomicUsize, mpsc};

/// A node task's message to the janitor.
#[derive(Debug)]
pub(crate) enum Notice {
    /// A release could not be sent, or its reply did not settle it.
    Cleanup(Cleanup),
    /// The node accepts calls again.
    Usable(NodeId),
    /// The server has closed this client's connections older than this one.
    Forgotten(NodeId, ConnectionId),
    /// Nothing listens at the node's address.
    Gone(NodeId),
}

/// Sends notices to the janitor, and counts the notices in transit. Without that count, the client
/// would seem idle while a cleanup is still in the channel.
#[derive(Debug)]
pub(crate) struct CleanupChannel {
    notices: mpsc::UnboundedSender<Notice>,
    under_way: AtomicUsize,
    has_discarded: AtomicBool,
}

impl CleanupChannel {
    pub(crate) fn channel() -> (Arc<Self>, mpsc::UnboundedReceiver<Notice>) {
        let (notices, receiver) = mpsc::unbounded_channel();
        (
            Arc::new(Self {
                notices,
                under_way: AtomicUsize::new(0),
                has_discarded: AtomicBool::new(false),
            }),
            receiver,
        )
    }

    /// The number of notices that the janitor has not processed yet.
    pub(crate) fn under_way(&self) -> usize {
        self.under_way.load(Ordering::SeqCst)
    }

    /// Whether a cleanup was discarded because the janitor had ended.
    pub(crate) fn were_left(&self) -> bool {
        self.has_discarded.load(Ordering::SeqCst)
    }

    /// Stops counting `count` notices as in transit. The janitor calls this once its published
    /// cleanup counts include them.
    pub(crate) fn arrived(&self, count: usize) {
        self.under_way.fetch_sub(count, Ordering::SeqCst);
    }

    pub(crate) fn send(&self, notice: Notice) {
        self.under_way.fetch_add(1, Ordering::SeqCst);
        if let Err(refused) = self.notices.send(notice) {
            // The janitor has ended, so the key is left to expire.
            if matches!(refused.0, Notice::Cleanup(_)) {
                self.has_discarded.store(true, Ordering::SeqCst);
            }
            self.arrived(1);
        }
    }
}
