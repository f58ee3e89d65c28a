use super::*;
use crate::protocol::fixtures::{at, ms, ttl};
use crate::protocol::message::{Reply, Uncounted};

fn confirmer(nodes: usize) -> Confirmer {
    Confirmer::new(1, Quorum::of(nodes).unwrap(), Some(RestartDelay::new(ttl(10_000), Drift::default())))
}

fn term(links: u64, since_millis: u64) -> Term {
    Term { history: Id::of(b"primary"), links, since: since_millis * 1_000 }
}

/// A healthy group of three, 100 s into a term. Client and server have the same time.
fn reading() -> Reading {
    Reading {
        sent: at(99_900),
        received: at(100_000),
        acks: 1,
        replicas: 2,
        history: Id::of(b"primary"),
        syncs: 2,
        syncing: 0,
        record: Some(term(2, 0)),
        time: 100_000_000,
    }
}

#[test]
fn a_confirmation_counts_from_sending_and_waits_from_the_start_of_the_term() {
    let reading = Reading { record: Some(term(2, 99_000)), ..reading() };
    let alone = Confirmation { until: at(102_900), grants_from: at(112_134), extends_from: at(102_032) };

    assert_eq!(confirmer(1).handle_reading(&reading), Outcome::Confirmed(alone));
    let in_a_quorum = Confirmation { extends_from: alone.grants_from, ..alone };
    assert_eq!(confirmer(3).handle_reading(&reading), Outcome::Confirmed(in_a_quorum));
}

#[test]
fn replies_count_only_within_the_confirmation_and_after_the_waits() {
    let confirmation = Confirmation { until: at(30), grants_from: at(20), extends_from: at(10) };
    let eligibility = confirmation.apply(Eligibility::COUNTS, at(29));
    let early = |until| Reply::Uncounted(Uncounted::TooYoung { until: at(until) });

    assert_eq!(
        [19, 20].map(|start| eligibility.weigh(Reply::Granted, at(start))),
        [early(20), Reply::Granted]
    );
    let extensions = [9, 10].map(|start| eligibility.weigh_extension(Reply::Granted, at(start)));
    assert_eq!(extensions, [early(10), Reply::Granted]);
    let lapsed = confirmation.apply(Eligibility::COUNTS, at(30));
    assert_eq!(lapsed.weigh_extension(Reply::Granted, at(25)), Reply::Uncounted(Uncounted::Unconfirmed));
    assert_eq!(confirmation.apply(Eligibility::CountsFrom(at(25)), at(0)).counts_from(), Some(at(25)));
}

#[test]
fn an_unusable_record_starts_a_term() {
    let foreign = Term { history: Id::of(b"predecessor"), ..term(2, 0) };
    for record in [None, Some(foreign), Some(term(2, 100_001)), Some(term(3, 0))] {
        let mut confirmer = confirmer(1);
        assert_eq!(confirmer.handle_reading(&Reading { record, ..reading() }), Outcome::Again);
        assert_eq!(confirmer.request().record, Some(term(2, 100_000)), "{record:?}");
    }
}

#[test]
fn a_reconnected_replica_keeps_the_term_only_if_a_majority_stayed() {
    let syncing = Reading { syncs: 3, syncing: 1, replicas: 1, ..reading() };
    assert!(matches!(confirmer(1).handle_reading(&syncing), Outcome::Confirmed(_)));

    let rejoined = Reading { syncs: 3, acks: 2, ..reading() };
    for (second, since) in [(rejoined, 0), (Reading { acks: 1, ..rejoined }, 100_000)] {
        let mut confirmer = confirmer(1);
        assert_eq!(confirmer.handle_reading(&rejoined), Outcome::Again);
        assert_eq!(confirmer.request(), Request { record: None, acks: 2 });
        assert_eq!(confirmer.handle_reading(&second), Outcome::Again);
        assert_eq!(confirmer.request().record, Some(term(3, since)));
    }

    let mut confirmer = confirmer(1);
    confirmer.handle_reading(&Reading { syncs: 4, acks: 2, ..reading() });
    assert_eq!(confirmer.request().record, Some(term(4, 100_000)), "both replicas were away");
}

#[test]
fn a_minority_is_not_confirmed() {
    let failure = |reading| match confirmer(1).handle_reading(&reading) {
        Outcome::Failed(why) => why.to_string(),
        other => panic!("{other:?}"),
    };
    assert!(failure(Reading { acks: 0, replicas: 0, ..reading() }).contains("run 3 servers"));
    assert!(failure(Reading { acks: 3, replicas: 3, ..reading() }).contains("set confirm=2"));
}

#[test]
fn confirmations_follow_use_and_failure() {
    let mut schedule = Schedule::new(ms(60_000), at(0));
    schedule.handle_result(true, at(1));
    assert!(!schedule.poll_due(at(30_000)), "idle");

    schedule.handle_requests(at(30_000));
    assert!(schedule.poll_due(at(30_000)) && !schedule.poll_due(at(31_500)));
    assert!(!schedule.should_search(at(30_100)) && schedule.should_search(at(30_101)));
    assert!(schedule.is_failing(at(31_500)), "overdue");
    schedule.handle_result(true, at(31_600));
    assert!(!schedule.is_failing(at(31_600)) && schedule.poll_due(at(31_600)));

    schedule.handle_result(false, at(50_000));
    assert!(schedule.poll_due(at(50_000)), "retried although idle");
    schedule.handle_result(false, at(50_500));
    assert!(!schedule.should_reconnect(at(51_999)) && schedule.should_reconnect(at(52_000)));
}
