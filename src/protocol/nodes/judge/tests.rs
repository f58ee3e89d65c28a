//! What a sequence of readings makes of one server. The simulation tries whole histories.

use super::*;
use crate::protocol::fixtures::{at, ms, ttl};
use crate::protocol::lock::verdict::UnsafeSetup;
use crate::protocol::lock::{Drift, NodeId, Quorum};
use crate::protocol::nodes::ledger::EvictionReadings;
use crate::protocol::nodes::replicas::Replicas;
use crate::protocol::nodes::restart::{ClientClock, Marker};

fn judge() -> Judge {
    Judge::new(Rules::new(Some(RestartDelay::new(ttl(10_000), Drift::default()))))
}

fn run(id: Option<&str>, uptime: Option<u64>) -> Run {
    Run { id: id.map(|id| Id::of(id.as_bytes())), uptime: uptime.map(ms), durable: false }
}

fn marker(id: &str) -> MarkerSeen {
    MarkerSeen::Found(Marker { id: Id::of(id.as_bytes()), since: 0 })
}

/// A periodic probe of a primary that has been running for a day.
fn probe(run_id: &str, millis: u64) -> Observation {
    let day = 86_400_000;
    Observation::from(Reading {
        time: Some((day + millis) * 1_000),
        role: Some(Role::Primary),
        marker: marker("x"),
        run: Some(run(Some(run_id), Some(day + millis))),
        ..Reading::nothing(at(millis), at(millis))
    })
}

fn first_probe(run_id: &str, millis: u64) -> Observation {
    Observation { is_first: true, ..probe(run_id, millis) }
}

#[test]
fn a_periodic_probe_describes_the_server_process_only_if_it_may_have_changed() {
    for (known, found, uptime, is_first, expected) in [
        (Some("a"), Some("a"), Some(5), false, false),
        (Some("a"), Some("a"), Some(5), true, true),
        (Some("a"), Some("b"), Some(5), false, true),
        (None, None, Some(5), false, true),
        (None, None, None, false, false),
    ] {
        let mut judge = judge();
        let mut probe = first_probe("", 0);
        probe.reading.run = Some(run(known, uptime));
        judge.handle_probe(&probe);

        probe.reading.run = Some(run(found, uptime));
        let reading = judge.reading_of(&Observation { is_first, ..probe });
        assert_eq!(reading.run.is_some(), expected, "{known:?} {found:?} {is_first}");
    }
}

#[test]
fn no_grant_counts_once_the_last_probe_is_old_or_doubted() {
    let mut judge = judge();
    judge.handle_probe(&Observation { doubts: 1, ..first_probe("a", 1_000) });
    let counts = |doubts, now| judge.judgement().verdict(doubts, at(now)).counts_grant(at(now));

    assert_eq!([counts(1, 11_000), counts(1, 11_001), counts(2, 1_000)], [true, false, false]);
    let replica = Judgement { eligibility: Eligibility::Replica, ..judge.judgement() };
    assert_eq!(replica.verdict(2, at(11_001)).eligibility, Eligibility::Replica);
}

#[test]
fn the_marker_is_read_behind_a_write_unless_this_connection_tracks_it() {
    let mut judge = judge();
    judge.handle_probe(&Observation { is_tracked: Some(true), ..first_probe("a", 0) });
    judge.handle_probe(&probe("a", 1));
    assert!(!judge.readback().is_needed());

    judge.handle_probe(&first_probe("a", 2));
    assert!(judge.readback().marker);
    let doubts = [marker("x"), marker("y"), MarkerSeen::Absent].map(|marker| {
        judge.handle_readings(&Readings { marker: Some(marker), ..no_readings() }, at(3)).doubts
    });
    assert_eq!(doubts, [false, true, true]);
}

fn no_readings() -> Readings {
    let evictions = EvictionReadings::default();
    Readings { evictions, marker: None, replication: None }
}

#[test]
fn a_demotion_behind_a_write_is_a_doubt_and_a_replica_that_has_left_ends_the_connection() {
    let following = Replicas { listed: 1, in_sync: 1, ..Replicas::default() };
    for (role, replicas, doubts, leaves) in [
        (Role::Primary, following, false, false),
        (Role::Replica, following, true, false),
        (Role::Primary, Replicas::default(), false, true),
    ] {
        let mut judge = judge();
        judge.handle_probe(&first_probe("a", 0));
        judge.handle_probe(&with_replicas(probe("a", 1), 1));

        let replication = Some(Replication { role: Some(role), replicas });
        let demand = judge.handle_readings(&Readings { replication, ..no_readings() }, at(2));
        assert_eq!((demand.doubts, demand.leaves), (doubts, leaves), "{role:?} {replicas:?}");
    }
}

#[test]
fn no_extension_counts_from_a_demotion_behind_a_write_until_a_probe_finds_a_primary() {
    let mut judge = judge();
    judge.handle_probe(&first_probe("a", 0));
    judge.handle_probe(&with_replicas(probe("a", 1), 1));

    let replicas = Replicas::default();
    let replication = Some(Replication { role: Some(Role::Replica), replicas });
    let _ = judge.handle_readings(&Readings { replication, ..no_readings() }, at(2));
    assert_eq!(judge.judgement().verdict(1, at(2)).for_held_keys(), Eligibility::Replica);

    judge.handle_probe(&with_replicas(probe("a", 3), 1));
    assert!(matches!(judge.judgement().eligibility, Eligibility::CountsFrom(_)));
}

