use std::task::Wake;

use super::*;
use crate::protocol::fixtures::at;
use crate::protocol::lock::Instant;
use crate::protocol::nodes::judge::{Judge, Judgement, Rules};
use crate::protocol::nodes::restart::{
    Adoption, Eligibility, Id, Jump, Marker, MarkerSeen, PROBE_VALIDITY, Role,
};

fn found() -> MarkerSeen {
    MarkerSeen::Found(Marker { id: Id::of(b"x"), since: 0 })
}

fn node(index: usize) -> NodeId {
    NodeId::new(index)
}

fn node_table() -> Arc<NodeTable> {
    NodeTable::new(Quorum::of(3).unwrap())
}

fn server_info(run: &str, marker: &str) -> ServerInfo {
    ServerInfo {
        run_id: Some(run.into()),
        marker: Some(marker.as_bytes().into()),
        ..ServerInfo::default()
    }
}

/// Of two addresses with the same run or marker the later one does not vote, until it is another
/// server again.
#[test]
fn the_second_address_of_one_server_does_not_vote() {
    let node_table = node_table();
    node_table.note(node(2), server_info("a", "x"));
    node_table.note(node(1), server_info("b", "y"));
    assert_eq!([0, 1, 2].map(|index| node_table.double_of(node(index))), [None; 3]);
    node_table.note(node(0), server_info("a", "z"));
    assert_eq!(
        node_table.double_of(node(2)),
        Some(node(0)),
        "found with the earlier one's connection"
    );
    assert_eq!(node_table.verdict(node(2), at(0)).eligibility, Eligibility::SameAs(node(0)));
    assert_eq!([0, 1, 2].map(|index| node_table.shares_server(node(index))), [true, false, true]);
    assert_eq!(
        (
            node_table.verdict(node(0), at(0)).eligibility,
            node_table.verdict(node(1), at(0)).eligibility
        ),
        (Eligibility::COUNTS, Eligibility::COUNTS)
    );

    node_table.note(node(2), server_info("c", "y"));
    assert_eq!(node_table.double_of(node(2)), Some(node(1)), "a copied marker");
    assert!(!node_table.has_copied_marker(node(2)), "nothing shows which of the two is the copy");
    node_table.note(node(2), server_info("c", "w"));
    assert_eq!(node_table.verdict(node(2), at(0)).eligibility, Eligibility::COUNTS);
}

/// A replica never displaces its primary. Once promoted, it does not vote until it has its own
/// marker.
#[test]
fn a_promoted_replica_does_not_vote_until_it_has_its_own_marker() {
    let node_table = node_table();
    node_table.note(node(1), server_info("b", "x"));
    node_table.note(node(0), ServerInfo { role: Some(Role::Replica), ..server_info("a", "x") });
    assert_eq!(node_table.double_of(node(1)), None);
    node_table.note(node(0), ServerInfo { role: Some(Role::Primary), ..server_info("a", "x") });
    assert_eq!(
        (node_table.double_of(node(0)), node_table.double_of(node(1))),
        (Some(node(1)), None)
    );
    assert!(node_table.has_copied_marker(node(0)) && !node_table.has_copied_marker(node(1)));
    node_table.note(node(0), server_info("a", "new"));
    assert_eq!(
        (node_table.double_of(node(0)), node_table.has_copied_marker(node(0))),
        (None, false)
    );
}

fn probed(checked_doubts: u64, sent: Instant) -> Judgement {
    let valid_until = sent.after(PROBE_VALIDITY);
    Judgement { valid_until, checked_doubts, ..Eligibility::COUNTS.into() }
}

