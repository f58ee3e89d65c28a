use std::time::Duration;

use crate::protocol::lock::message::{
    ClientId, ConnectionId, Holder, Key, NotSent, Operation, Owner, Reply, Unknown,
};
use crate::protocol::lock::{Drift, NodeId, Ttl};

use super::cleanup_queue::*;
use super::*;
use crate::protocol::fixtures::at;

const C1: ConnectionId = ConnectionId(1);
const C2: ConnectionId = ConnectionId(2);

fn ttl() -> Ttl {
    Ttl::new(Duration::from_secs(10), Drift::default(), Duration::from_secs(10)).unwrap()
}

fn lost() -> Reply {
    Reply::Unknown(Unknown::ConnectionLost("reset".into()))
}

fn unanswered_set() -> Doubt {
    let mut doubt = Doubt::default();
    doubt.wrote(C1, at(0), ttl());
    doubt
}

fn cleanup(doubt: Doubt, owner: u8) -> Cleanup {
    let owner = Owner::from_bytes([owner; 16]);
    Cleanup::new(NodeId::new(0), Key::new(*b"k"), owner, doubt, ttl(), Drift::default())
}

/// Rule 4: on the connection of an unanswered set, "deleted" and "absent" both settle the cleanup.
/// On a later connection only "deleted" does.
#[test]
fn an_absent_reply_on_another_connection_does_not_end_a_cleanup() {
    let doubt = unanswered_set();

    assert!(doubt.is_settled_by(C1, &Reply::Absent));
    assert!(doubt.is_settled_by(C1, &Reply::Granted));
    assert!(doubt.is_settled_by(C2, &Reply::Granted));
    for reply in [Reply::Absent, Reply::NotOurs, Reply::Held(Holder::UNNAMED), lost()] {
        assert!(!doubt.is_settled_by(C2, &reply), "{reply:?}");
    }
    assert!(!doubt.is_settled_by(C1, &Reply::Refused("MISCONF".into())));
}

/// Writes on a connection that the server has closed are no longer in flight, but may have
/// succeeded. Later connections are unaffected.
#[test]
fn writes_on_a_closed_connection_are_no_longer_in_flight() {
    let after = |mut doubt: Doubt, before| {
        doubt.handle_connections_closed(before);
        (doubt.is_answered(), doubt.is_clear())
    };
    assert_eq!(after(unanswered_set(), C1), (false, false), "that connection is still known");
    assert_eq!(after(unanswered_set(), C2), (true, false), "the owner may be there");
    let mut refused = unanswered_set();
    refused.answered(C1, &Reply::Absent, at(1));
    assert_eq!(after(refused, C2), (true, true), "nothing was open");

    let mut both = unanswered_set();
    both.wrote(C2, at(1), ttl());
    assert_eq!(after(both, C1), (false, false));
    assert_eq!(after(both, ConnectionId(3)), (true, false));
    both.handle_connections_closed(C2);
    assert_eq!(both.unanswered_here(), (C2, 1));
    both.answered(C2, &Reply::Absent, at(2));
    assert!(both.is_granted(), "the set on the first connection may have been");
}

/// A cleanup reports whether all sets have had a reply, and whether any release has.
#[test]
fn a_cleanup_reports_whether_its_sets_and_releases_were_answered() {
    assert!(
        !cleanup(unanswered_set(), 1).is_answered()
            && cleanup(Doubt::known(at(0), ttl()), 1).is_answered()
    );
    let heard = cleanup(unanswered_set(), 1)
        .after(C2, &Reply::Absent, at(1))
        .expect("the set may be on its way");
    assert!(heard.has_replied() && !cleanup(unanswered_set(), 1).has_replied());
}

