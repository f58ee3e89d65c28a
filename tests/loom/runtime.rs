//! The shipped code that tells how long a holder may act.

#[path = "../../src/runtime/loss.rs"]
pub(crate) mod loss;
