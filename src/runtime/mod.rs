//! The runtime: pumps that carry messages between the protocol and the nodes. It decides nothing.

pub(crate) mod acquire;
pub(crate) mod alarm;
pub(crate) mod attempt;
#[cfg(any(target_os = "linux", target_os = "android"))]
mod boot_alarm;
#[cfg(any(target_os = "linux", target_os = "android"))]
mod boot_timer;
pub(crate) mod broadcast;
pub(crate) mod driver;
pub(crate) mod inspect;
pub(crate) mod janitor;
pub(crate) mod job;
pub(crate) mod loss;
mod overdue;
pub(crate) mod primitives;
pub(crate) mod release;
pub(crate) mod renewal;
pub(crate) mod resume;
pub(crate) mod retries;
pub(crate) mod shared;
pub(crate) mod start;
mod waiting;
pub(crate) mod worst_round_trip;
