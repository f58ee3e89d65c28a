//! Step-by-step tests of one request.

use super::*;
use crate::protocol::fixtures::{at, ms};
use crate::protocol::lock::message::{HolderValue, NotSent, Owner, Position, Uncounted};
use crate::protocol::nodes::restart::Eligibility;

fn three() -> Quorum {
    Quorum::of(3).unwrap()
}

/// Rules that allow the queue, with a wait limit of five seconds and a backoff from 20 to 250 ms.
fn rules() -> Rules {
    Rules {
        quorum: three(),
        wait: Wait::AtMost(ms(5_000)),
        backoff: Backoff::new(ms(20), ms(250)),
        queues: true,
        contended: false,
        is_single: false,
    }
}

/// The default test rules, with the queue disabled.
fn alone() -> Rules {
    Rules { queues: false, ..rules() }
}

/// A request that began at 1 s.
fn begun(rules: Rules) -> WaitStrategy {
    WaitStrategy::new(rules, at(1_000))
}

fn holder(byte: u8, remaining: Option<Duration>) -> Holder {
    Holder { value: HolderValue::Owner(Owner::from_bytes([byte; 16])), remaining }
}

fn held(byte: u8) -> Reply {
    Reply::Held(holder(byte, None))
}

fn failed(failure: Failure, replies: &[Reply]) -> Failed {
    let mut round = Round::new(three(), at(1_000));
    for (node, reply) in replies.iter().enumerate() {
        round.record(NodeId::new(node), reply.clone(), at(1_001));
    }
    Failed { failure, round, at: at(1_002) }
}

/// A failed attempt in which one other holder has two of the three nodes.
fn contended() -> Failed {
    failed(Failure::Contended, &[held(1), held(1)])
}

fn unavailable() -> Failed {
    failed(
        Failure::Unavailable,
        &[Reply::NotSent(NotSent::Suspect), Reply::NotSent(NotSent::Suspect)],
    )
}

fn young() -> Failed {
    let vote = || Reply::Uncounted(Uncounted::TooYoung { until: at(3_000) });
    failed(Failure::TooYoung { until: at(3_000) }, &[vote(), vote()])
}

fn spent() -> Failed {
    failed(Failure::Unavailable, &[Reply::CounterExhausted, Reply::CounterExhausted])
}

fn lost() -> Reply {
    Reply::Unknown(Unknown::Timeout(ms(200)))
}

const QUEUE: Step = Step::Queue { until: Instant::from_nanos(6_000_000_000) };
const FOREVER: Step = Step::Queue { until: Instant::FAR_FUTURE };
const SET: Step = Step::Attempt(Asking::Set);

/// How long the request sleeps, counted from `now`.
fn slept(strategy: &WaitStrategy, now: Instant) -> Duration {
    let Step::Sleep(until) = strategy.step() else { panic!("{:?}", strategy.step()) };
    until.since(now)
}

/// A request that is queued after one contended attempt.
fn queueing() -> WaitStrategy {
    let mut strategy = begun(rules());
    strategy.handle_failure(contended(), 0, at(1_002));
    assert_eq!(strategy.step(), QUEUE);
    strategy
}

/// The first attempt is a plain set. If it finds the key held, the request enters the queue without
/// a pause.
#[test]
fn a_contended_acquire_enters_the_queue() {
    let strategy = begun(rules());
    assert_eq!(strategy.step(), SET);
    queueing();
}

/// If a key is known to be contended, the request enters the queue directly, unless it may not
/// queue.
#[test]
fn an_acquire_of_a_contended_key_enters_the_queue_directly() {
    let hinted = Rules { contended: true, ..rules() };
    assert_eq!(begun(hinted).step(), QUEUE);
    assert_eq!(begun(Rules { queues: false, ..hinted }).step(), SET);
    let unlimited = begun(Rules { wait: Wait::Unlimited, ..hinted });
    assert_eq!(unlimited.step(), Step::Queue { until: Instant::FAR_FUTURE });
}

/// An outage leads to backoff and another plain attempt, not to the queue.
#[test]
fn an_outage_leads_to_backoff() {
    let mut strategy = begun(rules());
    strategy.handle_failure(unavailable(), 0, at(1_002));
    assert_eq!(slept(&strategy, at(1_002)), ms(10), "half of the first bound");
    strategy.handle_timeout(at(1_011));
    assert_eq!(slept(&strategy, at(1_002)), ms(10), "too early");
    strategy.handle_timeout(at(1_012));
    assert_eq!(strategy.step(), SET);
}

