//! `redquorum run`: a command under a lock. It needs Unix process groups. Each module imports only
//! from those below it:
//!
//! | Module | Job |
//! | --- | --- |
//! | `lifecycle` | The steps, from connecting to the release |
//! | `supervisor` | Watches the command and its lock |
//! | `lock`, `scheduled`, `messages` | The lock, the record of a period, and what `run` says about them |
//! | `period_checks` | Refuses a start that would be skipped or repeated by mistake |
//! | `standby` | Keeps one standby for each period on a host |
//! | `job` | The settings of one run |
//! | `args` | The flags |
//! | `process`, `calendar`, `help` | The command's processes; the period of a run; the text below the flags |

mod args;
mod calendar;
mod help;
#[cfg(unix)]
mod job;
#[cfg(unix)]
mod lifecycle;
#[cfg(unix)]
mod lock;
#[cfg(unix)]
mod messages;
#[cfg(unix)]
mod period_checks;
#[cfg(unix)]
mod process;
#[cfg(unix)]
mod scheduled;
#[cfg(unix)]
mod standby;
#[cfg(unix)]
mod supervisor;

pub use args::Args;
#[cfg(unix)]
pub use lifecycle::{run, run_helper};
