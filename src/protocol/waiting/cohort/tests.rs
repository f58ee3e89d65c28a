//! Step-by-step tests of a client's waiter cohorts.

use super::*;
use crate::protocol::fixtures::{at, owner, ttl};
use crate::protocol::lock::lease::{Asking, Options, Params};
use crate::protocol::lock::message::{ConnectionId, Holder, Operation, Position, Reply};
use crate::protocol::lock::{Quorum, Timeouts};
use crate::protocol::nodes::rank::{NodeName, Ranks, rank};
use crate::protocol::waiting::signal::Signals;
use crate::protocol::waiting::waiter::WaiterSettings;

const C1: ConnectionId = ConnectionId(1);

fn client() -> ClientId {
    ClientId::from_bytes([9; 16])
}

fn key() -> Key {
    Key::new(*b"k")
}

fn ranks() -> Ranks {
    let names = [Some(NodeName::of(b"a")), Some(NodeName::of(b"b")), Some(NodeName::of(b"c"))];
    rank(b"k", &names, Quorum::of(3).unwrap())
}

/// A waiter that is about to enter the queue.
fn waiter() -> Waiter {
    let settings = WaiterSettings {
        client: client(),
        hand_over: Ttl::unchecked(Duration::from_millis(500)),
        reply_timeout: Duration::from_millis(200),
        drift: Drift::default(),
    };
    Waiter::new(key(), ranks(), settings, 7)
}

/// Answers a waiter's poll with a position behind others.
fn answer(waiter: &mut Waiter, score: u64, now: Instant) {
    while let Some(send) = waiter.poll_send() {
        waiter.handle_sent(send.call, Ok(C1), now);
        if let Operation::Queue { .. } = send.operation {
            let position = Position {
                before: 5,
                ahead: None,
                score,
                entered: true,
                time: 0,
                holder: Some(Holder::UNNAMED),
                unfinished: false,
                was_in_use: false,
            };
            waiter.handle_reply(send.call, C1, Reply::Queued(Box::new(position)), now);
        }
    }
}

/// A waiter with owner `number`, queued on the best node by a poll at `now`.
fn queued(number: u8, score: u64, now: Instant) -> Waiter {
    let mut waiter = waiter();
    waiter.supply(owner(number), false, true, now);
    answer(&mut waiter, score, now);
    waiter
}

/// A waiter that is queued on the second-ranked node, because the best-ranked node is silent.
fn at_the_second(number: u8, score: u64, now: Instant) -> Waiter {
    let mut waiter = waiter();
    waiter.supply(owner(number), false, true, now);
    while let Some(send) = waiter.poll_send() {
        waiter.handle_sent(send.call, Ok(C1), now);
    }
    waiter.handle_timeout(now.after(Duration::from_millis(200)));
    waiter.supply(owner(number), false, true, now);
    answer(&mut waiter, score, now);
    waiter
}

fn result(score: u64) -> PollResult {
    PollResult { predecessor: None, score, dropped: false, time: 0, usable: NodeSet::EMPTY }
}

fn cohorts() -> Cohorts {
    Cohorts::new(client())
}

fn signals(cohorts: &mut Cohorts) -> Vec<(Owner, Signal)> {
    std::iter::from_fn(|| cohorts.poll_signal()).collect()
}

/// The time at which the next cohort leader becomes overdue. `poll_timeout` is only a lower bound,
/// so the timeout is handled once to make it exact.
fn overdue(cohorts: &mut Cohorts) -> Option<Instant> {
    cohorts.handle_timeout(cohorts.poll_timeout()?);
    assert!(signals(cohorts).is_empty());
    cohorts.poll_timeout()
}

/// Whether the waiter leads its cohort. Only a leader has a poll timer.
fn leads(waiter: &Waiter) -> bool {
    waiter.poll_timeout().is_some()
}

/// A wake-up goes to the waiter that it names. If that waiter has left, a cleanup hands the key to
/// the next waiter.
#[test]
fn a_wake_up_reaches_its_waiter_or_passes_the_key_on_if_the_waiter_has_left() {
    let mut cohorts = cohorts();
    for number in [1, 2] {
        cohorts.listen(owner(number), key());
        assert_eq!(cohorts.handle_wake_up(NodeId::new(2), owner(number), key(), at(5)), None);
    }
    assert_eq!(signals(&mut cohorts), [(owner(1), Signal::Woken), (owner(2), Signal::Woken)]);

    cohorts.forget(owner(1), at(5));
    let cleanup =
        cohorts.handle_wake_up(NodeId::new(2), owner(1), key(), at(5)).expect("passed on");
    assert!(signals(&mut cohorts).is_empty());
    assert_eq!(cleanup.node, NodeId::new(2));
    let Operation::HandOver { owner: released, client: by, hand_over, .. } = cleanup.operation()
    else {
        panic!("{:?}", cleanup.operation())
    };
    assert_eq!((released, by, hand_over.as_millis()), (owner(1), client(), 500));
    assert!(cleanup.ends() > at(5).after(QUEUE_TTL));
}

