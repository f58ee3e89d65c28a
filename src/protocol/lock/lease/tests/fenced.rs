//! Tests of how a fenced lease derives its token.

use super::*;
use crate::protocol::lock::fencing::{Carry, Fence, FencingToken, Retention};

fn week() -> Retention {
    Retention::new(Duration::from_secs(604_800))
}

fn fenced(nodes: usize) -> Lease {
    lease_with(nodes, advancing())
}

/// Options for a fenced acquire with the candidate 100.
fn advancing() -> Options {
    let fence = Some(Fence::Advance { candidate: 100, retention: week() });
    Options { fence, ..Options::default() }
}

fn number(number: u64) -> Reply {
    Reply::Fenced(FencingToken::new(number))
}

fn carry(token: u64) -> Carry {
    Carry { token: FencingToken::new(token), retention: week() }
}

/// A lease on three nodes that returned these counters at 10 ms.
fn claimed(numbers: [u64; 3]) -> Lease {
    let mut lease = fenced(3);
    let sends = drain(&mut lease, at(0));
    for (send, given) in sends.iter().zip(numbers) {
        answer(&mut lease, send, number(given), at(10));
    }
    lease
}

fn fences(sends: &[ToSend]) -> Vec<Option<Fence>> {
    let fence = |send: &ToSend| match &send.operation {
        Operation::Claim { fence, .. } => *fence,
        _ => None,
    };
    sends.iter().map(fence).collect()
}

/// Usually all nodes return the proposed token. The acquire then ends after one round, without
/// waiting for the third node.
#[test]
fn equal_fencing_counters_need_only_one_round() {
    let mut lease = fenced(3);
    let sends = drain(&mut lease, at(0));
    assert_eq!(fences(&sends), [Some(Fence::Advance { candidate: 100, retention: week() }); 3]);
    answer(&mut lease, &sends[0], number(100), at(10));
    assert_eq!(lease.fencing_token(), None);
    answer(&mut lease, &sends[2], number(100), at(10));

    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
    assert_eq!(lease.fencing_token(), Some(FencingToken::new(100)));
    answer(&mut lease, &sends[1], number(700), at(11));
    assert_eq!(lease.fencing_token(), Some(FencingToken::new(100)), "a straggler changes nothing");
    assert!(drain(&mut lease, at(11)).is_empty());
}

/// If the client's and the nodes' clocks are close, the first attempt uses plain commands instead
/// of the claim script.
#[test]
fn the_first_fenced_attempt_needs_no_script_if_clocks_agree() {
    for (near, asking, name) in [
        (true, Asking::Set, "fenced set"),
        (true, Asking::Claim, "claim"),
        (false, Asking::Set, "claim"),
    ] {
        let mut lease =
            Lease::acquire(params(1), key(), OWNER, asking, Options { near, ..advancing() }, at(0));
        assert_eq!(names(&drain(&mut lease, at(0))), [(0, name)], "{asking:?}, near: {near}");
    }
}

/// In the round that raises the counters, only an eligible node votes, even if that node granted
/// the lock before.
#[test]
fn raising_the_counter_on_an_ineligible_node_is_not_a_vote() {
    let mut lease = claimed([100, 120, 100]);
    let raise = drain(&mut lease, at(10)).remove(0);
    let eligibility = Eligibility::CountsFrom(at(5_000));
    let node = raise.node;
    let call = raise.call;
    let reply = number(120);
    let answer =
        Answer { node, call, connection: C1, creates: false, reply, eligibility, read: at(11) };
    assert_eq!(lease.weighed(&answer), Reply::Uncounted(Uncounted::TooYoung { until: at(5_000) }));
}

/// If the counters differ, a second round raises them on all nodes. The lock is held once Q nodes
/// have the highest value, and its validity counts from before the first round.
#[test]
fn differing_counters_are_raised_in_a_second_round() {
    let mut lease = claimed([100, 120, 100]);
    assert_eq!((lease.poll_event(), lease.fencing_token()), (None, None));
    let raises = drain(&mut lease, at(10));
    assert_eq!(names(&raises), [(0, "raise"), (1, "raise"), (2, "raise")]);
    assert!(raises.iter().all(
        |send| matches!(send.operation, Operation::Raise { carry: c, .. } if c == carry(120))
    ));

    answer(&mut lease, &raises[0], Reply::Granted, at(20));
    assert_eq!(lease.poll_event(), None);
    answer(&mut lease, &raises[2], Reply::Granted, at(20));

    let Some(Event::Held(validity)) = lease.poll_event() else { panic!("not held") };
    assert_eq!(validity.until(), at(9_898));
    assert_eq!(lease.fencing_token(), Some(FencingToken::new(120)));
}

