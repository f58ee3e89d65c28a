//! The servers, the network that leads to them, and the faults of both.

mod data_loss;
mod evictions;
mod execution;
pub mod faults;
pub mod groups;
pub mod network;
pub mod no_scripts;
mod refusals;
pub mod server;
pub mod steps;
pub mod wide_area;