/// A wake-up is accepted only if it names an owner of this client and that owner's key. For a
/// released owner, it is accepted only for a short time. Otherwise a user that may publish could
/// make a client delete other clients' keys.
#[test]
fn wake_ups_for_unknown_owners_or_other_keys_are_dropped() {
    let mut cohorts = cohorts();
    let node = NodeId::new(0);
    let other = Key::new(*b"other:session:42");
    cohorts.listen(owner(1), key());
    cohorts.listen(owner(2), key());
    cohorts.forget(owner(2), at(1_000));
    for (number, named) in [(1, other.clone()), (2, other), (3, key())] {
        assert_eq!(cohorts.handle_wake_up(node, owner(number), named, at(1_001)), None);
    }
    assert!(signals(&mut cohorts).is_empty());
    assert_eq!(cohorts.dropped(), 3);

    assert!(cohorts.handle_wake_up(node, owner(2), key(), at(1_001)).is_some());
    let late = at(1_001).after(QUEUE_TTL);
    assert_eq!(cohorts.handle_wake_up(node, owner(2), key(), late), None, "too late");
    assert_eq!(cohorts.dropped(), 4);
    assert!(cohorts.retired.owners.is_empty() && cohorts.retired.ends.is_empty());
}

#[test]
fn a_holder_may_be_woken_by_two_nodes_at_once() {
    let mut cohorts = cohorts();
    cohorts.listen(owner(1), key());
    for node in [3, 4] {
        assert_eq!(cohorts.handle_wake_up(NodeId::new(node), owner(1), key(), at(5)), None);
    }
    assert_eq!(cohorts.dropped(), 0);
}

/// Wake-ups are limited to one per owner and node in 100 ms. Each node also has a fixed limit per
/// second.
#[test]
fn floods_of_wake_ups_are_dropped() {
    let mut cohorts = cohorts();
    let node = NodeId::new(0);
    cohorts.listen(owner(1), key());
    cohorts.listen(owner(2), key());
    cohorts.forget(owner(2), at(0));
    let mut cleanups = 0;
    for millis in 0..1_000 {
        assert_eq!(cohorts.handle_wake_up(node, owner(1), key(), at(millis)), None);
        cleanups +=
            usize::from(cohorts.handle_wake_up(node, owner(2), key(), at(millis)).is_some());
    }
    assert_eq!((signals(&mut cohorts).len(), cleanups, cohorts.dropped()), (10, 10, 1_980));

    let numbered = |number: u64| {
        let mut bytes = [0xaa; 16];
        bytes[..8].copy_from_slice(&number.to_be_bytes());
        Owner::from_bytes(bytes)
    };
    (0..10_000).for_each(|number| cohorts.listen(numbered(number), key()));
    for number in 0..10_000 {
        assert_eq!(cohorts.handle_wake_up(node, numbered(number), key(), at(2_000)), None);
    }
    assert_eq!((signals(&mut cohorts).len(), cohorts.dropped()), (4_096, 1_980 + 5_904));
    assert_eq!(cohorts.handle_wake_up(NodeId::new(1), numbered(1), key(), at(2_100)), None);
    assert_eq!(cohorts.handle_wake_up(node, numbered(9_999), key(), at(3_000)), None);
    assert_eq!(signals(&mut cohorts).len(), 2, "another node, another second");

    (0..30_000).for_each(|number| {
        cohorts.listen(numbered(number), key());
        cohorts.forget(numbered(number), at(4_000));
    });
    assert_eq!((cohorts.retired.owners.len(), cohorts.retired.ends.len()), (16_384, 16_384));
    let mut passed_on =
        |number| cohorts.handle_wake_up(node, numbered(number), key(), at(4_100)).is_some();
    assert_eq!((20_000..30_000).filter(|number| passed_on(*number)).count(), 4_096);
}

/// An unregistered owner is no longer woken, and leaves no state behind.
#[test]
fn an_unregistered_owner_leaves_no_state() {
    let mut cohorts = cohorts();
    let mut waiter = queued(1, 10, at(0));
    cohorts.listen(owner(1), key());
    cohorts.handle_poll(&mut waiter, result(10), at(0));
    cohorts.forget(owner(1), at(0));
    assert!(cohorts.handle_wake_up(NodeId::new(0), owner(1), key(), at(1)).is_some());
    cohorts.leave(owner(1), at(500));
    assert!(cohorts.owners.is_empty() && cohorts.cohorts.is_empty());

    cohorts.listen(owner(2), key());
    cohorts.leave(owner(2), at(500));
    assert!(
        cohorts.handle_wake_up(NodeId::new(0), owner(2), key(), at(1)).is_none(),
        "listened for as before"
    );
    cohorts.forget(owner(2), at(0));
    assert!(cohorts.owners.is_empty());
}

