//! `redquorum run`: a command under a lock. It needs Unix process groups.

mod args;
mod crontab;
#[cfg(unix)]
mod deadlines;
#[cfg(unix)]
mod group;
#[cfg(unix)]
mod job;
#[cfg(unix)]
mod launch;
#[cfg(unix)]
mod lifecycle;
#[cfg(unix)]
mod lock;
#[cfg(unix)]
mod metrics;
#[cfg(unix)]
mod mismatch;
#[cfg(unix)]
mod neighbours;
mod period;
mod schedule;
#[cfg(unix)]
mod scheduled;
#[cfg(unix)]
mod signals;
#[cfg(unix)]
mod supervisor;
#[cfg(unix)]
mod terminal;
#[cfg(unix)]
mod watchdog;
mod zone;

pub use args::Args;
#[cfg(unix)]
pub use lifecycle::{run, run_helper};
