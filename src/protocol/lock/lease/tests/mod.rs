//! Step-by-step tests of a lease, one invariant each.

use super::*;
use crate::protocol::fixtures::{at, ttl};
use crate::protocol::lock::eligibility::Eligibility;
use crate::protocol::lock::message::{Holder, HolderValue, Uncounted, Unknown};
use crate::protocol::lock::obstacle;

mod fenced;
mod healing;
mod joint;
mod reader;
mod reserved;
mod unconfirmed;
mod waiting;

const C1: ConnectionId = ConnectionId(1);
const OWNER: Owner = Owner::from_bytes([7; 16]);

fn key() -> Key {
    Key::new(*b"k")
}

fn params(nodes: usize) -> Params {
    Params {
        quorum: Quorum::of(nodes).unwrap(),
        ttl: ttl(10_000),
        drift: Drift::default(),
        min_validity: Duration::from_secs(1),
        timeouts: Timeouts::fixed(Duration::from_millis(200)),
    }
}

fn lease(nodes: usize) -> Lease {
    lease_with(nodes, Options::default())
}

fn lease_with(nodes: usize, options: Options) -> Lease {
    Lease::acquire(params(nodes), key(), OWNER, Asking::Set, options, at(0))
}

/// Takes all sends, each admitted on connection 1.
fn drain(lease: &mut Lease, now: Instant) -> Vec<ToSend> {
    let mut sends = Vec::new();
    while let Some(send) = lease.poll_send() {
        lease.handle_sent(send.node, send.call, Ok(C1), now);
        sends.push(send);
    }
    sends
}

fn answer(lease: &mut Lease, send: &ToSend, reply: Reply, now: Instant) {
    weighed_answer(lease, send, reply, Eligibility::COUNTS, now);
}

/// Delivers a reply from a node with this vote eligibility.
fn weighed_answer(
    lease: &mut Lease,
    send: &ToSend,
    reply: Reply,
    eligibility: Eligibility,
    now: Instant,
) {
    let node = send.node;
    let call = send.call;
    let creates = send.operation.creates();
    lease.handle_answer(
        Answer { node, call, connection: C1, creates, reply, eligibility, read: now },
        now,
    );
}

fn answer_all(lease: &mut Lease, sends: &[ToSend], reply: &Reply, now: Instant) {
    for send in sends {
        answer(lease, send, reply.clone(), now);
    }
}

/// Takes all sends at `sent`, and gives each the same reply at `replied`.
fn round_trip(lease: &mut Lease, sent: Instant, reply: &Reply, replied: Instant) {
    let sends = drain(lease, sent);
    answer_all(lease, &sends, reply, replied);
}

fn held() -> Reply {
    Reply::Held(Holder::UNNAMED)
}

/// A lease held on all nodes since the start.
fn held_lease(nodes: usize) -> Lease {
    let mut lease = lease(nodes);
    round_trip(&mut lease, at(0), &Reply::Granted, at(1));
    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
    lease
}

/// A held lease with an extension started at `now`, and the extension's sends.
fn extending(nodes: usize, now: Instant) -> (Lease, Vec<ToSend>) {
    let mut lease = held_lease(nodes);
    lease.extend(ttl(10_000), now);
    let sends = drain(&mut lease, now);
    (lease, sends)
}

fn names(sends: &[ToSend]) -> Vec<(usize, &'static str)> {
    sends.iter().map(|send| (send.node.index(), send.operation.name())).collect()
}

/// Rules 1 and 6: the lock is held at the Q-th grant, and its validity counts from the start of the
/// round.
#[test]
fn the_lock_is_held_as_soon_as_a_quorum_has_granted() {
    let mut lease = lease(5);
    let sends = drain(&mut lease, at(0));
    assert_eq!(sends.len(), 5);

    for send in &sends[..3] {
        assert_eq!(lease.poll_event(), None);
        answer(&mut lease, send, Reply::Granted, at(30));
    }

    let Some(Event::Held(validity)) = lease.poll_event() else { panic!("not held") };
    assert_eq!(validity.until(), at(9_898));
    assert_eq!(lease.poll_timeout(), None);
}

/// Rule 1: a quorum that comes too late fails the acquire, which is undone everywhere.
#[test]
fn a_quorum_that_leaves_too_little_validity_fails_and_is_undone() {
    let mut lease = lease(3);
    let sends = drain(&mut lease, at(0));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(9_000));

    let remaining = Duration::from_millis(898);
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Exhausted { remaining })));
    assert_eq!(
        names(&drain(&mut lease, at(9_000))),
        [(0, "release"), (1, "release"), (2, "release")]
    );
}

/// A `max_hold` that is barely above the minimum validity must not make the acquire fail for having
/// too little validity left.
#[test]
fn a_short_max_hold_does_not_fail_the_minimum_validity_check() {
    let max_hold = params(3).min_validity + Duration::from_millis(5);
    let mut lease = lease_with(3, Options { max_hold: Some(max_hold), ..Options::default() });
    round_trip(&mut lease, at(0), &Reply::Granted, at(6));
    assert!(matches!(
        lease.poll_event(),
        Some(Event::Held(validity)) if validity.until() == at(0).after(max_hold)
    ));
}