/// The waiter nearest the front of the queue leads its cohort, even if it joins last. The previous
/// leader is told, and the other members have no poll timer.
#[test]
fn only_a_clients_frontmost_waiter_polls_the_queue() {
    let mut cohorts = cohorts();
    let mut second = queued(2, 20, at(0));
    let mut third = queued(3, 30, at(0));
    let mut first = queued(1, 10, at(0));
    cohorts.handle_poll(&mut second, result(20), at(0));
    cohorts.handle_poll(&mut third, result(30), at(0));
    assert!(leads(&second) && !leads(&third));
    assert!(signals(&mut cohorts).is_empty());

    cohorts.listen(owner(3), key());
    assert_eq!(cohorts.handle_wake_up(NodeId::new(0), owner(3), key(), at(0)), None);
    cohorts.handle_poll(&mut first, result(10), at(0));
    assert!(leads(&first));
    let told = [(owner(3), Signal::Woken), (owner(2), Signal::Leads(None))];
    assert_eq!(signals(&mut cohorts), told, "in the order of what happened");

    // The leader's next poll causes no signal.
    cohorts.handle_poll(&mut first, result(10), at(0));
    assert!(leads(&first) && signals(&mut cohorts).is_empty());
}

/// If the waiter that polls for its cohort leaves, the next member takes over its poll schedule. If
/// any other member leaves, nobody is signalled.
#[test]
fn the_next_waiter_inherits_the_poll_schedule() {
    let mut cohorts = cohorts();
    let mut first = queued(1, 10, at(500));
    let mut second = queued(2, 20, at(0));
    let mut third = queued(3, 30, at(0));
    for (waiter, score) in [(&mut first, 10), (&mut second, 20), (&mut third, 30)] {
        cohorts.handle_poll(waiter, result(score), at(500));
    }
    let poll = first.poll_timeout().expect("it leads");
    cohorts.leave(owner(2), at(500));
    assert!(signals(&mut cohorts).is_empty());
    cohorts.leave(owner(1), at(500));
    assert_eq!(signals(&mut cohorts), [(owner(3), Signal::Leads(Some(poll)))]);
    cohorts.leave(owner(1), at(500));
    cohorts.leave(owner(3), at(500));
    assert!(signals(&mut cohorts).is_empty() && cohorts.cohorts.is_empty());
}

/// The waiter that polls for its cohort is replaced 400 ms after a missed poll, and its successor
/// polls immediately. It takes over again once it polls.
#[test]
fn a_waiter_that_misses_its_poll_is_replaced_as_the_poller() {
    let mut cohorts = cohorts();
    let mut waiters = [1, 2, 3].map(|number| queued(number, 10 * u64::from(number), at(0)));
    cohorts.handle_poll(&mut waiters[0], result(10), at(0));
    assert_eq!(cohorts.poll_timeout(), None, "there is no other to lead");
    cohorts.handle_poll(&mut waiters[1], result(20), at(0));
    cohorts.handle_poll(&mut waiters[2], result(30), at(0));
    let overdue = waiters[0].poll_timeout().expect("it leads").after(LEADER_GRACE);
    assert_eq!(cohorts.poll_timeout(), Some(overdue));

    cohorts.handle_timeout(overdue.before(Duration::from_nanos(1)));
    assert!(signals(&mut cohorts).is_empty());
    cohorts.handle_timeout(overdue);
    let led =
        |number, now| [(owner(number), Signal::Leads(Some(now))), (owner(number), Signal::Nudged)];
    assert_eq!(signals(&mut cohorts), led(2, overdue));
    let again = overdue.after(LEADER_GRACE);
    assert_eq!(cohorts.poll_timeout(), Some(again));
    cohorts.handle_timeout(again);
    assert_eq!(signals(&mut cohorts), led(3, again));
    assert_eq!(cohorts.poll_timeout(), None, "the last one keeps the lead");

    let mut first = queued(1, 10, again);
    cohorts.handle_poll(&mut first, PollResult { time: 9_000, ..result(10) }, again);
    assert!(leads(&first));
    assert_eq!(signals(&mut cohorts), [(owner(3), Signal::Leads(None))]);
}