/// Once a reply shows that the owner has left the queue, the cleanup need not outlast the queue
/// entry. It still lasts for a reservation's TTL, because an unanswered poll could create a
/// reservation.
#[test]
fn leaving_the_queue_shortens_the_cleanup_deadline() {
    let mut queue = CleanupQueue::default();
    let hand_over = Ttl::unchecked(Duration::from_millis(500));
    let mut doubt = Doubt::default();
    doubt.polled(C1, at(0), hand_over, Duration::from_secs(60));
    let owner = Owner::from_bytes([1; 16]);
    let cleanup =
        Cleanup::new(NodeId::new(0), Key::new(*b"k"), owner, doubt, hand_over, Drift::default());
    let cleanup = cleanup.in_queue(ClientId::from_bytes([2; 16]), hand_over);
    queue.push(cleanup, at(10));
    let first = queue.poll_send(at(10)).unwrap();
    queue.handle_reply(first.cleanup, C2, &lost(), at(20));
    assert!(queue.poll_send(at(1_600)).is_some(), "no answer, no end before the entry's");

    queue.handle_reply(first.cleanup, C2, &Reply::Absent, at(1_610));

    assert_eq!(queue.ends(first.cleanup), Some(at(1_610 + 500 + 7 + 1_000)));
}

/// A waiter may be given the key long after its last poll, so its cleanup lasts as long as its
/// queue entry.
#[test]
fn a_waiters_cleanup_outlasts_its_queue_entry() {
    let hand_over = Ttl::unchecked(Duration::from_millis(500));
    let mut doubt = Doubt::default();
    doubt.polled(C1, at(0), hand_over, Duration::from_secs(60));
    doubt.answered(C1, &Reply::Reserved, at(1));

    assert_eq!(cleanup(doubt, 1).ends(), at(61_000));
}

/// A release that found a waiter stays pending until the hand-over is done.
#[test]
fn a_release_that_found_a_waiter_stays_pending_until_the_hand_over() {
    let client = ClientId::from_bytes([2; 16]);
    let hand_over = Ttl::unchecked(Duration::from_millis(500));
    let mut doubt = unanswered_set();
    doubt.answered(C1, &Reply::Granted, at(0));
    let cleanup = cleanup(doubt, 1).in_queue(client, hand_over);

    assert_eq!(cleanup.clone().after(C1, &Reply::Granted, at(1)), None);
    let left = cleanup.after(C1, &Reply::Awaited, at(1)).expect("a hand-over");
    let Operation::HandOver { client: by, hand_over: life, .. } = left.operation() else {
        panic!("{:?}", left.operation());
    };
    assert_eq!((by, life, left.has_replied()), (client, hand_over, true));
    assert_eq!(left.after(C1, &Reply::Absent, at(2)), None);
}

/// Rule 4: a release that deletes the key proves that the only unanswered set was executed. This
/// also holds if the release finds a waiter. The hand-over that follows finds no key, and ends the
/// cleanup.
#[test]
fn a_successful_delete_ends_the_cleanup_even_if_it_finds_a_waiter() {
    let client = ClientId::from_bytes([2; 16]);
    let hand_over = Ttl::unchecked(Duration::from_millis(500));
    let pending = |doubt| cleanup(doubt, 1).in_queue(client, hand_over);

    let left = pending(unanswered_set()).after(C2, &Reply::Awaited, at(1)).expect("a hand-over");
    assert_eq!(left.after(C2, &Reply::Absent, at(2)), None);

    let mut two = unanswered_set();
    two.wrote(C1, at(0), hand_over);
    let left = pending(two).after(C2, &Reply::Awaited, at(1)).expect("a hand-over");
    assert!(left.after(C2, &Reply::Absent, at(2)).is_some(), "one of two sets may still come");
}

