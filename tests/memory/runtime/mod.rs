//! Simulation of the runtime: the public interface on nodes in memory, under tokio's paused clock.
//!
//! The protocol simulation shows that the decisions are right. These tests show that the runtime
//! around them loses nothing: every await is cancelled in turn, guards are dropped everywhere,
//! clients are closed at any time. There is no real socket under the paused clock, so minutes pass
//! in milliseconds.

mod cancel;
mod ceding;
mod checks;
mod closing;
mod deploys;
mod drops;
mod erratic_nodes;
mod fencing;
mod healing;
mod histories;
mod inline_wakers;
mod loss;
mod parts;
mod queue;
mod queue_costs;
mod reconfiguration;
mod renewal;
mod restart_delay;
mod scope;
pub mod support;
mod timeouts;
mod wakeups;
