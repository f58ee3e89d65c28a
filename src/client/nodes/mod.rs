//! The client's nodes: their addresses, the first connections, and the [`epochs`] between changes
//! of them.
//!
//! This folder knows which nodes new locks use. It must not know requests or guards.

pub(crate) mod address;
pub(crate) mod connect;
pub(crate) mod epochs;
pub(crate) mod node_lists;
mod topology;
pub(crate) mod uneven_list;
