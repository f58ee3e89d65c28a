//! The metrics: each has a documented name, and each documented one exists.

use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use redquorum::AcquireError;
use redquorum::testing::MemoryCluster;

const PAGE: &str = include_str!("../../docs/metrics.md");

/// Every name in the table of docs/metrics.md, without the suffixes that an exporter adds.
fn documented() -> Vec<String> {
    let names = PAGE.split('`').filter(|text| text.starts_with("redquorum_"));
    let mut names: Vec<_> =
        names.map(|name| name.split('{').next().unwrap_or(name).to_owned()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Every name that an exporter shows.
fn shown(text: &str) -> Vec<String> {
    let kinds = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    kinds.filter_map(|kind| Some(kind.split_whitespace().next()?.to_owned())).collect()
}

/// Triggers each counted event: contention, a wait in the queue, a loss, a lost reply and a node in
/// its restart delay. The recorded metrics must match the documented ones.
#[tokio::test(start_paused = true)]
async fn metrics_are_recorded_under_their_documented_names() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let metrics = recorder.handle();
    let cluster = MemoryCluster::new(3);
    let ttl = Duration::from_secs(5);
    let redlock = cluster.builder().ttl(ttl).without_keep_alive().build().await.expect("nodes");

    let mut guard = redlock.acquire("k").await.expect("free");
    guard.extend(ttl).await.expect("held");
    assert!(matches!(redlock.try_acquire("k").await, Err(AcquireError::Held { .. })));
    let waiter = tokio::spawn({
        let redlock = redlock.clone();
        async move { redlock.acquire("k").await }
    });
    tokio::time::sleep(Duration::from_millis(300)).await;
    let waiting = metrics.render();
    guard.release().await.expect("released");
    let guard = waiter.await.expect("no panic").expect("handed over");
    tokio::time::sleep(ttl).await;
    let lost = {
        let mut guard = guard;
        guard.extend(ttl).await
    };
    assert!(lost.is_err());
    let late = redlock.acquire("late").await.expect("free");
    tokio::time::sleep(ttl).await;
    drop(late);
    let held = redlock.acquire("k").await.expect("free");
    let waited = tokio::time::timeout(Duration::from_millis(50), redlock.acquire("k")).await;
    assert!(waited.is_err(), "it is held");
    drop(held);
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.node(0).lose_replies();
    drop(redlock.acquire("other").await.expect("two nodes grant"));
    tokio::time::sleep(Duration::from_secs(2)).await;
    let while_pending = metrics.render();
    cluster.node(0).heal();
    cluster.nodes().iter().for_each(|node| node.set_age(Duration::ZERO));
    let delayed = cluster.builder().ttl(ttl).restart_delay(ttl).build().await.expect("nodes");
    assert!(matches!(delayed.try_acquire("fresh").await, Err(AcquireError::NodesTooYoung { .. })));
    assert!(redlock.close(Duration::from_secs(20)).await);

    let text = metrics.render();
    for expected in [
        "redquorum_acquires_total{outcome=\"held\"} 5",
        "redquorum_acquires_total{outcome=\"cancelled\"} 1",
        "redquorum_acquires_total{outcome=\"contended\"} 1",
        "redquorum_acquires_total{outcome=\"too_young\"} 1",
        "redquorum_releases_total{outcome=\"released\"} 1",
        "redquorum_extends_total{outcome=\"extended\"} 1",
        "redquorum_extends_total{outcome=\"lost\"} 1",
        "redquorum_locks_lost_total{reason=\"expired\"} 2",
        "redquorum_hold_seconds_count 5",
        "redquorum_locks_held 0",
        "redquorum_waiters 0",
        "redquorum_pending_cleanups 0",
    ] {
        assert!(text.contains(expected), "{expected} is not in\n{text}");
    }
    assert!(
        waiting.contains("redquorum_waiters 1") && waiting.contains("redquorum_locks_held 1"),
        "{waiting}"
    );
    for expected in ["redquorum_pending_cleanups 1", "redquorum_node_up{node=\"memory-1\"} 0"] {
        assert!(while_pending.contains(expected), "{expected} is not in\n{while_pending}");
    }
    // The extensions of the renewal task count as well.
    let extended = || {
        let text = metrics.render();
        let counts = text
            .lines()
            .filter_map(|line| line.strip_prefix("redquorum_extends_total{outcome=\"extended\"} "));
        counts.map(|count| count.parse::<u64>().expect("a count")).sum::<u64>()
    };
    let (before, keeping) = (extended(), cluster.builder().ttl(ttl).build().await.expect("nodes"));
    let renewed = keeping.lock("kept").await.expect("free");
    tokio::time::sleep(3 * ttl).await;
    assert!(extended() >= before + 8, "{} in three TTLs", extended() - before);
    renewed.release().await.expect("released");
    for name in shown(&text) {
        assert!(text.contains(&format!("# HELP {name} ")), "{name} has no description");
    }
    // Metrics that this test does not reach are documented as well.
    let rare = [
        "redquorum_cleanups_dropped_total",
        "redquorum_node_too_young_total",
        "redquorum_wakeups_dropped_total",
    ];
    let (documented, mut shown) = (documented(), shown(&text));
    shown.extend(rare.map(str::to_owned));
    shown.sort_unstable();
    shown.dedup();
    assert_eq!(shown, documented);
}

/// The gauge is shared by all clients of the process, so a dropped client must subtract the
/// cleanups that it leaves to the TTL.
#[tokio::test(start_paused = true)]
async fn a_dropped_client_leaves_no_pending_cleanups_in_the_gauge() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let metrics = recorder.handle();
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.expect("nodes");
    cluster.node(0).lose_replies();
    drop(redlock.acquire("k").await.expect("two nodes grant"));
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(metrics.render().contains("redquorum_pending_cleanups 1"), "{}", metrics.render());

    drop(redlock);
    tokio::time::sleep(Duration::from_secs(1)).await;

    assert!(metrics.render().contains("redquorum_pending_cleanups 0"), "{}", metrics.render());
}