/// A probe that was already in flight does not clear an invalidation.
#[test]
fn a_probe_already_in_flight_does_not_clear_a_marker_invalidation() {
    let node_table = node_table();
    let before = node_table.doubts(node(0));
    node_table.doubt(node(0));
    assert_eq!(node_table.verdict(node(0), at(0)).eligibility, Eligibility::UNSEEN);
    assert_eq!(node_table.verdict(node(1), at(0)).eligibility, Eligibility::COUNTS);

    node_table.publish(node(0), probed(before, at(0)));
    assert!(node_table.is_doubted(node(0)), "that probe began before");
    node_table.publish(node(0), probed(node_table.doubts(node(0)), at(1)));
    assert_eq!(node_table.verdict(node(0), at(1)).eligibility, Eligibility::COUNTS);
    assert!(!node_table.is_doubted(node(0)));
}

/// A clock jump wakes every node's task for a probe. The client's clock is corrected once.
#[test]
fn a_clock_jump_wakes_every_nodes_task() {
    struct Woken(AtomicU64);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
    let node_table = node_table();
    let woken = Arc::new(Woken(AtomicU64::new(0)));
    let jump = Jump { by: Duration::from_secs(60), after: at(1), before: at(2), ..Jump::default() };
    let mut corrections = Vec::new();
    for index in 0..3 {
        (0..3).for_each(|index| node_table.wake_for_probes(node(index), &woken.clone().into()));
        node_table.jumped(node(index), jump, |by| corrections.push(by));
        assert_eq!(woken.0.swap(0, Ordering::Relaxed), 3, "by node {index}");
        assert_eq!(node_table.pause_count(), u64::from(index > 0), "a quorum shows it");
    }
    assert_eq!((corrections.as_slice(), node_table.probe_generation()), (&[jump.by][..], 3));
}

/// During a change of nodes both tables detect the same pause, which must be corrected only once.
#[test]
fn a_client_pause_during_a_node_change_is_corrected_only_once() {
    let earlier = node_table();
    let next = earlier.next(Quorum::of(3).unwrap(), &[]);
    let jump = |millis| Jump {
        by: Duration::from_millis(millis),
        after: at(1),
        before: at(2),
        ..Jump::default()
    };
    let mut corrections = Vec::new();
    for (index, millis) in [5_000, 5_100, 5_050].into_iter().enumerate() {
        earlier.jumped(node(index), jump(millis), |by| corrections.push(by));
        next.jumped(node(index), jump(millis), |by| corrections.push(by));
    }
    assert_eq!(corrections, [Duration::from_millis(5_100)]);
    assert_eq!((next.paused(), next.pause_count()), (earlier.paused(), 1));
    assert!(next.paused().is_some());
}

/// A node's evidence of data loss follows it to its place in the next table.
#[test]
fn evidence_of_data_loss_survives_a_change_of_nodes() {
    let earlier = node_table();
    let run_id = Some(Arc::from("a"));
    earlier.remember(
        node(2),
        Remembered { judge: Judge::new(Rules::new(None)), run_id: run_id.clone(), follower: None },
    );
    let next = earlier.next(Quorum::of(2).unwrap(), &[Some(node(2)), None]);
    assert_eq!(next.remembered(node(0)).and_then(|remembered| remembered.run_id), run_id);
    assert!(next.remembered(node(1)).is_none() && next.remembered(node(2)).is_none());
}

/// The most advanced clock carries over to all later tables.
#[test]
fn the_most_advanced_node_clock_is_remembered_across_reconfigurations() {
    let earlier = node_table();
    earlier.note_time(node(0), 7_000, at(0));
    earlier.note_time(node(1), 5_000, at(0));
    let next = earlier.next(Quorum::of(1).unwrap(), &[None]);
    next.note_time(node(0), 1_000, at(0));
    let last = next.next(Quorum::of(1).unwrap(), &[None]);
    assert_eq!(next.times(at(1)).collect::<Vec<_>>(), [2_000]);
    assert_eq!(next.all_times(9_000, at(1)).collect::<Vec<_>>(), [2_000, 8_000]);
    assert_eq!(last.all_times(9_000, at(1)).collect::<Vec<_>>(), [8_000]);
    assert_eq!(last.all_times(3_000, at(1)).collect::<Vec<_>>(), [3_000]);
    assert_eq!(earlier.all_times(9_000, at(1)).count(), 2);
}