/// Rule 3: the undo goes to every node that was written to, including silent and refusing ones. It
/// carries a cleanup wherever the key may exist.
#[test]
fn a_failed_acquire_is_released_on_every_node_it_was_sent_to() {
    let mut lease = lease(5);
    let mut sends = Vec::new();
    while let Some(send) = lease.poll_send() {
        let admitted = if send.node.index() == 4 { Err(NotSent::Suspect) } else { Ok(C1) };
        lease.handle_sent(send.node, send.call, admitted, at(0));
        sends.push(send);
    }
    answer(&mut lease, &sends[0], Reply::Granted, at(1));
    answer(&mut lease, &sends[1], held(), at(1));
    assert_eq!(lease.poll_event(), None);
    answer(&mut lease, &sends[2], held(), at(1));

    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Contended)));
    let undo = drain(&mut lease, at(1));
    assert_eq!(names(&undo), [(0, "release"), (1, "release"), (2, "release"), (3, "release")]);
    let has_cleanup: Vec<_> = undo.iter().map(|send| send.cleanup.is_some()).collect();
    assert_eq!(has_cleanup, [true, false, false, true], "granted and silent nodes need a cleanup");
    assert!(undo.iter().all(|send| send.operation.owner() == sends[0].operation.owner()));
}

/// Replies to the undo do not overwrite the report of the failed round.
#[test]
fn release_replies_of_a_failed_acquire_are_not_counted_as_votes() {
    let mut lease = lease(1);
    let sends = drain(&mut lease, at(0));
    lease.handle_timeout(at(200));
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Unavailable)));
    for undo in drain(&mut lease, at(200)) {
        answer(&mut lease, &undo, Reply::Granted, at(201));
    }
    let first = |lease: &Lease| lease.round().votes().next().and_then(|vote| vote.reply.cloned());
    assert!(matches!(first(&lease), Some(Reply::Unknown(Unknown::Timeout(_)))));

    answer(&mut lease, &sends[0], Reply::Granted, at(202));
    assert_eq!(first(&lease), Some(Reply::Granted), "the straggler does");
    assert_eq!((lease.poll_event(), lease.validity()), (None, None));
}

/// If too many nodes reject the call at admission, the round fails without waiting for a timeout.
#[test]
fn nodes_known_to_be_down_fail_at_once() {
    let mut lease = lease(3);
    while let Some(send) = lease.poll_send() {
        lease.handle_sent(send.node, send.call, Err(NotSent::Down("refused".into())), at(0));
    }
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Unavailable)));
    assert!(lease.poll_send().is_none(), "nothing was written, nothing is undone");
}

/// Rule 7: an extension never shortens the validity.
#[test]
fn an_extension_never_shortens_the_validity() {
    let mut lease = held_lease(3);
    lease.extend(ttl(1_000), at(100));
    let sends = drain(&mut lease, at(100));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(101));

    let Some(Event::Extended(validity)) = lease.poll_event() else { panic!("not extended") };
    assert_eq!(validity.until(), at(9_898), "a shorter extension leaves the longer validity");
}

/// Rule 7. One long extension must not lengthen all later ones, or a crashed holder would block the
/// lock for longer.
#[test]
fn a_node_without_scripts_is_always_sent_a_whole_ttl() {
    let mut lease = held_lease(3);
    let rounds = [
        (5_000, None, 10_000),
        (9_000, Some(2_000), 10_000),
        (10_000, Some(60_000), 60_000),
        (20_000, None, 60_000),
        (30_000, Some(10_000), 60_000),
        (65_000, Some(10_000), 10_000),
    ];
    for (now, extension, expected) in rounds {
        match extension {
            Some(asked) => lease.extend(ttl(asked), at(now)),
            None => lease.check(at(now)),
        }
        assert_eq!(lease.overwrite_ttl(), ttl(expected), "at {now}");
        round_trip(&mut lease, at(now), &Reply::Granted, at(now));
    }
}

/// Rule 7: extending or restoring a key requests at least the remaining validity, and no more than
/// the longest TTL so far.
#[test]
fn extensions_request_at_least_the_remaining_validity() {
    let life = |send: &ToSend| match send.operation {
        Operation::Extend { ttl, .. } | Operation::Claim { ttl, .. } => ttl,
        _ => panic!("{send:?}"),
    };
    let mut lease = held_lease(3);
    lease.extend(ttl(60_000), at(100));
    round_trip(&mut lease, at(100), &Reply::Granted, at(101));
    let Some(Event::Extended(validity)) = lease.poll_event() else { panic!("not extended") };

    for now in [at(100), at(3_000), at(20_000)] {
        lease.extend(ttl(10_000), now);
        let sends = drain(&mut lease, now);
        answer(&mut lease, &sends[0], Reply::Absent, now);
        answer_all(&mut lease, &sends[1..], &Reply::Granted, now);
        let healing = drain(&mut lease, now);
        assert_eq!(names(&healing), [(0, "claim")]);

        for send in sends.iter().chain(&healing) {
            let covered = Validity::new(now, life(send), Drift::default());
            assert!(covered.until() >= validity.until(), "{:?} at {now:?}", life(send));
            assert!(life(send) <= ttl(60_000), "{:?} at {now:?}", life(send));
        }
        assert!(
            lease.longest_ttl() == ttl(60_000)
                && lease.validity().is_some_and(|now| now.until() >= validity.until())
        );
    }

    lease.extend(ttl(10_000), at(52_000));
    assert!(
        drain(&mut lease, at(52_000)).iter().all(|send| life(send) == ttl(10_000)),
        "little is left"
    );
}

