//! Real servers and fault injection for the integration tests.
//!
//! The harness deals in server processes, sockets and bytes. It knows nothing of locks except the
//! prefix and the marker, and does not use the library, so that a bug in the library cannot mask
//! itself.
//!
//! Calls need no runtime, and block for milliseconds; only forming or changing a [`Group`] or a
//! [`Sharded`] cluster takes seconds. A [`Proxy`] runs on its own thread, so neither a busy test
//! runtime nor paused tokio time affects its faults.

mod application_data;
mod command_proxy;
mod faketime;
mod group;
mod isolation;
mod kvrocks;
mod late_node;
mod log_capture;
mod matrix;
mod memory;
mod miscount;
mod name_server;
mod network;
mod polling;
mod port;
mod prefix;
mod proxy;
mod replies;
mod server;
mod server_set;
mod sharded;
mod skip;
mod soak;
mod stand_in;
mod tls;

use std::path::Path;

pub use application_data::ApplicationData;
pub use command_proxy::command_proxy;
pub use faketime::{faketime, set_clock, stop_clock, with_clock_in};
pub use group::Group;
pub use isolation::{alone, is_alone, rerun_alone};
pub use kvrocks::Kvrocks;
pub use late_node::{no_late_node, no_late_replies};
pub use log_capture::LogCapture;
pub use matrix::server_where;
pub use memory::resident_bytes;
pub use miscount::Miscount;
pub use name_server::{Lookups, NameServer};
pub use network::{Network, PacketLoss};
pub use polling::{Poller, ends, eventually, eventually_blocking, while_repeating};
pub use port::Port;
pub use prefix::{PREFIX, prefixed};
pub use proxy::{Flow, Mode, Proxy, Traffic};
pub use replies::ReplyFramer;
pub use server::{Server, ServerBuilder, Version, server_binary};
pub use server_set::ServerSet;
pub use sharded::Sharded;
pub use skip::{skip, skip_version};
pub use soak::{repeats, soak_size};
pub use stand_in::{Quirk, StandIn};
pub use tls::Certificate;

/// The path of a program whose two processes record the signals that they get. See `signal_log.c`.
pub const SIGNAL_LOG: &str = env!("SIGNAL_LOG_PROGRAM");

/// The path of a library for `LD_PRELOAD`, which stops a process when it first opens `/dev/tty`.
pub const STOP_AT_TTY: &str = env!("STOP_AT_TTY_LIBRARY");

/// The workspace root, in which cargo, make and the scripts run.
pub fn top() -> &'static Path {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.ancestors().nth(2).expect("it is two folders down")
}

/// The folder in which cargo puts the programs of this profile, such as `target/debug`.
pub fn profile_folder() -> std::path::PathBuf {
    // target/debug/build/PACKAGE/HASH/out/PROGRAM
    let this = std::env::current_exe().expect("this program");
    this.ancestors().nth(5).expect("a folder for this profile").into()
}