/// Without a queue, later attempts are claims, which return the holder's remaining TTL.
#[test]
fn retries_without_a_queue_use_the_claim_script() {
    let mut strategy = begun(alone());
    strategy.handle_failure(contended(), 0, at(1_002));
    assert_eq!(slept(&strategy, at(1_002)), ms(10));
    strategy.handle_timeout(at(1_012));
    assert_eq!(strategy.step(), Step::Attempt(Asking::Claim));
}

/// A backoff pause never exceeds the holder's remaining TTL, is short after a split vote, and is
/// never below the minimum.
#[test]
fn backoff_depends_on_why_the_attempt_failed() {
    let ends_soon = || Reply::Held(holder(1, Some(ms(3))));
    for (failure, random, pause) in [
        (failed(Failure::Contended, &[ends_soon(), ends_soon()]), 0, ms(4)),
        (failed(Failure::Contended, &[held(1), held(2), Reply::Granted]), 0, MIN_PAUSE),
        (failed(Failure::Contended, &[held(1), held(2), Reply::Granted]), u64::MAX, ms(5)),
        (failed(Failure::Exhausted { remaining: ms(1) }, &[]), 0, ms(10)),
    ] {
        let mut strategy = begun(alone());
        strategy.handle_failure(failure, random, at(1_002));
        let slept = slept(&strategy, at(1_002));
        assert!(slept <= pause && slept + ms(1) > pause, "{slept:?}, not {pause:?}");
    }
}

/// The last backoff pause ends at the wait deadline. One more attempt follows at once, and its
/// failure ends the request.
#[test]
fn the_last_backoff_is_cut_off_at_the_wait_limit() {
    let mut strategy = begun(Rules { wait: Wait::AtMost(ms(15)), ..alone() });
    strategy.handle_failure(contended(), 0, at(1_010));
    assert_eq!(strategy.step(), Step::Sleep(at(1_015)));
    strategy.handle_timeout(at(1_015));
    assert!(matches!(strategy.step(), Step::Attempt(_)));
    strategy.handle_failure(unavailable(), 0, at(1_020));
    assert_eq!(strategy.step(), Step::Fail);

    let end = strategy.into_end();
    assert_eq!(
        (end.waited, end.last.failure, end.holder),
        (Some(ms(20)), Failure::Unavailable, None)
    );
}

/// The wait ends at its deadline, and not before.
#[test]
fn a_failure_at_the_deadline_ends_the_wait() {
    for (now, over) in [(5_999, false), (6_000, true)] {
        let mut strategy = begun(rules());
        strategy.handle_failure(contended(), 0, at(now));
        assert_eq!(strategy.step() == Step::Fail, over);

        let mut strategy = queueing();
        strategy.handle_claim_failed(unavailable(), at(now));
        assert_eq!(strategy.step() == Step::Fail, over);

        let mut strategy = queueing();
        strategy.handle_timeout(at(now));
        assert_eq!(strategy.step() == Step::Fail, over);

        let mut strategy = queueing();
        strategy.handle_unable(&lost(), 0, at(now));
        assert_eq!(strategy.step() == Step::Fail, over);
    }
}

fn behind(before: u32, holder: Option<Holder>) -> Position {
    Position {
        before,
        ahead: None,
        score: 1,
        entered: true,
        time: 0,
        holder,
        unfinished: false,
        was_in_use: false,
    }
}

/// The queue node alone cannot tell a stray key from a holder, so a single attempt then asks all
/// nodes.
#[test]
fn a_single_attempt_on_a_contended_key_believes_the_queue_only_about_a_waiter() {
    let stray = Holder { value: HolderValue::Foreign(b"x"[..].into()), remaining: None };
    for (position, expected) in [
        (behind(1, None), Step::Fail),
        (behind(1, Some(holder(7, None))), Step::Fail),
        (behind(0, Some(holder(7, Some(ms(500))))), SET),
        (behind(1, Some(stray)), SET),
        (Position { unfinished: true, ..behind(150, None) }, SET),
    ] {
        let mut strategy =
            begun(Rules { wait: Wait::No, contended: true, is_single: true, ..rules() });
        assert_eq!(strategy.step(), Step::Queue { until: at(1_000) });
        strategy.handle_queued(NodeId::new(0), position, at(1_000));
        strategy.handle_timeout(at(1_002));
        assert_eq!(strategy.step(), expected);
    }
}