/// Rule 7: once a quorum has confirmed, the key is restored on a node that lost it, even if that
/// node replies late.
#[test]
fn missing_keys_are_restored_after_a_quorum_confirms_the_extension() {
    let (mut lease, sends) = extending(5, at(100));
    answer(&mut lease, &sends[0], Reply::Absent, at(101));
    assert!(lease.poll_send().is_none(), "no healing before the quorum");
    answer_all(&mut lease, &sends[1..4], &Reply::Granted, at(101));
    assert!(matches!(lease.poll_event(), Some(Event::Extended(_))));
    assert_eq!(names(&drain(&mut lease, at(101))), [(0, "claim")]);

    answer(&mut lease, &sends[4], Reply::Absent, at(102));
    assert_eq!(names(&drain(&mut lease, at(102))), [(4, "claim")]);

    lease.release(at(103));
    assert_eq!(drain(&mut lease, at(103)).len(), 5);
    answer(&mut lease, &sends[4], Reply::Absent, at(104));
    assert!(lease.poll_send().is_none(), "no healing after release");
}

/// Rule 7: a failed extension keeps the old validity, as long as a quorum may still have this
/// owner's key.
#[test]
fn unconfirmed_extension_keeps_the_old_validity() {
    let (mut lease, sends) = extending(3, at(100));
    answer(&mut lease, &sends[0], Reply::Granted, at(101));
    lease.handle_timeout(at(300));

    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Unconfirmed)));
    assert_eq!(lease.validity().map(Validity::until), Some(at(9_898)));
    lease.extend(ttl(10_000), at(301));
    round_trip(&mut lease, at(301), &Reply::Granted, at(302));
    assert!(matches!(lease.poll_event(), Some(Event::Extended(v)) if v.until() == at(301 + 9_898)));
}

/// Rule 7: if the Q-th reply comes after the old deadline, the lease ends. Its keys stay until it
/// is released.
#[test]
fn extension_confirmed_too_late_is_a_loss() {
    let (mut lease, sends) = extending(3, at(9_897));
    answer(&mut lease, &sends[0], Reply::Granted, at(9_897));
    answer(&mut lease, &sends[1], Reply::Granted, at(9_898));

    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Expired)));
    assert!(lease.validity().is_none() && lease.poll_send().is_none());
    lease.abandon(at(9_898));
    assert_eq!(
        names(&drain(&mut lease, at(9_898))),
        [(0, "release"), (1, "release"), (2, "release")]
    );
}

/// Rule 7: a lease is never extended after its validity has ended, or after its release.
#[test]
fn expired_lease_is_not_revived() {
    let mut lease = held_lease(3);
    lease.extend(ttl(10_000), at(9_898));
    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Expired)));
    assert!(lease.poll_send().is_none());

    lease.extend(ttl(10_000), at(9_899));
    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Expired)));
    assert!(lease.poll_send().is_none());
}

/// If a majority of nodes no longer has this owner's key, the loss is reported immediately.
#[test]
fn the_lock_is_lost_if_a_majority_lacks_its_owner() {
    let (mut lease, sends) = extending(3, at(100));
    answer(&mut lease, &sends[0], Reply::Absent, at(101));
    answer(&mut lease, &sends[1], held(), at(101));

    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Lost)));
    assert!(drain(&mut lease, at(101)).is_empty(), "its holder may still work");
    lease.abandon(at(102));
    assert_eq!(drain(&mut lease, at(102)).len(), 3);
}

/// A release distinguishes confirmed, expired, taken over and unconfirmed.
#[test]
fn a_release_reports_confirmed_expired_taken_over_or_unconfirmed() {
    let cases = [
        ([Reply::Granted, Reply::Granted], Released::Confirmed),
        ([Reply::Absent, Reply::Absent], Released::Gone),
        ([Reply::NotOurs, Reply::Absent], Released::Gone),
        ([held(), held()], Released::TakenOver),
        ([Reply::Granted, Reply::Unknown(Unknown::Closed)], Released::Unconfirmed),
        ([Reply::Refused("MISCONF".into()), Reply::Granted], Released::Unconfirmed),
    ];
    for (replies, expected) in cases {
        let mut lease = held_lease(3);
        lease.release(at(100));
        assert_eq!(lease.validity(), None, "not valid before the first byte leaves");
        let sends = drain(&mut lease, at(100));
        for (send, reply) in sends.iter().zip(replies) {
            answer(&mut lease, send, reply, at(101));
        }
        lease.handle_timeout(at(300));
        assert_eq!(lease.poll_event(), Some(Event::Released(expected)));
    }
}

