//! What a sequence of probes makes of one node.

use std::time::Duration;

use super::*;
use crate::node::redis::command::Capabilities;
use crate::node::redis::permissions::SET_MARKER;
use crate::node::redis::probe::info::Info;
use crate::node::redis::probe::reading::MarkerValue;
use crate::node::redis::tests::settings;
use crate::protocol::fixtures::{at, ms};
use crate::protocol::lock::{Instant, Quorum};
use crate::protocol::nodes::restart::{Adoption, Eligibility, Id};
use crate::registry::Scripts;
use crate::registry::warnings::Warnings;

fn probe(run: &str, role: &str, marker: &str) -> Probe {
    let mut info = Info::default();
    info.read(&redis::Value::SimpleString(format!(
        "run_id:{run}\r\nrole:{role}\r\nconnected_slaves:0"
    )));
    Probe {
        whole: true,
        info,
        marker: MarkerValue::Found(marker.as_bytes().into()),
        ..Probe::default()
    }
}

/// Changing the node list or password does not restore the vote of a node that may have lost a
/// lock, or of an address with several servers behind it.
#[test]
fn vote_eligibility_survives_a_reconfiguration() {
    let at = |seconds| {
        Instant::from_nanos(1_000_000_000_000).after(std::time::Duration::from_secs(seconds))
    };
    let probed = |run: &str, seconds, ahead| {
        let mut probe = probe(run, "master", "x:0");
        let uptime = format!("uptime_in_seconds:{}", 1_000_000 + seconds);
        probe.info.read(&redis::Value::SimpleString(uptime));
        probe.sent = at(seconds);
        probe.received = at(seconds);
        probe.time = Some((1_000_000 + seconds + ahead) * 1_000_000);
        probe
    };

    let ttl = crate::protocol::lock::Ttl::unchecked(std::time::Duration::from_secs(10));
    let delay = Some(RestartDelay::new(ttl, Default::default()));
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let one = NodeId::new(0);
    let ahead = [probed("a", 0, 0), probed("a", 5, 60), probed("a", 6, 60)];
    let in_turn = [probed("a", 0, 0), probed("b", 1, 0), probed("a", 2, 0), probed("a", 6, 0)];

    for probes in [&ahead[..], &in_turn] {
        let (last, before) = probes.split_last().expect("probes");
        let earlier = NodeTable::new(Quorum::of(1).unwrap());
        let mut findings = Findings::new(one, "node".into(), earlier.clone(), delay, clock.clone());
        before.iter().for_each(|probe| findings.handle_probe(probe));
        let next = earlier.next(Quorum::of(1).unwrap(), &[Some(one)]);

        Findings::new(one, "node".into(), next.clone(), delay, clock.clone()).handle_probe(last);

        assert!(
            next.verdict(one, at(6)).eligibility.objection(at(6)).is_some(),
            "{:?}",
            next.verdict(one, at(6)).eligibility
        );
    }
}

/// A persistent problem is logged once, not at each probe.
#[test]
fn a_persistent_error_is_logged_once() {
    let (warnings, _listening) = Warnings::listen();
    let node_table = NodeTable::new(Quorum::of(3).unwrap());
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let findings = |index| {
        Findings::new(NodeId::new(index), "node".into(), node_table.clone(), None, clock.clone())
    };
    let mut nodes = [findings(0), findings(1), findings(2)];

    let probes = [probe("a", "master", "x"), probe("a", "master", "x"), probe("b", "slave", "y")];
    for _ in 0..3 {
        nodes.iter_mut().zip(&probes).for_each(|(node, probe)| node.handle_probe(probe));
    }

    // Two servers alternate behind one address.
    let ttl = crate::protocol::lock::Ttl::unchecked(std::time::Duration::from_secs(10));
    let delay = Some(RestartDelay::new(ttl, Default::default()));
    let table = NodeTable::new(Quorum::of(1).unwrap());
    let mut several = Findings::new(NodeId::new(0), "node".into(), table, delay, clock.clone());
    for (second, run) in ["a", "b", "a", "b", "a", "b"].into_iter().enumerate() {
        let at = Instant::from_nanos(1_000_000_000_000)
            .after(std::time::Duration::from_secs(second as u64));
        let mut probe = probe(run, "master", run);
        probe
            .info
            .read(&redis::Value::SimpleString(format!("uptime_in_seconds:{}", 1_000 + second)));
        several.handle_probe(&Probe { sent: at, received: at, ..probe });
    }

    for what in [
        "two addresses lead to one server",
        "this node is a replica",
        "several servers answer in turn",
    ] {
        assert_eq!(warnings.count(what), 1, "{what}");
    }
}