/// Rule 4: a paused node executes an unanswered set when it resumes, so the cleanup does not expire
/// while the node is silent.
#[test]
fn an_unanswered_set_stays_pending_while_its_node_is_silent() {
    let mut queue = CleanupQueue::default();
    queue.push(cleanup(unanswered_set(), 1), at(60_000));
    let refused = Reply::NotSent(NotSent::Suspect);
    for now in (60_000..300_000).step_by(1_000).map(at) {
        let settlement = queue.poll_send(now).expect("still pending");
        queue.handle_reply(settlement.cleanup, ConnectionId(0), &refused, now);
    }

    queue.handle_usable(NodeId::new(0), at(300_000));
    let settlement = queue.poll_send(at(300_000)).expect("due at once");
    queue.handle_reply(settlement.cleanup, C2, &Reply::Granted, at(300_001));

    assert_eq!(queue.balance().settled, Settled { answered: 1, ..Settled::default() });
}

/// Rule 4: the first reply to a release determines when the cleanup ends, and later replies do not
/// postpone that. Without any reply, the cleanup ends after `LONGEST_SILENCE`.
#[test]
fn only_the_first_release_reply_moves_a_cleanups_deadline() {
    let mut queue = CleanupQueue::default();
    queue.push(cleanup(unanswered_set(), 1), at(60_000));
    let id = queue.poll_send(at(60_000)).unwrap().cleanup;
    assert_eq!(queue.ends(id), Some(at(60_000).after(LONGEST_SILENCE)));

    queue.handle_reply(id, C2, &Reply::Absent, at(70_000));
    assert_eq!(queue.ends(id), Some(at(70_000 + 10_000 + 102 + 1_000)));
    queue.poll_send(at(75_000)).unwrap();
    queue.handle_reply(id, C2, &Reply::Absent, at(75_000));

    assert_eq!(queue.ends(id), Some(at(70_000 + 10_000 + 102 + 1_000)));
    assert_eq!((queue.balance().open, queue.balance().settled), (1, Settled::default()));
    assert_eq!(queue.poll_send(at(81_102)), None);
    let settled = Settled { expired: 1, ..Settled::default() };
    assert_eq!(queue.balance(), CleanupCounts { settled, ..CleanupCounts::default() });
}

/// A waiter with a short reservation and an unanswered claim gets a cleanup that covers the claim's
/// longer TTL.
#[test]
fn a_cleanup_covers_the_longest_ttl_requested() {
    let mut queue = CleanupQueue::default();
    let vote = Ttl::unchecked(Duration::from_millis(500));
    let owner = Owner::from_bytes([1; 16]);
    let pending = Cleanup::new(
        NodeId::new(0),
        Key::new(*b"k"),
        owner,
        unanswered_set(),
        vote,
        Drift::default(),
    );
    queue.push(pending, at(60_000));
    let id = queue.poll_send(at(60_000)).unwrap().cleanup;

    queue.handle_reply(id, C2, &Reply::Absent, at(70_000));
    assert_eq!(queue.ends(id), Some(at(70_000 + 10_000 + 102 + 1_000)));
}

/// Once the server has closed the connection of an unanswered set, the next reply settles the
/// cleanup. If no reply comes, the cleanup ends when the key must have expired.
#[test]
fn once_the_server_closes_the_old_connection_any_reply_ends_the_cleanup() {
    let mut queue = CleanupQueue::default();
    queue.push(cleanup(unanswered_set(), 1), at(60_000));
    let id = queue.poll_send(at(60_000)).unwrap().cleanup;
    queue.handle_reply(id, C2, &Reply::Absent, at(60_010));
    assert_eq!(queue.poll_send(at(60_010)), None, "it is asked again after a pause");

    queue.handle_connections_closed(NodeId::new(0), C2, at(60_020));
    assert_eq!(queue.ends(id), Some(at(60_020 + 10_000 + 102 + 1_000)));
    assert_eq!(
        queue.poll_send(at(60_020)).map(|settlement| settlement.cleanup),
        Some(id),
        "due at once"
    );
    queue.handle_reply(id, C2, &Reply::Absent, at(60_030));

    assert_eq!(queue.balance().settled, Settled { answered: 1, ..Settled::default() });
}

