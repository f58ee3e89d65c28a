//! Holds calls back for a moment, so that they are written together.

use std::sync::atomic::Ordering;
use std::task::Context;

use futures::task::AtomicWaker;

use super::{Inbox, Node};
use crate::sync::AtomicBool;

#[derive(Debug, Default)]
pub(super) struct CorkState {
    is_corked: AtomicBool,
    /// Wakes the node's task when the [`Cork`] is dropped.
    uncorked: AtomicWaker,
}

/// Keeps calls in the nodes' queues until it is dropped, like `TCP_CORK`, so that they reach the
/// pipeline together. Otherwise a node's task on another thread would write them as they come, and
/// batch sizes would depend on scheduling.
///
/// It delays the calls of all callers, so never hold it across an `await`. Only one may exist per
/// node.
pub(crate) struct Cork<'a>(&'a [Node]);

impl<'a> Cork<'a> {
    pub(crate) fn new(nodes: &'a [Node]) -> Self {
        nodes.iter().for_each(|node| node.shared.cork.is_corked.store(true, Ordering::SeqCst));
        Self(nodes)
    }
}

impl Drop for Cork<'_> {
    fn drop(&mut self) {
        for node in self.0 {
            node.shared.cork.is_corked.store(false, Ordering::SeqCst);
            node.shared.cork.uncorked.wake();
        }
    }
}

impl Inbox {
    /// Whether a [`Cork`] holds the calls back. If so, the task is woken when it is dropped.
    pub(crate) fn is_corked(&self, cx: &Context<'_>) -> bool {
        let is_corked = || self.shared.cork.is_corked.load(Ordering::SeqCst);
        is_corked() && {
            self.shared.cork.uncorked.register(cx.waker());
            is_corked()
        }
    }
}
