use super::*;
use crate::protocol::fixtures::{at, ms, ttl};
use crate::protocol::lock::Quorum;
use crate::protocol::lock::message::{Reply, Uncounted};
use crate::protocol::nodes::restart::{Id, RestartDelay};

fn confirmer(nodes: usize) -> Confirmer {
    Confirmer::new(
        1,
        Quorum::of(nodes).unwrap(),
        Some(RestartDelay::new(ttl(10_000), Drift::default())),
    )
}

/// A term record that was verified after two full synchronisations, when the replicas' connections
/// had IDs 3 and 4.
fn term(links: u64, since_millis: u64) -> Term {
    let verified = Some(Verified { full_syncs: 2, newest_link: 4 });
    Term { history: Id::of(b"primary"), links, since: since_millis * 1_000, verified }
}

/// A healthy group of three, 100 s into a term, whose replica connections cannot be listed. Client
/// and server have the same time.
fn reading() -> Reading {
    Reading {
        sent: at(99_900),
        received: at(100_000),
        links: None,
        acks: 1,
        replicas: 2,
        counters: counters(2, 2),
        record: Some(term(2, 0)),
        time: 100_000_000,
    }
}

fn counters(syncs: u64, full_syncs: u64) -> Counters {
    Counters { history: Id::of(b"primary"), syncs, full_syncs, syncing: 0 }
}

/// Builds replica connections from pairs of ID and age in seconds.
fn links(links: &[(u64, u64)]) -> Option<Vec<Link>> {
    Some(
        links
            .iter()
            .map(|&(id, age)| Link { id, age: Duration::from_secs(age), is_syncing: false })
            .collect(),
    )
}

/// Runs a confirmation in which every round trip returns `reading`. Returns the term start that is
/// to be stored, in seconds, and the number of round trips that it took.
fn recorded(mut confirmer: Confirmer, reading: &Reading, uptimes: &[u64]) -> (u64, u8) {
    for steps in 1..MAX_STEPS {
        if confirmer.handle_reading(reading) == Outcome::AskReplicas {
            confirmer.handle_uptimes(uptimes.iter().copied().map(Duration::from_secs).collect());
        }
        if let Some(term) = confirmer.request().record {
            return (term.since / 1_000_000, steps);
        }
    }
    panic!("nothing was recorded");
}

fn date(reading: &Reading) -> u64 {
    recorded(confirmer(1), reading, &[]).0
}

#[test]
fn confirmation_deadlines_derive_from_the_send_time_and_the_term_start() {
    let reading = Reading { record: Some(term(2, 99_000)), ..reading() };
    let alone =
        Confirmation { until: at(102_900), grants_from: at(112_134), extends_from: at(102_032) };

    assert_eq!(confirmer(1).handle_reading(&reading), Outcome::Confirmed(alone));
    let in_a_quorum = Confirmation { extends_from: alone.grants_from, ..alone };
    assert_eq!(confirmer(3).handle_reading(&reading), Outcome::Confirmed(in_a_quorum));
}

#[test]
fn grants_count_only_while_the_primary_is_confirmed_and_past_its_delay() {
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
    assert_eq!(
        lapsed.weigh_extension(Reply::Granted, at(25)),
        Reply::Uncounted(Uncounted::Unconfirmed)
    );
    assert_eq!(
        confirmation.apply(Eligibility::CountsFrom(at(25)), at(0)).counts_from(),
        Some(at(25))
    );
}

#[test]
fn a_missing_or_invalid_term_record_starts_a_new_term() {
    let foreign = Term { history: Id::of(b"predecessor"), ..term(2, 0) };
    for record in [None, Some(foreign), Some(term(2, 100_001))] {
        assert_eq!(
            date(&Reading { record, links: links(&[(3, 50), (4, 50)]), ..reading() }),
            100,
            "{record:?}"
        );
    }
    assert_eq!(
        date(&Reading { counters: counters(0, 0), ..reading() }),
        100,
        "the statistics were reset"
    );
}

#[test]
fn a_replica_reconnect_keeps_the_term_only_if_a_majority_stayed_connected() {
    let syncing =
        Reading { counters: Counters { syncing: 1, ..counters(3, 3) }, replicas: 1, ..reading() };
    assert_eq!(date(&syncing), 0);

    let rejoined = Reading { counters: counters(3, 3), acks: 2, ..reading() };
    let mut verifying = confirmer(1);
    assert_eq!(verifying.handle_reading(&rejoined), Outcome::Again);
    assert_eq!(verifying.request(), Request { record: None, lists_links: true, acks: 2 });
    assert_eq!(recorded(confirmer(1), &rejoined, &[]), (0, 2));
    assert_eq!(
        date(&Reading { counters: counters(4, 4), ..rejoined }),
        100,
        "both replicas were away"
    );
}

