//! A client that meets the demoted primary before it finds the new one. It last saw the primary at
//! 0 s.

use super::*;

/// The run ID of the demoted primary.
const OLD: &[u8] = b"run";
const NEW: &[u8] = b"new";

fn server(run: &[u8], role: Role, history: &[u8], marker: MarkerSeen) -> Reading {
    Reading {
        role: Some(role),
        replication: Some(Id::of(history)),
        former: Some(Id::of(b"former")),
        marker,
        ..connect(0, run, DAY, false)
    }
}

/// Applies the probes 5 s apart, and returns whether the marker must then be replaced.
fn replaces_marker(mut memory: Memory, probes: &[Reading]) -> bool {
    let mut millis = 0;
    for reading in probes {
        millis += 5_000;
        let Reading { sent, received, time, .. } = probe(millis);
        memory.handle_reading(&Reading { sent, received, time, ..*reading });
    }
    assert_eq!(
        memory.eligibility(),
        Eligibility::CountsFrom(at(millis).after(MIN_AGE)),
        "its own delay"
    );
    memory.is_marker_outdated()
}

/// The marker that another client wrote after the failover, at 1 s.
fn renewed() -> MarkerSeen {
    marker(b"renewed", DAY + Duration::from_secs(1))
}

#[test]
fn a_marker_that_was_written_for_the_failover_is_kept() {
    let unsynced = server(OLD, Role::Replica, b"history", probe(0).marker);
    let empty = Reading { marker: MarkerSeen::Absent, ..unsynced };
    let synced = server(OLD, Role::Replica, b"second", renewed());
    let primary = server(NEW, Role::Primary, b"second", renewed());
    for client in [known(false), Memory::new(Some(delay()))] {
        for on_replica in
            [&[synced][..], &[unsynced], &[unsynced, unsynced, synced, synced], &[empty, synced]]
        {
            assert!(!replaces_marker(client, &[on_replica, &[primary]].concat()), "{on_replica:?}");
        }
    }
}

#[test]
fn a_marker_that_may_predate_a_failover_is_replaced() {
    let replica = |history, marker| server(OLD, Role::Replica, history, marker);
    let primary = |history, marker| server(NEW, Role::Primary, history, marker);
    let original = probe(0).marker;
    let older = marker(b"older", DAY - Duration::from_secs(1));
    let synced = replica(b"second", renewed());
    let promoted_again = server(OLD, Role::Primary, b"third", renewed());

    for (what, probes) in [
        (
            "nobody has replaced it",
            &[replica(b"second", original), primary(b"second", original)][..],
        ),
        ("the old primary served after it", &[probe(0), synced, primary(b"second", renewed())]),
        (
            "it is older than the last primary",
            &[replica(b"history", original), primary(b"second", older)],
        ),
        ("a second failover", &[synced, primary(b"third", renewed())]),
        (
            "one that the replica saw",
            &[synced, replica(b"third", renewed()), primary(b"third", renewed())],
        ),
        ("a failback", &[synced, promoted_again]),
        ("a failback just after the copy", &[replica(b"history", original), promoted_again]),
        (
            "an unknown history",
            &[synced, Reading { replication: None, ..primary(b"second", renewed()) }],
        ),
    ] {
        assert!(replaces_marker(known(false), probes), "{what}");
    }
}

/// The client left the replica before the successor's marker arrived there. The successor may have
/// granted locks since.
#[test]
fn a_failback_outdates_the_marker_of_the_failover_before() {
    let unsynced = server(OLD, Role::Replica, b"history", probe(0).marker);
    let successors = marker(b"successor's", DAY + Duration::from_secs(7));
    assert!(replaces_marker(
        known(false),
        &[unsynced, server(OLD, Role::Primary, b"third", successors)]
    ));
}

/// The marker was written for the first of two failovers, and the server granted locks between
/// them.
#[test]
fn after_two_demotions_the_marker_must_be_younger_than_the_last_primary() {
    let between = marker(b"between", DAY + Duration::from_secs(7));
    let original = probe(0).marker;
    let probes = [
        server(OLD, Role::Replica, b"second", original),
        server(OLD, Role::Primary, b"third", original),
        server(OLD, Role::Replica, b"third", original),
        server(NEW, Role::Primary, b"fourth", between),
    ];
    assert!(replaces_marker(known(false), &probes));
}