/// A probe is valid for exactly two intervals.
#[test]
fn a_probe_result_expires() {
    let node_table = node_table();
    node_table.publish(node(0), probed(0, at(0)));
    assert_eq!(node_table.verdict(node(0), at(10_000)).eligibility, Eligibility::COUNTS);
    let later = at(10_000).after(Duration::from_nanos(1));
    assert_eq!(node_table.verdict(node(0), later).eligibility, Eligibility::UNSEEN);
    node_table.publish(node(0), probed(0, at(10_000)));
    assert_eq!(node_table.verdict(node(0), later).eligibility, Eligibility::COUNTS);
}

/// Nodes are adopted only if all were probed and none was used before: each once, within the
/// adoption window.
#[test]
fn nodes_are_treated_as_new_only_if_all_were_probed_and_none_was_used() {
    let node_table = node_table();
    node_table.saw_marker(node(0), MarkerSeen::Absent, false);
    assert_eq!(node_table.adopt(node(0), false, at(0)), Adoption::Undecided);
    node_table.saw_marker(node(1), MarkerSeen::Absent, false);
    assert_eq!(
        node_table.adopt(node(0), true, at(1)),
        Adoption::Undecided,
        "the third may have one"
    );
    assert_eq!(node_table.adopt(node(0), false, at(1)), Adoption::Renew, "it does not answer");
    node_table.saw_marker(node(2), MarkerSeen::Absent, false);
    assert_eq!(node_table.adopt(node(0), true, at(1)), Adoption::Adopt);
    assert_eq!(node_table.adopt(node(1), true, at(2)), Adoption::Adopt);
    assert_eq!(node_table.adopt(node(1), true, at(3)), Adoption::Renew, "once");
    assert_eq!(node_table.adopt(node(2), true, at(2_000)), Adoption::Renew, "too late");
}

/// A node that another client has marked in the meantime is never adopted.
#[test]
fn a_node_that_another_client_has_marked_is_not_treated_as_new() {
    let node_table = node_table();
    (0..3).for_each(|index| node_table.saw_marker(node(index), MarkerSeen::Absent, false));
    (0..3).for_each(|index| node_table.saw_marker(node(index), found(), false));

    node_table.saw_marker(node(0), MarkerSeen::Absent, false);

    assert_eq!(node_table.adopt(node(0), false, at(0)), Adoption::Renew);
}

/// One marker proves earlier use, so the other nodes may have lost theirs.
#[test]
fn no_node_is_treated_as_new_if_any_node_has_a_marker() {
    let node_table = node_table();
    node_table.saw_marker(node(0), MarkerSeen::Absent, false);
    node_table.saw_marker(node(1), found(), false);
    assert_eq!(node_table.adopt(node(0), true, at(0)), Adoption::Renew);
}

/// Each node's time is extrapolated from its last reading.
#[test]
fn node_clocks_are_extrapolated() {
    let node_table = node_table();
    assert_eq!(node_table.times(at(5)).collect::<Vec<_>>(), [0; 0]);
    node_table.note_time(node(0), 1_000_000, at(5));
    node_table.note_time(node(2), 2_000, at(5));
    assert_eq!(node_table.times(at(7)).collect::<Vec<_>>(), [1_002_000, 4_000]);
    node_table.note_time(node(0), 0, at(10));
    node_table.note_time(node(1), u64::MAX, at(0));
    assert_eq!(node_table.times(at(9)).collect::<Vec<_>>(), [0, i64::MAX as u64 + 9_000, 6_000]);
}

#[test]
fn round_trips_are_smoothed() {
    let node_table = node_table();
    assert_eq!(node_table.round_trip(node(0)).smoothed(), None);
    node_table.note_round_trip(node(0), Duration::from_micros(800));
    node_table.note_round_trip(node(0), Duration::from_micros(1_600));
    assert_eq!(node_table.round_trip(node(0)).smoothed(), Some(Duration::from_micros(900)));
}
