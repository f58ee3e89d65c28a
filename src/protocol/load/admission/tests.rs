use super::*;
use crate::protocol::fixtures::{at, ms};

fn demand(key: u64) -> Demand {
    Demand { key, attempts: 1, follows_outage: false }
}

/// The order in which requests for these keys, which arrive at time 0, get the only pass at `now`.
fn order(keys: &[u64], now: Instant) -> Vec<usize> {
    let mut admission = Admission::with_limit(1);
    let mut pass = admission.enter(demand(u64::MAX), at(0)).unwrap();
    let tickets: Vec<_> =
        keys.iter().map(|key| admission.enter(demand(*key), at(0)).unwrap_err()).collect();
    let next = |_| {
        admission.finish(pass, Use::Other, None, now);
        let ticket = admission.poll_admitted().unwrap();
        assert_eq!(admission.poll_admitted(), None);
        pass = admission.take(ticket).unwrap();
        tickets.iter().position(|other| *other == ticket).unwrap()
    };
    keys.iter().map(next).collect()
}

#[test]
fn the_newest_request_goes_first_only_under_overload() {
    assert_eq!(order(&[0, 1, 2, 3], at(99)), [0, 1, 2, 3]);
    assert_eq!(order(&[0, 1, 2, 3], at(100)), [0, 3, 2, 1]);
}

#[test]
fn the_requests_for_one_key_keep_their_order_and_are_not_admitted_together() {
    assert_eq!(order(&[0, 7, 1, 7, 7], at(100)), [0, 1, 3, 2, 4]);
}

#[test]
fn the_oldest_request_does_not_starve() {
    let keys: Vec<_> = (0..140).collect();
    assert_eq!(order(&keys, at(100)).into_iter().step_by(64).collect::<Vec<_>>(), [0, 1, 2]);
}

#[test]
fn a_pass_that_is_not_returned_lapses() {
    let mut admission = Admission::with_limit(1);
    let leaked = admission.enter(demand(0), at(0)).unwrap();
    let ticket = admission.enter(demand(1), at(0)).unwrap_err();
    for due in [250, 500] {
        assert_eq!((admission.take(ticket), admission.poll_timeout()), (None, Some(at(due))));
        admission.handle_timeout(at(due));
    }
    assert!(admission.take(ticket).is_some() && admission.poll_timeout().is_none());

    admission.finish(leaked, Use::Other, None, at(501));
    assert!(admission.enter(demand(2), at(501)).is_err(), "a lapsed pass frees no second one");
}

#[test]
fn a_wasted_attempt_keeps_its_pass_while_the_nodes_undo_it() {
    let mut admission = Admission::with_limit(1);
    let pass = admission.enter(demand(0), at(0)).unwrap();
    admission.finish(pass, Use::Wasted, Some(Delay { latest: ms(40), shortest: ms(1) }), at(1));
    let ticket = admission.enter(demand(1), at(55)).unwrap_err();
    assert_eq!(admission.poll_timeout(), Some(at(56)));

    admission.handle_timeout(at(56));
    assert!(admission.is_admitted(ticket) && !admission.has_unanswered_passes());
}

#[test]
fn a_request_that_leaves_passes_its_pass_on() {
    let mut admission = Admission::with_limit(1);
    let pass = admission.enter(demand(0), at(0)).unwrap();
    let [first, second, third] =
        [1, 2, 3].map(|key| admission.enter(demand(key), at(0)).unwrap_err());
    admission.finish(pass, Use::Other, None, at(1));
    admission.leave(second, at(1));
    admission.leave(first, at(1));
    assert!(admission.is_admitted(third) && admission.backlog() == 0);
}

