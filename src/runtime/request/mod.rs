//! Drives the requests of [`protocol::request`](crate::protocol::request). The loop is in
//! [`acquire`].
//!
//! This folder knows a request until its leases are held. It must not know guards, or how errors
//! are worded.

pub(crate) mod acquire;
mod first_holder;
pub(crate) mod host;
pub(crate) mod places;
pub(crate) mod running;
