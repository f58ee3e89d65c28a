//! The runtime: tasks and futures that carry messages and timers between the protocol and the nodes.

pub(crate) mod acquire;
pub(crate) mod backlog;
pub(crate) mod broadcast;
pub(crate) mod cause;
mod data_loss;
pub(crate) mod driver;
pub(crate) mod executor;
pub(crate) mod gate;
pub(crate) mod host;
pub(crate) mod inspect;
pub(crate) mod janitor;
pub(crate) mod job;
mod last_releases;
mod leftovers;
pub(crate) mod loss;
mod overdue;
pub(crate) mod places;
pub(crate) mod query;
mod random;
pub(crate) mod release;
pub(crate) mod renewal;
pub(crate) mod resume;
mod running;
pub(crate) mod shared;
pub(crate) mod start;
mod timer;
