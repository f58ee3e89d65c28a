//! Real servers, and real faults in front of them, for the integration tests.
//!
//! The harness knows server processes, sockets and bytes. Of locks it knows only the marker, and it uses no item of the library,
//! so that an error in the library cannot hide itself.
//!
//! Calls need no runtime, and block for milliseconds; only forming or changing a [`Group`] or a [`Sharded`] cluster takes
//! seconds. A [`Proxy`] runs on a thread of its own, so neither a busy
//! test runtime nor paused tokio time changes the faults that it makes.

mod cluster;
mod faketime;
mod group;
mod isolation;
mod kvrocks;
mod log_capture;
mod matrix;
mod network;
mod port;
mod proxy;
mod replies;
mod server;
mod sharded;
mod skip;
mod soak;
mod stand_in;
mod tls;

use std::path::Path;
use std::time::{Duration, Instant};

pub use cluster::Cluster;
pub use faketime::{faketime, set_clock, stop_clock, with_clock_in};
pub use group::Group;
pub use isolation::alone;
pub use kvrocks::Kvrocks;
pub use log_capture::LogCapture;
pub use matrix::server_where;
pub use network::Network;
pub use port::Port;
pub use proxy::{Flow, Mode, Proxy, Traffic};
pub use replies::ReplyFramer;
pub use server::{Server, ServerBuilder, Version, server_binary};
pub use sharded::Sharded;
pub use skip::skip;
pub use soak::soak_size;
pub use stand_in::{Quirk, StandIn};
pub use tls::Certificate;

/// The top folder of the project, in which cargo, make and the scripts run.
pub fn top() -> &'static Path {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.ancestors().nth(2).expect("it is two folders down")
}

/// Waits until `condition` is true. Panics with `what` if that takes longer than `within`.
///
/// Between two looks it sleeps 5 ms on tokio's clock: short against every timeout of the library,
/// long enough to leave the cores to the servers. It looks once more at the very end, so a test
/// machine that stood still does not fail a condition that has come true meanwhile.
pub async fn eventually(within: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + within;
    loop {
        let last_look = Instant::now() >= deadline;
        if condition() {
            return;
        }
        assert!(!last_look, "not within {within:?}: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
