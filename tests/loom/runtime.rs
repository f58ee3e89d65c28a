//! The shipped code that tells how long a holder may act, and whether a client is idle.

#[path = "../../src/runtime/epoch/open_work.rs"]
pub(crate) mod open_work;
#[path = "../../src/runtime/epoch/watched.rs"]
pub(crate) mod watched;