/// Two nodes delete the key, two do not have it, and one is slow. That is a failure only if the
/// lock had expired: a node that was away during the extensions has lost its key.
#[test]
fn absent_replies_confirm_a_release_only_while_the_lock_is_valid() {
    for (last_two, released_at, expected) in [
        (held(), 100, Released::Confirmed),
        (held(), 10_000, Released::Unconfirmed),
        (Reply::Granted, 100, Released::Confirmed),
    ] {
        let mut lease = lease(5);
        let sets = drain(&mut lease, at(0));
        answer_all(&mut lease, &sets[..3], &Reply::Granted, at(1));
        answer_all(&mut lease, &sets[3..], &last_two, at(1));

        lease.release(at(released_at));
        let releases = drain(&mut lease, at(released_at));
        answer_all(&mut lease, &releases[..2], &Reply::Granted, at(released_at + 1));
        answer_all(&mut lease, &releases[3..], &Reply::Absent, at(released_at + 1));
        lease.handle_timeout(at(released_at + 200));

        assert_eq!(
            lease.poll_event(),
            Some(Event::Released(expected)),
            "{last_two:?} {released_at}"
        );
    }
}

/// In any state, a dropped acquire undoes its writes exactly once.
#[test]
fn a_dropped_lease_sends_its_release_once() {
    let mut lease = lease(3);
    let first = lease.poll_send().unwrap();
    lease.handle_sent(first.node, first.call, Ok(C1), at(0));

    lease.abandon(at(1));
    assert_eq!(names(&drain(&mut lease, at(1))), [(0, "release")], "only if something was written");
    lease.abandon(at(2));
    assert!(lease.poll_send().is_none());

    let mut untouched = self::lease(3);
    untouched.abandon(at(0));
    assert!(untouched.poll_send().is_none());
}

/// A node ID outside the quorum is ignored.
#[test]
fn calls_to_unknown_nodes_are_ignored() {
    let mut lease = lease(1);
    let send = drain(&mut lease, at(0)).remove(0);
    lease.handle_sent(NodeId::new(9), send.call, Ok(C1), at(0));
    answer(&mut lease, &ToSend { node: NodeId::new(9), ..send }, Reply::Granted, at(0));
    assert_eq!(lease.poll_event(), None);
    assert_eq!(lease.poll_timeout(), Some(at(200)));
}

#[test]
fn a_waiters_key_on_nodes_in_their_restart_delay_is_no_takeover() {
    for nodes in [1, 3] {
        let (mut lease, sends) = extending(nodes, at(100));
        for send in sends.iter().take(2) {
            weighed_answer(&mut lease, send, held(), Eligibility::CountsFrom(at(9_000)), at(101));
        }

        let obstacle = obstacle::Obstacle::of(lease.round());
        assert_eq!(lease.end(), Some(End::Lost), "{nodes}");
        assert_eq!(obstacle.map(|it| it.kind), Some(obstacle::Kind::KeyMissing));
    }
}

/// Rule 7: a lock is reported as "taken over" if most of the nodes without this owner have another
/// owner, and otherwise as "forgotten".
#[test]
fn a_loss_distinguishes_a_takeover_from_missing_keys() {
    for (replies, end) in [
        ([held(), held()], End::TakenOver),
        ([held(), Reply::Absent], End::Lost),
        ([Reply::Absent, Reply::Absent], End::Lost),
    ] {
        let (mut lease, sends) = extending(3, at(100));
        for (send, reply) in sends.iter().zip(replies) {
            answer(&mut lease, send, reply, at(101));
        }
        assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Lost)));
        assert_eq!(lease.end(), Some(end));
        lease.extend(ttl(10_000), at(102));
        assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Lost)), "and keeps it");
    }
}

/// Replies that arrive after an extension has failed still end the lease, once a majority reports
/// that the key is gone or has another owner.
#[test]
fn replies_after_a_failed_extension_can_still_prove_a_loss() {
    let (mut lease, sends) = extending(5, at(100));
    answer_all(&mut lease, &sends[..2], &Reply::Absent, at(101));
    answer(&mut lease, &sends[2], Reply::Refused("LOADING".into()), at(101));
    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Unconfirmed)));
    assert!(lease.poll_send().is_none());

    answer(&mut lease, &sends[3], held(), at(150));

    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Lost)));
    assert!(lease.keeps_keys() && lease.poll_send().is_none());
}

/// `max_hold` caps the validity whatever extensions confirm, and is reported as the reason for the
/// end.
#[test]
fn max_hold_caps_the_validity_of_acquires_and_extensions() {
    let max_hold = Some(Duration::from_secs(12));
    let mut lease = lease_with(3, Options { max_hold, ..Options::default() });
    assert_eq!(lease.limit(), at(12_000));
    round_trip(&mut lease, at(0), &Reply::Granted, at(1));
    assert!(matches!(lease.poll_event(), Some(Event::Held(v)) if v.until() == at(9_898)));
    lease.extend(ttl(10_000), at(5_000));
    round_trip(&mut lease, at(5_000), &Reply::Granted, at(5_001));
    assert!(matches!(lease.poll_event(), Some(Event::Extended(v)) if v.until() == at(12_000)));

    lease.extend(ttl(10_000), at(12_000));
    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Expired)));
    assert_eq!(lease.end(), Some(End::MaxHoldReached));
    assert!(drain(&mut lease, at(12_000)).iter().all(|send| send.operation.releases()));
}

