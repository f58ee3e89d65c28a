//! How much a client may ask of its nodes.

pub mod admission;
pub mod delay;
