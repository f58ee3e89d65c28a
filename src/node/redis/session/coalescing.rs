//! Lets callers that are ready to run add their calls before a write.
//!
//! Tokio's multi-thread runtime runs a newly woken task ahead of the other callers. Each call would
//! then be written separately, and releases would never be batched. So under concurrent use the
//! node's task yields once before writing. It never waits for a timer or a reply.

use crate::node::Inbox;

/// The most calls that one caller usually has open on a node: a release, its hand-over and the next
/// acquire.
const MAX_CALLS_OF_ONE_CALLER: usize = 3;

/// Decides when the node's task yields.
#[derive(Default)]
pub(super) struct Coalescing {
    has_yielded: bool,
    /// The number of calls in the last write.
    last: usize,
}

impl Coalescing {
    /// Whether to yield before taking the queued calls. Never twice in a row.
    pub(super) fn should_yield(&mut self, inbox: &Inbox) -> bool {
        self.has_yielded = !self.has_yielded
            && inbox.open_calls().max(self.last) > MAX_CALLS_OF_ONE_CALLER
            && inbox.has_calls();
        self.has_yielded
    }

    pub(super) fn handle_taken(&mut self, calls: usize) {
        if calls > 0 {
            self.last = calls;
        }
    }
}
