//! The warning about locks that a client leaves behind because it was not closed.
//!
//! Its causes are a leaked guard, a hung majority, over about 4,000 releases at once, and
//! `on_current_runtime`, with which only the hundred or so releases that fit into the socket are
//! sent. A runtime in a `thread_local!` can cause it too, although its locks are still released.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Warns once that locks are left to their TTL because the client was not closed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leftovers(Arc<AtomicBool>);

impl Leftovers {
    pub(crate) fn warn(&self, cause: &str) {
        // Log nothing while unwinding: a subscriber that panics then would abort the process.
        if !thread::panicking() && !self.0.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "{cause}, so they may stay until their TTL ends: release the guards and call \
                 `close` before the program exits"
            );
        }
    }
}