/// Raising the counter is a vote only on a node that granted the claim. On other nodes the key may
/// be a queue reservation, which expires long before the validity ends.
#[test]
fn only_nodes_that_granted_the_lock_vote_in_the_second_round() {
    let mut lease = fenced(3);
    let sends = drain(&mut lease, at(0));
    answer(&mut lease, &sends[2], Reply::NotSent(NotSent::Backlog), at(1));
    answer(&mut lease, &sends[0], number(100), at(10));
    answer(&mut lease, &sends[1], number(120), at(10));
    let raises = drain(&mut lease, at(10));

    answer(&mut lease, &raises[0], Reply::Granted, at(20));
    answer(&mut lease, &raises[2], Reply::Granted, at(20));
    assert_eq!((lease.poll_event(), lease.validity()), (None, None));
    answer(&mut lease, &raises[1], Reply::Granted, at(21));

    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
}

/// A node that no longer has this owner's key does not vote in the second round, whatever its
/// counter. Without a quorum, the attempt is undone.
#[test]
fn nodes_that_lost_the_key_do_not_vote_in_the_second_round() {
    let mut lease = claimed([100, 120, 100]);
    let raises = drain(&mut lease, at(10));
    answer(&mut lease, &raises[1], Reply::Granted, at(20));
    answer(&mut lease, &raises[0], held(), at(20));
    answer(&mut lease, &raises[2], Reply::Absent, at(20));

    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Contended)));
    assert_eq!(lease.fencing_token(), None);
    assert_eq!(names(&drain(&mut lease, at(20))), [(0, "release"), (1, "release"), (2, "release")]);
}

/// If the round that raises the counters gets no replies, it times out and the acquire is undone.
#[test]
fn a_timeout_while_raising_counters_undoes_the_acquire() {
    let mut lease = claimed([100, 120, 100]);
    drain(&mut lease, at(10));
    assert_eq!(lease.poll_timeout(), Some(at(210)));
    lease.handle_timeout(at(210));

    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Unavailable)));
    assert_eq!(drain(&mut lease, at(210)).len(), 3);
}

/// Rule 1: if raising the counters uses up the validity, the acquire fails.
#[test]
fn raising_counters_too_slowly_fails_the_acquire() {
    let mut lease = claimed([100, 120, 100]);
    let raises = drain(&mut lease, at(10));
    answer_all(&mut lease, &raises[..2], &Reply::Granted, at(9_000));

    let remaining = Duration::from_millis(898);
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Exhausted { remaining })));
}

/// Rules 3 and 8: an acquire that is dropped while it raises the counters is released on all nodes.
#[test]
fn an_acquire_dropped_while_raising_counters_is_released() {
    let mut lease = claimed([100, 120, 100]);
    lease.poll_send();
    lease.abandon(at(11));
    assert_eq!(names(&drain(&mut lease, at(11))), [(0, "release"), (1, "release"), (2, "release")]);
}

/// The commands that extend a key, or restore a missing key, include the fencing token.
#[test]
fn extending_or_restoring_a_key_sends_the_fencing_token() {
    let mut lease = claimed([100, 120, 120]);
    let raises = drain(&mut lease, at(10));
    answer_all(&mut lease, &raises, &Reply::Granted, at(11));
    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));

    lease.extend(ttl(10_000), at(100));
    let extensions = drain(&mut lease, at(100));
    let carried = |send: &ToSend| {
        matches!(
            send.operation,
            Operation::Extend { carry: c, .. } if c == Some(carry(120))
        )
    };
    assert!(extensions.iter().all(carried));
    answer(&mut lease, &extensions[0], Reply::Absent, at(101));
    answer(&mut lease, &extensions[1], Reply::Granted, at(101));
    answer(&mut lease, &extensions[2], Reply::Granted, at(101));

    assert!(matches!(lease.poll_event(), Some(Event::Extended(_))));
    let healing = drain(&mut lease, at(101));
    assert_eq!(fences(&healing), [Some(Fence::Carry(carry(120)))]);
    answer(&mut lease, &healing[0], number(120), at(102));
    assert_eq!(lease.fencing_token(), Some(FencingToken::new(120)));
}

