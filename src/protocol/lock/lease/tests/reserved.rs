//! Tests of a waiter's claim, which has a reservation on the queue node (`VOTER`).

use super::*;
use crate::protocol::lock::lease::QueueNodes;
use crate::protocol::lock::message::{ClientId, HolderValue};

const VOTER: usize = 1;

fn nodes(indices: &[usize]) -> NodeSet {
    let mut set = NodeSet::EMPTY;
    indices.iter().for_each(|index| set.insert(NodeId::new(*index)));
    set
}

fn client() -> ClientId {
    ClientId::from_bytes([3; 16])
}

/// The first three of five nodes may keep the queue, and `VOTER` ranks first.
fn lines() -> QueueNodes {
    QueueNodes {
        client: client(),
        nodes: nodes(&[0, 1, 2]),
        best: NodeId::new(VOTER),
        asked: nodes(&[VOTER]),
        early: nodes(&[0, 2]),
    }
}

/// The write record of a waiter that queued on `VOTER` and got a reservation there.
fn doubt() -> Doubt {
    let mut doubt = Doubt::default();
    doubt.polled(C1, at(0), ttl(500), Duration::from_secs(60));
    doubt.answered(C1, &Reply::Reserved, at(0));
    doubt
}

/// A claim on five nodes, with a reservation on the queue node.
fn claim(retries_refusals: bool) -> Lease {
    claim_with(Some(Reservation { node: NodeId::new(VOTER), doubt: doubt(), retries_refusals }))
}

/// A claim on five nodes, with known queue nodes.
fn claim_with(reservation: Option<Reservation>) -> Lease {
    let options = Options { queues: Some(lines()), reservation, ..Options::default() };
    Lease::acquire(params(5), key(), OWNER, Asking::Claim, options, at(0))
}

/// A waiter can be woken, and start its claim, while its queue poll is unanswered. A reply to the
/// claim on the same connection proves that the poll was executed; a reply on another connection,
/// or none, does not. In every case the poll may have left a reservation.
#[test]
fn a_claim_reply_proves_that_earlier_polls_on_its_connection_executed() {
    let mut looking = Doubt::default();
    looking.polled(C1, at(0), ttl(500), Duration::from_secs(60));
    let unknown = || Reply::Unknown(Unknown::Timeout(Duration::from_millis(1)));
    for (connection, reply, is_answered) in [
        (C1, Reply::Granted, true),
        (C1, other(), true),
        (C1, unknown(), false),
        (ConnectionId(2), Reply::Granted, false),
    ] {
        let mut lease = claim_with(Some(Reservation {
            node: NodeId::new(VOTER),
            doubt: looking,
            retries_refusals: false,
        }));

        while let Some(ToSend { node, call, operation, .. }) = lease.poll_send() {
            lease.handle_sent(node, call, Ok(connection), at(0));
            let reply = if node.index() == VOTER { reply.clone() } else { Reply::Granted };
            let creates = operation.creates();
            let eligibility = Eligibility::COUNTS;
            let answer =
                Answer { node, call, connection, creates, reply, eligibility, read: at(1) };
            lease.handle_answer(answer, at(1));
        }

        assert_eq!(lease.is_answered(), is_answered, "{connection:?}, {reply:?}");
        assert!(!lease.doubts[VOTER].is_clear(), "{connection:?}, {reply:?}");
    }
}

fn other() -> Reply {
    Reply::Held(Holder { value: HolderValue::Owner(Owner::from_bytes([9; 16])), remaining: None })
}

/// A waiter's claim is sent to the nodes in the same order as a release: first to a quorum whose
/// last member is the queue node. With `retries_refusals`, the other nodes get a plain set. Without
/// it, every node gets the claim script.
#[test]
fn a_waiters_claim_is_sent_to_the_nodes_in_release_order() {
    let sends = drain(&mut claim(true), at(0));
    assert_eq!(names(&sends)[..3], [(0, "set"), (2, "set"), (1, "claim")]);
    assert!(names(&sends)[3..].iter().all(|(_, name)| *name == "set"), "{:?}", names(&sends));

    let sends = drain(&mut claim(false), at(0));
    assert_eq!(names(&sends)[..3], [(0, "claim"), (2, "claim"), (1, "claim")]);
    assert!(sends.iter().all(|send| send.operation.name() == "claim"));

    // Without a reservation, no node is expected to be free and the order does not matter.
    let sends = drain(&mut claim_with(None), at(0));
    assert!(sends.iter().all(|send| send.operation.name() == "claim"));
    assert_ne!(names(&sends)[..2], [(0, "claim"), (2, "claim")]);
}