#[tokio::test(start_paused = true)]
async fn the_kind_label_is_kept_from_acquire_to_release() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.expect("nodes");
    let request = || redlock.lock("customer-4711").metrics_kind("invoice");

    let first = request().await.expect("free");
    let queued = tokio::spawn(request().into_future());
    tokio::time::sleep(Duration::from_secs(5)).await;
    first.release().await.expect("released");
    let _second = queued.await.expect("no panic").expect("handed over");

    let text = recorder.handle().render();
    for expected in [
        r#"redquorum_acquires_total{outcome="held",kind="invoice"} 2"#,
        r#"redquorum_extends_total{outcome="extended",kind="invoice"}"#,
        r#"redquorum_releases_total{outcome="released",kind="invoice"} 1"#,
        r#"redquorum_hold_seconds_count{kind="invoice"} 1"#,
        r#"redquorum_locks_held{kind="invoice"} 1"#,
    ] {
        assert!(text.contains(expected), "{expected} is not in\n{text}");
    }
    assert!(!text.contains("customer"), "{text}");
}

/// What the alerts rely on: failure counters exist before the first failure, and a removed node is
/// no longer listed.
#[tokio::test(start_paused = true)]
async fn metrics_used_by_alerts_exist_from_the_start() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let cluster = MemoryCluster::new(4);
    let (old, new) = (&cluster.nodes()[..3], &cluster.nodes()[1..]);
    let redlock = redquorum::Redlock::builder().nodes(old).build().await.expect("nodes");
    redlock
        .lock("k")
        .metrics_kind("baseline")
        .await
        .expect("free")
        .release()
        .await
        .expect("released");

    redlock.change_nodes(old, new).await.expect("both lists");
    redlock.change_nodes(new, &new[..0]).await.expect("the new list");

    let text = recorder.handle().render();
    for expected in [
        r#"redquorum_locks_lost_total{reason="expired"} 0"#,
        r#"redquorum_locks_lost_total{reason="expired",kind="baseline"} 0"#,
        r#"redquorum_acquires_total{outcome="no_quorum"} 0"#,
        r#"redquorum_node_too_young_total{node="memory-2"} 0"#,
        r#"redquorum_node_listed{node="memory-1"} 0"#,
        r#"redquorum_node_listed{node="memory-2"} 1"#,
        r#"redquorum_node_listed{node="memory-4"} 1"#,
    ] {
        assert!(text.lines().any(|line| line == expected), "{expected} is not in {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_measured_and_its_failures_are_named() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.expect("nodes");
    cluster.nodes().iter().for_each(|node| node.delay(Duration::from_millis(40)));

    let request =
        |key| redlock.lock(format!("k{key}")).wait(Duration::from_millis(20)).into_future();
    let calls: Vec<_> = (0..600).map(|key| tokio::spawn(request(key))).collect();
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(recorder.handle().render().contains("redquorum_backlog 88"));

    futures::future::join_all(calls).await;
    let text = recorder.handle().render();
    for expected in ["redquorum_backlog 0", r#"redquorum_acquires_total{outcome="overloaded"} 88"#]
    {
        assert!(text.contains(expected), "{expected} is not in\n{text}");
    }
}