/// The client learns that a set's connection is closed while a release is in flight. The server may
/// have executed that release before the set, so the release's reply does not end the cleanup.
#[test]
fn a_release_sent_before_the_old_connection_closed_does_not_end_the_cleanup() {
    let mut queue = CleanupQueue::default();
    queue.push(cleanup(unanswered_set(), 1), at(0));
    let id = queue.poll_send(at(0)).unwrap().cleanup;
    queue.handle_connections_closed(NodeId::new(0), C2, at(1));

    queue.handle_reply(id, C2, &Reply::Absent, at(2));
    assert_eq!(queue.open(), 1);
    assert!(queue.poll_send(at(2)).is_some(), "asked again at once");
    queue.handle_reply(id, C2, &Reply::Absent, at(3));
    assert_eq!(queue.open(), 0);
}

/// A closed connection also counts for cleanups that are added later. It says nothing about sets on
/// newer connections, or sets from another process.
#[test]
fn closing_a_connection_does_not_end_cleanups_of_newer_connections() {
    let mut later = unanswered_set();
    later.wrote(ConnectionId(3), at(5), ttl());
    for (doubt, settled) in
        [(unanswered_set(), true), (later, false), (Doubt::transferred(at(0), ttl()), false)]
    {
        let mut queue = CleanupQueue::default();
        queue.handle_connections_closed(NodeId::new(0), C2, at(10));
        queue.push(cleanup(doubt, 1), at(20));
        let id = queue.poll_send(at(20)).unwrap().cleanup;
        queue.handle_reply(id, ConnectionId(4), &Reply::Absent, at(30));
        assert_eq!(queue.open() == 0, settled, "{doubt:?}");
    }
}

/// If nothing listens at the address, no set can be executed late, so the cleanup ends with the
/// key's TTL.
#[test]
fn a_cleanup_ends_after_one_ttl_if_nothing_listens_at_the_address() {
    let mut queue = CleanupQueue::default();
    let node = NodeId::new(0);
    queue.push(cleanup(unanswered_set(), 1), at(60_000));
    queue.handle_gone(node, at(61_000));
    queue.handle_gone(node, at(62_000));
    queue.push(cleanup(unanswered_set(), 2), at(63_000));
    let ends = Some(at(61_000 + 10_000 + 102 + 1_000));
    assert_eq!((queue.ends(CleanupId(0)), queue.ends(CleanupId(1))), (ends, ends));

    queue.handle_usable(node, at(64_000));
    queue.push(cleanup(unanswered_set(), 3), at(65_000));
    assert_eq!(queue.ends(CleanupId(2)), Some(at(65_000).after(LONGEST_SILENCE)));
}

/// `close` waits for a silent node for one key lifetime, counted from when the last cleanup was
/// added.
#[test]
fn a_cleanup_on_a_silent_node_ends_when_the_key_must_have_expired() {
    let mut queue = CleanupQueue::default();
    assert_eq!(queue.balance(), CleanupCounts::default());
    queue.push(cleanup(unanswered_set(), 1), at(60_000));
    queue.push(cleanup(unanswered_set(), 2), at(61_000));
    assert_eq!(queue.balance().worth_waiting, at(61_000 + 10_000 + 102 + 1_000));
    // A reconnection or a reply restarts the time for which `close` waits, because the node may now
    // complete the remaining cleanups.
    queue.handle_usable(NodeId::new(0), at(70_000));
    assert_eq!(queue.balance().worth_waiting, at(70_000 + 10_000 + 102 + 1_000));
    let id = queue.poll_send(at(70_000)).unwrap().cleanup;
    queue.handle_reply(id, C2, &Reply::Absent, at(75_000));
    assert_eq!(queue.balance().worth_waiting, at(75_000 + 10_000 + 102 + 1_000));
    queue.handle_reply(id, C2, &Reply::NotSent(NotSent::Suspect), at(76_000));
    assert_eq!(queue.balance().worth_waiting, at(75_000 + 10_000 + 102 + 1_000));
}

