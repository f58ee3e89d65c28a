//! Other server versions and products, servers without scripts, and the in-memory node.

mod equivalence;
mod hosted;
mod late_commands;
mod mixed;
pub mod no_scripts;