#[test]
fn retries_in_an_outage_are_rationed_until_a_quorum_answers() {
    let mut admission = Admission::default();
    let retry = Demand { follows_outage: true, ..demand(0) };
    let mut deferred = 0;
    for _ in 0..500 {
        match admission.enter(retry, at(0)) {
            Ok(pass) => admission.finish(pass, Use::Other, None, at(0)),
            Err(_) => deferred += 1,
        }
    }
    assert_eq!((deferred, admission.backlog()), (500 - 128, 0));

    admission.handle_timeout(at(250));
    assert_eq!(std::iter::from_fn(|| admission.poll_admitted()).count(), 128);
    let first_attempt = admission.enter(demand(1), at(251)).unwrap();
    admission.finish(first_attempt, Use::Served, None, at(252));
    assert_eq!(std::iter::from_fn(|| admission.poll_admitted()).count(), 500 - 256);
}

/// Ends one attempt beside so many others, on nodes whose shortest delay is 100 ms.
fn end(
    limit: &mut Limit,
    used: Use,
    in_flight: u32,
    has_backlog: bool,
    latest: u64,
    now: u64,
) -> u32 {
    let ended = Ended { attempts: 1, used, in_flight, has_backlog };
    limit.handle_end(ended, Delay { latest: ms(latest), shortest: ms(100) }, at(now));
    limit.handle_timeout(at(now));
    limit.get()
}

#[test]
fn congestion_cuts_the_window_in_proportion_and_only_for_a_while() {
    let mut limit = Limit::new(None);
    let limits =
        [100, 500, 100_000].map(|latest| end(&mut limit, Use::Served, 400, false, latest, 0));
    assert_eq!(limits, [512, 100, MIN_ATTEMPTS]);

    limit.handle_timeout(at(1_999));
    assert_eq!(limit.get(), MIN_ATTEMPTS);
    limit.handle_timeout(at(2_000));
    assert_eq!(limit.get(), 512);
}

#[test]
fn the_window_grows_to_fill_a_long_round_trip() {
    let mut limit = Limit::new(None);
    let last = (0..4_000).map(|_| end(&mut limit, Use::Served, 512, true, 100, 0)).last();
    assert_eq!(last, Some(MAX_ATTEMPTS));
}

#[test]
fn a_slow_spell_leaves_a_client_its_usual_load_until_that_does_harm() {
    let mut limit = Limit::new(None);
    (1..=1_000).for_each(|now| _ = end(&mut limit, Use::Served, 100, false, 100, now));

    assert_eq!(end(&mut limit, Use::Served, 100, false, 900, 1_001), 1_000);
    assert_eq!(end(&mut limit, Use::Served, 900, false, 900, 2_002), 1_000);
    assert_eq!(end(&mut limit, Use::Wasted, 900, true, 900, 2_003), 998);
    assert_eq!(end(&mut limit, Use::Served, 900, true, 1_100, 2_004), 34);
}

#[test]
fn harm_lowers_the_minimum_down_to_one_attempt() {
    let mut limit = Limit::new(None);
    let limits =
        [40, 40, 3, 2, 1].map(|in_flight| end(&mut limit, Use::Wasted, in_flight, true, 900, 0));
    assert_eq!(limits, [29, 20, 1, 1, 1]);
}

#[test]
fn without_a_backlog_the_minimum_falls_only_if_most_attempts_are_wasted() {
    let mut limit = Limit::new(None);
    let uses = [Use::Wasted, Use::Served, Use::Wasted, Use::Wasted, Use::Served];
    assert_eq!(uses.map(|used| end(&mut limit, used, 3, false, 900, 0)), [63, 64, 63, 62, 63]);
}

#[test]
fn a_fixed_limit_ignores_the_delay() {
    let mut limit = Limit::new(Some(100));
    assert_eq!(end(&mut limit, Use::Wasted, 100, true, 5_000, 0), 100);
}

#[test]
fn a_lagging_node_is_spared_new_work_unless_it_is_almost_idle() {
    use super::shedding::{InFlight, Traffic};
    let delay = |latest| Delay { latest: ms(latest), shortest: ms(1) };
    let shed = |calls, traffic| {
        InFlight { calls, polls: 0, poll_window: 16 }
            .shed(traffic, delay(500), || Some(delay(1)))
            .is_some()
    };
    assert!(shed(17, Traffic::NewWork) && !shed(16, Traffic::NewWork));
    assert!(!shed(17, Traffic::Essential) && !shed(17, Traffic::Poll));
}