/// A claim with `retries_refusals` retries a refusing node, and counts the refusal only when the
/// retry budget ends. A reply after the verdict is final.
#[test]
fn a_woken_waiter_retries_refusing_nodes_within_the_round() {
    let mut lease = claim(true);
    let sends = drain(&mut lease, at(0));
    answer_all(&mut lease, &sends[..3], &other(), at(1));
    assert_eq!(lease.poll_event(), None, "three of five have refused, and are asked again");
    assert_eq!(lease.poll_timeout(), Some(at(1)));
    lease.handle_timeout(at(1));
    let again = drain(&mut lease, at(1));
    assert_eq!(names(&again).len(), 3);
    assert!(again.iter().all(|send| send.operation.name() == "claim"), "{:?}", names(&again));
    answer_all(&mut lease, &again, &Reply::Granted, at(2));
    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));

    answer(&mut lease, &sends[3], other(), at(2));
    let straggler =
        lease.round().votes().nth(sends[3].node.index()).and_then(|vote| vote.reply.cloned());
    assert_eq!(straggler, Some(other()));
}

/// If a node still refuses when the retry budget ends, its refusal counts as its vote.
#[test]
fn refusals_fail_a_claim_once_its_retry_budget_is_spent() {
    let mut lease = claim(true);
    for send in &drain(&mut lease, at(0))[..3] {
        answer(&mut lease, send, other(), at(1));
    }
    lease.handle_timeout(at(200));
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Contended)));
}

/// A failed claim is not undone on the queue node, so that the waiter can take its reservation back
/// with `surrender`, once. If the lease is dropped before that, it releases the key on the queue
/// node too.
#[test]
fn a_failed_claim_returns_the_reservation_to_the_waiter() {
    for taken in [true, false] {
        let mut lease = claim(false);
        assert_eq!(lease.surrender(), None, "nothing has failed yet");
        for send in &drain(&mut lease, at(0))[..3] {
            answer(
                &mut lease,
                send,
                if send.node.index() == VOTER { Reply::Granted } else { other() },
                at(1),
            );
        }
        assert_eq!(lease.poll_event(), None);
        lease.handle_timeout(at(200));
        assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Contended)));
        let undone: Vec<_> =
            drain(&mut lease, at(200)).iter().map(|send| send.node.index()).collect();
        assert!(undone.len() == 4 && !undone.contains(&VOTER), "{undone:?}");

        if taken {
            let doubt = lease.surrender().expect("the vote is the waiter's");
            assert!(doubt.is_written() && doubt.is_answered());
            assert_eq!(lease.surrender(), None, "it is given once");
        }
        lease.abandon(at(200));
        let released: Vec<_> =
            drain(&mut lease, at(200)).iter().map(|send| send.node.index()).collect();
        assert_eq!(released, if taken { vec![] } else { vec![VOTER] });
    }
}

/// The TTL of the next waiter's reservation is derived from the slowest round trip among the
/// granting nodes. Nodes that refused are ignored.
#[test]
fn the_reservation_ttl_adapts_to_the_slowest_granting_node() {
    let mut lease =
        lease_with(5, Options { queues: Some(lines()), contended: true, ..Options::default() });
    for (send, (millis, reply)) in drain(&mut lease, at(0)).iter().zip([
        (190, Reply::Refused("no".into())),
        (100, Reply::Granted),
        (150, Reply::Granted),
        (191, Reply::Granted),
        (195, Reply::Granted),
    ]) {
        answer(&mut lease, send, reply, at(millis));
    }
    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
    lease.release(at(300));
    let sends = drain(&mut lease, at(300));
    let hand_overs: Vec<_> = sends
        .iter()
        .filter_map(|send| match send.operation {
            Operation::HandOver { hand_over, .. } => Some(hand_over),
            _ => None,
        })
        .collect();
    assert_eq!(hand_overs, [reservation_ttl(Duration::from_millis(191), ttl(10_000)); 3]);
}

/// Ends a lease that the `granted` nodes granted. Returns each node's release operation, and
/// whether that operation checks for waiters.
fn released(
    options: Options,
    asking: Asking,
    granted: &[usize],
) -> Vec<(usize, &'static str, bool)> {
    let options = Options { queues: Some(lines()), ..options };
    let mut lease = Lease::acquire(params(5), key(), OWNER, asking, options, at(0));
    for send in drain(&mut lease, at(0)).iter().filter(|send| granted.contains(&send.node.index()))
    {
        answer(&mut lease, send, Reply::Granted, at(1));
    }
    lease.abandon(at(2));
    let mut sends: Vec<_> = drain(&mut lease, at(2))
        .iter()
        .map(|send| {
            let asks = matches!(send.operation, Operation::Release { asks: true, .. });
            (send.node.index(), send.operation.name(), asks)
        })
        .collect();
    sends.sort_unstable();
    sends
}

