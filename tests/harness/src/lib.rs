//! Real servers and fault injection for the integration tests.
//!
//! The harness deals in server processes, sockets and bytes. It knows nothing of locks except the marker, and
//! does not use the library, so that a bug in the library cannot mask itself.
//!
//! Calls need no runtime, and block for milliseconds; only forming or changing a [`Group`] or a [`Sharded`]
//! cluster takes seconds. A [`Proxy`] runs on its own thread, so neither a busy test runtime nor paused tokio
//! time affects its faults.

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
pub use skip::{skip, skip_version};
pub use soak::{repeats, soak_size};
pub use stand_in::{Quirk, StandIn};
pub use tls::Certificate;

/// The workspace root, in which cargo, make and the scripts run.
pub fn top() -> &'static Path {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.ancestors().nth(2).expect("it is two folders down")
}

/// Waits until `condition` is true. Panics with `what` if that takes longer than `within`.
///
/// Polls on tokio's clock. The last check comes after the deadline, so a pause of the machine does not fail a
/// condition that became true meanwhile.
pub async fn eventually(within: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    loop {
        let last_look = started.elapsed() >= within;
        if condition() {
            return;
        }
        assert!(!last_look, "not within {within:?}: {what}");
        tokio::time::sleep(poll_pause(started).min(within.saturating_sub(started.elapsed()))).await;
    }
}

/// The pause between two checks of a wait that began at `started`. It grows, so that a short wait ends promptly and a
/// long one leaves the processors to other tests.
pub fn poll_pause(started: Instant) -> Duration {
    (started.elapsed() / 20).clamp(Duration::from_millis(4), Duration::from_millis(40))
}
