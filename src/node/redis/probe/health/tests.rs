//! What a sequence of probes makes of one node.

use super::*;
use crate::protocol::quorum::Quorum;
use crate::registry::warnings::Warnings;

fn probe(run: &str, role: &str, marker: &str) -> Probe {
    let mut info = Info::default();
    info.read(&redis::Value::SimpleString(format!("run_id:{run}\r\nrole:{role}")));
    Probe { whole: true, info, marker: MarkerValue::Found(marker.as_bytes().into()), ..Probe::default() }
}

/// Changing the node list or password does not restore the vote of a node that may have lost a
/// lock, or of an address with several servers behind it.
#[test]
fn vote_eligibility_survives_a_reconfiguration() {
    let at = |seconds| Instant::from_nanos(1_000_000_000_000).after(std::time::Duration::from_secs(seconds));
    let probed = |run: &str, seconds, ahead| {
        let mut probe = probe(run, "master", "x:0");
        let uptime = format!("uptime_in_seconds:{}", 1_000_000 + seconds);
        probe.info.read(&redis::Value::SimpleString(uptime));
        probe.sent = at(seconds);
        probe.received = at(seconds);
        probe.time = Some((1_000_000 + seconds + ahead) * 1_000_000);
        probe
    };
    let ttl = crate::protocol::validity::Ttl::unchecked(std::time::Duration::from_secs(10));
    let delay = Some(RestartDelay::new(ttl, Default::default()));
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let one = NodeId::new(0);
    let ahead = [probed("a", 0, 0), probed("a", 5, 60), probed("a", 6, 60)];
    let in_turn = [probed("a", 0, 0), probed("b", 1, 0), probed("a", 2, 0), probed("a", 6, 0)];
    for probes in [&ahead[..], &in_turn] {
        let (last, before) = probes.split_last().expect("probes");
        let earlier = NodeTable::new(Quorum::of(1).unwrap());
        let mut health = Health::new(one, "node".into(), earlier.clone(), delay, clock.clone());
        before.iter().for_each(|probe| health.handle_probe(probe));
        let next = earlier.next(Quorum::of(1).unwrap(), &[Some(one)]);

        Health::new(one, "node".into(), next.clone(), delay, clock.clone()).handle_probe(last);

        assert!(
            next.eligibility(one, at(6)).objection(at(6)).is_some(),
            "{:?}",
            next.eligibility(one, at(6))
        );
    }
}

/// A persistent problem is logged once, not at each probe.
#[test]
fn a_persistent_error_is_logged_once() {
    let (warnings, _listening) = Warnings::listen();
    let node_table = NodeTable::new(Quorum::of(3).unwrap());
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let health =
        |index| Health::new(NodeId::new(index), "node".into(), node_table.clone(), None, clock.clone());
    let mut nodes = [health(0), health(1), health(2)];
    let probes = [probe("a", "master", "x"), probe("a", "master", "x"), probe("b", "slave", "y")];
    for _ in 0..3 {
        nodes.iter_mut().zip(&probes).for_each(|(node, probe)| node.handle_probe(probe));
    }
    // Two servers alternate behind one address.
    let ttl = crate::protocol::validity::Ttl::unchecked(std::time::Duration::from_secs(10));
    let delay = Some(RestartDelay::new(ttl, Default::default()));
    let table = NodeTable::new(Quorum::of(1).unwrap());
    let mut several = Health::new(NodeId::new(0), "node".into(), table, delay, clock.clone());
    for (second, run) in ["a", "b", "a", "b", "a", "b"].into_iter().enumerate() {
        let at = Instant::from_nanos(1_000_000_000_000).after(std::time::Duration::from_secs(second as u64));
        let mut probe = probe(run, "master", run);
        probe.info.read(&redis::Value::SimpleString(format!("uptime_in_seconds:{}", 1_000 + second)));
        several.handle_probe(&Probe { sent: at, received: at, ..probe });
    }
    for what in
        ["two addresses lead to one server", "this node is a replica", "several servers answer in turn"]
    {
        assert_eq!(warnings.count(what), 1, "{what}");
    }
}

/// A node that stays without a marker is logged once. A node whose marker is about to be written is not logged.
#[test]
fn a_node_without_a_marker_is_reported() {
    let (warnings, _listening) = Warnings::listen();
    let mut health = delayed();
    for (marker, follows_write, count) in [
        (MarkerValue::Absent, false, 0),
        (MarkerValue::Unread, false, 1),
        (MarkerValue::Absent, false, 1),
        (MarkerValue::Unread, false, 1),
        (MarkerValue::Found(b"x:0"[..].into()), true, 1),
        (MarkerValue::Absent, true, 2),
    ] {
        health.handle_probe(&Probe { marker, follows_write, ..probe("a", "master", "") });
        assert_eq!(warnings.count("this node has no marker"), count);
    }
}

