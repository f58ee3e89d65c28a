use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::protocol::fixtures::{at, ms};

fn demand(key: u64) -> Demand {
    Demand { key, attempts: 1, follows_outage: false }
}

/// The order in which requests for these keys, which arrive at time 0, get the only turn at `now`.
fn order(keys: &[u64], now: Instant) -> Vec<usize> {
    let mut admission = Admission::with_limit(1);
    let mut turn = admission.enter(demand(u64::MAX), at(0)).unwrap();
    let tickets: Vec<_> = keys.iter().map(|key| admission.enter(demand(*key), at(0)).unwrap_err()).collect();
    let next = |_| {
        admission.finish(turn, Use::Other, None, now);
        let ticket = admission.poll_admitted().unwrap();
        assert_eq!(admission.poll_admitted(), None);
        turn = admission.take(ticket).unwrap();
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

/// Slots are reused, and any request may leave at any time, also with a ticket that is no longer valid.
#[test]
fn the_linked_lists_agree_with_a_plain_one() {
    let mut random = StdRng::seed_from_u64(0);
    let (mut tickets, mut issued, mut model) = (Tickets::default(), Vec::new(), Vec::new());
    let waiting = State::Waiting { since: at(0) };
    for step in 0..20_000 {
        let state = if random.random_bool(0.7) { waiting } else { State::Deferred };
        if model.len() < random.random_range(1..12) {
            let key = random.random_range(0..3);
            issued.push(tickets.add(demand(key), state));
            model.push((*issued.last().unwrap(), key, state, step));
        } else {
            let chosen = random.random_range(0..model.len());
            if model[chosen].2 == waiting && random.random_bool(0.5) {
                let same_key =
                    (0..model.len()).filter(|at| (model[*at].1, model[*at].2) == (model[chosen].1, waiting));
                let first = same_key.min_by_key(|at| model[*at].3).unwrap();
                let found = tickets.yield_to_first_for_key(tickets.get(model[chosen].0).unwrap());
                assert_eq!(found.unwrap().ticket, model[first].0);
                model.swap(chosen, first);
            }
            let (ticket, key, earlier, _) = model.remove(chosen);
            if random.random_bool(0.5) {
                tickets.set_state(ticket, state);
                model.push((ticket, key, state, step));
            } else {
                assert_eq!(tickets.remove(ticket), Some(earlier));
            }
        }
        let old = issued[random.random_range(0..issued.len())];
        assert_eq!(tickets.get(old).is_some(), model.iter().any(|entry| entry.0 == old));

        let all = |state| model.iter().filter(move |entry| entry.2 == state);
        let expected = [all(State::Deferred).next(), all(waiting).next(), all(waiting).next_back()];
        let found = [tickets.oldest_deferred(), tickets.oldest_waiting(), tickets.newest_waiting()];
        assert_eq!(found.map(|entry| Some(entry?.ticket)), expected.map(|entry| Some(entry?.0)));
        assert_eq!(tickets.waiting_count(), all(waiting).count());
    }
}

#[test]
fn a_turn_that_is_not_returned_lapses() {
    let mut admission = Admission::with_limit(1);
    let leaked = admission.enter(demand(0), at(0)).unwrap();
    let ticket = admission.enter(demand(1), at(0)).unwrap_err();
    for due in [250, 500] {
        assert_eq!((admission.take(ticket), admission.poll_timeout()), (None, Some(at(due))));
        admission.handle_timeout(at(due));
    }
    assert!(admission.take(ticket).is_some() && admission.poll_timeout().is_none());

    admission.finish(leaked, Use::Other, None, at(501));
    assert!(admission.enter(demand(2), at(501)).is_err(), "a lapsed turn frees no second one");
}

#[test]
fn a_wasted_attempt_keeps_its_turn_while_the_nodes_undo_it() {
    let mut admission = Admission::with_limit(1);
    let turn = admission.enter(demand(0), at(0)).unwrap();
    admission.finish(turn, Use::Wasted, Some(Delay { latest: ms(40), shortest: ms(1) }), at(1));
    let ticket = admission.enter(demand(1), at(65)).unwrap_err();
    assert_eq!(admission.poll_timeout(), Some(at(66)));

    admission.handle_timeout(at(66));
    assert!(admission.is_admitted(ticket) && !admission.has_unanswered_turns());
}

#[test]
fn a_request_that_leaves_passes_its_turn_on() {
    let mut admission = Admission::with_limit(1);
    let turn = admission.enter(demand(0), at(0)).unwrap();
    let [first, second, third] = [1, 2, 3].map(|key| admission.enter(demand(key), at(0)).unwrap_err());
    admission.finish(turn, Use::Other, None, at(1));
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
            Ok(turn) => admission.finish(turn, Use::Other, None, at(0)),
            Err(_) => deferred += 1,
        }
    }
    assert_eq!((deferred, admission.backlog()), (500 - 128, 0));

    admission.handle_timeout(at(250));
    assert_eq!(std::iter::from_fn(|| admission.poll_admitted()).count(), 128);
    let first_attempt = admission.enter(demand(1), at(251)).unwrap();
    admission.finish(first_attempt, Use::Answered(ms(1)), None, at(252));
    assert_eq!(std::iter::from_fn(|| admission.poll_admitted()).count(), 500 - 256);
}