#[test]
fn a_missing_replica_acknowledgement_is_retried_three_times() {
    let lagging = Reading { counters: counters(3, 3), ..reading() };
    assert_eq!(recorded(confirmer(1), &lagging, &[]), (100, 4));

    let mut confirmer = confirmer(1);
    (0..3).for_each(|_| assert_eq!(confirmer.handle_reading(&lagging), Outcome::Again));
    assert_eq!(recorded(confirmer, &Reading { acks: 2, ..lagging }, &[]), (0, 1));
}

#[test]
fn term_verification_restarts_if_a_replica_connects_meanwhile() {
    let mut confirmer = confirmer(1);
    let rejoined = |syncs| Reading {
        counters: counters(syncs, syncs),
        acks: 2,
        links: links(&[(3, 50), (4, 50)]),
        ..reading()
    };
    for syncs in 1..u64::from(MAX_STEPS) {
        assert_eq!(confirmer.handle_reading(&rejoined(2 + syncs)), Outcome::Again);
        assert_eq!(confirmer.request().record, None);
    }
    assert_eq!(confirmer.handle_reading(&rejoined(99)), Outcome::Failed(Unconfirmed::Unsettled));
}

#[test]
fn the_age_of_replica_connections_determines_the_start_of_the_term() {
    let after_backups = Reading { counters: counters(9, 9), acks: 2, ..reading() };
    let dated =
        |acks, listed| date(&Reading { acks, links: links(listed), ..after_backups.clone() });

    assert_eq!(dated(2, &[(3, 1), (20, 1)]), 0, "a verified link, whatever its age");
    assert_eq!(dated(2, &[(20, 30), (21, 10)]), 70, "the older of two new links");
    assert_eq!(dated(1, &[(3, 99), (21, 10)]), 90, "the one that acknowledged may be the new one");
    assert_eq!(dated(2, &[(21, 10)]), 100, "the list lacks a link");
    let reset =
        Reading { counters: counters(0, 0), links: links(&[(3, 99), (4, 99)]), ..reading() };
    assert_eq!(date(&reset), 0);
}

#[test]
fn a_new_primarys_term_starts_no_earlier_than_it_was_first_seen() {
    let promoted = Reading { record: None, acks: 0, time: 93_000_000, ..reading() };
    let mut confirmer = confirmer(1);
    assert!(matches!(confirmer.handle_reading(&promoted), Outcome::Failed(_)));

    let dated = |age| {
        recorded(confirmer, &Reading { record: None, links: links(&[(9, age)]), ..reading() }, &[])
            .0
    };
    assert_eq!([dated(5), dated(9)], [95, 93]);
}

#[test]
fn a_partial_synchronisation_keeps_the_term_unless_the_replica_has_restarted() {
    let partial = Reading { counters: counters(3, 2), replicas: 1, ..reading() };
    let dated = |reading, uptimes| recorded(confirmer(1), reading, uptimes).0;

    assert_eq!(
        [dated(&partial, &[500]), dated(&partial, &[4]), dated(&partial, &[])],
        [0, 96, 100]
    );
    assert_eq!(
        dated(&Reading { counters: counters(3, 3), ..partial.clone() }, &[500]),
        100,
        "a full one"
    );
    let two = Confirmer::new(2, Quorum::of(1).unwrap(), None);
    let both = Reading { counters: counters(4, 2), acks: 2, ..reading() };
    assert_eq!(recorded(two, &both, &[4, 500]).0, 96, "confirm=2 needs two such replicas");
}

#[test]
fn a_term_record_written_by_the_previous_version_keeps_its_start_time() {
    let released = Reading { record: Some(Term { verified: None, ..term(2, 7_000) }), ..reading() };
    assert_eq!(recorded(confirmer(1), &released, &[]), (7, 2));
}

#[test]
fn a_primary_without_a_majority_of_acknowledgements_is_not_confirmed() {
    let failure = |confirmer: &mut Confirmer, reading: Reading| {
        let outcomes = std::iter::repeat_with(|| confirmer.handle_reading(&reading));
        match outcomes.take(MAX_STEPS.into()).find(|outcome| *outcome != Outcome::Again) {
            Some(Outcome::Failed(why)) => why.explain().to_string(),
            other => panic!("{other:?}"),
        }
    };
    let alone = Reading { acks: 0, replicas: 0, ..reading() };
    let mut confirmer = confirmer(1);
    let syncing = Reading { counters: Counters { syncing: 1, ..counters(3, 3) }, ..alone.clone() };
    assert!(failure(&mut confirmer, alone).contains("needs 2 running servers"));
    assert!(failure(&mut confirmer, syncing).contains("full synchronisation"));
    assert!(
        failure(&mut confirmer, Reading { replicas: 3, ..reading() })
            .contains("1 of its 3 replicas")
    );
}