/// The canary script is not loaded on a replica. After its promotion, the replica still has its old primary's
/// marker and needs a new one.
#[test]
fn a_promoted_replica_needs_a_new_marker() {
    let node_table = NodeTable::new(Quorum::of(3).unwrap());
    let clock = Clock::Tokio(tokio::time::Instant::now());
    let health =
        |index| Health::new(NodeId::new(index), "node".into(), node_table.clone(), None, clock.clone());
    let mut primary = health(0);
    let mut replica = health(1);
    assert_eq!(primary.name(), None);
    primary.handle_probe(&probe("a", "master", "x"));
    replica.handle_probe(&probe("b", "slave", "x"));
    assert!(primary.may_leave_canary() && !replica.may_leave_canary());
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
fn delayed() -> Health {
    let delay = RestartDelay::new(crate::protocol::fixtures::ttl(10_000), Default::default());
    let table = NodeTable::new(Quorum::of(3).unwrap());
    Health::new(NodeId::new(0), "node".into(), table, Some(delay), Clock::Tokio(tokio::time::Instant::now()))
}

fn with_info(mut probe: Probe, text: &str) -> Probe {
    probe.info.read(&redis::Value::SimpleString(text.into()));
    probe
}

/// Behind a proxy, the server can be replaced without a reconnection.
#[test]
fn a_periodic_probe_notices_another_server_process() {
    let mut health = delayed();
    health.handle_probe(&with_info(probe("a", "master", "x:0"), "uptime_in_seconds:500"));
    assert_eq!((health.run_to_count(), health.uptime().as_secs()), (Some("a".into()), 500));

    let replaced = with_info(probe("b", "master", "x:0"), "uptime_in_seconds:1");
    health.handle_probe(&Probe { whole: false, ..replaced });

    assert_eq!((health.run_to_count(), health.uptime().as_secs()), (Some("b".into()), 1));
}

#[test]
fn a_replica_without_a_marker_is_not_reported() {
    let (warnings, _listening) = Warnings::listen();
    delayed().handle_probe(&Probe { marker: MarkerValue::Unread, ..probe("a", "slave", "") });
    assert_eq!(warnings.count("this node has no marker"), 0);
}

#[test]
fn replicas_without_confirm_are_reported_once_and_backups_never() {
    let (warnings, _listening) = Warnings::listen();
    let mut health = delayed();
    let replica = "slave0:ip=10.0.0.2,port=1,state=online,offset=70,lag=0";
    for (listed, count) in
        [("", 0), ("slave0:ip=10.0.0.2,port=0,state=wait_bgsave", 0), (replica, 1), (replica, 1)]
    {
        health.handle_probe(&with_info(probe("a", "master", "x:0"), listed));
        assert_eq!(warnings.count("this node has replicas"), count, "{listed}");
    }
}

#[test]
fn a_server_that_hides_its_replication_is_reported_once() {
    let (warnings, _listening) = Warnings::listen();
    let mut health = delayed();
    for _ in 0..2 {
        health.handle_probe(&probe("a", "", "x:0"));
        assert_eq!(warnings.count("cannot check this node for replicas"), 1);
    }
}

#[test]
fn only_a_step_of_the_nodes_clock_asks_for_an_early_probe() {
    let mut health = delayed();
    for (second, node_second, expected) in [(0, 1_000, false), (5, 1_005, false), (10, 1_070, true)] {
        let at = crate::protocol::fixtures::at(1_000_000 + 1_000 * second);
        let probe = with_info(probe("a", "master", "x:0"), &format!("uptime_in_seconds:{node_second}"));
        health.handle_probe(&Probe { sent: at, received: at, time: Some(node_second * 1_000_000), ..probe });
        assert_eq!(health.awaits_clock(), expected, "at {second} s");
    }
}

#[test]
fn an_invalidated_marker_needs_a_probe_that_was_sent_afterwards() {
    let mut health = delayed();
    let now = health.clock.now();
    let after = |doubts| Probe { sent: now, received: now, doubts, ..probe("a", "master", "x:0") };
    health.handle_probe(&after(0));
    assert!(!health.is_out_of_date());

    health.node_table.doubt(health.node);

    for (doubts, expected) in [(0, true), (1, false)] {
        health.handle_probe(&after(doubts));
        assert_eq!(health.is_out_of_date(), expected);
    }
}

/// Another client has already replaced the marker, which is then the evidence that the probe reports.
#[test]
fn a_promoted_replica_is_told_from_a_restarted_primary() {
    let at = crate::protocol::fixtures::at;
    let probed = |run, millis, info: &str| Probe {
        sent: at(millis),
        received: at(millis),
        ..with_info(probe(run, "master", run), info)
    };
    for (former, uptime, expected) in [("old", 500, true), ("old", 5, false), ("other", 500, false)] {
        let mut health = delayed();
        health.handle_probe(&probed("a", 900_000, "master_replid:old\r\nuptime_in_seconds:800"));
        let info = format!("master_replid:new\r\nmaster_replid2:{former}\r\nuptime_in_seconds:{uptime}");

        health.handle_probe(&probed("b", 905_000, &info));

        assert_eq!(health.server_info.took_over, expected.then_some(at(905_000)), "{former} {uptime}");
    }
}