fn resumed(before: Instant, now: Instant) -> (Lease, Vec<ToSend>) {
    let resumed = Resumed {
        longest_ttl: ttl(20_000),
        before,
        has_write_in_flight: false,
        may_be_rewritten: false,
        has_uncounted_key: false,
    };
    let mut lease = Lease::resume(params(3), key(), OWNER, resumed, Options::default(), now);
    let sends = drain(&mut lease, now);
    assert!(
        sends.iter().all(|send| send.operation.name() == "extend"),
        "nothing is set before a quorum confirmed"
    );
    assert_eq!(lease.validity(), None, "not held before");
    (lease, sends)
}

/// Rule 7: a resumed lease is held once Q nodes confirm it before its original deadline. It then
/// restores missing keys.
#[test]
fn resumed_lease_is_held_when_confirmed() {
    let (mut lease, sends) = resumed(at(1_000), at(500));
    answer(&mut lease, &sends[0], Reply::Absent, at(501));
    answer(&mut lease, &sends[1], Reply::Granted, at(501));
    assert_eq!(lease.poll_event(), None);
    answer(&mut lease, &sends[2], Reply::Granted, at(502));

    assert!(matches!(lease.poll_event(), Some(Event::Held(v)) if v.until() == at(500 + 9_898)));
    assert_eq!(names(&drain(&mut lease, at(502))), [(0, "claim")]);
    lease.release(at(600));
    assert_eq!(
        drain(&mut lease, at(600)).len(),
        3,
        "released everywhere, even without a command from here"
    );
}

/// Rule 7: a resume fails if it is confirmed too late, if the nodes no longer have the owner, or if
/// too few reply. The failure releases nothing.
#[test]
fn a_late_rejected_or_unconfirmed_resume_fails() {
    let (mut lease, sends) = resumed(at(1_000), at(900));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(1_000));
    assert!(matches!(lease.poll_event(), Some(Event::Failed(Failure::Exhausted { .. }))));
    assert_eq!(lease.validity(), None);

    let (mut lease, sends) = resumed(Instant::FAR_FUTURE, at(0));
    answer(&mut lease, &sends[0], Reply::Absent, at(1));
    answer(&mut lease, &sends[1], held(), at(1));
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Contended)));

    let (mut lease, sends) = resumed(Instant::FAR_FUTURE, at(0));
    answer(&mut lease, &sends[0], Reply::Granted, at(1));
    lease.handle_timeout(at(200));
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Unavailable)));
    lease.transfer();
    lease.abandon(at(201));
    assert!(lease.poll_send().is_none(), "transferred, it is nobody's to release here");
}

/// A client with two node lists cannot resume a lock that was acquired on only one of them. It must
/// not report the lock as lost either, because a client with that one list can still resume it.
#[test]
fn a_resume_with_an_extra_node_list_fails_as_unavailable_instead_of_lost() {
    let lists = Quorum::joint(NodeSet::first(3), NodeSet::first(6) - NodeSet::first(3)).unwrap();
    let params = Params { quorum: lists, ..params(3) };
    let resumed = Resumed {
        longest_ttl: ttl(20_000),
        before: at(1_000),
        has_write_in_flight: false,
        may_be_rewritten: false,
        has_uncounted_key: false,
    };
    let mut lease = Lease::resume(params, key(), OWNER, resumed, Options::default(), at(0));
    for send in drain(&mut lease, at(0)) {
        answer(
            &mut lease,
            &send,
            if send.node.index() < 3 { Reply::Granted } else { Reply::Absent },
            at(1),
        );
    }
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Unavailable)));
}

/// A lease knows whether one of its writes is still in flight. A transfer to another process
/// depends on that.
#[test]
fn a_lease_reports_whether_a_set_is_unanswered() {
    let mut lease = lease(3);
    let sends = drain(&mut lease, at(0));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(1));
    assert!(!lease.is_answered());
    answer(&mut lease, &sends[2], Reply::Unknown(Unknown::Closed), at(2));
    assert!(!lease.is_answered(), "unknown is no answer");
    assert!(held_lease(3).is_answered());
}

/// Grants from nodes in their restart delay do not count, and are undone. The failure says when a
/// quorum can vote.
#[test]
fn grants_in_the_restart_delay_do_not_count_and_are_undone() {
    let mut lease = lease(3);
    let sends = drain(&mut lease, at(0));
    let eligibility = |node: usize| match node {
        0 => Eligibility::COUNTS,
        _ => Eligibility::CountsFrom(at(100 * node as u64)),
    };
    for (node, send) in sends.iter().enumerate() {
        weighed_answer(&mut lease, send, Reply::Granted, eligibility(node), at(1));
    }

    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::TooYoung { until: at(100) })));
    assert_eq!(drain(&mut lease, at(1)).len(), 3, "released on each of them");
}

/// A node in its restart delay confirms extensions of a key that it has had all along.
#[test]
fn nodes_in_the_restart_delay_confirm_extensions() {
    let mut lease = held_lease(3);
    lease.extend(ttl(10_000), at(2));
    for send in drain(&mut lease, at(2)) {
        let eligibility = Eligibility::CountsFrom(Instant::FAR_FUTURE);
        weighed_answer(&mut lease, &send, Reply::Granted, eligibility, at(3));
    }
    assert!(matches!(lease.poll_event(), Some(Event::Extended(_))));
}