/// A cohort's leader is replaced if it has not claimed the key 400 ms after its wake-up.
#[test]
fn a_woken_waiter_that_does_not_claim_is_replaced_as_the_poller() {
    for claims in [true, false] {
        let mut cohorts = cohorts();
        let mut first = queued(1, 10, at(0));
        let mut second = queued(2, 20, at(0));
        let mut third = queued(3, 30, at(0));
        for (waiter, score) in [(&mut first, 10), (&mut second, 20), (&mut third, 30)] {
            cohorts.listen(owner((score / 10) as u8), key());
            cohorts.handle_poll(waiter, result(score), at(0));
        }
        let poll = first.poll_timeout().expect("it leads");

        assert_eq!(cohorts.handle_wake_up(NodeId::new(0), owner(2), key(), at(50)), None);
        assert_eq!(cohorts.poll_timeout(), Some(poll.after(LEADER_GRACE)), "it does not lead");
        assert_eq!(cohorts.handle_wake_up(NodeId::new(0), owner(1), key(), at(100)), None);
        assert_eq!(cohorts.poll_timeout(), Some(at(100).after(LEADER_GRACE)));

        if claims {
            cohorts.leave(owner(1), at(101));
            signals(&mut cohorts);
            assert_eq!(overdue(&mut cohorts), Some(poll.after(LEADER_GRACE)));
        }

        signals(&mut cohorts);
        cohorts.handle_timeout(at(500));
        let next = signals(&mut cohorts).first().map(|(owner, _)| *owner);
        assert_eq!(next, (!claims).then_some(owner(2)));
    }
}

/// If a waiter takes over the polling when a poll is already due, its 400 ms of grace start at the
/// takeover.
#[test]
fn a_new_pollers_grace_period_starts_when_it_takes_over() {
    let mut cohorts = cohorts();
    let mut waiters = [1, 2, 3].map(|number| queued(number, 10 * u64::from(number), at(0)));
    for (waiter, score) in waiters.iter_mut().zip([10, 20, 30]) {
        cohorts.handle_poll(waiter, result(score), at(0));
    }
    cohorts.leave(owner(1), at(1_200));
    signals(&mut cohorts);
    assert_eq!(overdue(&mut cohorts), Some(at(1_200).after(LEADER_GRACE)));
}

/// A waiter whose queue position changes appears only once in its cohort.
#[test]
fn a_waiter_whose_queue_position_changes_is_not_duplicated() {
    let mut cohorts = cohorts();
    let mut first = queued(1, 10, at(0));
    let mut second = queued(2, 20, at(0));
    cohorts.handle_poll(&mut first, result(10), at(0));
    cohorts.handle_poll(&mut second, result(20), at(0));
    cohorts.handle_poll(&mut first, result(30), at(0));
    assert!(!leads(&first));
    let poll = cohorts.cohorts.values().next().expect("a cohort").poll;
    assert_eq!(signals(&mut cohorts), [(owner(2), Signal::Leads(Some(poll)))]);
    assert_eq!(cohorts.cohorts.values().next().map(|cohort| cohort.members.len()), Some(2));
}

/// If the node dropped the queue entry of the cohort's first waiter, the other members poll one
/// after the other. If it dropped a later member's entry, nobody else polls.
#[test]
fn other_waiters_poll_if_the_first_waiters_queue_entry_was_dropped() {
    let mut cohorts = cohorts();
    let mut first = queued(1, 10, at(0));
    let mut second = queued(2, 20, at(0));
    cohorts.handle_poll(&mut first, result(10), at(0));
    cohorts.handle_poll(&mut second, PollResult { dropped: true, ..result(20) }, at(0));
    assert!(signals(&mut cohorts).is_empty());
    cohorts.handle_poll(&mut first, PollResult { dropped: true, ..result(10) }, at(0));
    assert_eq!(signals(&mut cohorts), [(owner(2), Signal::Nudged)]);
}

/// Queues waiters 1 to `count`, in order. The rate limiter allows no burst, so it signals one
/// waiter at a time.
fn members(cohorts: &mut Cohorts, count: u8) -> Vec<Waiter> {
    cohorts.set_burst(0);
    let member = |number: u8| {
        let mut waiter = queued(number, number.into(), at(0));
        cohorts.listen(owner(number), key());
        cohorts.handle_poll(&mut waiter, result(number.into()), at(0));
        waiter
    };
    (1..=count).map(member).collect()
}

#[test]
fn waiters_poll_for_dropped_entries_in_order_until_one_is_intact() {
    let mut cohorts = cohorts();
    let mut waiters = members(&mut cohorts, 6);
    let mut polled = Vec::new();
    cohorts.handle_poll(&mut waiters[0], PollResult { dropped: true, ..result(1) }, at(1));
    for number in 2..=6 {
        if signals(&mut cohorts).contains(&(owner(number), Signal::Nudged)) {
            polled.push(number);
            let reply = PollResult { dropped: number <= 3, ..result(number.into()) };
            cohorts.handle_poll(&mut waiters[usize::from(number) - 1], reply, at(number.into()));
        }
        cohorts.handle_timeout(at(number.into()));
    }
    assert_eq!(polled, [2, 3, 4]);
}

