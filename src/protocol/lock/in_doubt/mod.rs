//! Tracks which keys this client may have left on a node, and deletes them. Upholds rules 3 and 4.
//!
//! A lease keeps a [`Doubt`] per node: the writes whose outcome is unknown. A release or undo turns
//! the doubt into a [`Cleanup`], which is attached to the command. If the reply does not prove that
//! the key is gone, the [`CleanupQueue`] retries the command.

mod cleanup;
mod cleanup_queue;
mod doubt;
#[cfg(test)]
mod tests;

pub use cleanup::{Cleanup, LONGEST_SILENCE, Leftover, TRANSIT_MARGIN};
pub use cleanup_queue::{
    CleanupCounts, CleanupId, CleanupQueue, MAX_CLEANUPS_PER_NODE, MAX_IN_FLIGHT, Settled,
    Settlement,
};
pub use doubt::Doubt;