/// A server that is listed as two nodes confirms an extension only once, and a replica not at all.
/// Otherwise another client could hold the lock on the remaining nodes. The failed extension keeps
/// the old validity.
#[test]
fn extensions_count_each_server_once() {
    for eligibility in
        [Eligibility::SameAs(NodeId::new(0)), Eligibility::Replica, Eligibility::Several]
    {
        let (mut lease, sends) = extending(3, at(2));
        answer(&mut lease, &sends[0], Reply::Granted, at(3));
        weighed_answer(&mut lease, &sends[2], Reply::Granted, eligibility, at(3));
        assert_eq!(lease.poll_event(), None, "{eligibility:?}");
        answer(&mut lease, &sends[1], Reply::Unknown(Unknown::Closed), at(4));

        assert_eq!(
            lease.poll_event(),
            Some(Event::NotExtended(NotExtended::Unconfirmed)),
            "{eligibility:?}"
        );
        assert_eq!(lease.validity().map(Validity::until), Some(at(9_898)));

        let resumed = Resumed {
            longest_ttl: ttl(10_000),
            before: at(9_898),
            has_write_in_flight: false,
            may_be_rewritten: false,
            has_uncounted_key: false,
        };
        let mut lease = Lease::resume(params(3), key(), OWNER, resumed, Options::default(), at(2));
        let sends = drain(&mut lease, at(2));
        answer(&mut lease, &sends[0], Reply::Granted, at(3));
        weighed_answer(&mut lease, &sends[2], Reply::Granted, eligibility, at(3));
        answer(&mut lease, &sends[1], Reply::Unknown(Unknown::Closed), at(4));
        assert_eq!(
            lease.poll_event(),
            Some(Event::Failed(Failure::Unavailable)),
            "{eligibility:?}"
        );
        assert!(drain(&mut lease, at(4)).is_empty(), "the lock is as before");
    }
}

/// The node has the key, although its grant did not count and an earlier write is still in doubt.
#[test]
fn an_undo_waits_for_a_node_that_restored_the_key_without_a_vote() {
    let young = Eligibility::CountsFrom(at(5_000));
    let mut lease = lease_with(3, Options::default());
    let sends = drain(&mut lease, at(0));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(1));
    answer(&mut lease, &sends[2], Reply::Unknown(Unknown::Closed), at(1));
    lease.extend(ttl(10_000), at(2));
    let sends = drain(&mut lease, at(2));
    weighed_answer(&mut lease, &sends[2], Reply::Absent, young, at(3));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(3));
    let healing = drain(&mut lease, at(3));
    weighed_answer(&mut lease, &healing[0], Reply::Granted, young, at(4));

    lease.abandon(at(5));
    let releases = drain(&mut lease, at(5));
    answer_all(&mut lease, &releases[..2], &Reply::Granted, at(6));
    assert!(!lease.is_undone());
    answer(&mut lease, &releases[2], Reply::Granted, at(7));
    assert!(lease.is_undone());
}

/// A held lease on three nodes whose first set on the third is unanswered, and which has since
/// healed that node.
fn healed_with_a_set_in_flight() -> Lease {
    let mut lease = lease(3);
    let sends = drain(&mut lease, at(0));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(1));
    answer(&mut lease, &sends[2], Reply::Unknown(Unknown::Closed), at(1));
    lease.extend(ttl(10_000), at(2));
    let sends = drain(&mut lease, at(2));
    answer(&mut lease, &sends[2], Reply::Absent, at(3));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(3));
    round_trip(&mut lease, at(3), &Reply::Granted, at(4));
    lease
}

/// Rule 7: the node may have lost the restored key, and another client's vote, before the late set
/// wrote the key again.
#[test]
fn a_node_with_a_set_in_flight_confirms_no_extension_in_its_restart_delay() {
    let young = Eligibility::CountsFrom(at(5_000));
    let mut lease = healed_with_a_set_in_flight();
    lease.extend(ttl(10_000), at(5));
    let sends = drain(&mut lease, at(5));
    answer(&mut lease, &sends[0], Reply::Granted, at(6));
    answer(&mut lease, &sends[1], Reply::Unknown(Unknown::Closed), at(6));
    weighed_answer(&mut lease, &sends[2], Reply::Granted, young, at(6));

    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Unconfirmed)));
    assert!(lease.has_uncounted_key(), "nor after a transfer");
}

/// Rule 4: deleting a healed key says nothing about the set that is still in flight, however often
/// the lock is transferred. Deleting a key that only that set can have written settles it.
#[test]
fn deleting_a_healed_key_settles_no_set_of_an_earlier_process() {
    let mut unhealed = lease(3);
    let sends = drain(&mut unhealed, at(0));
    answer_all(&mut unhealed, &sends[..2], &Reply::Granted, at(1));

    for (mut lease, is_settled) in [(unhealed, true), (healed_with_a_set_in_flight(), false)] {
        for transfer in 1..=2 {
            let resumed = Resumed {
                longest_ttl: lease.longest_ttl(),
                before: at(9_898),
                has_write_in_flight: !lease.is_portable(),
                may_be_rewritten: lease.may_be_rewritten(),
                has_uncounted_key: lease.has_uncounted_key(),
            };
            lease = Lease::resume(params(3), key(), OWNER, resumed, Options::default(), at(5));
            round_trip(&mut lease, at(5), &Reply::Granted, at(6));
            let left = lease.cleanup(NodeId::new(2)).unwrap().after(C1, &Reply::Granted, at(7));
            assert_eq!(left.is_none(), is_settled, "transfer {transfer}");
        }
    }
}

