//! Doubts and cleanups: what is not known about one owner on one node, and the duty to clear it.
//!
//! A [`Doubt`] is kept with the lease while it lives. Undo and release turn it into a [`Cleanup`], which travels with the
//! command; if the answer settles it, nothing more happens, and otherwise the [`CleanupQueue`] repeats the command.
//! Upholds rules 3 and 4.

mod cleanup;
mod cleanup_queue;
mod doubt;
#[cfg(test)]
mod tests;

pub use cleanup::{Cleanup, LONGEST_SILENCE, MARGIN};
pub use cleanup_queue::{
    Balance, CleanupId, CleanupQueue, MAX_CLEANUPS_PER_NODE, MAX_IN_FLIGHT, Settled, Settlement,
};
pub use doubt::Doubt;
