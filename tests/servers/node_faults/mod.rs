//! Nodes that restart, lose data, become replicas or refuse commands.

mod data_loss;
mod different_ttls;
mod full_nodes;
mod minority;
mod replicas;
mod restart_delay;
mod servers;
