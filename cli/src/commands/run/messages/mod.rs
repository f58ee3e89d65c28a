//! What `run` tells an operator beside its result: warnings and metrics.
//!
//! This folder knows the job and reads the nodes. It must not take the lock or touch the command.

pub(super) mod metrics;
pub(super) mod mismatch;
pub(super) mod neighbours;
pub(super) mod outage;