#[test]
fn the_next_waiter_polls_at_once_after_a_claim_without_a_wake_up() {
    for woken in [false, true] {
        let mut cohorts = cohorts();
        let now = at(1_100);
        let mut leader = members(&mut cohorts, 2).remove(0);
        leader.handle_timeout(now);
        cohorts.handle_send(&leader.poll_send().unwrap().operation, now);
        if woken {
            assert!(cohorts.handle_wake_up(leader.node(), owner(1), key(), now).is_none());
        }
        cohorts.leave(owner(1), now);
        let Some((_, Signal::Leads(Some(poll)))) = signals(&mut cohorts).pop() else {
            panic!("no leader")
        };
        assert_eq!(poll > now, woken);
    }
}

/// After some time on a lower-ranked node, the waiter that polls for its cohort retries a
/// higher-ranked node if that is usable. The other members do not.
#[test]
fn only_the_polling_waiter_retries_a_higher_ranked_node() {
    let mut cohorts = cohorts();
    let best = ranks().as_slice()[0];
    let mut usable = NodeSet::EMPTY;
    usable.insert(best);
    let mut first = at_the_second(1, 10, at(0));
    let mut second = at_the_second(2, 20, at(0));
    cohorts.handle_poll(&mut first, result(10), at(0));
    cohorts.handle_poll(&mut second, result(20), at(0));
    assert!(signals(&mut cohorts).is_empty());

    cohorts.handle_poll(&mut second, PollResult { usable, ..result(20) }, at(9_000));
    cohorts.handle_poll(&mut first, PollResult { usable, ..result(10) }, at(1_999));
    cohorts.handle_poll(&mut first, result(10), at(9_000));
    assert!(signals(&mut cohorts).is_empty());
    cohorts.handle_poll(&mut first, PollResult { usable, ..result(10) }, at(2_000));
    assert_eq!(signals(&mut cohorts), [(owner(1), Signal::Usable(best))]);
}

/// When a node recovers, only the waiters that poll for their cohorts are signalled. One that is
/// queued on that node polls, and those on lower-ranked nodes move there.
#[test]
fn a_recovered_node_is_signalled_only_to_polling_waiters() {
    let mut cohorts = cohorts();
    let ranks = ranks();
    let &[best, second_best] = ranks.as_slice() else { panic!("two of three may keep a queue") };
    let mut first = queued(1, 10, at(0));
    let mut second = queued(2, 20, at(0));
    let mut third = at_the_second(3, 10, at(0));
    let mut fourth = at_the_second(4, 20, at(0));
    let mut fifth = at_the_second(5, 30, at(0));
    for (waiter, score) in
        [(&mut first, 10), (&mut second, 20), (&mut third, 10), (&mut fourth, 20), (&mut fifth, 30)]
    {
        cohorts.handle_poll(waiter, result(score), at(0));
    }

    cohorts.leave(owner(1), at(0));
    cohorts.handle_poll(&mut second, result(20), at(0));
    cohorts.cohorts.values_mut().for_each(|cohort| cohort.follows = None);
    signals(&mut cohorts);

    let told = |cohorts: &mut Cohorts, node| {
        cohorts.handle_usable(node);
        let mut told: Vec<_> = signals(cohorts).into_iter().map(|(owner, _)| owner).collect();
        told.sort_unstable();
        told
    };

    assert_eq!(told(&mut cohorts, best), [owner(2), owner(3)]);
    assert_eq!(told(&mut cohorts, second_best), [owner(3)]);
}

/// Once one waiter has an entry on a higher-ranked node, the client's waiters on lower-ranked nodes
/// are told to follow. They are told in queue order, and only once.
#[test]
fn waiters_follow_the_first_one_that_moves_to_a_higher_ranked_node() {
    let best = ranks().as_slice()[0];
    let mut cohorts = cohorts();
    for (number, score) in [(4, 40), (2, 20), (3, 30), (1, 10)] {
        cohorts.handle_poll(&mut at_the_second(number, score, at(0)), result(score), at(0));
    }
    signals(&mut cohorts);
    cohorts.handle_usable(best);
    cohorts.move_on(owner(1), best, at(3_000));
    let told = signals(&mut cohorts);
    assert_eq!(told[0], (owner(1), Signal::Usable(best)));
    assert!(matches!(told[1..], [(next, Signal::Leads(Some(_)))] if next == owner(2)), "{told:?}");

    cohorts.handle_poll(&mut queued(1, 10, at(3_001)), result(10), at(3_001));
    let follow = [2, 3, 4].map(|number| (owner(number), Signal::Enter(best)));
    assert_eq!(signals(&mut cohorts), follow);
    cohorts.handle_poll(&mut queued(1, 10, at(3_002)), result(10), at(3_002));
    assert!(signals(&mut cohorts).is_empty(), "they were told");
}

