//! All clients of a process write to the same gauges. None may hide another's fault, or leave a
//! trace when it ends.

use std::collections::BTreeSet;
use std::time::Duration;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use redquorum::Redlock;
use redquorum::testing::{MemoryCluster, MemoryNode};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// The gauges that are not zero, once the clients' tasks have caught up.
async fn gauges(recorder: &PrometheusRecorder) -> BTreeSet<String> {
    sleep(SECOND).await;
    let text = recorder.handle().render();
    let is_gauge = |line: &&str| {
        let name = line.split([' ', '{']).next().unwrap_or_default();
        text.contains(&format!("# TYPE {name} gauge"))
    };
    text.lines().filter(is_gauge).filter(|line| !line.ends_with(" 0")).map(str::to_owned).collect()
}

/// The gauges of one idle client of the first three nodes.
fn one_healthy_client() -> BTreeSet<String> {
    let of_node = |node| {
        ["up", "votes", "listed"]
            .map(|name| format!(r#"redquorum_node_{name}{{node="memory-{node}"}} 1"#))
    };
    (1..=3).flat_map(of_node).collect()
}

async fn client(nodes: &[MemoryNode]) -> Redlock {
    Redlock::builder().without_restart_delay().nodes(nodes).build().await.expect("nodes")
}

#[tokio::test(start_paused = true)]
async fn a_client_that_is_closed_or_dropped_leaves_no_trace() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let cluster = MemoryCluster::new(4);
    let first = client(&cluster.nodes()[..3]).await;
    assert_eq!(gauges(&recorder).await, one_healthy_client());

    drop(client(&cluster.nodes()[1..]).await);
    assert_eq!(gauges(&recorder).await, one_healthy_client());

    let second = client(&cluster.nodes()[1..]).await;
    assert!(second.close(SECOND).await);
    assert_eq!(gauges(&recorder).await, one_healthy_client());

    assert!(first.close(SECOND).await);
    assert_eq!(gauges(&recorder).await, BTreeSet::new());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_is_closed_under_load_leaves_no_trace() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let cluster = MemoryCluster::new(3);
    let _first = client(cluster.nodes()).await;
    let second = client(cluster.nodes()).await;
    let renewed = second.lock("renewed").await.expect("free");
    let plain = second.lock("plain").await.expect("free");
    drop(second.lock("minimum").hold_at_least(9 * SECOND).await.expect("free"));
    let mut calls = vec![tokio::spawn(second.lock("renewed").into_future())];
    assert!(gauges(&recorder).await.contains("redquorum_waiters 1"));
    cluster.nodes().iter().for_each(|node| node.delay(Duration::from_millis(40)));
    calls.extend((0..600).map(|key| tokio::spawn(second.lock(key.to_string()).into_future())));
    sleep(Duration::from_millis(10)).await;
    assert!(!recorder.handle().render().contains("redquorum_backlog 0"));

    assert!(!second.close(Duration::ZERO).await);
    futures::future::join_all(calls).await;
    drop((renewed, plain, second));

    sleep(10 * SECOND).await;
    assert_eq!(gauges(&recorder).await, one_healthy_client());
}

#[tokio::test(start_paused = true)]
async fn a_failed_change_of_nodes_leaves_no_trace() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let cluster = MemoryCluster::new(6);
    let (old, new) = cluster.nodes().split_at(3);
    let redlock = client(old).await;
    new.iter().for_each(MemoryNode::crash);

    redlock.change_nodes(old, new).await.expect_err("the new nodes are down");

    assert_eq!(gauges(&recorder).await, one_healthy_client());
}

/// Otherwise the gauge would flap, and no alert would outlast its `for`.
#[tokio::test(start_paused = true)]
async fn a_healthy_client_does_not_hide_that_another_gets_no_votes() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let cluster = MemoryCluster::new(3);
    cluster.nodes().iter().for_each(|node| node.set_age(60 * SECOND));
    let healthy = client(cluster.nodes()).await;
    let delayed = cluster.builder().restart_delay(600 * SECOND).build().await.expect("nodes");
    delayed.try_acquire("delayed").await.expect_err("the nodes are too young");
    sleep(SECOND).await;

    healthy.try_acquire("k").await.expect("free").release().await.expect("released");

    let shown = gauges(&recorder).await;
    assert!(!shown.iter().any(|line| line.starts_with("redquorum_node_votes")), "{shown:?}");
    drop(delayed);
    assert_eq!(gauges(&recorder).await, one_healthy_client());
}

/// The application still relies on such a client, so its nodes must raise the alerts.
#[test]
fn a_client_whose_runtime_has_ended_shows_its_nodes_as_down_until_it_is_dropped() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime")
    };

    let redlock = runtime().block_on(async {
        let redlock = client(MemoryCluster::new(1).nodes()).await;
        tokio::spawn(
            redlock.lock("k").run(async |_| std::future::pending::<anyhow::Result<()>>().await),
        );
        assert!(gauges(&recorder).await.contains("redquorum_locks_held 1"));
        redlock
    });

    let listed = r#"redquorum_node_listed{node="memory-1"} 1"#.to_owned();
    assert_eq!(runtime().block_on(gauges(&recorder)), BTreeSet::from([listed]));
    drop(redlock);
    assert_eq!(runtime().block_on(gauges(&recorder)), BTreeSet::new());
}