#[test]
fn congestion_lowers_the_limit_in_proportion_and_only_for_a_while() {
    let mut admission = Admission::default();
    let turns: Vec<_> = (0..401).map(|key| admission.enter(demand(key), at(0)).unwrap()).collect();
    let mut finish = |turn: usize, latest| {
        let delay = Delay { latest: ms(latest), shortest: ms(100) };
        admission.finish(turns[turn], Use::Answered(ms(100)), Some(delay), at(200));
        admission.limit()
    };
    assert_eq!([finish(0, 100), finish(1, 500), finish(2, 100_000)], [512, 100, 1]);
    assert_eq!([3, 4, 5, 6].map(|turn| finish(turn, 100)), [1, 2, 2, 3]);

    admission.handle_timeout(at(10_000));
    assert_eq!(admission.limit(), 3, "a silence may be an outage");
    admission.handle_timeout(at(60_000));
    assert_eq!(admission.limit(), 512);
}

#[test]
fn the_limit_starts_low_after_an_outage_but_not_in_a_new_client() {
    let mut admission = Admission::default();
    let mut finish = |used, delay| {
        let turn = admission.enter(demand(0), at(0)).unwrap();
        admission.finish(turn, used, delay, at(0));
        admission.limit()
    };
    assert_eq!(finish(Use::Other, None), 512);
    assert_eq!(finish(Use::Answered(ms(1)), Some(Delay { latest: ms(1), shortest: ms(1) })), 512);
    assert_eq!(finish(Use::Other, None), 4);
}

/// Ends a turn beside so many others.
fn end_turn(limit: &mut Limit, load: u32, used: Use, delay: Delay) {
    limit.handle_turn(Turn { period: 0, attempts: 1, load, has_overtaken: false }, used, delay, true, at(0));
}

/// Runs a saturated client for twenty round trips, on nodes at this distance that serve `per_second` attempts.
fn saturate(limit: &mut Limit, shortest: Duration, per_second: u32) {
    end_turn(limit, 0, Use::Answered(shortest), Delay { latest: shortest, shortest });
    for _ in 0..20 {
        let load = limit.get();
        let latest = shortest.max(Duration::from_secs(1) * load / per_second);
        (0..load).for_each(|_| end_turn(limit, load - 1, Use::Answered(latest), Delay { latest, shortest }));
    }
}

#[test]
fn the_limit_fills_a_long_round_trip_and_keeps_a_saturated_node_quick() {
    let mut limit = Limit::default();
    saturate(&mut limit, ms(1), 2_000);
    assert!((MIN_ATTEMPTS..100).contains(&limit.get()), "{limit:?}");

    saturate(&mut limit, ms(100), 1_000_000);
    assert_eq!(limit.get(), MAX_ATTEMPTS);

    (0..MAX_ATTEMPTS)
        .for_each(|_| end_turn(&mut limit, 0, Use::Wasted, Delay { latest: ms(100), shortest: ms(100) }));
    assert_eq!(limit.get(), MIN_ATTEMPTS);
}
