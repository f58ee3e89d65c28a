//! The public API on real servers, with faults injected into the servers and the network.

mod clocks;
mod connections;
mod failover;
mod harness_itself;
mod languages;
mod locks;
mod node_faults;
mod node_lists;
mod observability;
mod security;
mod server_kinds;
mod setups;
mod shared_server;
