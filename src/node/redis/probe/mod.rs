//! Probes: what the client asks a server about itself, in the handshake and regularly afterwards.
//!
//! These modules know the commands and their replies. [`crate::protocol::nodes::restart`] decides
//! what follows from them.

pub(super) mod canary;
pub(super) mod counter;
pub(super) mod dated_field;
mod eviction_source;
pub(super) mod findings;
mod hazards;
pub(super) mod info;
pub(super) mod ledger_test;
pub(super) mod lists;
mod log;
pub(super) mod marker;
pub(super) mod old_connections;
pub(super) mod pruning;
pub(super) mod readback;
pub(super) mod reading;
pub(super) mod schedule;
pub(super) mod writes;
