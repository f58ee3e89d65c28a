//! The handle of a node, as it is.

#[path = "../../src/node/handle.rs"]
pub(crate) mod handle;
#[path = "../../src/node/silence_log.rs"]
mod silence_log;