#[test]
fn a_marker_that_cannot_be_written_is_refused_until_it_is_found() {
    let mut judge = judge();
    let refusals =
        [MarkerSeen::Absent, MarkerSeen::Unread, MarkerSeen::Absent, marker("x")].map(|marker| {
            let mut probe = probe("a", 0);
            probe.reading.marker = marker;
            judge.handle_probe(&probe);
            judge.judgement().refusal
        });
    assert_eq!(refusals, [None, Some(UnsafeSetup::NoMarker), Some(UnsafeSetup::NoMarker), None]);
}

fn with_replicas(probe: Observation, count: u8) -> Observation {
    Observation { replicas: Replicas { listed: count, in_sync: count, ..probe.replicas }, ..probe }
}

#[test]
fn a_replica_is_forgotten_by_a_new_connection_after_two_minutes_without_any() {
    let mut judge = judge();
    judge.handle_probe(&first_probe("a", 0));
    judge.handle_probe(&with_replicas(probe("a", 1_000), 1));
    let syncing = Replicas { listed: 1, ..Replicas::default() };

    for (probe, is_deserted) in [
        (probe("a", 2_000), true),
        (Observation { replicas: syncing, ..first_probe("a", 122_000) }, true),
        (first_probe("a", 130_000), true),
        (first_probe("a", 249_999), true),
        (probe("a", 250_000), true),
        (first_probe("a", 250_000), false),
    ] {
        judge.handle_probe(&probe);
        assert_eq!(judge.is_deserted(), is_deserted, "{:?}", probe.reading.sent);
    }
    assert!(!judge.readback().replicas);
}

#[test]
fn a_client_that_was_refused_for_a_replica_reconnects_two_minutes_after_that_has_left() {
    let mut judge = judge();
    judge.handle_probe(&with_replicas(first_probe("a", 0), 1));
    judge.handle_probe(&probe("a", 1_000));
    assert_eq!(judge.judgement().refusal, Some(UnsafeSetup::ReplicaLeft));
    assert_eq!(
        [120_999, 121_000].map(|now| judge.departure(at(now))),
        [None, Some(Departure::Outdated)]
    );

    judge.handle_probe(&first_probe("a", 121_000));
    assert_eq!((judge.judgement().refusal, judge.departure(at(121_000))), (None, None));
}

#[test]
fn only_a_client_that_was_served_before_checks_the_address_beside_its_renewals() {
    let passed = CheckResult::Passed { is_thorough: true };
    let mut judge = Judge::new(Rules { checks_address: true, ..Rules::new(None) });
    judge.handle_probe(&first_probe("a", 0));
    assert_eq!(judge.address_check(), AddressCheck::BeforeUse);
    judge.handle_address_check(passed);
    judge.handle_probe(&first_probe("a", 1));
    assert_eq!(judge.address_check(), AddressCheck::NotNeeded);

    judge.handle_probe(&first_probe("b", 2));
    for (result, check, counts) in [
        (CheckResult::Unclear, AddressCheck::BesideRenewals, false),
        (CheckResult::Refused, AddressCheck::Periodic, false),
        (CheckResult::Passed { is_thorough: false }, AddressCheck::Periodic, false),
        (passed, AddressCheck::NotNeeded, true),
    ] {
        judge.handle_address_check(result);
        let verdict = judge.judgement().verdict(0, at(3));
        assert_eq!((judge.address_check(), verdict.counts_grant(at(3))), (check, counts));
        assert!(matches!(verdict.for_held_keys(), Eligibility::CountsFrom(_)));
    }
}

#[test]
fn new_rules_end_no_delay() {
    let mut judge = judge();
    judge.handle_probe(&first_probe("a", 0));
    judge.handle_probe(&probe("b", 1_000));

    let mut next = judge.with_rules(*judge.rules());
    next.handle_probe(&first_probe("b", 2_000));
    assert_eq!(next.judgement().eligibility, Eligibility::CountsFrom(at(11_102)));
}

/// The client's clock is advanced by the pause, so a delay that kept its old end would be over.
#[test]
fn a_restart_during_a_pause_of_the_client_keeps_its_whole_delay() {
    let mut judge = judge();
    judge.handle_probe(&first_probe("a", 0));
    let mut after_pause = first_probe("b", 5_000);
    after_pause.reading.time = probe("b", 65_000).reading.time;
    judge.handle_probe(&after_pause);
    assert_eq!(judge.judgement().eligibility, Eligibility::CountsFrom(at(15_102)));

    let jump = judge.jump().expect("ahead by a minute");
    let mut clock = ClientClock::new(Quorum::of(3).unwrap());
    let pause = (0..3).find_map(|node| clock.handle_jump(NodeId::new(node), jump)).unwrap();
    assert!(judge.handle_pause(pause));
    assert_eq!(judge.judgement().eligibility, Eligibility::CountsFrom(at(75_102)));
}
