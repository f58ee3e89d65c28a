//! The protocol: every decision of the lock, and nothing else.
//!
//! Plain values. `handle_*` takes in what happened: a reply, a timeout, a command. `poll_*` returns what follows: send this
//! to that node, this happened, wake me then. Each driver follows one rule: **mutate once, then drain**. No clock, no I/O,
//! no task and no dependency beyond `std`: with `--no-default-features` this module is the whole crate, which proves its
//! independence.
//!
//! Public for the project's own simulation, which is another crate. It is not part of the stable interface.

pub mod acquire;
pub mod answer;
pub mod backoff;
pub mod fencing;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod group;
pub mod in_doubt;
pub mod lease;
pub mod lists_in_use;
pub mod message;
mod per_node;
pub mod primitives;
pub mod quorum;
pub mod reconnect;
pub mod renewal;
pub mod restart;
pub mod round;
pub mod time;
pub mod timeout;
pub mod validity;
pub mod wait_queue;
