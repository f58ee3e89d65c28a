//! Tests of what a lease's driver waits for, and for how long.

use super::*;
use crate::protocol::fixtures::ms;
use crate::protocol::lock::fencing::{FencingToken, Retention};
use crate::protocol::lock::renewal::{Due, Renewal};

fn adaptive() -> Params {
    Params { timeouts: Timeouts { reply: ms(200), limit: Some(ms(2_000)) }, ..params(3) }
}

#[test]
fn adapted_timeouts_end_while_a_grant_would_leave_the_minimum_validity() {
    let slow = RoundTrip::default().with_sample(ms(2_000));
    let short = Params { ttl: ttl(2_000), ..adaptive() };
    assert_eq!(short.adapted(slow).timeouts, Timeouts { reply: ms(978), limit: Some(ms(978)) });
    assert_eq!(params(3).adapted(slow), params(3), "fixed timeouts do not adapt");
}

#[test]
fn an_extension_gives_up_early_only_if_a_retry_could_do_without_the_pending_nodes() {
    let failed = || Reply::Unknown(Unknown::Closed);
    for (replies, took, wait) in [
        (vec![], 2, 8_000),
        (vec![Reply::Granted], 2, 8_000),
        (vec![failed()], 2, 8_000),
        (vec![failed(), Reply::Granted], 2, 4_000),
        (vec![failed(), Reply::Granted], 5_000, 8_000),
        (vec![Reply::Absent, Reply::Granted], 2, 2_000),
        (vec![Reply::Absent, Reply::Granted], 1_500, 3_000),
    ] {
        let mut lease =
            Lease::acquire(adaptive(), key(), OWNER, Asking::Set, Options::default(), at(0));
        round_trip(&mut lease, at(0), &Reply::Granted, at(1));
        lease.extend(ttl(10_000), at(1_898));
        for (send, reply) in drain(&mut lease, at(1_898)).iter().zip(&replies) {
            answer(&mut lease, send, reply.clone(), at(1_898 + took));
        }
        assert_eq!(lease.poll_timeout(), Some(at(1_898 + wait)), "{replies:?} after {took} ms");
    }

    assert_eq!(
        extending(3, at(1_000)).0.poll_timeout(),
        Some(at(1_200)),
        "a fixed timeout applies as it is"
    );
}

#[test]
fn a_lease_has_unsent_calls_until_it_is_drained() {
    let mut lease = lease(3);
    assert!(lease.has_unsent());
    drain(&mut lease, at(0));
    assert!(!lease.has_unsent());
}

#[test]
fn only_the_grants_of_a_plain_acquire_or_release_may_be_buffered() {
    let mut releasing = held_lease(5);
    releasing.release(at(5));
    for lease in [lease(5), releasing] {
        assert_eq!(
            lease.deferrable_grants(),
            Some(DeferrableGrants { call: lease.call(), count: 2 })
        );
    }

    let mut retrying = lease(5);
    retrying.retry_refusals();
    assert!(retrying.retries_refusals() && !lease(5).retries_refusals());
    let fence = Some(Fence::Advance { candidate: 1, retention: Retention::new(ms(1)) });
    let mut doubting = lease_with(5, Options { fence, expected: Some(1), ..Options::default() });
    let sends = drain(&mut doubting, at(0));
    assert!(doubting.deferrable_grants().is_some());
    answer(&mut doubting, &sends[0], Reply::Fenced(FencingToken::new(2)), at(1));
    for lease in [retrying, doubting, extending(5, at(5)).0] {
        assert_eq!(lease.deferrable_grants(), None);
    }
}

/// Each reply is read at 1 ms and handled at 9 ms. Only the first grant of three nodes can have
/// been buffered.
#[test]
fn the_latency_of_a_buffered_grant_ends_when_it_was_read() {
    for (replies, latencies) in
        [([Reply::Granted, Reply::Granted], [1, 9]), ([held(), Reply::Granted], [9, 9])]
    {
        let mut lease = lease(3);

        for (ToSend { node, call, .. }, reply) in drain(&mut lease, at(0)).into_iter().zip(replies)
        {
            let eligibility = Eligibility::COUNTS;
            let answer = Answer {
                node,
                call,
                connection: C1,
                creates: true,
                reply,
                eligibility,
                read: at(1),
            };
            lease.handle_answer(answer, at(9));
        }

        assert_eq!(
            lease.round().votes().take(2).map(|vote| vote.elapsed).collect::<Vec<_>>(),
            latencies.map(ms)
        );
    }
}

#[test]
fn a_release_may_be_unwritten_until_each_silent_node_has_replied_to_it() {
    let mut lease = lease(3);
    let sets = drain(&mut lease, at(0));
    assert!(!lease.has_unwritten_undo());
    answer_all(&mut lease, &sets[..2], &held(), at(1));
    let undos = drain(&mut lease, at(1));
    assert!(lease.has_unwritten_undo());
    answer(&mut lease, &undos[2], Reply::Absent, at(2));
    assert!(!lease.has_unwritten_undo());
}

