//! Lets callers that are ready to run add their calls before a write.
//!
//! Tokio's multi-thread runtime runs a newly woken task ahead of the other callers, and the
//! client's own thread takes calls faster than they are made. Each call would then be written
//! separately, and releases would never be batched. So under concurrent use the node's task yields
//! before writing. It never waits for a timer or a reply.

use crate::node::Inbox;

/// The most calls that one caller usually has open on a node: a release, its hand-over and the next
/// acquire.
const MAX_CALLS_OF_ONE_CALLER: usize = 3;

/// More gain nothing with 64 callers, and slow 8 callers down.
const MAX_YIELDS_ON_OWN_THREAD: u8 = 8;

/// Decides when the node's task yields.
pub(super) struct Coalescing {
    max_yields: u8,
    /// The yields since the last write.
    yields: u8,
    /// The number of calls in the last write.
    last: usize,
}

impl Coalescing {
    /// On an application's runtime the task yields only once, since each yield can wait for all
    /// other tasks.
    pub(super) fn new(has_own_thread: bool) -> Self {
        let max_yields = if has_own_thread { MAX_YIELDS_ON_OWN_THREAD } else { 1 };
        Self { max_yields, yields: 0, last: 0 }
    }

    /// Whether to yield before taking the queued calls.
    pub(super) fn should_yield(&mut self, inbox: &Inbox) -> bool {
        let should_yield = self.yields < self.max_yields
            && inbox.open_calls().max(self.last) > MAX_CALLS_OF_ONE_CALLER
            && inbox.has_calls();
        self.yields = if should_yield { self.yields + 1 } else { 0 };
        should_yield
    }

    pub(super) fn handle_taken(&mut self, calls: usize) {
        if calls > 0 {
            self.last = calls;
        }
    }
}