/// A node that stays without a marker is logged once. A node whose marker is about to be written is
/// not logged.
#[test]
fn a_node_without_a_marker_is_reported() {
    let (warnings, _listening) = Warnings::listen();
    let mut findings = delayed();
    for (marker, follows_write, count) in [
        (MarkerValue::Absent, false, 0),
        (MarkerValue::Unread, false, 1),
        (MarkerValue::Absent, false, 1),
        (MarkerValue::Unread, false, 1),
        (MarkerValue::Found(b"x:0"[..].into()), true, 1),
        (MarkerValue::Absent, true, 2),
    ] {
        findings.handle_probe(&Probe { marker, follows_write, ..probe("a", "master", "") });
        assert_eq!(warnings.count("redquorum:node, "), count);
    }
}

/// The canary script is not loaded on a replica. After its promotion, the replica still has its old
/// primary's marker and needs a new one.
#[test]
fn a_promoted_replica_needs_a_new_marker() {
    let node_table = NodeTable::new(Quorum::of(3).unwrap());
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let findings = |index| {
        Findings::new(NodeId::new(index), "node".into(), node_table.clone(), None, clock.clone())
    };
    let mut primary = findings(0);
    let mut replica = findings(1);
    assert_eq!(primary.name(), None);
    primary.handle_probe(&probe("a", "master", "x"));
    replica.handle_probe(&probe("b", "slave", "x"));
    assert!(primary.follow_up().leaves_canary && !replica.follow_up().leaves_canary);
    assert_eq!(primary.name(), Some(NodeName::of(b"x")), "all clients rank it by its marker");
    let unmarked = Probe { marker: MarkerValue::Unread, ..probe("c", "master", "") };
    primary.handle_probe(&unmarked);
    assert_eq!(primary.name(), Some(NodeName::of(b"c")), "or by its run");
    // An undated marker is replaced only if the client has permission to set it.
    primary.handle_probe(&Probe { time: Some(1), ..probe("a", "master", "x") });
    assert!(primary.needs_marker());
    let forbidden = vec![SET_MARKER];
    primary.handle_probe(&Probe { time: Some(1), forbidden, ..probe("a", "master", "x") });
    assert!(!primary.needs_marker());
    primary.handle_probe(&probe("a", "master", "x"));
    assert_eq!((primary.copied_marker(), replica.copied_marker()), (None, None));

    replica.handle_probe(&probe("b", "master", "x"));

    assert_eq!((primary.copied_marker(), replica.copied_marker()), (None, Some(b"x"[..].into())));
}

/// The first of the three nodes of a client with a restart delay of 10 s.
fn delayed() -> Findings {
    let delay = RestartDelay::new(crate::protocol::fixtures::ttl(10_000), Default::default());
    let table = NodeTable::new(Quorum::of(3).unwrap());
    Findings::new(
        NodeId::new(0),
        "node".into(),
        table,
        Some(delay),
        Clock::Tokio(tokio::time::Instant::now()),
    )
}

fn with_info(mut probe: Probe, text: &str) -> Probe {
    probe.info.read(&redis::Value::SimpleString(text.into()));
    probe
}

/// Behind a proxy, the server can be replaced without a reconnection.
#[test]
fn a_periodic_probe_notices_another_server_process() {
    let mut findings = delayed();
    findings.handle_probe(&with_info(
        probe("a", "master", "x:0"),
        "uptime_in_seconds:500\nmaster_replid:1",
    ));
    assert_eq!(
        (findings.run_to_count(), findings.judge.marker_age(Adoption::Adopt).unwrap().as_secs()),
        (Some("a".into()), 500)
    );

    let replaced = with_info(probe("b", "master", "x:0"), "uptime_in_seconds:1");
    findings.handle_probe(&Probe { whole: false, ..replaced });

    assert_eq!(
        (findings.run_to_count(), findings.judge.marker_age(Adoption::Adopt).unwrap().as_secs()),
        (Some("b".into()), 1)
    );
}

