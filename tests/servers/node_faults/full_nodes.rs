//! A node that refuses all writes, as when its memory or disk is full, is reported as not voting.

use clients::{SOON, TTL, builder, connected, held_on_all, ms};
use harness::{LogCapture, ServerSet, eventually};

/// Such a client keeps no probe counter, and so has no write of its own to go by.
#[tokio::test]
async fn an_idle_client_without_a_restart_delay_reports_a_full_node_once() {
    let servers = ServerSet::start(1);
    let (logs, _listening) = LogCapture::start();
    let redlock =
        connected(builder(servers.urls()).probe_interval(ms(200)).without_restart_delay()).await;

    servers.command(&["CONFIG", "SET", "maxmemory", "1"]);
    eventually(SOON, "it is noticed", || redlock.nodes()[0].to_string().contains("OOM")).await;
    let probes = servers[0].commandstats("time");
    eventually(SOON, "more probes follow", || servers[0].commandstats("time") > probes + 2).await;
    servers.command(&["CONFIG", "SET", "maxmemory", "0"]);
    eventually(SOON, "it votes again", || redlock.has_quorum()).await;

    let logs = logs.text();
    assert_eq!(
        logs.lines().filter(|line| line.contains("WARN") && line.contains("OOM")).count(),
        1,
        "{logs}"
    );
}

#[tokio::test]
async fn the_extensions_of_a_full_node_still_count() {
    let servers = ServerSet::start(1);
    let redlock = connected(builder(servers.urls())).await;
    let mut guard = held_on_all(&redlock, "held").await;

    servers.command(&["CONFIG", "SET", "maxmemory", "1"]);
    let refused = redlock.try_acquire("new").await.expect_err("full");
    eventually(SOON, "it is noticed", || !redlock.has_quorum()).await;
    assert!(format!("{refused:#}").contains("fencing counters"), "{refused:#}");
    guard.extend(TTL).await.expect("a full node extends");
    let newcomer = builder(servers.urls()).build().await.expect("connected");
    assert!(!newcomer.has_quorum());

    servers.command(&["CONFIG", "SET", "maxmemory", "0"]);
    let _new = redlock.try_acquire("new").await.expect("its grant counts at once");
    eventually(SOON, "it votes", || redlock.has_quorum()).await;
}