/// Waiters leave a node whose clock has stopped, and return when the clock runs again. A clock that
/// is read late or drifts does not count as stopped.
#[test]
fn waiters_leave_a_node_whose_clock_has_stopped() {
    let best = ranks().as_slice()[0];
    let told = |cohorts: &mut Cohorts, asked: u64, now: u64, time: u64| {
        let mut waiter = queued(1, 10, at(asked));
        cohorts.handle_poll(&mut waiter, PollResult { time, ..result(10) }, at(now));
        signals(cohorts)
    };
    let useless = [(owner(1), Signal::Useless(best))];
    let mut cohorts = cohorts();

    for (asked, now, time) in
        [(0, 1, 5_000), (1_000, 1_001, 6_000), (2_000, 4_001, 7_000), (4_900, 4_901, 7_100)]
    {
        assert_eq!(told(&mut cohorts, asked, now, time), [], "{now}");
    }
    assert_eq!(told(&mut cohorts, 5_901, 5_902, 7_950), [], "half as fast");
    assert_eq!(told(&mut cohorts, 6_902, 6_903, 7_950), useless);
    assert_eq!(told(&mut cohorts, 6_950, 6_951, 9_999), useless, "too soon to tell");

    let second = ranks().as_slice()[1];
    cohorts.move_on(owner(1), second, at(7_000));
    cohorts.handle_poll(&mut at_the_second(2, 20, at(7_000)), result(20), at(7_000));
    signals(&mut cohorts);
    assert_eq!(told(&mut cohorts, 9_000, 9_001, 7_950), useless, "it calls no other");
    let came_back = told(&mut cohorts, 11_000, 11_001, 9_950);
    assert_eq!(came_back, [(owner(2), Signal::Enter(best))]);
}

/// Many waiters follow the first one to another node in queue order, at a rate that depends on that
/// node's round trip. A stalled waiter delays nobody. If the old node recovers, the waiters that
/// have not moved yet stay there.
#[test]
fn waiters_move_to_another_node_in_order_at_a_limited_rate() {
    let best = ranks().as_slice()[0];
    let second = ranks().as_slice()[1];
    let mut cohorts = cohorts();
    cohorts.set_burst(2);
    cohorts.handle_delay(
        second,
        Delay { latest: Duration::from_millis(16), shortest: Duration::ZERO },
    );
    for number in 1..=8 {
        cohorts.handle_poll(
            &mut queued(number, u64::from(number), at(0)),
            result(number.into()),
            at(0),
        );
    }
    signals(&mut cohorts);

    let follows = |cohorts: &mut Cohorts| {
        let told = signals(cohorts).into_iter();
        told.filter_map(|(owner, signal)| (signal == Signal::Enter(second)).then_some(owner))
            .collect::<Vec<_>>()
    };

    cohorts.move_on(owner(1), second, at(1_000));
    assert_eq!(follows(&mut cohorts), [2, 3, 4].map(owner));
    assert_eq!(cohorts.poll_timeout(), Some(at(1_001)));

    cohorts.handle_timeout(at(1_001));
    assert_eq!(follows(&mut cohorts), [owner(5)]);

    cohorts.leave(owner(6), at(1_001));
    cohorts.handle_timeout(at(1_002));
    assert_eq!(follows(&mut cohorts), [owner(7)], "who has left has no turn");

    cohorts.handle_poll(
        &mut queued(9, 9, at(1_002)),
        PollResult { time: 9_000, ..result(9) },
        at(1_002),
    );
    assert_eq!(cohorts.cohorts[&(best, key())].follows, None);
    cohorts.handle_timeout(at(1_100));
    assert!(follows(&mut cohorts).is_empty());
}

/// A new waiter enters the queue after those that the rate limit already holds back. It is skipped
/// if it gives up meanwhile.
#[test]
fn a_new_waiter_is_enqueued_after_earlier_rate_limited_waiters() {
    let node = NodeId::new(0);
    let mut cohorts = cohorts();
    cohorts.set_burst(0);
    cohorts
        .handle_delay(node, Delay { latest: Duration::from_millis(16), shortest: Duration::ZERO });
    (1..=4).for_each(|number| cohorts.listen(owner(number), key()));
    let entered = [1, 2, 3, 4].map(|number| cohorts.enter(owner(number), node, at(5)));
    assert_eq!(entered, [true, false, false, false]);
    cohorts.forget(owner(2), at(5));
    cohorts.handle_timeout(at(6));
    assert_eq!(signals(&mut cohorts), [(owner(3), Signal::Enter(node))]);
    cohorts.handle_timeout(at(7));
    assert_eq!(signals(&mut cohorts), [(owner(4), Signal::Enter(node))]);
    assert_eq!(cohorts.poll_timeout(), None);
}

