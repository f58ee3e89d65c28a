//! The shipped code that tells how long a holder may act.

#[path = "../../src/runtime/epoch/watched.rs"]
pub(crate) mod watched;
