//! The client's runtime around the shipped protocol: requests, leases, cleanups, probes and
//! wake-ups.

pub mod acquiring;
pub mod batches;
pub mod broadcast;
pub mod cleanups;
pub mod confirmations;
pub mod fencing;
pub mod follow_ups;
pub mod forgotten;
pub mod host;
pub mod leases;
pub mod loss_checks;
pub mod probes;
pub mod readings;
pub mod wakeups;