/// A transfer does not turn a key that was set during its node's restart delay into a vote.
#[test]
fn a_key_set_during_the_restart_delay_is_no_vote_after_a_resume() {
    let young = Eligibility::CountsFrom(at(5_000));
    for (granted_as, counts) in [(young, false), (Eligibility::COUNTS, true)] {
        let mut giver = lease_with(3, Options::default());
        let sends = drain(&mut giver, at(0));
        answer_all(&mut giver, &sends[..2], &Reply::Granted, at(1));
        weighed_answer(&mut giver, &sends[2], Reply::Granted, granted_as, at(1));

        let has_uncounted_key = giver.has_uncounted_key();
        let resumed = Resumed {
            longest_ttl: ttl(10_000),
            before: at(9_898),
            has_write_in_flight: false,
            may_be_rewritten: false,
            has_uncounted_key,
        };
        let mut lease = Lease::resume(params(3), key(), OWNER, resumed, Options::default(), at(2));
        let sends = drain(&mut lease, at(2));
        answer(&mut lease, &sends[0], Reply::Granted, at(3));
        answer(&mut lease, &sends[1], Reply::Unknown(Unknown::Closed), at(3));
        weighed_answer(&mut lease, &sends[2], Reply::Granted, young, at(3));
        assert_eq!(lease.validity().is_some(), counts);
    }
}

/// A node that lost this lock's key may also have lost a grant that another client is still
/// counting. So even after the key is restored, the node confirms extensions only once its restart
/// delay has passed.
#[test]
fn a_restored_key_confirms_extensions_only_after_the_restart_delay() {
    let young = Eligibility::CountsFrom(at(5_000));
    let (mut lease, sends) = extending(3, at(2));
    weighed_answer(&mut lease, &sends[2], Reply::Absent, young, at(3));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(3));
    assert!(matches!(lease.poll_event(), Some(Event::Extended(_))));
    let healing = drain(&mut lease, at(3));
    assert_eq!(names(&healing), [(2, "claim")]);
    weighed_answer(&mut lease, &healing[0], Reply::Granted, young, at(4));

    for (now, counts) in [(4_999, false), (5_000, true), (5_001, true)] {
        lease.extend(ttl(10_000), at(now));
        let sends = drain(&mut lease, at(now));
        answer(&mut lease, &sends[0], Reply::Granted, at(now));
        answer(&mut lease, &sends[1], Reply::Unknown(Unknown::Closed), at(now));
        // After 5 s the node's probe is overdue. It still confirms extensions, because its vote has
        // already counted once.
        let eligibility = if now > 5_000 { Eligibility::UNSEEN } else { young };
        weighed_answer(&mut lease, &sends[2], Reply::Granted, eligibility, at(now));
        let extended = matches!(lease.poll_event(), Some(Event::Extended(_)));
        assert_eq!((extended, lease.end()), (counts, None), "at {now}");
    }
}

/// A reply to a release counts even if the node is not eligible to vote. A late grant from that
/// node does not count.
#[test]
fn an_ineligible_node_can_confirm_a_release_but_not_grant_a_lock() {
    let young = Eligibility::CountsFrom(at(5_000));
    let mut lease = lease(3);
    let set = drain(&mut lease, at(0)).remove(0);
    lease.abandon(at(1));
    let weighed = |creates| {
        let node = set.node;
        let call = set.call;
        lease.weighed(&Answer {
            node,
            call,
            connection: C1,
            creates,
            reply: Reply::Granted,
            eligibility: young,
            read: at(2),
        })
    };
    assert_eq!(weighed(false), Reply::Granted);
    assert_eq!(weighed(true), Reply::Uncounted(Uncounted::TooYoung { until: at(5_000) }));
}

/// A lock is lost on a node list if fewer than Q of the list's nodes can still have the owner.
#[test]
fn a_lock_is_lost_once_no_quorum_can_have_its_key() {
    let mut lease = lease(3);
    let sends = drain(&mut lease, at(0));
    answer(&mut lease, &sends[0], Reply::Absent, at(1));
    assert!(!lease.is_lost_without(lease.round.denied()), "two may still have it");
    answer(&mut lease, &sends[1], Reply::Absent, at(1));
    assert!(lease.is_lost_without(lease.round.denied()));
}

/// A failure is classified by the first rule that applies:
///
/// `TooYoung` if the nodes in their restart delay would complete a quorum. Then `Contended` if the
/// nodes with another holder would complete one. Then `TooYoung` if some node is in its restart
/// delay while other replies are pending. Otherwise `Unavailable`.
#[test]
fn failures_are_classified_by_cause() {
    let granted = Reply::Granted;
    let unknown = Reply::Unknown(Unknown::ConnectionLost("gone".into()));
    let young = |until: u64| Reply::Uncounted(Uncounted::TooYoung { until: at(until) });
    let cases: [(&[Reply], Failure); 5] = [
        (
            &[granted.clone(), young(70), young(90), unknown.clone()],
            Failure::TooYoung { until: at(70) },
        ),
        (&[held(), held(), young(70), granted.clone(), held()], Failure::Contended),
        (&[unknown.clone(), young(70), unknown.clone()], Failure::TooYoung { until: at(70) }),
        (&[unknown.clone(), unknown.clone(), unknown.clone()], Failure::Unavailable),
        (&[unknown.clone(), unknown, held()], Failure::Contended),
    ];
    for (replies, expected) in cases {
        let mut lease = lease(5);
        for (send, reply) in drain(&mut lease, at(0)).iter().zip(replies) {
            answer(&mut lease, send, reply.clone(), at(1));
        }
        assert_eq!(lease.poll_event(), Some(Event::Failed(expected)), "{replies:?}");
    }

    // After the timeout no reply is pending. The one node in its restart delay could not complete a
    // quorum, so the failure is an outage.
    let mut lease = lease(5);
    let sends = drain(&mut lease, at(0));
    answer(&mut lease, &sends[0], young(70), at(1));
    lease.handle_timeout(at(200));
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Unavailable)));
}

