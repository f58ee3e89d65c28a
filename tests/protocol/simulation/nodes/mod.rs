//! The servers, the network that leads to them, and the faults of both.

pub mod faults;
pub mod groups;
pub mod network;
pub mod no_scripts;
pub mod server;
pub mod steps;
pub mod wide_area;