#[test]
fn a_single_attempt_asks_again_for_one_reservation_if_the_key_may_be_a_waiters() {
    for (was_in_use, now, expected) in [
        (true, 1_000, Step::Sleep(at(1_001))),
        (true, 1_100, Step::Sleep(at(1_150))),
        (true, 1_450, Step::Sleep(at(1_500))),
        (true, 1_500, SET),
        (false, 1_100, SET),
    ] {
        let mut strategy =
            begun(Rules { wait: Wait::No, contended: true, is_single: true, ..rules() });
        strategy.handle_queued(
            NodeId::new(0),
            Position { was_in_use, ..behind(0, Some(holder(7, None))) },
            at(1_000),
        );
        strategy.plan_to_ask_again(ms(500), at(now));
        strategy.handle_timeout(at(now));
        assert_eq!(strategy.step(), expected);
    }
}

#[test]
fn a_long_wait_asks_again_only_about_a_key_that_is_new() {
    for (last_owner, expected) in [(7, SET), (8, Step::Queue { until: at(3_001) })] {
        let mut strategy =
            begun(Rules { wait: Wait::AtMost(ms(2_000)), contended: true, ..rules() });
        for (owner, polled_at) in [(7, 1_900), (last_owner, 2_900)] {
            let position = Position { was_in_use: true, ..behind(0, Some(holder(owner, None))) };
            strategy.handle_queued(NodeId::new(0), position, at(polled_at));
        }
        strategy.plan_to_ask_again(ms(500), at(3_000));
        strategy.handle_timeout(at(3_000));
        assert_eq!(strategy.step(), expected);
    }
}

/// `Wait::No` reports the attempt's own failure, whereas a wait limit of zero reports a timeout.
#[test]
fn an_acquire_without_a_wait_makes_one_attempt_and_reports_its_failure() {
    let mut strategy = begun(Rules { wait: Wait::No, ..rules() });
    strategy.handle_failure(contended(), 0, at(1_000));
    assert_eq!(strategy.step(), Step::Fail);
    assert_eq!(strategy.into_end().waited, None);

    let mut strategy = begun(Rules { wait: Wait::AtMost(Duration::ZERO), ..rules() });
    strategy.handle_failure(contended(), 0, at(1_002));
    assert_eq!(strategy.into_end().waited, Some(ms(2)));
}

/// If the fencing counters are exhausted, the request fails at once, after a direct attempt or a
/// claim from the queue.
#[test]
fn exhausted_fencing_tokens_are_not_retried() {
    assert!(spent().is_final() && spent().tokens_exhausted() && !unavailable().is_final());
    let elsewhere = Failed { failure: Failure::Contended, ..spent() };
    assert!(!elsewhere.is_final(), "only if nothing else stood in the way");

    let mut strategy = begun(rules());
    strategy.handle_failure(spent(), 0, at(1_002));
    assert_eq!(strategy.step(), Step::Fail);
    let mut claiming = queueing();
    claiming.handle_queued(NodeId::new(1), behind(1, Some(holder(7, None))), at(1_000));
    claiming.handle_claim_failed(spent(), at(1_500));
    assert_eq!(claiming.step(), Step::Fail);
    for end in [strategy.into_end(), claiming.into_end()] {
        assert!(end.waited.is_none() && end.holder.is_none() && end.last.is_final());
    }
}

/// A failed claim leaves the waiter in the queue if the cause is contention or an outage.
#[test]
fn a_waiter_stays_queued_after_a_failed_claim() {
    let mut strategy = queueing();
    for failure in [contended(), unavailable()] {
        strategy.handle_claim_failed(failure, at(2_000));
        assert_eq!(strategy.step(), QUEUE);
    }
}

