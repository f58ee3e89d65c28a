//! An *epoch* is the time in which a client uses one set of nodes. `change_nodes` starts a new one.
//!
//! This folder knows those nodes, the clock, and how much work is open. It must not know how a
//! lease or a request is driven.

pub(crate) mod backlog;
pub(crate) mod hazards;
pub(crate) mod leftovers;
pub(crate) mod logged;
mod long_locks;
pub(crate) mod notices;
pub(crate) mod open_work;
mod queues;
pub(crate) mod random;
mod state;
pub(crate) mod timer;
mod tokens;
mod verdicts;
pub(crate) mod watched;

pub(crate) use self::state::{Counted, Epoch};
