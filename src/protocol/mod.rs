//! The protocol: every decision of the lock, as sans-I/O state machines.
//!
//! A driver reports one event through a `handle_*` method, and then drains the `poll_*` methods for commands, results
//! and the next timer. Nothing here reads a clock, does I/O or depends on more than `std`, which the build with
//! `--no-default-features` checks. [`request`] is the place to start reading.
//!
//! The module is public only because the simulation is another crate. It is not part of the stable interface.

pub mod admission;
pub mod answer;
pub mod backoff;
pub mod delay;
pub mod fencing;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod group;
pub mod holder_view;
pub mod in_doubt;
pub mod lease;
pub mod lists_in_use;
pub mod message;
pub mod obstacle;
mod per_node;
pub mod primitives;
pub mod quorum;
pub mod reconnect;
pub mod release;
pub mod renewal;
pub mod request;
pub mod restart;
pub mod round;
pub mod set_batching;
pub mod time;
pub mod timeout;
pub mod validity;
pub mod wait_queue;
pub mod wait_strategy;