#[test]
fn a_replica_without_a_marker_is_not_reported() {
    let (warnings, _listening) = Warnings::listen();
    delayed().handle_probe(&Probe { marker: MarkerValue::Unread, ..probe("a", "slave", "") });
    assert_eq!(warnings.count("redquorum:node"), 0);
}

#[test]
fn replicas_without_confirm_are_reported_once_and_tools_never() {
    let (warnings, _listening) = Warnings::listen();
    let replica = "slave0:ip=10.0.0.2,port=1,state=online,offset=70,lag=0";
    for (listed, count) in [
        ("connected_slaves:0", 0),
        ("slave0:ip=10.0.0.2,port=0,state=wait_bgsave", 0),
        ("slave0:ip=10.0.0.2,port=0,state=online,offset=70,lag=0", 0),
        (replica, 1),
    ] {
        let mut findings = delayed();
        for _ in 0..2 {
            findings.handle_probe(&with_info(probe("a", "master", "x:0"), listed));
        }
        assert_eq!(warnings.count("this node is refused"), count, "{listed}");
    }
}

#[test]
fn a_server_that_hides_its_replication_is_reported_once() {
    let (warnings, _listening) = Warnings::listen();
    let mut findings = delayed();
    for _ in 0..2 {
        findings.handle_probe(&probe("a", "", "x:0"));
        assert_eq!(warnings.count("hides whether it has replicas"), 1);
    }
}

#[test]
fn a_primary_that_reports_its_role_but_not_its_replicas_is_reported() {
    for (text, count) in [
        ("role:master", 1),
        ("role:master\nconnected_slaves:1", 1),
        ("role:master\nconnected_slaves:0", 0),
        ("role:slave", 0),
    ] {
        let (warnings, _listening) = Warnings::listen();
        let probe = Probe { info: Info::default(), ..probe("a", "", "x:0") };
        delayed().handle_probe(&with_info(probe, text));
        assert_eq!(warnings.count("hides whether it has replicas"), count, "{text}");
    }
}

#[test]
fn only_a_step_of_the_nodes_clock_asks_for_an_early_probe() {
    let mut findings = delayed();
    for (second, node_second, expected) in [(0, 1_000, false), (5, 1_005, false), (10, 1_070, true)]
    {
        let at = at(1_000_000 + 1_000 * second);
        let probe =
            with_info(probe("a", "master", "x:0"), &format!("uptime_in_seconds:{node_second}"));
        findings.handle_probe(&Probe {
            sent: at,
            received: at,
            time: Some(node_second * 1_000_000),
            ..probe
        });
        assert_eq!(findings.judge.memory().awaits_clock(), expected, "at {second} s");
    }
}

#[test]
fn an_invalidated_marker_needs_a_probe_that_was_sent_afterwards() {
    let mut findings = delayed();
    let now = findings.clock.now();
    let after = |doubts| Probe { sent: now, received: now, doubts, ..probe("a", "master", "x:0") };
    findings.handle_probe(&after(0));
    assert!(!findings.is_out_of_date());

    findings.node_table.doubt(findings.node);

    for (doubts, expected) in [(0, true), (1, false)] {
        findings.handle_probe(&after(doubts));
        assert_eq!(findings.is_out_of_date(), expected);
    }
}

/// Another client has already replaced the marker, which is then the evidence that the probe
/// reports.
#[test]
fn a_promoted_replica_is_told_from_a_restarted_primary() {
    let probed = |run, millis, info: &str| Probe {
        sent: at(millis),
        received: at(millis),
        ..with_info(probe(run, "master", run), info)
    };
    for (former, uptime, expected) in [("old", 7, true), ("old", 6, false), ("other", 500, false)] {
        let mut findings = delayed();
        findings.handle_probe(&probed("a", 900_000, "master_replid:old\r\nuptime_in_seconds:800"));
        let info =
            format!("master_replid:new\r\nmaster_replid2:{former}\r\nuptime_in_seconds:{uptime}");

        findings.handle_probe(&probed("b", 905_000, &info));

        assert_eq!(
            findings.server_info.took_over,
            expected.then_some(at(905_000)),
            "{former} {uptime}"
        );
    }
}

