//! Changing the list of nodes under running clients.

mod reconfiguration;
mod stale_node_lists;