/// If no waiters are known, a release checks for waiters on the best-ranked queue node. If that
/// node did not grant the lock, the release checks all queue nodes. With known waiters, and in an
/// undo, a hand-over is sent directly.
#[test]
fn a_release_asks_for_waiters_unless_it_can_hand_over_directly() {
    let asking = |asked: &[usize]| {
        (0..5).map(|node| (node, "release", asked.contains(&node))).collect::<Vec<_>>()
    };
    let name = |node| if node < 3 { "hand over" } else { "release" };
    let hands_over: Vec<_> = (0..5).map(|node| (node, name(node), false)).collect();

    assert_eq!(released(Options::default(), Asking::Set, &[0, 1, 2, 3, 4]), asking(&[VOTER]));
    assert_eq!(released(Options::default(), Asking::Set, &[0, 2, 3, 4]), asking(&[0, 1, 2]));
    assert_eq!(released(Options::default(), Asking::Set, &[0, 1]), hands_over);
    let contended = Options { contended: true, ..Options::default() };
    assert_eq!(released(contended, Asking::Set, &[0, 1, 2]), hands_over);
    let reservation =
        Some(Reservation { node: NodeId::new(VOTER), doubt: doubt(), retries_refusals: false });
    assert_eq!(
        released(Options { reservation, ..Options::default() }, Asking::Claim, &[0, 1, 2]),
        hands_over
    );
}

/// The nodes on which a release checks for waiters. All nodes except `refused` granted the lock,
/// and the queue nodes have changed from `before` to `now` since the acquire.
fn asked(before: QueueNodes, refused: usize, now: QueueNodes) -> NodeSet {
    let mut lease = lease_with(5, Options { queues: Some(before), ..Options::default() });
    for send in drain(&mut lease, at(0)) {
        let reply = if send.node.index() == refused { held() } else { Reply::Granted };
        answer(&mut lease, &send, reply, at(1));
    }
    lease.note_queues(now);
    lease.release(at(2));
    let sends = drain(&mut lease, at(2));
    let asks =
        sends.iter().filter(|send| matches!(send.operation, Operation::Release { asks: true, .. }));
    asks.map(|send| send.node).collect()
}

/// Queue nodes that consist of this one node.
fn one(node: usize) -> QueueNodes {
    let best = NodeId::new(node);
    let kept = nodes(&[node]);
    QueueNodes { nodes: kept, best, asked: kept, early: nodes(&[]), ..lines() }
}

/// If the top-ranked queue node refused the lock, the release asks all possible queue nodes for
/// waiters. That refusal may have been caused by a waiter's reservation, or the queue may have
/// moved to another node.
#[test]
fn a_release_checks_every_node_on_which_waiters_may_be_queued() {
    assert_eq!(asked(lines(), 4, lines()), nodes(&[VOTER]));
    assert_eq!(asked(lines(), VOTER, lines()), nodes(&[0, 1, 2]));
    assert_eq!(asked(one(3), 0, one(4)), nodes(&[3, 4]), "another node ranks best");
}

/// If the ranking has changed since the claim, waiters may be in the old queue and in the new one.
#[test]
fn a_release_hands_over_on_both_the_old_and_the_new_queue_node() {
    let reservation =
        Reservation { node: NodeId::new(VOTER), doubt: doubt(), retries_refusals: false };
    let options =
        Options { queues: Some(one(3)), reservation: Some(reservation), ..Options::default() };
    let mut lease = Lease::acquire(params(5), key(), OWNER, Asking::Claim, options, at(0));
    round_trip(&mut lease, at(0), &Reply::Granted, at(1));
    lease.note_queues(one(4));
    lease.release(at(2));
    let sends = drain(&mut lease, at(2));
    let handed_over =
        sends.iter().filter(|send| matches!(send.operation, Operation::HandOver { .. }));
    assert_eq!(handed_over.map(|send| send.node).collect::<NodeSet>(), nodes(&[VOTER, 3, 4]));
}

/// A reply that reports a waiter also means that the key was deleted, so it confirms the release.
#[test]
fn a_release_that_finds_a_waiter_is_confirmed() {
    let mut lease = lease_with(1, Options { queues: Some(lines()), ..Options::default() });
    round_trip(&mut lease, at(0), &Reply::Granted, at(1));
    lease.release(at(2));
    round_trip(&mut lease, at(2), &Reply::Awaited, at(3));
    assert_eq!(lease.poll_event(), Some(Event::Released(Released::Confirmed)));
}

#[test]
fn a_waiters_lease_is_portable_only_after_it_has_left_the_queue() {
    let mut lease = claim(false);
    round_trip(&mut lease, at(0), &Reply::Granted, at(1));
    assert_eq!(
        (lease.queue_entries(), lease.is_portable()),
        (NodeSet::from_iter([NodeId::new(VOTER)]), false)
    );
    lease.handle_left_queues(lease.queue_entries());
    assert_eq!((lease.queue_entries(), lease.is_portable()), (NodeSet::EMPTY, true));
}
