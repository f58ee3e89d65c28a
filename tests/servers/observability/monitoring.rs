//! The alert rules and the dashboard in `deploy/` name only metrics that a client emits.

use clients::{SOON, TTL, connected, held_on_all, until_waiting};
use harness::{PREFIX, ServerSet, eventually};
use metrics_exporter_prometheus::PrometheusBuilder;

const ALERTS: &str = include_str!("../../../deploy/prometheus/alerts.yml");
const DASHBOARD: &str = include_str!("../../../deploy/grafana/dashboard.json");

#[tokio::test]
async fn alerts_and_dashboard_use_only_metrics_that_are_emitted() {
    use clients::undelayed::builder;
    serde_json::from_str::<serde_json::Value>(DASHBOARD).expect("valid JSON");
    let recorder = PrometheusBuilder::new().set_buckets(&[1.0]).expect("a bucket").build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let cluster = ServerSet::start(3);
    let redlock = connected(builder(cluster.urls())).await;
    let _with_restart_delay = redquorum::Redlock::builder()
        .nodes(cluster.urls())
        .prefix(PREFIX)
        .build()
        .await
        .expect("nodes");

    // A waiter, a data loss, a lost lock and an unconfirmed release.
    let mut guard = held_on_all(&redlock, "k").await;
    let waiter = tokio::spawn(redlock.lock("k").into_future());
    until_waiting(&redlock, "k", 1).await;
    waiter.abort();
    cluster.command(&["FLUSHALL"]);
    guard.extend(TTL).await.expect_err("lost");
    let guard = held_on_all(&redlock, "other").await;
    cluster[0].freeze();
    drop(guard);

    let pattern = regex::Regex::new(r"redquorum_\w+").expect("a pattern");
    for file in [ALERTS, DASHBOARD] {
        assert!(pattern.is_match(file));
        for name in pattern.find_iter(file).map(|name| name.as_str()) {
            let is_emitted = || {
                recorder
                    .handle()
                    .render()
                    .lines()
                    .any(|line| line.split([' ', '{']).next() == Some(name))
            };
            eventually(SOON, name, is_emitted).await;
        }
    }
}
