//! What callers read about the nodes and their replies, as plain values that print safely.
//!
//! This folder knows how to describe those. It must not call a node, or know the errors that
//! contain its values.

pub(crate) mod format;
pub(crate) mod holder;
pub(crate) mod inspection;
pub(crate) mod job_run;
pub(crate) mod outcome;
mod printable;
pub(crate) mod replies;
pub(crate) mod status;
