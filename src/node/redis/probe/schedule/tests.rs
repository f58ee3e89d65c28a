//! Which job a prober runs, and when.

use std::task::Waker;

use super::*;
use crate::node::redis::probe::reading::MarkerValue;
use crate::node::redis::tests::{Received, bulk, connected, count, round_trip, settings};
use crate::protocol::fixtures::{ms, ttl};
use crate::protocol::lock::{NodeId, Quorum};
use crate::protocol::nodes::judge::MIN_PROBE_INTERVAL;
use crate::protocol::nodes::restart::{PROBE_VALIDITY, RestartDelay};
use crate::registry::NodeTable;

/// What a prober borrows: the state of the first of three nodes, with a restart delay.
struct Node {
    settings: Settings,
    findings: Findings,
    old_connections: OldConnections,
}

impl Node {
    fn new(address: &str) -> Self {
        let settings = Settings {
            node_table: NodeTable::new(Quorum::of(3).unwrap()),
            delay: Some(RestartDelay::new(ttl(10_000), Default::default())),
            ..settings(address)
        };
        Self {
            findings: findings(&settings, 0),
            settings,
            old_connections: OldConnections::default(),
        }
    }

    /// A prober for a healthy primary, except for the commands that start like an entry of
    /// `replies`.
    async fn prober(&mut self, replies: &'static [(&str, &str)]) -> (Prober<'_>, Received) {
        let (connection, received) = connected(move |command| {
            let usual = [("INFO", "+run_id:a"), ("TIME", "*2\r\n:1000\r\n:0"), ("HINCRBY", ":1")];
            let reply = replies.iter().chain(&usual).find(|(start, _)| command.starts_with(start));
            reply.map_or_else(|| bulk("x:0"), |(_, reply)| reply.to_string())
        })
        .await;
        (
            Prober::new(
                &self.settings,
                &mut self.findings,
                &mut self.old_connections,
                connection,
                false,
            ),
            received,
        )
    }
}

fn findings(settings: &Settings, node: usize) -> Findings {
    let Settings { node_table, delay, clock, .. } = settings;
    let mut findings =
        Findings::new(NodeId::new(node), "node".into(), node_table.clone(), *delay, clock.clone());
    findings.apply_settings(settings);
    findings
}

fn probe(run: &str, role: &str, marker: MarkerValue) -> Probe {
    let mut probe = Probe { whole: true, marker, ..Probe::default() };
    probe.info.read(&redis::Value::SimpleString(format!("run_id:{run}\nrole:{role}")));
    probe
}

fn marker() -> MarkerValue {
    MarkerValue::Found(b"x:0"[..].into())
}

fn poll(prober: &mut Prober<'_>) -> Option<ProbeEvent> {
    prober.poll(&prober.settings.address, &mut Context::from_waker(Waker::noop()))
}

/// Runs the current job and those that follow from it.
async fn finish(prober: &mut Prober<'_>) -> Vec<ProbeEvent> {
    let mut findings = Vec::new();
    while prober.job.is_some() {
        findings.extend(poll(prober));
        round_trip().await;
    }
    findings
}

async fn tick_after(prober: &mut Prober<'_>, pause: Duration) -> Vec<ProbeEvent> {
    tokio::time::advance(pause).await;
    prober.tick(TokioInstant::now(), Capabilities::default());
    finish(prober).await
}

