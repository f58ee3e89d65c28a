//! The invariants, the record of events that they are checked against, and the coverage counters.
//!
//! To add an invariant:
//!
//! 1. Add an `Invariant` variant and a function that returns a `Finding`.
//! 2. Record the facts that it needs in `witness.rs`. Take them from the messages between clients
//!    and nodes. A check that read the client's own state would repeat the client's mistakes.
//! 3. Call `World::demand` where a violation first becomes visible.
//! 4. Add an injected bug that violates the invariant. Put it into the simulation, never into
//!    `src/`.
//! 5. Add a `Seen` counter for the situation that the invariant covers, so that the run fails if
//!    that situation never occurs.
//!
//! Each *injected bug* in `injection/bugs.rs` must be caught within 2,000 seeds.

pub mod counters;
pub mod invariants;
mod ledger_invariants;
pub mod queue_invariants;
pub mod queue_witness;
pub mod request_invariants;
mod tombstone_invariants;
pub mod witness;