#[test]
fn a_full_probe_replaces_the_servers_settings_and_keeps_what_the_client_has_learnt() {
    let mut findings = delayed();
    assert!(!findings.has_marker());
    findings.handle_probe(&probe("a", "master", "x:0"));
    findings
        .handle_capabilities(Capabilities { no_scripts: Some("EVAL"), ..Capabilities::default() });
    for count in [5, 3] {
        findings.handle_count(&Count { count: Some(count), received: at(1), ..Count::default() });
    }
    assert_eq!(findings.server_info.delayed_by, Some(Evidence::WentBack));
    let mut full = with_info(
        probe("a", "master", "x:0"),
        "redis_version:7.0.1\naof_enabled:1\nmaxmemory_policy:noeviction",
    );
    full.info.fsync = Some("always".into());

    findings.handle_probe(&full);

    let info = findings.node_table.server_info(findings.node);
    let texts = [&info.version, &info.fsync, &info.eviction].map(Option::as_deref);
    assert_eq!(texts, ["Redis 7.0.1", "always", "noeviction"].map(Some));
    assert_eq!((info.append_only, info.scripts), (Some(true), Some(Scripts::Missing)));
    assert!(info.delayed_by == Some(Evidence::WentBack) && findings.has_marker());
}

#[test]
fn the_counted_run_is_the_last_that_a_primary_reported() {
    let mut findings = delayed();
    for (run, role, whole, expected) in [
        ("a", "master", true, Some("a")),
        ("", "master", false, Some("a")),
        ("a", "slave", false, None),
    ] {
        findings.handle_probe(&Probe { whole, ..probe(run, role, "x:0") });
        assert_eq!(findings.run_to_count().as_deref(), expected);
    }
}

#[test]
fn a_reading_has_all_evidence_of_a_rollback_or_promotion() {
    let probe = with_info(probe("a", "master", "x:0"), "master_replid:new\nmaster_replid2:old");

    let reading =
        observation::of(&Probe { probe_count: Some(4), has_served: Some(false), ..probe }).reading;

    assert_eq!([reading.replication, reading.former], [b"new", b"old"].map(|id| Some(Id::of(id))));
    assert_eq!((reading.probe_count, reading.has_served), (Some(4), Some(false)));
}

#[test]
fn a_canary_without_a_marker_shows_that_a_server_is_not_new() {
    for (has_canary, age) in [(false, ms(500)), (true, Duration::ZERO)] {
        let mut findings =
            Findings { node_table: NodeTable::new(Quorum::of(1).unwrap()), ..delayed() };
        let probe = probe("a", "master", "");
        findings.handle_probe(&Probe {
            marker: MarkerValue::Absent,
            has_canary: Some(has_canary),
            ..probe
        });
        assert_eq!(findings.node_table.adopt(findings.node, false, at(0)).age(ms(500)), Some(age));
    }
}

#[test]
fn an_address_with_confirm_needs_confirmation_and_no_warning_about_replicas() {
    let (warnings, _listening) = Warnings::listen();
    let mut findings = delayed();
    findings.apply_settings(&settings("redis://192.0.2.1?confirm=1"));

    findings.handle_probe(&probe("a", "", "x:0"));
    findings.handle_probe(&with_info(
        probe("a", "master", "x:0"),
        "slave0:ip=b,port=1,state=online,offset=7",
    ));

    assert!(findings.node_table.needs_confirmation(findings.node));
    assert_eq!(warnings.count("replicas"), 0);
}

/// A probe of an old server, whose clock shows `node_second` at the client's `second`. It takes
/// 100 ms.
fn timed(run: &str, second: u64, node_second: u64) -> Probe {
    let sent = at(1_000_000 + 1_000 * second);
    let probe = with_info(probe(run, "master", &format!("{run}:0")), "uptime_in_seconds:900");
    Probe { sent, received: sent.after(ms(100)), time: Some(node_second * 1_000_000), ..probe }
}

/// A step forward may turn out to be a pause of the client.
#[test]
fn a_step_of_the_nodes_clock_is_logged_at_once_only_if_it_is_backward() {
    for (node_second, at_once) in [(900, 1), (1_100, 0)] {
        let (warnings, _listening) = Warnings::listen();
        let mut findings = delayed();
        findings.handle_probe(&timed("a", 0, 1_000));
        findings.handle_probe(&timed("a", 5, node_second));
        assert_eq!(warnings.count("may have forgotten a lock"), at_once);
        findings.handle_probe(&timed("a", 6, node_second + 1));
        assert_eq!(warnings.count("may have forgotten a lock"), 1);
    }
}

