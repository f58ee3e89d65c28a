//! Injected bugs, which show that each invariant can fail.

pub mod bugs;
pub mod inject;
pub mod inject_ledger;
pub mod inject_queue;
pub mod inject_tombstones;
