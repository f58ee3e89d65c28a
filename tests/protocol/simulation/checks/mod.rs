//! The invariants, the record of events that they are checked against, and the coverage counters.

pub mod counters;
pub mod invariants;
pub mod queue_invariants;
pub mod queue_witness;
pub mod request_invariants;
pub mod witness;
