//! An operator's calls: inspecting one [`key`], [`listing`] all locks, and revoking one.
//!
//! This folder knows locks by what the nodes store. It must not know requests or guards.

pub(crate) mod key;
pub(crate) mod listing;
pub(crate) mod revoke;