/// An answered set has been executed, so its cleanup ends with the TTL even if the node stays
/// silent.
#[test]
fn the_cleanup_of_an_answered_set_ends_when_the_key_expires() {
    let mut queue = CleanupQueue::default();
    let mut doubt = unanswered_set();
    doubt.answered(C1, &Reply::Granted, at(0));

    queue.push(cleanup(doubt, 1), at(5_000));

    assert_eq!(queue.ends(CleanupId(0)), Some(at(10_000 + 102 + 1_000)));
}

/// A paused node executes a set long after it was sent, so the TTL counts from the reply.
#[test]
fn the_ttl_of_a_late_set_counts_from_its_reply() {
    let mut queue = CleanupQueue::default();
    let mut doubt = unanswered_set();
    doubt.answered(C1, &Reply::Granted, at(20_000));

    queue.push(cleanup(doubt, 1), at(20_001));

    assert_eq!(queue.ends(CleanupId(0)), Some(at(20_000 + 10_000 + 102 + 1_000)));
}

/// Once the set has had its reply, a "not ours" reply to the release ends the cleanup, on any
/// connection.
#[test]
fn a_release_on_any_connection_ends_the_cleanup_of_an_answered_set() {
    let mut doubt = unanswered_set();
    doubt.answered(C1, &Reply::Granted, at(0));

    assert!(!doubt.is_clear(), "the key is there");
    assert!(doubt.is_settled_by(C2, &Reply::Absent));
    assert!(doubt.is_settled_by(C2, &Reply::Granted));
}

/// One set was granted, and an older one is unanswered. "Deleted" may then refer to the granted
/// set's key, so the older set can still arrive.
#[test]
fn a_successful_delete_does_not_end_the_cleanup_of_an_older_unanswered_set() {
    let mut doubt = unanswered_set();
    doubt.wrote(C2, at(5), ttl());
    doubt.answered(C2, &Reply::Granted, at(0));

    assert!(!doubt.is_settled_by(C2, &Reply::Granted));
    assert!(!doubt.is_settled_by(C2, &Reply::Absent));
}

/// Two sets on different connections are unanswered. "Deleted" may then refer to the newer set's
/// key, so the older set can still arrive.
#[test]
fn one_successful_delete_does_not_end_the_cleanup_of_two_unanswered_sets() {
    let mut doubt = unanswered_set();
    doubt.wrote(C2, at(5), ttl());

    assert!(!doubt.is_settled_by(C2, &Reply::Granted));
    doubt.answered(C2, &Reply::Held(Holder::UNNAMED), at(0));
    assert!(doubt.is_settled_by(C2, &Reply::Granted), "only the older one can have made it");
}

#[test]
fn a_refused_set_needs_no_cleanup() {
    for reply in [
        Reply::Held(Holder::UNNAMED),
        Reply::Refused("OOM".into()),
        Reply::NotSent(NotSent::Suspect),
    ] {
        let mut doubt = unanswered_set();
        doubt.answered(C1, &reply, at(0));
        assert!(doubt.is_clear() && doubt.is_written());
    }
    let mut doubt = unanswered_set();
    doubt.answered(C1, &lost(), at(0));
    assert!(!doubt.is_clear());
}

/// An owner that is known to be on a node has no write in flight, but its key may remain for a TTL.
#[test]
fn the_cleanup_of_a_key_known_to_exist_lasts_one_ttl() {
    let doubt = Doubt::known(at(7), ttl());

    assert!(doubt.is_written() && doubt.is_answered() && !doubt.is_clear());
    assert_eq!(doubt.longest_ttl(), ttl().duration());
    assert!(doubt.is_settled_by(C1, &Reply::Absent));
    assert_eq!(cleanup(doubt, 1).ends(), at(7 + 10_000 + 102 + 1_000));
}

