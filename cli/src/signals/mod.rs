//! Signal handling that all commands share.

pub mod ctrl_c;
pub mod sigttou;
pub mod startup;