/// A lock from another process keeps its token.
#[test]
fn resumed_lease_keeps_its_token() {
    let resumed = Resumed {
        longest_ttl: ttl(10_000),
        before: at(5_000),
        has_write_in_flight: false,
        may_be_rewritten: false,
        has_uncounted_key: false,
    };
    let options = Options { fence: Some(Fence::Carry(carry(120))), ..Options::default() };
    let mut lease = Lease::resume(params(3), key(), OWNER, resumed, options, at(0));
    let sends = drain(&mut lease, at(0));
    assert!(
        sends.iter().all(|send| matches!(send.operation, Operation::Extend { carry: Some(_), .. }))
    );
    answer_all(&mut lease, &sends, &Reply::Granted, at(1));

    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
    assert_eq!(lease.fencing_token(), Some(FencingToken::new(120)));
}

/// A round that fails on exhausted fencing counters is not reported as contention.
#[test]
fn exhausted_fencing_counters_are_not_reported_as_contention() {
    let mut lease = fenced(3);
    let sends = drain(&mut lease, at(0));
    answer_all(&mut lease, &sends[..2], &Reply::CounterExhausted, at(1));

    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Unavailable)));
    assert!(lease.round().tokens_exhausted());
}

/// A node that is not eligible to vote may have the highest counter. The other nodes' counters are
/// then raised to that value, but the node itself votes in neither round.
#[test]
fn an_ineligible_nodes_higher_counter_becomes_the_token() {
    let mut lease = fenced(3);
    let sends = drain(&mut lease, at(0));
    let too_young = Eligibility::CountsFrom(Instant::FAR_FUTURE);
    weighed_answer(&mut lease, &sends[0], number(900), too_young, at(1));
    answer(&mut lease, &sends[1], number(100), at(1));
    answer(&mut lease, &sends[2], number(100), at(1));

    let raises = drain(&mut lease, at(1));
    assert_eq!(names(&raises), [(0, "raise"), (1, "raise"), (2, "raise")]);
    weighed_answer(&mut lease, &raises[0], Reply::Granted, too_young, at(2));
    answer(&mut lease, &raises[1], Reply::Granted, at(2));
    assert_eq!(lease.poll_event(), None, "one node of two");
    answer(&mut lease, &raises[2], Reply::Granted, at(2));
    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
    assert_eq!(lease.fencing_token(), Some(FencingToken::new(900)));
}

/// Rule 1: the validity of a fenced lock counts from the start of the acquire, whatever the clock's
/// origin.
#[test]
fn fenced_validity_counts_from_the_start_of_the_acquire() {
    let mut lease = Lease::acquire(params(3), key(), OWNER, Asking::Set, advancing(), at(1_000));
    round_trip(&mut lease, at(1_000), &number(100), at(1_010));
    assert!(
        matches!(lease.poll_event(), Some(Event::Held(validity)) if validity.until() == at(10_898))
    );
}

/// A fenced lease for which counters up to 1,000 are plausible.
fn careful(nodes: usize) -> Lease {
    lease_with(nodes, Options { expected: Some(1_000), ..advancing() })
}

const FAR: u64 = 8_000_000_000_000_000;

/// If only one node reports an implausibly high fencing counter, its grant does not count and the
/// token is unaffected.
#[test]
fn a_grant_with_an_implausibly_high_counter_is_not_counted() {
    let mut lease = careful(5);
    let sends = drain(&mut lease, at(0));
    for (node, given) in [(4, FAR), (0, 100), (1, 100)] {
        answer(&mut lease, &sends[node], number(given), at(10));
    }
    assert_eq!((lease.poll_event(), lease.round().granted().len()), (None, 2));
    answer(&mut lease, &sends[2], number(100), at(10));

    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
    assert_eq!(lease.fencing_token(), Some(FencingToken::new(100)));
}