/// If the queue node was unreachable or refused temporarily, the queue is tried again when an
/// attempt next finds the key held. After any other refusal it is tried again 10 s later. Until
/// then, attempts use the claim script.
#[test]
fn a_refused_queue_is_tried_again_later() {
    for (reply, again) in [
        (Reply::NotSent(NotSent::Suspect), true),
        (lost(), true),
        (Reply::Unknown(Unknown::ConnectionLost("gone".into())), true),
        (Reply::Unknown(Unknown::Error("in the script".into())), false),
        (Reply::Refused("BUSY".into()), true),
        (Reply::Forbidden("NOPERM".into()), false),
        (Reply::Unknown(Unknown::Garbled("what".into())), false),
        (Reply::Granted, false),
        (Reply::QueueFull, false),
    ] {
        let mut strategy = begun(Rules { wait: Wait::Unlimited, ..rules() });
        strategy.handle_failure(contended(), 0, at(1_002));

        strategy.handle_unable(&reply, 0, at(2_000));
        let pause = slept(&strategy, at(2_000));
        assert_eq!(pause, ms(10), "the pause is by the last failure");

        strategy.handle_timeout(at(2_010));
        let asking = if again { Asking::Set } else { Asking::Claim };
        assert_eq!(strategy.step(), Step::Attempt(asking), "{reply:?}");
        strategy.handle_failure(contended(), 0, at(2_012));
        assert_eq!(strategy.step() == FOREVER, again, "{reply:?}");
        if again {
            continue;
        }

        for (now, again) in [(11_500, false), (12_000, true)] {
            strategy.handle_timeout(at(now));
            strategy.handle_failure(contended(), 0, at(now));
            assert_eq!(strategy.step() == FOREVER, again, "{reply:?} at {now}");
        }
    }
}

#[test]
fn a_disabled_queue_is_never_entered() {
    let mut strategy = begun(Rules { wait: Wait::Unlimited, ..alone() });
    for now in [1_002, 20_000, 40_000] {
        strategy.handle_failure(contended(), 0, at(now));
        assert!(slept(&strategy, at(now)) <= ms(250));
        strategy.handle_timeout(at(now + 1_000));
        assert_eq!(strategy.step(), Step::Attempt(Asking::Claim));
    }
}

/// If too many nodes forbid the commands, waiting does not help.
#[test]
fn missing_permissions_on_a_majority_are_not_retried() {
    let no = || Reply::Forbidden("NOPERM".into());
    let forbidden = |replies: &[Reply]| failed(Failure::Unavailable, replies);
    assert!(forbidden(&[no(), no()]).is_final() && !forbidden(&[no(), no()]).tokens_exhausted());
    assert!(
        !forbidden(&[no(), Reply::NotSent(NotSent::Suspect)]).is_final(),
        "the other two may grant"
    );
    assert!(!forbidden(&[Reply::Refused("BUSY".into()), Reply::Refused("BUSY".into())]).is_final());
    let mut strategy = begun(rules());
    strategy.handle_failure(forbidden(&[no(), no()]), 0, at(1_002));
    assert_eq!(strategy.step(), Step::Fail);
    assert_eq!(strategy.into_end().waited, None);
}

/// If queueing fails before any attempt was made, the backoff is that for a held lock with an
/// unknown TTL.
#[test]
fn a_queue_failure_before_the_first_attempt_backs_off_as_for_a_held_lock() {
    let mut strategy = begun(Rules { contended: true, ..rules() });
    strategy.handle_unable(&lost(), u64::MAX, at(1_200));
    let pause = slept(&strategy, at(1_200));
    assert!(pause > ms(19) && pause <= ms(20), "{pause:?}");
}

/// A request that gives up reports its last failure. After contention, it also reports the holder
/// that the queue node named.
#[test]
fn a_timeout_reports_the_holder_that_the_queue_node_named() {
    let told = |last: Option<Failed>, holder: Option<Holder>| {
        let mut strategy = begun(Rules { contended: true, ..rules() });
        strategy.handle_queued(NodeId::new(1), behind(1, holder), at(1_000));
        if let Some(last) = last {
            strategy.handle_claim_failed(last, at(2_000));
        }
        strategy.handle_timeout(at(6_000));
        strategy.into_end()
    };
    let known = Some((NodeId::new(1), holder(7, None)));
    assert_eq!(told(Some(contended()), Some(holder(7, None))).holder, known);
    assert_eq!(told(Some(contended()), None).holder, None);
    assert_eq!(told(Some(unavailable()), Some(holder(7, None))).holder, None);

    let never_asked = told(None, Some(holder(7, None)));
    assert_eq!((never_asked.holder, never_asked.waited), (known, Some(ms(5_000))));
    assert_eq!(
        (never_asked.last.failure, never_asked.last.round.pending().len()),
        (Failure::Contended, 3)
    );
    assert_eq!((never_asked.last.at, never_asked.last.round.started()), (at(1_000), at(1_000)));
}

