//! A restart delay postpones the end of a default wait, even if the request makes no attempt during
//! it.

use super::*;
use crate::protocol::load::admission::Admission;

const DEFAULT: Wait = Wait::AfterDelay { limit: ms(5_000), for_delays: ms(10_000) };

fn assert_ends_at(mut run: Run, millis: u64) {
    run.run_until(millis - 1);
    assert_eq!(run.failure(), None);
    run.run_until(millis);
    assert_eq!(run.failure().map(|(_, failure, _)| failure), Some(Failure::Contended));
}

#[test]
fn a_waiter_that_sleeps_through_a_restart_delay_gets_its_whole_wait_afterwards() {
    for (wait, delay_end, end) in [
        (DEFAULT, 3_000, 8_000),
        (DEFAULT, 7_000, 12_000),
        (DEFAULT, 14_000, 15_000),
        (at_most(5_000), 3_000, 5_000),
    ] {
        let mut run = waiting(lock(wait), &["a"]);
        run.run_until(1_000);
        run.client.eligibility = Eligibility::CountsFrom(at(delay_end));
        assert_ends_at(run, end);
    }
}

#[test]
fn so_it_does_after_the_longer_delay_for_a_long_lock() {
    let mut run = waiting(lock(DEFAULT), &["a"]);
    run.client.eligibility = Eligibility::CountsFrom(at(3_000));
    run.client.long_lock_excess = ms(6_000);
    assert_ends_at(run, 14_000);
}

#[test]
fn a_restart_delay_that_ended_before_the_request_adds_nothing() {
    let client = Client {
        now: at(4_000),
        eligibility: Eligibility::CountsFrom(at(3_000)),
        ..Client::new(&["a"])
    };
    assert_ends_at(client.start(lock(DEFAULT)), 9_000);
}

/// Its first attempt comes after its original limit, and must not be taken for a try.
#[test]
fn a_request_in_the_backlog_gets_its_whole_wait_too() {
    let mut admission = Admission::new(Some(1));
    let spec = lock(DEFAULT);
    let [_, backlogged] =
        [(); 2].map(|()| AdmissionState::enter(&spec, at(5_000), false, &mut admission, at(0)));
    let mut client =
        Client { eligibility: Eligibility::CountsFrom(at(3_000)), ..Client::new(&["a"]) };
    let mut run =
        Run { request: Request::start(backlogged, spec.clone(), at(0), &mut client), client };

    run.tick(at(5_000));
    assert_eq!((run.failure(), run.timeout()), (None, Some(at(8_000))));

    let mut client = Client { now: at(6_000), ..run.client };
    let mut run =
        Run { request: Request::start(AdmissionState::None, spec, at(0), &mut client), client };
    run.settle();
    assert!(run.request.has_place());
    assert_ends_at(run, 8_000);
}

#[test]
fn the_delay_of_nodes_that_keep_evicting_adds_nothing() {
    let client = Client { eligibility: Eligibility::CountsFrom(at(3_000)), ..Client::new(&[]) };
    let mut run = client.start(lock(DEFAULT));
    run.run_until(2_000);
    run.client.keeps_evicting = true;
    run.client.eligibility = Eligibility::CountsFrom(at(9_000));

    run.run_until(4_999);
    assert_eq!(run.failure(), None);
    run.run_until(5_000);
    assert!(matches!(run.failure(), Some((_, Failure::TooYoung { .. }, _))));
}