/// If two nodes report implausibly high fencing counters, the lower of the two is accepted. The
/// clocks that made them look implausible may be what is wrong.
#[test]
fn an_implausibly_high_counter_is_accepted_if_two_nodes_report_it() {
    let mut lease = careful(3);
    let sends = drain(&mut lease, at(0));
    answer_all(&mut lease, &sends[..2], &number(FAR), at(10));
    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
    assert_eq!(lease.fencing_token(), Some(FencingToken::new(FAR)));

    for order in [[(0, 5_000), (1, FAR)], [(1, FAR), (0, 5_000)]] {
        let mut lease = careful(5);
        let sends = drain(&mut lease, at(0));
        for (node, given) in order.into_iter().chain([(2, 100)]) {
            answer(&mut lease, &sends[node], number(given), at(10));
        }
        assert_eq!(
            (lease.poll_event(), lease.round().granted().len()),
            (None, 2),
            "the highest is alone"
        );
        answer(&mut lease, &sends[3], number(100), at(10));
        assert_eq!(lease.carry(), Some(carry(5_000)));
        assert_eq!(names(&drain(&mut lease, at(10))).len(), 5, "raised");
    }
}

/// A node whose refusal has become final can no longer corroborate a counter, so the claim ends
/// before its timeout.
#[test]
fn a_claim_with_an_implausibly_high_counter_fails_once_its_retries_are_over() {
    let mut lease = careful(3);
    lease.retry_refusals();
    let sends = drain(&mut lease, at(0));
    for (send, reply) in sends.iter().zip([number(FAR), number(100), held()]) {
        answer(&mut lease, send, reply, at(10));
    }

    let mut now = at(10);
    while let Some(due) = lease.poll_timeout() {
        now = due;
        lease.handle_timeout(now);
        round_trip(&mut lease, now, &held(), now);
    }
    assert!(matches!(lease.poll_event(), Some(Event::Failed(_))));
    assert_eq!(now, at(30), "three round trips");
}

/// The attempt fails on timeout, or once no node is left that could corroborate an implausible
/// counter. The report names the cause.
#[test]
fn an_implausibly_high_counter_on_one_node_can_fail_the_attempt() {
    let told =
        |lease: &Lease| lease.round().vote(NodeId::new(0)).and_then(|vote| vote.reply.cloned());
    let implausible = Some(Reply::Uncounted(Uncounted::Implausible));
    for late in [false, true] {
        let mut lease = careful(3);
        let sends = drain(&mut lease, at(0));
        answer(&mut lease, &sends[0], number(FAR), at(10));
        answer(&mut lease, &sends[1], Reply::NotSent(NotSent::Suspect), at(11));
        assert_eq!((lease.poll_event(), told(&lease)), (None, None));
        if late {
            let deadline = lease.poll_timeout().expect("it waits");
            lease.handle_timeout(deadline);
        } else {
            answer(&mut lease, &sends[2], number(100), at(12));
        }

        assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Unavailable)));
        assert_eq!(told(&lease), implausible);
        let undone = drain(&mut lease, at(13));
        assert!(
            undone.iter().any(|send| send.node == NodeId::new(0)),
            "what was set there is undone"
        );
    }
}

/// With one or two nodes, any counter is accepted.
#[test]
fn any_counter_is_accepted_if_there_is_only_one_node() {
    let mut lease = careful(1);
    let sends = drain(&mut lease, at(0));
    answer(&mut lease, &sends[0], number(FAR), at(10));

    assert_eq!(lease.fencing_token(), Some(FencingToken::new(FAR)));
}

/// A node that is not eligible to vote can still corroborate a counter. Its own counter is checked
/// like any other.
#[test]
fn an_ineligible_nodes_counter_takes_part_in_the_plausibility_check() {
    let young = Eligibility::CountsFrom(at(60_000));
    let mut lease = careful(3);
    let sends = drain(&mut lease, at(0));
    weighed_answer(&mut lease, &sends[0], number(FAR), young, at(10));
    assert_eq!(lease.carry(), Some(carry(0)), "doubted");
    answer(&mut lease, &sends[1], number(FAR), at(10));
    answer(&mut lease, &sends[2], number(100), at(10));

    assert_eq!(lease.carry(), Some(carry(FAR)));
    assert_eq!(names(&drain(&mut lease, at(10))), [(0, "raise"), (1, "raise"), (2, "raise")]);
}
