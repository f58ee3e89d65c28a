//! Servers that sync every write, with and without I/O threads.

use std::path::Path;

use clients::{NEVER, SOON};
use harness::{PREFIX, Server, eventually, server_where};
use redquorum::{Health, NodeVote, Redlock};

/// The vote of a server that syncs every write, once it has crashed and a client has reconnected.
pub(super) async fn vote_after_crash(server: Server) -> NodeVote {
    let redlock =
        clients::connected(Redlock::builder().node(server.url()).prefix(PREFIX).ttl(NEVER)).await;
    // The first probe's increment may follow the handshake.
    eventually(SOON, "the probe counter exists", || server.exists("locks:redquorum:beat")).await;

    server.kill9();
    server.restart();

    let run_id = server.info("server", "run_id");
    eventually(SOON, "the client has judged the new process", || {
        let node = redlock.nodes().remove(0);
        let is_judged = node.vote != NodeVote::TooYoung { remaining: None };
        node.health == Health::Up && node.run_id.as_deref() == run_id.as_deref() && is_judged
    })
    .await;
    redlock.nodes()[0].vote
}

async fn assert_only_threads_cost_a_delay(program: &Path) {
    let start =
        |threads| Server::builder().binary(program).aof().args(["--io-threads", threads]).start();

    let vote = vote_after_crash(start("2")).await;
    assert!(matches!(vote, NodeVote::TooYoung { .. }), "{vote:?}");
    assert_eq!(vote_after_crash(start("1")).await, NodeVote::Counts);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_8_with_io_threads_waits_for_the_restart_delay() {
    let Some(redis) = server_where(|version| version.at_least((8, 0), (u32::MAX, 0))) else {
        return harness::skip("needs Redis 8");
    };
    assert_only_threads_cost_a_delay(&redis).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn so_does_valkey_whose_info_hides_idle_threads() {
    let Some(valkey) = server_where(|version| version.at_least((u32::MAX, 0), (8, 0))) else {
        return harness::skip("needs Valkey 8");
    };
    assert_only_threads_cost_a_delay(&valkey).await;
}
