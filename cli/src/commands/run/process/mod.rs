//! The command's processes.
//!
//! This folder knows how to start, signal and kill them by a deadline. It must not know locks or
//! flags.

pub(super) mod deadlines;
pub(super) mod exit_status;
pub(super) mod group;
pub(super) mod launch;
pub(super) mod marked;
pub(super) mod policy;
pub(super) mod procfs;
pub(super) mod signals;
pub(super) mod terminal;
pub(super) mod watchdog;