#[test]
fn a_minimum_hold_postpones_the_release_until_the_validity_ends_at_the_latest() {
    let mut lease = held_lease(3);
    lease.hold_until(at(60_000));
    assert_eq!([9_897, 9_898].map(|now| lease.release_postponed(at(now))), [Some(at(9_898)), None]);

    lease.abandon(at(5));
    assert_eq!(
        (lease.end(), lease.poll_send()),
        (Some(End::Transferred), None),
        "the keys are left to expire"
    );
    assert_eq!(lease.release_postponed(at(5)), None);
}

#[test]
fn a_refusal_that_was_held_back_does_not_postpone_a_timeout_that_is_due() {
    let params = Params { quorum: Quorum::of(5).unwrap(), ..adaptive() };
    let mut lease = Lease::acquire(params, key(), OWNER, Asking::Claim, Options::default(), at(0));
    lease.retry_refusals();
    let replies = [Reply::Granted, Reply::Granted, Reply::Refused("busy".into()), held()];
    for (send, reply) in drain(&mut lease, at(0)).iter().zip(replies) {
        answer(&mut lease, send, reply, at(1));
    }
    lease.handle_timeout(lease.reply_deadline().unwrap());
    assert!(matches!(lease.poll_event(), Some(Event::Failed(_))));
}

#[test]
fn a_late_grant_is_not_taken_for_the_reply_to_the_undo() {
    let mut lease = lease(3);
    let sets = drain(&mut lease, at(0));
    answer_all(&mut lease, &sets[..2], &held(), at(1));
    let undos = drain(&mut lease, at(1));
    answer(&mut lease, &sets[2], Reply::Granted, at(2));
    assert!(!lease.is_undone());
    answer(&mut lease, &undos[2], Reply::Granted, at(3));
    assert!(lease.is_undone());
}

#[test]
fn an_undo_waits_for_the_nodes_of_a_lease_that_was_transferred_with_a_write_in_flight() {
    let resumed = Resumed {
        longest_ttl: ttl(10_000),
        before: at(1_000),
        has_write_in_flight: true,
        may_be_rewritten: false,
        has_uncounted_key: false,
    };
    let mut lease = Lease::resume(params(3), key(), OWNER, resumed, Options::default(), at(0));
    round_trip(&mut lease, at(0), &Reply::Granted, at(1));
    lease.abandon(at(2));
    let releases = drain(&mut lease, at(2));
    assert!(!lease.is_undone());
    answer_all(&mut lease, &releases, &Reply::Granted, at(3));
    assert!(lease.is_undone());
}

/// The third node replies to the extension, and then perhaps to the claim that heals it.
#[test]
fn a_lease_is_renewed_sooner_while_another_owner_has_one_of_its_nodes() {
    let held_by = |value| Reply::Held(Holder { value, remaining: None });
    let waiter = held_by(HolderValue::Owner(Owner::from_bytes([7; 16])));
    for (replies, next) in [
        (vec![waiter.clone()], 1_200),
        (vec![Reply::Absent, waiter.clone()], 1_200),
        (vec![Reply::Absent, Reply::Granted], 4_000),
        (vec![held_by(HolderValue::read(b"foreign"))], 1_200),
    ] {
        let (mut lease, mut sends) = extending(3, at(1_000));
        answer_all(&mut lease, &sends[..2], &Reply::Granted, at(1_001));
        for reply in &replies {
            answer(&mut lease, sends.last().unwrap(), reply.clone(), at(1_002));
            sends = drain(&mut lease, at(1_002));
        }
        assert_eq!(
            Renewal::new(&lease, ttl(9_000), 0).due(&lease),
            Due::Extension(at(next)),
            "{replies:?}"
        );

        lease.extend(ttl(9_000), at(next));
        round_trip(&mut lease, at(next), &Reply::Granted, at(next + 1));
        assert_eq!(lease.displaced_at(), None);
    }
}

#[test]
fn a_displaced_lease_retries_with_jitter_at_any_distance() {
    let rival = Reply::Held(Holder {
        value: HolderValue::Owner(Owner::from_bytes([7; 16])),
        remaining: None,
    });
    for (refused, earliest, latest) in [(1_002, 1_100, 1_200), (1_500, 1_500, 1_600)] {
        let (mut lease, sends) = extending(3, at(1_000));
        answer_all(&mut lease, &sends[..2], &Reply::Granted, at(1_001));
        answer(&mut lease, &sends[2], rival.clone(), at(refused));

        let mut renewal = Renewal::new(&lease, ttl(9_000), 0);
        for event in [lease.poll_event().unwrap(), Event::NotExtended(NotExtended::Unconfirmed)] {
            for (random, due) in [(u32::MAX, earliest), (0, latest)] {
                renewal.handle_event(event, &lease, random, at(refused + 100));
                assert_eq!(renewal.due(&lease), Due::Extension(at(due)), "{event:?}");
            }
        }
    }
}