#[test]
fn a_pause_of_the_client_costs_no_node_its_vote_whenever_it_reports_the_jump() {
    let first = delayed();
    let other = |node| Findings {
        node: NodeId::new(node),
        node_table: first.node_table.clone(),
        ..delayed()
    };
    let mut nodes = [(other(0), "a"), (other(1), "b"), (other(2), "c")];
    nodes.iter_mut().for_each(|(findings, run)| findings.handle_probe(&timed(run, 0, 1_000)));
    let votes = |findings: &Findings| {
        findings.judge.judgement().eligibility.objection(at(1_066_000)).is_none()
    };

    for (findings, run) in &mut nodes {
        findings.handle_probe(&timed(run, 5, 1_065));
    }

    assert_eq!(
        nodes.each_ref().map(|(findings, _)| findings.judge.memory().awaits_clock()),
        [true, false, false]
    );
    nodes[0].0.sync_clock();
    assert!(
        nodes
            .iter()
            .all(|(findings, _)| !findings.judge.memory().awaits_clock() && votes(findings))
    );
}

/// The length of a pause is known only to within the probes' round trips.
#[test]
fn a_pause_postpones_the_vote_of_a_node_that_has_not_reported_it_by_its_uncertainty() {
    let mut silent = delayed();
    silent.handle_probe(&timed("a", 0, 1_000));
    for (node, run) in [(1, "b"), (2, "c")] {
        let mut findings = Findings {
            node: NodeId::new(node),
            node_table: silent.node_table.clone(),
            ..delayed()
        };
        findings.handle_probe(&timed(run, 0, 1_000));
        findings.handle_probe(&timed(run, 5, 1_065));
    }
    let Eligibility::CountsFrom(before) = silent.judge.judgement().eligibility else {
        panic!("no vote")
    };

    silent.sync_clock();

    assert_eq!(
        silent.judge.judgement().eligibility,
        Eligibility::CountsFrom(before.after(ms(200)))
    );
}

#[test]
fn a_missing_permission_is_logged_once_and_not_for_each_use() {
    let (warnings, _listening) = Warnings::listen();
    let mut log = delayed().log;
    for _ in 0..2 {
        log.note_missing(&["SET", "SET of redquorum:node", "HGET of the probe counter"]);
        log.connected(None, Some(&"no channel".into()));
    }
    let counts =
        ["forbids commands", "HGET of the", "SET of redquorum:node", "cannot wake waiters"];
    assert_eq!(counts.map(|text| warnings.count(text)), [1, 1, 0, 1]);
}

#[test]
fn eviction_is_logged_only_once_there_is_a_memory_limit() {
    let (warnings, _listening) = Warnings::listen();
    let mut findings = delayed();
    for (limit, count) in [(0, 0), (1_000_000, 1)] {
        let info = format!("maxmemory:{limit}\nmaxmemory_policy:allkeys-lru");
        findings.handle_probe(&with_info(probe("a", "master", "x:0"), &info));
        assert_eq!(warnings.count("can evict"), count, "{limit}");
    }
}

#[test]
fn each_eviction_policy_is_logged_once() {
    let (warnings, _listening) = Warnings::listen();
    let mut findings = delayed();
    for (policy, count) in [
        ("noeviction", 0),
        ("allkeys-lru", 1),
        ("allkeys-lru", 1),
        ("allkeys-lfu", 2),
        ("volatile-ttl", 2),
    ] {
        findings.handle_probe(&with_info(
            probe("a", "master", "x:0"),
            &format!("maxmemory_policy:{policy}"),
        ));
        assert_eq!(warnings.count("can evict"), count, "{policy}");
    }
}

#[test]
fn confirm_is_advised_only_where_it_can_work() {
    for (id, lacks_confirm, expected) in
        [("master_replid:a", false, 1), ("master_replid:a", true, 0), ("", false, 0)]
    {
        let (warnings, _listening) = Warnings::listen();
        let mut findings = delayed();
        findings.note_confirm_support(!lacks_confirm);
        let info = format!("slave0:ip=b,port=1,state=online,offset=7\n{id}");
        findings.handle_probe(&with_info(probe("a", "master", "x:0"), &info));
        assert_eq!(warnings.count("Add ?confirm=1"), expected);
    }
}
