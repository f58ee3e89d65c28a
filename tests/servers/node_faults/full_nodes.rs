//! A node that refuses all writes, as when its memory or disk is full, is reported as not voting.

use clients::{SOON, TTL, builder, connected, held_on_all, ms};
use harness::{LogCapture, Server, ServerSet, eventually};
use metrics_exporter_prometheus::PrometheusBuilder;
use redquorum::NodeVote;

/// Makes the server refuse writes with this error code, or accept them again.
async fn refuse(server: &Server, code: &str, refuses: bool) {
    let limit = if refuses { "1" } else { "0" };
    match code {
        "OOM" => drop(server.command(&["CONFIG", "SET", "maxmemory", limit])),
        "NOREPLICAS" => drop(server.command(&["CONFIG", "SET", "min-replicas-to-write", limit])),
        _ if refuses => {
            // The snapshot cannot replace a directory.
            let (_, directory): (String, String) =
                redis::from_redis_value(server.command(&["CONFIG", "GET", "dir"])).expect("a setting");
            std::fs::create_dir(std::path::Path::new(&directory).join("dump.rdb")).expect("a directory");
            // A save point that is never reached, since a snapshot of the server's own would make `BGSAVE` fail.
            server.command(&["CONFIG", "SET", "save", "3600 1000000"]);
            server.command(&["BGSAVE"]);
            let status = || server.info("persistence", "rdb_last_bgsave_status");
            eventually(SOON, "the snapshot fails", || status().as_deref() == Some("err")).await;
        }
        _ => drop(server.command(&["CONFIG", "SET", "save", ""])),
    }
}

/// A client without a restart delay keeps no probe counter, and so has no write of its own to go by.
#[tokio::test]
async fn an_idle_client_reports_a_refusing_majority_and_its_return() {
    for (code, has_delay) in [("OOM", true), ("OOM", false), ("MISCONF", true), ("NOREPLICAS", true)] {
        let servers = ServerSet::start(3);
        let recorder = PrometheusBuilder::new().build_recorder();
        let _counting = metrics::set_default_local_recorder(&recorder);
        let (logs, _listening) = LogCapture::start();
        let builder = builder(servers.urls()).probe_interval(ms(200));
        let redlock = connected(if has_delay { builder } else { builder.without_restart_delay() }).await;
        let voting = || {
            let metrics = recorder.handle().render();
            metrics
                .lines()
                .filter(|line| line.starts_with("redquorum_node_votes{") && line.ends_with(" 1"))
                .count()
        };

        refuse(&servers[0], code, true).await;
        refuse(&servers[1], code, true).await;
        eventually(SOON, &format!("{code} ends the quorum"), || !redlock.has_quorum() && voting() == 1).await;
        let status = redlock.nodes()[0].to_string();
        assert!(status.contains("does not vote") && status.contains(code), "{status}");
        tokio::time::sleep(ms(1_000)).await;

        refuse(&servers[0], code, false).await;
        refuse(&servers[1], code, false).await;
        eventually(SOON, "all vote again", || voting() == 3).await;
        assert!(redlock.has_quorum());
        let logs = logs.text();
        assert_eq!(
            logs.lines().filter(|line| line.contains("WARN") && line.contains(code)).count(),
            2,
            "{logs}"
        );
    }
}

#[tokio::test]
async fn a_request_reveals_a_full_node_at_once_and_its_extensions_still_count() {
    let servers = ServerSet::start(1);
    let redlock = connected(builder(servers.urls())).await;
    let mut guard = held_on_all(&redlock, "held").await;

    refuse(&servers[0], "OOM", true).await;
    let refused = redlock.try_acquire("new").await.expect_err("full");
    eventually(ms(3_000), "it is noticed before the next probe", || !redlock.has_quorum()).await;
    assert!(refused.to_string().contains("fencing counters"), "{refused}");
    guard.extend(TTL).await.expect("a full node extends");
    let newcomer = builder(servers.urls()).build().await.expect("connected");
    assert!(!newcomer.has_quorum());

    refuse(&servers[0], "OOM", false).await;
    let _new = redlock.try_acquire("new").await.expect("its grant counts at once");
    eventually(ms(3_000), "it votes", || redlock.nodes()[0].vote == NodeVote::Counts).await;
}