#[test]
fn surplus_replicas_raise_the_number_of_acknowledgements() {
    let mut confirmer = confirmer(1);
    for (replicas, acks) in [(3, 2), (4, 2), (5, 3), (2, 1)] {
        let outcome = confirmer.handle_reading(&Reading { replicas, acks, ..reading() });
        assert!(matches!(outcome, Outcome::Confirmed(_)), "{replicas}");
        assert_eq!(confirmer.request().acks, acks);
    }
}

#[test]
fn a_primary_is_confirmed_more_often_while_in_use_or_after_a_failure() {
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

#[test]
fn a_connection_becomes_idle_some_time_after_its_last_request() {
    for (elapsed, is_due) in [(IN_USE_FOR - ms(1), true), (IN_USE_FOR, false)] {
        let mut schedule = Schedule::new(ms(60_000), at(0));
        schedule.handle_result(true, at(0));
        schedule.handle_requests(at(0));
        assert_eq!(schedule.poll_due(at(0).after(elapsed)), is_due);
    }
}

#[test]
fn a_confirmation_is_overdue_once_it_takes_longer_than_the_interval() {
    let schedule = Schedule::new(ms(60_000), at(0));
    assert_eq!(
        [0, 1].map(|late| schedule.is_failing(at(late).after(CONFIRM_INTERVAL))),
        [false, true]
    );
}

#[test]
fn an_abandoned_confirmation_starts_again_with_a_plain_read() {
    let mut abandoned = confirmer(1);
    abandoned.handle_reading(&Reading { record: None, ..reading() });
    assert!(matches!(abandoned.progress(), (Step::Verify { .. }, 0, Some(_))));
    abandoned.reset();
    assert_eq!(abandoned.request(), confirmer(1).request());
}

#[test]
fn a_sighting_of_the_server_with_another_replication_id_does_not_date_its_term() {
    let counters = Counters { history: Id::of(b"earlier"), ..counters(2, 2) };
    let mut confirmer = confirmer(1);
    confirmer.handle_reading(&Reading { counters, acks: 0, time: 93_000_000, ..reading() });
    assert_eq!(
        recorded(confirmer, &Reading { record: None, links: links(&[(9, 5)]), ..reading() }, &[]).0,
        100
    );
}

#[test]
fn a_verification_is_not_retried_if_more_acknowledgements_could_not_help() {
    let kept = Reading { counters: counters(9, 9), links: links(&[(3, 50), (4, 50)]), ..reading() };
    assert_eq!(recorded(confirmer(1), &kept, &[]), (0, 2));
    let complete = Reading { counters: counters(9, 9), acks: 2, ..reading() };
    assert_eq!(recorded(confirmer(1), &complete, &[]), (100, 2));
}

#[test]
fn after_a_statistics_reset_all_replicas_are_awaited_only_if_there_is_a_term_to_keep() {
    for (record, acks) in [(Some(term(2, 0)), 2), (None, 1)] {
        let mut confirmer = confirmer(1);
        confirmer.handle_reading(&Reading { record, counters: counters(0, 0), ..reading() });
        assert_eq!(confirmer.request().acks, acks);
    }
}

/// The wait of 13.134 s ended 86.866 s ago on the server's clock, which may run 1 % fast.
#[test]
fn the_age_of_an_old_term_is_reduced_by_the_drift_allowance() {
    let Outcome::Confirmed(confirmation) = confirmer(1).handle_reading(&reading()) else {
        panic!("unconfirmed")
    };
    assert!((at(14_002)..at(14_003)).contains(&confirmation.grants_from), "{confirmation:?}");
}

#[test]
fn a_new_primary_waits_longer_with_a_larger_configured_drift() {
    let delay = RestartDelay::new(ttl(10_000), Drift::parts_per_million(100_000));
    let mut confirmer = Confirmer::new(1, Quorum::of(1).unwrap(), Some(delay));
    let outcome =
        confirmer.handle_reading(&Reading { record: Some(term(2, 100_000)), ..reading() });
    assert!(
        matches!(outcome, Outcome::Confirmed(it) if it.extends_from == at(103_302)),
        "{outcome:?}"
    );
}

#[test]
fn a_clock_correction_postpones_the_waits_but_not_the_end_of_a_confirmation() {
    let confirmation = Confirmation { until: at(30), grants_from: at(20), extends_from: at(10) };
    let expected = Confirmation { until: at(30), grants_from: at(25), extends_from: at(15) };
    assert_eq!(confirmation.after_clock_correction(Duration::from_millis(5)), expected);
}