/// The holder that a queue node named is not reported once the request has left that queue.
#[test]
fn the_holder_is_not_reported_after_leaving_the_queue() {
    let mut strategy = queueing();
    strategy.handle_queued(NodeId::new(1), behind(1, Some(holder(7, None))), at(1_000));
    strategy.handle_unable(&lost(), 0, at(2_000));
    strategy.handle_queued(NodeId::new(1), behind(1, Some(holder(7, None))), at(1_000));
    strategy.handle_timeout(at(3_000));
    strategy.handle_failure(contended(), 0, at(7_000));
    assert_eq!(strategy.into_end().holder, None);
}

/// A request whose attempt failed because of a restart delay. Its next step is to check when a
/// quorum can vote.
fn looking() -> WaitStrategy {
    let mut strategy = begun(rules());
    strategy.handle_failure(young(), 0, at(1_002));
    assert_eq!(strategy.step(), Step::CheckAvailability);
    strategy
}

/// A request fails immediately if the restart delay ends after its wait limit. If both end at the
/// same moment, it waits.
#[test]
fn a_restart_delay_that_outlasts_the_wait_fails_at_once() {
    let mut strategy = looking();
    strategy.handle_availability(Availability::Surely(at(6_001)), 0, at(1_002));
    assert_eq!(strategy.step(), Step::Fail);
    let end = strategy.into_end();
    assert_eq!((end.waited, end.last.failure), (None, Failure::TooYoung { until: at(3_000) }));

    let mut strategy = looking();
    strategy.handle_availability(Availability::Surely(at(6_000)), 0, at(1_002));
    assert_eq!(slept(&strategy, at(1_002)), RECHECK_INTERVAL);
}

#[test]
fn the_default_wait_counts_from_the_end_of_a_restart_delay() {
    let wait = Wait::AfterDelay { limit: ms(5_000), for_delays: ms(20_000) };
    let mut strategy = begun(Rules { wait, ..rules() });
    strategy.handle_failure(young(), 0, at(1_002));
    assert_eq!(strategy.deadline(), at(8_000));

    for (delay_end, deadline) in [(12_000, 17_000), (11_000, 17_000), (99_000, 26_000)] {
        strategy.handle_availability(Availability::Surely(at(delay_end)), 0, at(1_002));
        assert_eq!(strategy.deadline(), at(deadline));
        let Step::Sleep(until) = strategy.step() else { panic!("{:?}", strategy.step()) };
        strategy.handle_timeout(until);
    }
    assert_eq!(wait.deadline_after(at(0), Instant::FAR_FUTURE), at(5_000), "its end is not known");
}

/// During the restart delay, availability is rechecked at least every 250 ms. Only the first check
/// can fail the request before its wait limit.
#[test]
fn availability_is_rechecked_during_the_restart_delay() {
    let mut strategy = looking();
    strategy.handle_availability(Availability::Perhaps, 0, at(1_002));
    assert_eq!(strategy.step(), Step::Sleep(at(1_252)));
    strategy.handle_timeout(at(1_251));
    assert_eq!(strategy.step(), Step::Sleep(at(1_252)), "too early");
    strategy.handle_timeout(at(1_252));
    assert_eq!(strategy.step(), Step::CheckAvailability);
    strategy.handle_availability(Availability::Surely(at(9_000)), 0, at(1_252));
    assert_eq!(strategy.step(), Step::Sleep(at(1_502)));
    strategy.handle_timeout(at(1_502));
    strategy.handle_availability(Availability::Surely(at(1_600)), 0, at(1_502));
    assert_eq!(strategy.step(), Step::Sleep(at(1_600)));
    strategy.handle_timeout(at(1_600));
    strategy.handle_availability(Availability::Open, 0, at(1_600));
    assert_eq!(strategy.step(), SET);
}

