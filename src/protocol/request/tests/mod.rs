//! Step-by-step tests of a request. This file has those for one exclusive key.

mod primitives;
mod restart_delay;
mod scripted;

use std::time::Duration;

use self::scripted::{Client, Run, SCORE};
use super::*;
use crate::protocol::fixtures::{at, ms, owner, ttl};
use crate::protocol::lock::lease::{Options, Params};
use crate::protocol::lock::message::{
    Data, Holder, HolderValue, Key, NotSent, Operation, Owner, Position, Unknown,
};
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{Drift, NodeId, NodeSet, Quorum, RoundTrip, Timeouts};
use crate::protocol::nodes::restart::Eligibility;
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::waiting::backoff::Backoff;
use crate::protocol::waiting::contended_keys::MAX_DIRECT_ATTEMPTS;
use crate::protocol::waiting::signal::Signal;

const ADAPTIVE: Timeouts = Timeouts { reply: ms(200), limit: Some(ms(2_000)) };

fn key(name: &str) -> Key {
    Key::new(name.as_bytes())
}

fn spec(target: Target, wait: Wait) -> Spec {
    let params = Params {
        quorum: Quorum::of(3).unwrap(),
        ttl: ttl(10_000),
        drift: Drift::default(),
        min_validity: ms(1_000),
        timeouts: ADAPTIVE,
    };
    let backoff = Backoff::new(ms(100), ms(100));
    Spec {
        target,
        params,
        wait,
        queues: true,
        backoff,
        fenced: false,
        max_hold: None,
        contended: false,
        is_job: false,
    }
}

fn lock(wait: Wait) -> Spec {
    spec(Target::Lock(key("a")), wait)
}

fn at_most(millis: u64) -> Wait {
    Wait::AtMost(ms(millis))
}

fn busy() -> Reply {
    Reply::Refused("BUSY".into())
}

