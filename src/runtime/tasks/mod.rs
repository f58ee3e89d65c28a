//! Starts an epoch in [`start`], and has the background tasks that serve no single lease or
//! request.
//!
//! This folder knows how the runtime's parts are wired together. It must not know when a client
//! changes its nodes.

mod data_loss;
mod erratic_nodes;
mod janitor;
mod last_releases;
pub(crate) mod start;
mod waiter_timers;
mod write_back;
