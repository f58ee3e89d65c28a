//! The handle of a node, as it is.

#[path = "../../src/node/handle.rs"]
pub(crate) mod handle;