/// A request that has got as far as it can while another client holds the keys `taken`.
fn waiting(spec: Spec, taken: &[&'static str]) -> Run {
    let mut run = Client::new(taken).start(spec);
    run.settle();
    assert!(run.request.is_waiting());
    run
}

#[test]
fn a_free_lock_is_acquired_in_one_round_trip_and_reported_once() {
    let mut run = Client::new(&[]).start(lock(Wait::Unlimited));
    assert_eq!(run.asked(), ["set a"]);
    assert!(!run.request.is_waiting() && !run.is_acquired());

    run.round_trip();
    assert!(run.is_acquired() && run.client.calls.is_empty());
    assert_eq!((run.request.poll_outcome(), run.timeout()), (None, None));
}

/// The caller may exit on an error, so the keys must be gone by then.
#[test]
fn a_failure_is_reported_once_the_release_is_confirmed_or_has_timed_out() {
    for is_confirmed in [true, false] {
        let mut run = Client::new(&["a"]).start(lock(Wait::No));
        run.reply(|call, held| Some(if call.node.index() == 0 { Reply::Granted } else { held }));
        run.tick(at(199));
        assert_eq!((run.failure(), run.timeout()), (None, Some(at(200))));
        assert!(!run.request.is_waiting());

        if is_confirmed {
            run.round_trip()
        } else {
            run.tick(at(200))
        }
        assert_eq!(run.failure(), Some((0, Failure::Contended, None)));
    }
}

#[test]
fn a_woken_waiter_claims_the_key_with_the_owner_that_queued() {
    let mut run = waiting(lock(Wait::Unlimited), &["a"]);
    let queued = run.request.waiter().unwrap().owner();
    assert_eq!(run.client.listening, Some(queued));
    assert!(!run.request.holds_early_keys());

    run.hand_over();
    run.round_trip();
    assert!(run.is_acquired() && run.request.waiter().is_none() && run.client.calls.is_empty());
    assert_eq!(run.client.leases[&0].owner(), queued);
    assert_eq!(run.client.observed, ["entered", "queued", "left"]);
}

/// A waiter whose turn has come while its client reaches only the queue node.
fn standing_aside(wait: Wait) -> Run {
    let mut run = waiting(lock(wait), &["a"]);
    run.client.suspect = NodeSet::first(3) - NodeSet::first(1);
    run.hand_over();
    run.reply(|call, usual| {
        Some(if call.node.index() == 0 { usual } else { Reply::NotSent(NotSent::Suspect) })
    });
    assert!(
        matches!(run.last_call().operation, Operation::HandOver { .. }) && run.asked().is_empty()
    );
    run.settle();
    run
}

/// A timer would wake the waiter whenever an earlier caller of its client gives up.
#[test]
fn a_waiter_without_a_quorum_passes_its_turn_on_and_sleeps_until_a_node_returns() {
    let mut run = standing_aside(Wait::Unlimited);
    let usable = Signal::Usable(NodeId::new(1));
    run.signal(usable);
    assert!(run.request.is_dormant() && run.client.calls.is_empty());

    run.client.suspect = NodeSet::EMPTY;
    run.run_until(60_000);
    run.client.cohorts.handle_usable(NodeId::new(1));
    assert_eq!(run.client.cohorts.poll_signal(), Some((run.client.listening.unwrap(), usable)));
    run.signal(usable);
    assert!(matches!(run.last_call().operation, Operation::Queue { score: Some(SCORE), .. }));
    run.settle();
    assert!(run.is_acquired());
}

/// The node gave it no score, and all who have queued since came later.
#[test]
fn a_waiter_that_was_reserved_on_arrival_returns_to_the_front_after_standing_aside() {
    let mut run = Client { contended: vec!["a"], ..Client::new(&[]) }.start(lock(Wait::Unlimited));
    run.client.suspect = NodeSet::first(3) - NodeSet::first(1);
    run.reply_all(&Reply::Reserved);
    run.reply(|call, usual| {
        Some(if call.node.index() == 0 { usual } else { Reply::NotSent(NotSent::Suspect) })
    });
    run.settle();
    assert_eq!(run.client.observed.last(), Some(&"stood aside"));

    run.run_until(60_000);
    run.client.suspect = NodeSet::EMPTY;
    run.signal(Signal::Usable(NodeId::new(1)));

    let returned = &run.last_call().operation;
    assert!(
        matches!(returned, Operation::Queue { score: Some(score), .. } if *score < SCORE),
        "{returned:?}"
    );
}

#[test]
fn a_wait_that_ends_just_as_the_quorum_returns_does_not_call_a_free_lock_held() {
    let mut client = Client::new(&[]);
    client.contended = vec!["a"];
    client.suspect = NodeSet::first(2);
    let mut run = client.start(lock(at_most(500)));
    assert_eq!(run.client.observed, ["entered", "stood aside"]);

    run.client.suspect = NodeSet::EMPTY;
    run.tick(at(500));
    run.settle();
    assert!(run.is_acquired());
}

#[test]
fn at_its_deadline_a_waiter_leaves_the_queue_and_reports_the_holder() {
    let mut run = waiting(lock(at_most(500)), &["a"]);
    assert_eq!(run.timeout(), Some(at(500)));

    run.tick(at(500));
    let Some(Outcome::Failed { end, .. }) = run.request.poll_outcome() else {
        panic!("not failed")
    };
    assert_eq!((end.waited, end.holder.is_some()), (Some(ms(500)), true));
    assert_eq!((run.released(), run.client.listening), (vec!["a".into()], None));
}

/// The reservation would block the key on the queue node. A node that takes no calls is not waited
/// for.
#[test]
fn a_waiter_that_fails_with_a_reservation_waits_for_its_release() {
    for is_reachable in [true, false] {
        let mut run = waiting(lock(at_most(500)), &["a"]);
        run.signal(Signal::Nudged);
        run.hand_over();
        run.client.now = at(500);
        run.client.suspect = NodeSet::first(usize::from(!is_reachable));
        run.reply(|call, _| (call.operation.name() == "set").then(busy));
        if is_reachable {
            run.reply(|call, usual| {
                (call.node.index() != 0 || call.operation.creates()).then_some(usual)
            });
            assert_eq!((run.failure(), run.released()), (None, vec!["a".into()]));
            run.round_trip();
        }
        assert_eq!(run.failure(), Some((0, Failure::Unavailable, Some(ms(500)))));
    }
}

/// Rule 2: the failed claim has released its owner on the other nodes.
#[test]
fn after_a_failed_claim_a_new_owner_takes_over_the_reservation() {
    let mut run = waiting(lock(Wait::Unlimited), &["a"]);
    let first = run.client.listening;
    run.hand_over();
    run.reply_all(&busy());
    assert!(matches!(
        run.last_call().operation,
        Operation::Queue { rename_from, .. } if rename_from == first
    ));

    run.run_until(10);
    assert!(run.is_acquired());
    assert_ne!(Some(run.client.leases[&0].owner()), first);
}

#[test]
fn a_key_that_probably_has_waiters_is_queued_for_without_an_attempt() {
    let crowd = MAX_DIRECT_ATTEMPTS;
    for (known, expected, in_flight, first) in [
        (false, false, crowd - 1, "set a"),
        (false, false, crowd, "queue a"),
        (true, false, 0, "queue a"),
        (false, true, 0, "queue a"),
    ] {
        let contended = if known { vec!["a"] } else { vec![] };
        let client = Client { contended, attempts_in_flight: in_flight, ..Client::new(&[]) };
        let run = client.start(Spec { contended: expected, ..lock(Wait::Unlimited) });
        assert_eq!(run.asked(), [first], "{known} {expected} {in_flight}");
    }
}

#[test]
fn without_a_usable_queue_a_request_retries_after_a_pause() {
    for (has_queues, observed) in [(false, &[][..]), (true, &["entered", "unavailable", "left"])] {
        let mut run = Client { has_queues, ..Client::new(&["a"]) }.start(lock(Wait::Unlimited));
        run.round_trip();
        run.reply_all(&Reply::QueueFull);
        assert_eq!(run.client.observed, observed);
        let due = run.timeout().unwrap();
        run.tick(due.before(ms(1)));
        assert!(run.request.is_waiting() && run.asked().is_empty());

        run.tick(due);
        assert_eq!(run.asked(), ["claim a"]);
    }
}

#[test]
fn a_waiter_polls_with_the_clients_current_wake_up_mode() {
    let mut run =
        Client { contended: vec!["a"], ..Client::new(&["a"]) }.start(lock(Wait::Unlimited));
    for hears in [true, false, true] {
        run.client.hears_wake_ups = hears;
        if run.client.calls.is_empty() {
            run.tick(run.timeout().unwrap());
        }
        assert!(
            matches!(run.last_call().operation, Operation::Queue { polls, .. } if polls != hears)
        );
        run.round_trip();
    }
}

#[test]
fn a_waiter_moves_to_a_node_that_has_come_to_rank_first() {
    let mut run = waiting(lock(Wait::Unlimited), &["a"]);
    run.client.on_last_node = vec!["a"];
    run.signal(Signal::Usable(NodeId::new(2)));
    assert_eq!((run.asked(), run.last_call().node.index()), (vec!["queue a".into()], 2));
}

#[test]
fn a_waiter_enters_the_queue_only_when_the_rate_limit_allows_it() {
    let mut client = Client { contended: vec!["a"], ..Client::new(&["a"]) };
    client.cohorts.set_burst(1);
    client.cohorts.listen(owner(120), key("a"));
    while client.cohorts.enter(owner(120), NodeId::new(0), at(0)) {}
    let mut run = client.start(lock(Wait::Unlimited));
    assert!(run.asked().is_empty());

    run.signal(Signal::Enter(NodeId::new(0)));
    assert_eq!(run.asked(), ["queue a"]);
}

#[test]
fn a_request_stops_if_the_host_has_no_owner_for_it() {
    for owners_left in [0, 1] {
        let mut run = Client { owners_left, ..Client::new(&["a"]) }.start(lock(at_most(500)));
        run.round_trip();
        assert_eq!((run.asked(), run.timeout(), run.failure()), (vec![], None, None));
    }
}

#[test]
fn an_attempt_that_failed_on_broken_connections_is_repeated_twice() {
    let mut run = Client::new(&[]).start(lock(Wait::No));
    for _ in 0..3 {
        assert_eq!((run.asked(), run.failure()), (vec!["set a".into()], None));
        run.reply_all(&Reply::Unknown(Unknown::ConnectionLost("reset".into())));
    }
    assert_eq!(run.failure(), Some((0, Failure::Unavailable, None)));
}

#[test]
fn an_attempt_is_repeated_when_enough_silent_nodes_reply_again() {
    let mut run = Client { suspect: NodeSet::first(2), ..Client::new(&[]) }.start(lock(Wait::No));
    run.reply(|call, _| (call.node.index() < 2).then_some(Reply::NotSent(NotSent::Suspect)));
    run.run_until(100);
    assert!(run.request.is_waiting());

    run.client.suspect = NodeSet::first(1);
    run.run_until(200);
    assert!(run.is_acquired());
}

/// The checks become rarer as time passes. A wait in vain uses up a retry.
#[test]
fn silent_nodes_are_waited_for_until_the_limit_of_the_round() {
    let quorum = Quorum::of(3).unwrap();
    let mut round = Round::new(quorum, at(0));
    round.record(NodeId::new(0), Reply::NotSent(NotSent::Suspect), at(0));
    round.record(NodeId::new(1), Reply::NotSent(NotSent::Suspect), at(0));
    let silent = Client { suspect: NodeSet::first(2), ..Client::new(&[]) };
    let mut retries = Retries::default();
    for (now, next) in [(0, 1), (80, 90), (1_000, 1_050), (1_990, 2_000)] {
        assert_eq!(
            retries.after(&round, quorum, ADAPTIVE, &silent, at(now)),
            Retry::CheckAt(at(next))
        );
    }
    assert_eq!(retries.after(&round, quorum, ADAPTIVE, &silent, at(2_000)), Retry::No);
    assert_eq!(retries.after(&round, quorum, Timeouts::fixed(ms(200)), &silent, at(0)), Retry::No);
    assert_eq!(retries.after(&round, quorum, ADAPTIVE, &Client::new(&[]), at(0)), Retry::No);
}

#[test]
fn a_restart_delay_is_waited_out_unless_it_outlasts_the_wait() {
    let young = || Client { eligibility: Eligibility::CountsFrom(at(2_000)), ..Client::new(&[]) };
    let mut run = young().start(lock(at_most(3_000)));
    run.run_until(2_000);
    assert!(run.is_acquired());

    let mut run = young().start(lock(at_most(1_000)));
    run.settle();
    assert_eq!(run.failure(), Some((0, Failure::TooYoung { until: at(2_000) }, None)));
}

/// A failover may have lost the release of that key.
#[test]
fn a_key_on_groups_that_may_not_vote_is_not_reported_as_a_holder() {
    let confirmed = |from| Eligibility::Confirmed { from, extends_from: at(0) };
    for (eligibility, failure) in [
        (confirmed(at(2_000)), Failure::TooYoung { until: at(2_000) }),
        (Eligibility::Unconfirmed, Failure::Unavailable),
        (confirmed(at(0)), Failure::Contended),
        (Eligibility::CountsFrom(at(2_000)), Failure::Contended),
    ] {
        let mut run = Client { eligibility, ..Client::new(&["a"]) }.start(lock(Wait::No));
        run.settle();
        assert_eq!(run.failure(), Some((0, failure, None)));
    }
}

#[test]
fn a_wait_that_ends_during_a_failover_reports_the_delay() {
    for (from, failure) in
        [(at(9_000), Failure::TooYoung { until: at(9_000) }), (at(0), Failure::Contended)]
    {
        let mut run = waiting(lock(at_most(3_000)), &["a"]);
        run.client.eligibility = Eligibility::Confirmed { from, extends_from: at(0) };
        run.run_until(2_999);
        assert_eq!(run.failure(), None);
        run.run_until(3_000);
        assert_eq!(run.failure(), Some((0, failure, Some(ms(3_000)))));
    }
}

#[test]
fn a_wait_that_ends_while_the_queue_node_reconnects_makes_a_last_attempt() {
    let mut run = waiting(lock(at_most(3_000)), &["a"]);
    run.run_until(2_999);
    run.client.disconnected.insert(NodeId::new(0));
    run.tick(at(3_000));
    assert_eq!(run.asked(), ["set a"]);
}

#[test]
fn requests_that_differ_only_in_their_reports_are_equal_once_those_are_erased() {
    let [mut first, mut second] = [1, 2].map(|silent| {
        let mut run = Client::new(&["a"]).start(lock(Wait::Unlimited));
        run.reply(|call, held| (call.node.index() != silent).then_some(held));
        run.request
    });
    assert_ne!(first, second);
    first.erase_report();
    second.erase_report();
    assert_eq!(first, second);
}