/// Exactly the minimum validity suffices. With a millisecond less the acquire fails, and reports
/// the remaining validity.
#[test]
fn an_acquire_succeeds_with_exactly_the_minimum_validity() {
    for (answered, left) in [(8_898, 1_000), (8_899, 999)] {
        let params = Params { timeouts: Timeouts::fixed(Duration::from_secs(9)), ..params(1) };
        let mut lease =
            Lease::acquire(params, key(), OWNER, Asking::Set, Options::default(), at(0));
        let sends = drain(&mut lease, at(0));
        answer(&mut lease, &sends[0], Reply::Granted, at(answered));
        let remaining = Duration::from_millis(left);
        match lease.poll_event() {
            Some(Event::Held(validity)) => {
                assert_eq!((left, validity.remaining(at(answered))), (1_000, remaining))
            }
            event => assert_eq!(
                (left, event),
                (999, Some(Event::Failed(Failure::Exhausted { remaining })))
            ),
        }
    }
}

/// Releasing a lease that sent nothing completes immediately. Releasing a held lease attaches a
/// cleanup to each node's call.
#[test]
fn a_release_completes_at_once_if_no_set_was_sent() {
    let mut unsent = lease(3);
    unsent.release(at(1));
    assert_eq!(unsent.poll_event(), Some(Event::Released(Released::Unconfirmed)));

    let mut lease = held_lease(3);
    lease.release(at(2));
    let sends = drain(&mut lease, at(2));
    assert_eq!(sends.len(), 3);
    for send in &sends {
        assert_eq!(send.call, lease.call(), "its answer is a vote");
        assert!(send.cleanup.is_some(), "and without an answer it is repeated");
    }
}

/// After a confirmed extension, a late reply triggers a write only if it reports the key missing.
/// After an unconfirmed extension, one late "absent" reply does not prove that the lock is lost.
#[test]
fn one_late_absent_reply_triggers_a_restore_but_does_not_end_the_lock() {
    let (mut lease, sends) = extending(5, at(2));
    answer_all(&mut lease, &sends[..3], &Reply::Granted, at(3));
    assert!(matches!(lease.poll_event(), Some(Event::Extended(_))));
    answer(&mut lease, &sends[3], Reply::Granted, at(4));
    assert!(drain(&mut lease, at(4)).is_empty(), "it is there");
    answer(&mut lease, &sends[4], Reply::Absent, at(4));
    assert_eq!(names(&drain(&mut lease, at(4))), [(4, "claim")]);

    let (mut lease, sends) = extending(5, at(2));
    answer_all(&mut lease, &sends[..3], &Reply::Unknown(Unknown::Closed), at(3));
    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Unconfirmed)));
    answer(&mut lease, &sends[3], Reply::Absent, at(4));
    assert_eq!((lease.poll_event(), lease.end()), (None, None), "one of five");

    lease.extend(ttl(10_000), at(9_898));
    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Expired)));
    assert_eq!(lease.end(), Some(End::Expired));
}

#[test]
fn a_check_confirms_the_lock_without_moving_its_deadline() {
    let mut lease = held_lease(3);
    let validity = lease.validity().unwrap();
    lease.check(at(5_000));
    round_trip(&mut lease, at(5_000), &Reply::Granted, at(5_001));
    assert_eq!(lease.poll_event(), Some(Event::Extended(validity)));
}

/// Rule G5: a new primary may have a replicated copy of a key that has expired.
#[test]
fn a_new_primary_confirms_a_resume_only_if_the_original_deadline_is_known() {
    let new_primary = Eligibility::Confirmed { from: at(5_000), extends_from: at(0) };
    for (before, eligibility, is_held) in [
        (at(1_000), new_primary, true),
        (Instant::FAR_FUTURE, new_primary, false),
        (Instant::FAR_FUTURE, Eligibility::CountsFrom(at(5_000)), true),
    ] {
        let (mut lease, sends) = resumed(before, at(500));
        for send in &sends {
            weighed_answer(&mut lease, send, Reply::Granted, eligibility, at(501));
        }
        assert_eq!(lease.validity().is_some(), is_held, "{before:?}, {eligibility:?}");
    }
}

/// Rule 2.
#[test]
fn writes_may_be_resent_until_the_lease_is_over() {
    let mut lease = crate::protocol::fixtures::held_lease(1_000, None);
    assert!(lease.may_resend_writes());
    lease.abandon(at(1));
    assert!(!lease.may_resend_writes());
}
