//! The protocol: every decision of the lock, as sans-I/O state machines.
//!
//! A driver reports one event through a `handle_*` method, and then drains the `poll_*` methods for
//! commands, results and the next timer. Nothing here reads a clock, does I/O or depends on more
//! than `std`, which `tests/docs/layers.rs` checks.
//!
//! Redlock itself is in [`lock`]: start there. Each of [`nodes`], [`primitives`], [`load`],
//! [`waiting`] and [`request`] builds on those before it.
//!
//! The module is public only because the simulation is another crate. It is not part of the stable
//! interface.

#[cfg(test)]
pub(crate) mod fixtures;
pub mod load;
pub mod lock;
pub mod nodes;
pub mod primitives;
pub mod request;
pub mod waiting;