/// If the wait limit is reached during the restart delay, the request makes one last attempt.
#[test]
fn a_wait_that_expires_during_the_restart_delay_makes_one_last_attempt() {
    let mut strategy = looking();
    strategy.handle_availability(Availability::Perhaps, 0, at(5_900));
    assert_eq!(strategy.step(), Step::Sleep(at(6_000)));
    strategy.handle_timeout(at(6_000));
    strategy.handle_availability(Availability::Perhaps, 0, at(6_000));
    assert_eq!(strategy.step(), SET);
}

/// If a claim from the queue fails because of a restart delay, the request sleeps until the delay
/// ends and then re-enters the queue. If its wait limit comes first, it fails at once.
#[test]
fn a_claim_blocked_by_the_restart_delay_requeues_when_the_delay_ends() {
    let claimed = || {
        let mut strategy = queueing();
        strategy.handle_claim_failed(young(), at(1_010));
        assert_eq!(strategy.step(), Step::CheckAvailability);
        strategy
    };
    let mut strategy = claimed();
    strategy.handle_availability(Availability::Surely(at(6_001)), 0, at(1_010));
    assert_eq!(strategy.step(), Step::Fail);
    assert_eq!(strategy.into_end().waited, None);

    let mut strategy = claimed();
    strategy.handle_availability(Availability::Surely(at(1_100)), 0, at(1_010));
    assert_eq!(strategy.step(), Step::Sleep(at(1_100)));
    strategy.handle_timeout(at(1_100));
    strategy.handle_availability(Availability::Perhaps, 0, at(1_100));
    assert_eq!(strategy.step(), Step::Sleep(at(1_350)));
    strategy.handle_timeout(at(1_350));
    strategy.handle_availability(Availability::Open, 0, at(1_350));
    assert_eq!(strategy.step(), QUEUE);

    let mut strategy = queueing();
    strategy.handle_claim_failed(young(), at(6_000));
    assert_eq!(strategy.step(), Step::Fail, "the wait is over");
}

/// If the availability check finds no restart delay to wait for, the next attempt follows a normal
/// backoff pause.
#[test]
fn an_attempt_is_retried_after_a_pause_if_no_restart_delay_applies() {
    let mut strategy = looking();
    strategy.handle_availability(Availability::Open, 0, at(1_002));
    assert_eq!(slept(&strategy, at(1_002)), ms(10));
}

/// An event that does not belong to the request's current step is ignored.
#[test]
fn events_that_do_not_match_the_current_step_are_ignored() {
    let mut strategy = begun(rules());
    strategy.handle_claim_failed(spent(), at(9_000));
    strategy.handle_unable(&Reply::QueueFull, 0, at(9_000));
    strategy.handle_availability(Availability::Surely(at(9_000)), 0, at(9_000));
    strategy.handle_timeout(at(9_000));
    assert_eq!(strategy.step(), SET);
    let mut strategy = queueing();
    strategy.handle_failure(spent(), 0, at(9_000));
    assert_eq!(strategy.step(), QUEUE);
}

#[test]
fn availability_is_the_time_at_which_a_quorum_can_vote() {
    let from = |millis: u64| Eligibility::CountsFrom(at(millis));
    let never = Eligibility::CountsFrom(Instant::FAR_FUTURE);
    let same = Eligibility::SameAs(NodeId::new(0));
    let cases: [(&[Eligibility], Availability); 10] = [
        (&[from(0), from(100), from(900)], Availability::Open),
        (&[from(900), from(101), from(0)], Availability::Surely(at(101))),
        (&[from(900), from(101)], Availability::Perhaps),
        (&[from(900)], Availability::Open),
        (&[], Availability::Open),
        (&[from(0), from(300), Eligibility::Replica], Availability::Perhaps),
        (&[from(0), Eligibility::Replica, same], Availability::Open),
        (&[from(0), never, never], Availability::Perhaps),
        (&[from(300), from(400), never], Availability::Surely(at(400))),
        (&[from(0), from(0), Eligibility::Replica], Availability::Open),
    ];

    for (eligibilities, availability) in cases {
        let connected = eligibilities.iter().copied().enumerate();
        let connected =
            connected.map(|(index, eligibility)| (NodeId::new(index), eligibility.into()));
        assert_eq!(
            Availability::of(three(), connected, at(100)),
            availability,
            "{eligibilities:?}"
        );
    }
}