/// If the polling waiter fails over to a lower-ranked node, its cohort follows. If it only changes
/// its owner on the same node, the cohort stays. In both cases the next member takes over the
/// polling.
#[test]
fn waiters_follow_the_polling_waiter_to_another_node() {
    let best = ranks().as_slice()[0];
    let elsewhere = ranks().as_slice()[1];
    for to in [best, elsewhere] {
        let mut cohorts = cohorts();
        let mut first = queued(1, 10, at(0));
        let mut second = queued(2, 20, at(0));
        cohorts.handle_poll(&mut first, result(10), at(0));
        cohorts.handle_poll(&mut second, result(20), at(0));
        let poll = first.poll_timeout().expect("it leads");
        cohorts.move_on(owner(1), to, at(0));
        let lead = (owner(2), Signal::Leads(Some(poll)));
        let told = signals(&mut cohorts);
        match to == elsewhere {
            true => assert_eq!(told, [(owner(2), Signal::Enter(elsewhere)), lead]),
            false => assert_eq!(told, [lead]),
        }
    }
    let mut cohorts = cohorts();
    cohorts.move_on(owner(1), best, at(0));
    assert!(signals(&mut cohorts).is_empty(), "it had no position");

    let mut first = queued(1, 10, at(0));
    let mut second = queued(2, 20, at(0));
    cohorts.handle_poll(&mut first, result(10), at(0));
    cohorts.handle_poll(&mut second, result(20), at(0));
    cohorts.move_on(owner(2), elsewhere, at(0));
    assert!(signals(&mut cohorts).is_empty(), "it did not lead");
}

/// A waiter's pending signals are merged. Each kind is kept once, and of several `Leads` signals
/// the last one wins.
#[test]
fn repeated_signals_to_a_waiter_coalesce() {
    let mut marks = Signals::default();
    assert!(marks.is_empty());
    for signal in [
        Signal::Leads(Some(at(1))),
        Signal::Nudged,
        Signal::Nudged,
        Signal::Leads(None),
        Signal::Usable(NodeId::new(2)),
        Signal::Enter(NodeId::new(1)),
        Signal::Woken,
    ] {
        marks.add(signal);
        assert!(!marks.is_empty());
    }
    let usable = NodeSet::first(3).filter(|node| node.index() == 2);
    assert!(marks.woken && marks.nudged && marks.usable.eq(usable));
    assert_eq!((marks.leads, marks.enters), (Some(None), Some(NodeId::new(1))));
}

/// `Woken` makes a waiter claim the key, `Nudged` makes it poll, and `Leads` sets or clears its
/// poll timer.
#[test]
fn signals_make_a_waiter_claim_poll_or_change_its_timer() {
    let signalled = |signal: Signal| {
        let mut waiter = queued(1, 10, at(0));
        waiter.poll_event();
        waiter.set_leads(false, at(0));
        let mut signals = Signals::default();
        signals.add(signal);
        waiter.handle_signals(&signals, at(100));
        waiter
    };
    assert!(signalled(Signal::Woken).poll_event().is_some(), "it claims");
    assert!(signalled(Signal::Nudged).poll_send().is_some(), "it looks");
    assert_eq!(signalled(Signal::Leads(Some(at(700)))).poll_timeout(), Some(at(700)));
    assert_eq!(signalled(Signal::Leads(Some(at(50)))).poll_timeout(), Some(at(100)));
    assert_eq!(signalled(Signal::Leads(None)).poll_timeout(), None);
    assert!(
        signalled(Signal::Usable(ranks().as_slice()[0])).poll_send().is_none(),
        "another's to look"
    );
}

/// A cohort follows its polling waiter to the next node, even if that waiter was replaced while it
/// waited for the unresponsive node.
#[test]
fn waiters_follow_their_poller_to_the_next_node_even_after_it_was_replaced() {
    let mut cohorts = cohorts();
    for number in 1..=3 {
        let score = 10 * u64::from(number);
        cohorts.handle_poll(&mut queued(number, score, at(0)), result(score), at(0));
    }
    cohorts.handle_timeout(at(1_500));
    assert!(signals(&mut cohorts).contains(&(owner(2), Signal::Nudged)));

    let next = ranks().as_slice()[1];
    cohorts.move_on(owner(1), next, at(1_501));

    assert_eq!(signals(&mut cohorts), [2, 3].map(|number| (owner(number), Signal::Enter(next))));
}

#[test]
fn the_first_waiter_follows_the_holder_and_any_other_the_entry_ahead_of_it() {
    let holder = Some(Holder { value: message::HolderValue::Owner(owner(1)), remaining: None });
    for (before, predecessor) in [(0, 1), (1, 2)] {
        let (ahead, holder) = (Some(owner(2)), holder.clone());
        let position = Position {
            before,
            ahead,
            score: 7,
            entered: true,
            time: 0,
            holder,
            unfinished: false,
            was_in_use: false,
        };
        assert_eq!(
            PollResult::of(&position, false, NodeSet::EMPTY).predecessor,
            Some(owner(predecessor))
        );
    }
}