/// The process that transferred an owner may still have a write in flight. Only a "deleted" reply
/// settles that write.
#[test]
fn an_absent_reply_does_not_end_the_cleanup_of_a_transferred_lock() {
    let doubt = Doubt::transferred(at(7), ttl());

    assert!(doubt.is_written() && !doubt.is_answered() && !doubt.is_clear());
    assert!(doubt.is_settled_by(C1, &Reply::Granted) && !doubt.is_settled_by(C1, &Reply::Absent));
    assert_eq!(cleanup(doubt, 1).ends(), at(7 + 10_000 + 102 + 1_000));
}

/// Rule 4: a cleanup is retried with growing pauses, until last send + TTL + margin.
#[test]
fn a_cleanup_is_retried_with_backoff_until_its_deadline() {
    let mut queue = CleanupQueue::default();
    let cleanup = cleanup(unanswered_set(), 1);
    let ends = cleanup.ends();
    assert_eq!(ends, at(10_000 + 102 + 1_000));
    queue.push(cleanup, at(0));

    let mut sends = Vec::new();
    let mut now = at(0);
    while let Some(wake) = queue.poll_timeout() {
        now = now.max(wake);
        while let Some(settlement) = queue.poll_send(now) {
            sends.push(now);
            queue.handle_reply(settlement.cleanup, C2, &Reply::Absent, now);
        }
    }

    assert_eq!(sends[..4], [at(0), at(50), at(150), at(350)]);
    assert!(sends.len() > 10 && sends.last().is_some_and(|last| *last < ends));
    assert_eq!(now, ends);
    assert_eq!(queue.balance().settled, Settled { expired: 1, ..Settled::default() });
}

/// An unavailable node is tried with one cleanup at a time, and gets all of them once it is back.
#[test]
fn an_unavailable_node_gets_one_cleanup_at_a_time() {
    let mut queue = CleanupQueue::default();
    for owner in 0..10 {
        queue.push(cleanup(unanswered_set(), owner), at(0));
    }

    let first = queue.poll_send(at(0)).unwrap();
    queue.handle_reply(first.cleanup, ConnectionId(0), &Reply::NotSent(NotSent::Suspect), at(0));
    assert_eq!(queue.poll_send(at(0)), None);
    assert_eq!(queue.poll_timeout(), Some(at(1_000)));
    assert!(queue.poll_send(at(1_000)).is_some());
    assert_eq!(queue.poll_send(at(1_000)), None);

    queue.handle_usable(NodeId::new(0), at(1_200));
    let mut settled = 0;
    while let Some(settlement) = queue.poll_send(at(1_200)) {
        queue.handle_reply(settlement.cleanup, C2, &Reply::Granted, at(1_200));
        settled += 1;
    }
    assert_eq!((settled, queue.open()), (9, 1), "the probe itself is still in flight");
    assert_eq!(queue.balance().settled, Settled { answered: 9, ..Settled::default() });
}

/// An overloaded node is retried soon, because a key left there blocks all clients.
#[test]
fn a_cleanup_is_retried_soon_after_a_full_backlog() {
    let mut queue = CleanupQueue::default();
    queue.push(cleanup(unanswered_set(), 1), at(0));

    let first = queue.poll_send(at(0)).unwrap();
    queue.handle_reply(first.cleanup, ConnectionId(0), &Reply::NotSent(NotSent::Backlog), at(0));
    assert_eq!(queue.poll_send(at(0)), None);
    assert_eq!(queue.poll_timeout(), Some(at(50)));
    assert!(queue.poll_send(at(50)).is_some());
}

