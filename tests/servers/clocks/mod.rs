//! Wrong and jumping clocks, on nodes and on clients.

mod node_clocks;
mod wall_clock;
