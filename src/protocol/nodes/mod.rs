//! Which nodes may vote, how they rank for a key, and how a client uses its connections to them.

pub mod address_check;
pub mod attempt;
pub mod group;
pub mod judge;
pub mod last_address;
pub mod ledger;
pub mod lists_in_use;
pub mod rank;
pub mod reconnect;
pub mod replicas;
pub mod restart;
pub mod set_batching;
pub mod startup;
pub mod unknown_errors;
