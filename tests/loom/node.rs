//! The handle of a node, as it is.

#[allow(unused_imports, reason = "the library uses more of its exports than the tests")]
#[path = "../../src/node/handle/mod.rs"]
pub(crate) mod handle;
#[path = "../../src/node/silence_log.rs"]
mod silence_log;

pub(crate) use handle::Node;