/// Attempts in flight are limited, and on overflow the cleanup that ends first is dropped and
/// counted.
#[test]
fn pending_and_in_flight_cleanups_are_bounded() {
    let mut queue = CleanupQueue::default();
    for extra in 0..MAX_CLEANUPS_PER_NODE as u64 + 3 {
        let mut doubt = Doubt::default();
        doubt.wrote(C1, at(extra), ttl());
        queue.push(cleanup(doubt, 0), at(extra));
    }
    assert_eq!(queue.open_on(NodeId::new(0)), MAX_CLEANUPS_PER_NODE);
    assert_eq!(queue.balance().settled.dropped, 3);

    let now = at(MAX_CLEANUPS_PER_NODE as u64 + 3).min(at(9_000));
    let mut in_flight = Vec::new();
    while let Some(settlement) = queue.poll_send(now) {
        in_flight.push(settlement.cleanup);
    }
    assert_eq!(in_flight.len(), MAX_IN_FLIGHT);
    assert_eq!(in_flight[0], CleanupId(3), "the first three were given up");
    // At the in-flight limit, a due cleanup waits for a reply, and sets no timer that would cause a
    // busy loop.
    assert!(queue.poll_timeout().is_some_and(|wake| wake > now));
    queue.handle_reply(in_flight[0], C1, &Reply::Absent, now);
    assert!(queue.poll_send(now).is_some());
}

#[test]
fn cleanups_start_slowly_after_an_outage_and_stay_slow_on_a_congested_node() {
    let (mut queue, node) = (CleanupQueue::default(), NodeId::new(0));
    (0..100).for_each(|_| queue.push(cleanup(unanswered_set(), 0), at(0)));
    let first = queue.poll_send(at(0)).unwrap();
    queue.handle_reply(first.cleanup, C1, &Reply::NotSent(NotSent::Suspect), at(0));
    queue.handle_usable(node, at(0));
    let round_trip = |queue: &mut CleanupQueue| {
        let sent: Vec<_> = std::iter::from_fn(|| queue.poll_send(at(0))).collect();
        sent.iter().for_each(|settlement| {
            queue.handle_reply(settlement.cleanup, C1, &Reply::Absent, at(0))
        });
        sent.len()
    };
    assert_eq!([(); 3].map(|()| round_trip(&mut queue)), [2, 4, 8]);

    queue.handle_congestion(node);
    assert_eq!(round_trip(&mut queue), 2);
}

#[test]
fn unknown_cleanups_and_nodes_are_ignored() {
    let mut queue = CleanupQueue::default();
    queue.handle_reply(CleanupId(7), C1, &Reply::Granted, at(0));
    queue.handle_usable(NodeId::new(3), at(0));
    assert_eq!((queue.open(), queue.poll_timeout(), queue.poll_send(at(0))), (0, None, None));
    assert_eq!(queue.open_on(NodeId::new(3)), 0);
}

#[test]
fn only_a_release_that_checks_for_waiters_on_a_queue_node_is_followed_by_a_hand_over() {
    let plain = cleanup(unanswered_set(), 1);
    let queued = plain.clone().in_queue(ClientId::default(), ttl());
    for (cleanup, asks, follows) in
        [(&queued, true, true), (&queued, false, false), (&plain, true, false)]
    {
        let release = Operation::Release { key: cleanup.key.clone(), owner: cleanup.owner, asks };
        assert_eq!(
            cleanup.hand_over_for(&release).map(|it| it.name()),
            follows.then_some("hand over")
        );
    }
}

/// A compare-and-delete would not find a reader.
#[test]
fn a_readers_cleanup_leaves_the_readers() {
    let reader = cleanup(unanswered_set(), 1).removing(Leftover::Reader);
    assert!(
        matches!(reader.operation(), Operation::Reader { .. }) && reader.operation().releases()
    );
}

#[test]
fn a_set_counts_as_granted_only_after_its_reply() {
    let mut doubt = unanswered_set();
    assert!(!doubt.was_granted());
    doubt.answered(C1, &Reply::Granted, at(1));
    doubt.wrote(C1, at(2), ttl());
    assert!(doubt.was_granted() && !doubt.is_granted());
}
