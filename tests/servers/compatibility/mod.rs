//! Other server versions and products, servers without scripts, and the in-memory node.

mod compatible;
mod equivalence;
mod mixed;
pub mod no_scripts;
