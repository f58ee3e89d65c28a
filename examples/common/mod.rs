//! The nodes that the examples run on, and how they end.

use std::fmt::Display;
use std::process::ExitCode;

use redquorum::testing::MemoryCluster;
use redquorum::{Redlock, RedlockBuilder};

/// A builder for a client of the nodes in `NODES`: addresses separated by blanks, or `compose` for
/// those of docker-compose.yml. Without `NODES` it uses five nodes in memory, so the examples need
/// no server. On real servers, a prefix keeps the locks apart from other data.
pub fn builder() -> RedlockBuilder {
    let nodes = std::env::var("NODES").unwrap_or_default();
    let real = Redlock::builder().prefix("locks:example:").without_restart_delay();
    match nodes.trim() {
        "" => MemoryCluster::new(5).builder(),
        "compose" => real.nodes((7101..=7105).map(|port| format!("redis://127.0.0.1:{port}"))),
        nodes => real.nodes(nodes.split_whitespace()),
    }
}

/// On nodes in memory, pauses Tokio's clock. Sleeps then take no real time, and a busy machine
/// cannot end a short lock.
#[allow(dead_code, reason = "only for the examples that outlast a TTL")]
pub fn simulate_time() {
    if std::env::var("NODES").unwrap_or_default().trim().is_empty() {
        tokio::time::pause();
    }
}

/// Prints an error with each node's reply. Return the code from `main`: `process::exit` can skip
/// the releases of dropped guards.
pub fn exit_code(result: Result<(), impl Display>) -> ExitCode {
    if let Err(error) = result {
        eprintln!("{error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