#[tokio::test(start_paused = true)]
async fn a_deferred_first_count_is_made_up() {
    let mut node = Node::new("redis://192.0.2.1");
    node.findings.handle_probe(&probe("a", "master", marker()));
    let (mut prober, received) = node.prober(&[]).await;

    prober.count_first();
    finish(&mut prober).await;

    assert_eq!(count(&received, "HINCRBY"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_triggered_probe_keeps_its_distance_from_the_last() {
    let mut node = Node::new("redis://192.0.2.1");
    let (mut prober, received) = node.prober(&[]).await;
    prober.probe_soon();
    for (pause, expected) in [(MIN_PROBE_INTERVAL - ms(1), 0), (ms(1), 1)] {
        tick_after(&mut prober, pause).await;
        assert_eq!([count(&received, "INFO server"), count(&received, "ZREVRANGE")], [expected; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_in_flight_is_replaced_once_its_result_would_be_too_old() {
    for (age, expected) in [(PROBE_VALIDITY, 1), (PROBE_VALIDITY + ms(1), 2)] {
        let mut node = Node::new("redis://192.0.2.1");
        node.findings.handle_probe(&probe("a", "master", marker()));
        node.settings.node_table.doubt(node.settings.node);
        let (mut prober, received) = node.prober(&[]).await;
        prober.before_requests();
        poll(&mut prober);
        round_trip().await;
        tokio::time::advance(age).await;

        prober.before_requests();
        finish(&mut prober).await;

        assert_eq!(count(&received, "INFO server"), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_write_or_deletion_of_the_marker_is_repeated_once_a_second() {
    let mut unmarked = Node::new("redis://192.0.2.1");
    unmarked.findings.handle_probe(&Probe {
        has_canary: Some(true),
        ..probe("a", "master", MarkerValue::Absent)
    });
    let mut promoted = Node::new("redis://192.0.2.1");
    findings(&promoted.settings, 1).handle_probe(&probe("b", "master", marker()));
    ["slave", "master"]
        .iter()
        .for_each(|role| promoted.findings.handle_probe(&probe("a", role, marker())));

    for (mut node, command) in [(unmarked, "SET"), (promoted, "EVAL")] {
        let (mut prober, received) =
            node.prober(&[("SET", "-OOM no"), ("EVAL", "-OOM no"), ("GET", "$-1")]).await;
        for (pause, expected) in [(0, 1), (999, 1), (1, 2)] {
            tick_after(&mut prober, ms(pause)).await;
            assert_eq!(count(&received, command), expected, "{command}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_connection_is_checked_with_backoff_until_it_is_closed_or_the_server_cannot_tell() {
    for (reply, checks, is_closed) in [
        (&[("CLIENT", "-ERR syntax error")], [1, 1, 2, 2, 3], false),
        (&[("CLIENT", "-ERR does not exist")], [1; 5], true),
        (&[("CLIENT", "-NOPERM no")], [1; 5], false),
    ] {
        let mut node = Node::new("redis://192.0.2.1");
        node.old_connections.add(None, Some(7));
        let (mut prober, received) = node.prober(reply).await;
        let mut findings = Vec::new();
        for (pause, expected) in [0, 49, 1, 99, 1].into_iter().zip(checks) {
            findings.extend(tick_after(&mut prober, ms(pause)).await);
            assert_eq!(count(&received, "CLIENT TRACKING ASK REDIRECT 7"), expected, "{reply:?}");
        }
        assert_eq!(matches!(findings[..], [ProbeEvent::OldConnectionsClosed]), is_closed);
    }
}

#[tokio::test(start_paused = true)]
async fn missing_permissions_for_scripts_are_checked_once_in_a_probe_interval() {
    let mut node = Node::new("redis://192.0.2.1");
    let (mut prober, received) =
        node.prober(&[("EVAL", "-NOPERM no permissions to run the 'eval' command")]).await;
    tick_after(&mut prober, PROBE_INTERVAL).await;
    for expected in [true, false] {
        received.lock().unwrap().clear();
        prober.tick(
            TokioInstant::now(),
            Capabilities { no_scripts: Some("EVAL"), ..Capabilities::default() },
        );
        finish(&mut prober).await;
        assert_eq!(count(&received, "EVAL") > 0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_asks_for_a_new_connection_only_if_that_may_reach_the_primary() {
    let [plain, cluster] = ["redis://192.0.2.1", "redis+cluster://192.0.2.1"];
    for (address, reply, expected) in [
        (plain, &[("GET", "-MOVED 1 192.0.2.2:1")], true),
        (plain, &[("GET", "-CLUSTERDOWN down")], false),
        (cluster, &[("GET", "-CLUSTERDOWN down")], true),
        (plain, &[("INFO", "+role:slave")], false),
        (cluster, &[("INFO", "+role:slave")], true),
        (cluster, &[("INFO", "+role:master")], false),
    ] {
        let mut node = Node::new(address);
        let findings = tick_after(&mut node.prober(reply).await.0, PROBE_INTERVAL).await;
        assert_eq!(
            matches!(findings[..], [ProbeEvent::Reconnect(_)]),
            expected,
            "{address} {reply:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_canary_is_checked_once_a_marker_is_known_and_loaded_if_it_is_missing() {
    for (reply, loads) in [(&[("EVALSHA", "-NOSCRIPT flushed")], 1), (&[("EVALSHA", "+OK")], 0)] {
        let mut node = Node::new("redis://192.0.2.1");
        let (mut prober, received) = node.prober(reply).await;
        for checks in 0..2 {
            tick_after(&mut prober, PROBE_INTERVAL).await;
            assert_eq!(count(&received, "EVALSHA"), checks);
        }
        assert_eq!(count(&received, "SCRIPT LOAD return 'redquorum:node 0 '"), loads);
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_shares_the_node_lists_that_it_has_read() {
    let mut node = Node::new("redis://192.0.2.1");
    tick_after(&mut node.prober(&[("ZREVRANGE", "*0")]).await.0, PROBE_INTERVAL).await;
    assert!(node.settings.lists_in_use.records()[0].is_some());
}

#[test]
fn a_wall_clock_jump_triggers_a_probe() {
    let at = |millis: u64, wall: u64| {
        (Instant::default().after(Duration::from_millis(millis)), wall * 1_000)
    };
    for (before, now, expected) in [
        (at(0, 5_000), at(250, 5_250), false),
        (at(0, 5_000), at(250, 6_250), false),
        (at(0, 5_000), at(250, 6_251), true),
        (at(0, 5_000), at(250, 4_999), true),
    ] {
        assert_eq!(have_diverged(before, now), expected, "{before:?} {now:?}");
    }
}
