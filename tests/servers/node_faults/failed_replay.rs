//! A server that syncs every write, but skips what scripts wrote when it loads its append-only
//! file.
//!
//! Redis 7 and Valkey replay that file with the default user's permissions (valkey-io/valkey#3983).

use std::path::PathBuf;

use clients::{NEVER, SOON};
use harness::{PREFIX, Proxy, Server, eventually};
use redquorum::{AcquireError, Health, NodeVote, Redlock};

fn affected_program() -> Option<PathBuf> {
    let program = harness::server_where(harness::Version::replays_as_default_user);
    if program.is_none() {
        harness::skip("needs Redis 7, which scripts/servers.sh matrix installs");
    }
    program
}

/// Restarts the server cleanly, and waits until the client has probed the new process.
async fn restart(server: &Server, redlock: &Redlock) {
    // The first probe's increment may follow the handshake.
    eventually(SOON, "the probe counter exists", || server.exists("locks:redquorum:beat")).await;
    server.stop();
    server.restart();
    let run_id = server.info("server", "run_id");
    eventually(SOON, "the client reconnects", || {
        let node = redlock.nodes().remove(0);
        // The check of the address follows the handshake.
        let is_judged = node.vote != NodeVote::TooYoung { remaining: None };
        node.health == Health::Up && node.run_id.as_deref() == run_id.as_deref() && is_judged
    })
    .await;
}

/// Returns a rival's result for a write lock after a restart, during which a reader held it. A
/// script writes each read lock.
async fn try_after_restart(program: PathBuf, default_user: &[&str]) -> Result<(), AcquireError> {
    let rule = [&["--user", "default"], default_user].concat();
    let app = ["--user", "app", "on", ">secret", "~*", "&*", "+@all"];
    let server = Server::builder().binary(program).aof().args(rule).args(app).start();
    let connect = async |port: u16| {
        let url = format!("redis://app:secret@127.0.0.1:{port}");
        clients::connected(Redlock::builder().node(url).prefix(PREFIX).ttl(NEVER)).await
    };
    let holders_link = Proxy::start(&server);
    let (holder, rival) = (connect(holders_link.port()).await, connect(server.port()).await);
    let _reader = holder.rw_lock("k").read().await.expect("free");

    // Otherwise the reader would join again.
    holders_link.black_hole();
    restart(&server, &rival).await;

    rival.rw_lock("k").try_write().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_reports_a_failed_replay_waits_for_the_restart_delay() {
    let Some(program) = affected_program() else { return };
    let tried = try_after_restart(program, &["off"]).await;
    assert!(matches!(tried, Err(AcquireError::NodesTooYoung { .. })), "{tried:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disabled_default_user_with_all_permissions_keeps_the_lock() {
    let Some(program) = affected_program() else { return };
    let tried = try_after_restart(program, &["off", "~*", "&*", "+@all"]).await;
    assert!(matches!(tried, Err(AcquireError::Held { .. })), "{tried:?}");
}