/// Waiters 1 to `count`, each directly behind the owner with the previous number.
fn chain(count: u8) -> Cohorts {
    let mut cohorts = cohorts();
    for number in 1..=count {
        let result = PollResult { predecessor: Some(owner(number - 1)), ..result(number.into()) };
        cohorts.listen(owner(number), key());
        cohorts.handle_poll(&mut queued(number, number.into(), at(0)), result, at(0));
    }
    cohorts
}

/// Without word from the node, the client would never notice that another client's waiter has
/// re-entered ahead.
#[test]
fn a_release_wakes_the_clients_next_waiter_at_most_twice_without_a_wake_up_from_the_node() {
    let mut cohorts = chain(4);
    cohorts.handle_release(owner(9), &key(), at(1));
    assert!(signals(&mut cohorts).is_empty(), "nobody waits behind that owner");

    for (next, is_woken) in [(1, true), (2, true), (3, false), (4, true)] {
        cohorts.handle_release(owner(next - 1), &key(), at(1));
        assert_eq!(
            signals(&mut cohorts).contains(&(owner(next), Signal::Woken)),
            is_woken,
            "{next}"
        );
        if !is_woken {
            assert_eq!(
                cohorts.handle_wake_up(ranks().as_slice()[0], owner(next), key(), at(1)),
                None
            );
        }
        cohorts.leave(owner(next), at(1));
    }
}

/// Expected are the first wake-ups for a waiter that was woken by a release, for a leader, and for
/// a reader.
#[test]
fn expected_wake_ups_are_exempt_from_the_rate_limit() {
    let mut cohorts = chain(3);
    let node = ranks().as_slice()[0];
    let reader = OwnerKind::QueuedReader.owner([4; 16]);
    cohorts.listen(reader, key());
    cohorts.handle_release(owner(0), &key(), at(0));
    cohorts.leave(owner(1), at(0));
    cohorts.wake_up_windows.insert(node, (at(0), MAX_WAKE_UPS_PER_SECOND));
    signals(&mut cohorts);

    for now in [0, 500] {
        for owner in [owner(1), owner(2), owner(3), reader] {
            assert_eq!(cohorts.handle_wake_up(node, owner, key(), at(now)), None);
        }
    }
    assert_eq!(
        signals(&mut cohorts),
        [owner(1), owner(2), reader].map(|owner| (owner, Signal::Woken))
    );
}

#[test]
fn a_late_wake_up_does_not_pass_on_the_key_of_a_transferred_lease() {
    let params = Params {
        quorum: Quorum::of(3).unwrap(),
        ttl: ttl(10_000),
        drift: Drift::default(),
        min_validity: Duration::ZERO,
        timeouts: Timeouts::fixed(Duration::from_millis(200)),
    };
    for is_transferred in [false, true] {
        let mut lease =
            Lease::acquire(params, key(), owner(1), Asking::Claim, Options::default(), at(0));
        if is_transferred {
            lease.transfer();
        } else {
            lease.release(at(0));
        }
        let mut cohorts = chain(1);
        cohorts.forget_lease(&lease, at(0));
        assert_eq!(
            cohorts.handle_wake_up(NodeId::new(0), owner(1), key(), at(1)).is_none(),
            is_transferred
        );
    }
}

#[test]
fn a_waiter_for_a_permit_is_offered_only_slots_of_its_semaphore() {
    let [ours, other] = [b"s", b"t"].map(|name| Semaphore::new(name, 3).unwrap());
    assert_eq!(wake_up_signal(ours.queue(), &ours.slot(2)), Some(Signal::Offered(2)));
    assert_eq!(wake_up_signal(ours.queue(), &other.slot(2)), None);
}

/// The waiter that moves first may get the key at once, and so never report a position.
#[test]
fn waiters_follow_one_that_claims_the_key_on_a_higher_ranked_node() {
    let mut cohorts = cohorts();
    for number in 2..=3 {
        cohorts.handle_poll(
            &mut at_the_second(number, number.into(), at(0)),
            result(number.into()),
            at(0),
        );
    }

    cohorts.handle_claim(&at_the_second(4, 4, at(0)), at(10));
    assert_eq!(signals(&mut cohorts), []);

    let first = queued(1, 1, at(20));
    cohorts.handle_claim(&first, at(20));
    assert_eq!(
        signals(&mut cohorts),
        [2, 3].map(|number| (owner(number), Signal::Enter(first.node())))
    );
}

/// The recipient of a donation may see its new position in a poll, and is still only a waiter.
#[test]
fn a_waiter_whose_position_improves_goes_on_polling() {
    let mut cohorts = cohorts();
    let mut waiter = queued(1, 50, at(0));
    cohorts.handle_poll(&mut waiter, result(50), at(0));

    cohorts.handle_poll(&mut waiter, result(10), at(1_000));

    assert!(leads(&waiter));
    assert_eq!(signals(&mut cohorts), []);
}
