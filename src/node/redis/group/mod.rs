//! A replicated group as one node: finding its primary, and confirming that a majority follows it.
//!
//! These modules know the commands. [`crate::protocol::nodes::group`] decides what follows from the
//! replies.

pub(super) mod confirm;
pub(super) mod discovery;
pub(super) mod monitor;
pub(super) mod poll;
mod replicas;
pub(super) mod replicate;
pub(super) mod seed;
#[cfg(test)]
mod tests;
pub(super) mod watch;
