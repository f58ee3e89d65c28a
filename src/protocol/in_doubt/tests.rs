use std::time::Duration;

use crate::protocol::message::{
    ClientId, ConnectionId, Holder, Key, NotSent, Operation, Owner, Reply, Unknown,
};
use crate::protocol::quorum::NodeId;
use crate::protocol::validity::{Drift, Ttl};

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

/// Rule 4: on the set's own connection any answer settles; on a later one only "deleted".
#[test]
fn not_yours_on_another_connection_settles_nothing() {
    let doubt = unanswered_set();

    assert!(doubt.is_settled_by(C1, &Reply::Absent));
    assert!(doubt.is_settled_by(C1, &Reply::Granted));
    assert!(doubt.is_settled_by(C2, &Reply::Granted));
    for reply in [Reply::Absent, Reply::NotOurs, Reply::Held(Holder::UNNAMED), lost()] {
        assert!(!doubt.is_settled_by(C2, &reply), "{reply:?}");
    }
    assert!(!doubt.is_settled_by(C1, &Reply::Refused("MISCONF".into())));
}

/// A node that has forgotten a connection executes nothing more of it, and may have executed all. A later connection is as
/// before.
#[test]
fn what_was_sent_on_a_forgotten_connection_is_executed_or_lost() {
    let after = |mut doubt: Doubt, before| {
        doubt.handle_forgotten(before);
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
    both.handle_forgotten(C2);
    assert_eq!(both.unanswered_here(), (C2, 1));
    both.answered(C2, &Reply::Absent, at(2));
    assert!(both.is_granted(), "the set on the first connection may have been");
}

/// A cleanup knows whether all sets were answered, and whether any release was.
#[test]
fn a_cleanup_tells_what_was_answered() {
    assert!(
        !cleanup(unanswered_set(), 1).is_answered() && cleanup(Doubt::named(at(0), ttl()), 1).is_answered()
    );
    let heard =
        cleanup(unanswered_set(), 1).after(C2, &Reply::Absent, at(1)).expect("the set may be on its way");
    assert!(heard.is_heard() && !cleanup(unanswered_set(), 1).is_heard());
}

/// Who has left the queue, as an answer says, owes only for the key that a late look may have brought.
#[test]
fn leaving_the_line_shortens_a_cleanup() {
    let (mut queue, hand_over) = (CleanupQueue::default(), Ttl::unchecked(Duration::from_millis(500)));
    let mut doubt = Doubt::default();
    doubt.polled(C1, at(0), hand_over, Duration::from_secs(60));
    let owner = Owner::from_bytes([1; 16]);
    let cleanup = Cleanup::new(NodeId::new(0), Key::new(*b"k"), owner, doubt, hand_over, Drift::default());
    let cleanup = cleanup.in_queue(ClientId::from_bytes([2; 16]), hand_over);
    queue.owe(cleanup, at(10));
    let first = queue.poll_send(at(10)).unwrap();
    queue.handle_reply(first.cleanup, C2, &lost(), at(20));
    assert!(queue.poll_send(at(1_600)).is_some(), "no answer, no end before the entry's");

    queue.handle_reply(first.cleanup, C2, &Reply::Absent, at(1_610));

    assert_eq!(queue.ends(first.cleanup), Some(at(1_610 + 500 + 7 + 1_000)));
}

/// A waiter may be given the key long after its last poll, so its cleanup lasts as long as its queue entry.
#[test]
fn a_waiters_cleanup_outlasts_its_queue_entry() {
    let hand_over = Ttl::unchecked(Duration::from_millis(500));
    let mut doubt = Doubt::default();
    doubt.polled(C1, at(0), hand_over, Duration::from_secs(60));
    doubt.answered(C1, &Reply::Voted, at(1));

    assert_eq!(cleanup(doubt, 1).ends(), at(61_000));
}

/// A release that found a waiter leaves its cleanup open, however clear the rest is: what settles it is the hand-over.
#[test]
fn a_release_that_found_a_waiter_owes_the_hand_over() {
    let (client, hand_over) = (ClientId::from_bytes([2; 16]), Ttl::unchecked(Duration::from_millis(500)));
    let mut doubt = unanswered_set();
    doubt.answered(C1, &Reply::Granted, at(0));
    let cleanup = cleanup(doubt, 1).in_queue(client, hand_over);

    assert_eq!(cleanup.clone().after(C1, &Reply::Granted, at(1)), None);
    let left = cleanup.after(C1, &Reply::Awaited, at(1)).expect("a hand-over");
    let Operation::HandOver { client: by, hand_over: life, .. } = left.operation() else {
        panic!("{:?}", left.operation());
    };
    assert_eq!((by, life, left.is_heard()), (client, hand_over, true));
    assert_eq!(left.after(C1, &Reply::Absent, at(2)), None);
}

/// Rule 4: a deleted key settles its only set, also if a waiter was found. The hand-over that follows finds no key, and ends the
/// cleanup.
#[test]
fn a_deleted_key_settles_its_set_although_somebody_waits() {
    let (client, hand_over) = (ClientId::from_bytes([2; 16]), Ttl::unchecked(Duration::from_millis(500)));
    let owed = |doubt| cleanup(doubt, 1).in_queue(client, hand_over);

    let left = owed(unanswered_set()).after(C2, &Reply::Awaited, at(1)).expect("a hand-over");
    assert_eq!(left.after(C2, &Reply::Absent, at(2)), None);

    let mut two = unanswered_set();
    two.wrote(C1, at(0), hand_over);
    let left = owed(two).after(C2, &Reply::Awaited, at(1)).expect("a hand-over");
    assert!(left.after(C2, &Reply::Absent, at(2)).is_some(), "one of two sets may still come");
}

/// Rule 4: a frozen node executes an unanswered set whenever it goes on, so the cleanup counts neither from the set nor from the
/// release while the node is silent.
#[test]
fn an_unanswered_set_is_owed_for_as_long_as_its_node_is_silent() {
    let mut queue = CleanupQueue::default();
    queue.owe(cleanup(unanswered_set(), 1), at(60_000));
    let refused = Reply::NotSent(NotSent::Suspect);
    for now in (60_000..300_000).step_by(1_000).map(at) {
        let settlement = queue.poll_send(now).expect("still owed");
        queue.handle_reply(settlement.cleanup, ConnectionId(0), &refused, now);
    }

    queue.handle_usable(NodeId::new(0), at(300_000));
    let settlement = queue.poll_send(at(300_000)).expect("due at once");
    queue.handle_reply(settlement.cleanup, C2, &Reply::Granted, at(300_001));

    assert_eq!(queue.settled(), Settled { answered: 1, ..Settled::default() });
}

/// Rule 4: the first answer shows that the node executes commands, and later ones do not prolong the cleanup. Without any, it
/// ends after the longest silence.
#[test]
fn the_first_answer_dates_the_end_of_a_cleanup() {
    let mut queue = CleanupQueue::default();
    queue.owe(cleanup(unanswered_set(), 1), at(60_000));
    let id = queue.poll_send(at(60_000)).unwrap().cleanup;
    assert_eq!(queue.ends(id), Some(at(60_000).after(LONGEST_SILENCE)));

    queue.handle_reply(id, C2, &Reply::Absent, at(70_000));
    assert_eq!(queue.ends(id), Some(at(70_000 + 10_000 + 102 + 1_000)));
    queue.poll_send(at(75_000)).unwrap();
    queue.handle_reply(id, C2, &Reply::Absent, at(75_000));

    assert_eq!(queue.ends(id), Some(at(70_000 + 10_000 + 102 + 1_000)));
    assert_eq!((queue.balance().open, queue.settled()), (1, Settled::default()));
    assert_eq!(queue.poll_send(at(81_102)), None);
    let settled = Settled { expired: 1, ..Settled::default() };
    assert_eq!(queue.balance(), Balance { settled, ..Balance::default() });
}

/// A waiter owes for a vote, which is short, and for its claim that was never answered: the cleanup lasts for the longer life.
#[test]
fn the_longest_life_asked_for_dates_the_end() {
    let mut queue = CleanupQueue::default();
    let vote = Ttl::unchecked(Duration::from_millis(500));
    let owner = Owner::from_bytes([1; 16]);
    let owed = Cleanup::new(NodeId::new(0), Key::new(*b"k"), owner, unanswered_set(), vote, Drift::default());
    queue.owe(owed, at(60_000));
    let id = queue.poll_send(at(60_000)).unwrap().cleanup;

    queue.handle_reply(id, C2, &Reply::Absent, at(70_000));
    assert_eq!(queue.ends(id), Some(at(70_000 + 10_000 + 102 + 1_000)));
}

/// Once the node has forgotten the connection of an unanswered set, the next answer settles the cleanup. Without an answer it ends
/// when the key must be gone.
#[test]
fn a_forgotten_connection_leaves_one_answer_to_wait_for() {
    let mut queue = CleanupQueue::default();
    queue.owe(cleanup(unanswered_set(), 1), at(60_000));
    let id = queue.poll_send(at(60_000)).unwrap().cleanup;
    queue.handle_reply(id, C2, &Reply::Absent, at(60_010));
    assert_eq!(queue.poll_send(at(60_010)), None, "it is asked again after a pause");

    queue.handle_forgotten(NodeId::new(0), C2, at(60_020));
    assert_eq!(queue.ends(id), Some(at(60_020 + 10_000 + 102 + 1_000)));
    assert_eq!(queue.poll_send(at(60_020)).map(|settlement| settlement.cleanup), Some(id), "due at once");
    queue.handle_reply(id, C2, &Reply::Absent, at(60_030));

    assert_eq!(queue.settled(), Settled { answered: 1, ..Settled::default() });
}

/// The answer that was on its way when the node told may be older than the late set.
#[test]
fn an_answer_from_before_does_not_settle() {
    let mut queue = CleanupQueue::default();
    queue.owe(cleanup(unanswered_set(), 1), at(0));
    let id = queue.poll_send(at(0)).unwrap().cleanup;
    queue.handle_forgotten(NodeId::new(0), C2, at(1));

    queue.handle_reply(id, C2, &Reply::Absent, at(2));
    assert_eq!(queue.open(), 1);
    assert!(queue.poll_send(at(2)).is_some(), "asked again at once");
    queue.handle_reply(id, C2, &Reply::Absent, at(3));
    assert_eq!(queue.open(), 0);
}

/// What is owed later profits too, except for sets of later connections and of the process that handed the owner on.
#[test]
fn only_what_was_forgotten_is_settled() {
    let mut later = unanswered_set();
    later.wrote(ConnectionId(3), at(5), ttl());
    for (doubt, settled) in [(unanswered_set(), true), (later, false), (Doubt::owed(at(0), ttl()), false)] {
        let mut queue = CleanupQueue::default();
        queue.handle_forgotten(NodeId::new(0), C2, at(10));
        queue.owe(cleanup(doubt, 1), at(20));
        let id = queue.poll_send(at(20)).unwrap().cleanup;
        queue.handle_reply(id, ConnectionId(4), &Reply::Absent, at(30));
        assert_eq!(queue.open() == 0, settled, "{doubt:?}");
    }
}

/// If no process listens at the address, none executes a set late. The cleanup ends when a key must be gone, not after the longest
/// silence.
#[test]
fn a_process_that_is_gone_bounds_a_cleanup() {
    let (mut queue, node) = (CleanupQueue::default(), NodeId::new(0));
    queue.owe(cleanup(unanswered_set(), 1), at(60_000));
    queue.handle_gone(node, at(61_000));
    queue.handle_gone(node, at(62_000));
    queue.owe(cleanup(unanswered_set(), 2), at(63_000));
    let ends = Some(at(61_000 + 10_000 + 102 + 1_000));
    assert_eq!((queue.ends(CleanupId(0)), queue.ends(CleanupId(1))), (ends, ends));

    queue.handle_usable(node, at(64_000));
    queue.owe(cleanup(unanswered_set(), 3), at(65_000));
    assert_eq!(queue.ends(CleanupId(2)), Some(at(65_000).after(LONGEST_SILENCE)));
}

/// Waiting for a node that says nothing makes sense for the life of a key, counted from the last release.
#[test]
fn waiting_makes_sense_for_the_life_of_a_key() {
    let mut queue = CleanupQueue::default();
    assert_eq!(queue.balance(), Balance::default());
    queue.owe(cleanup(unanswered_set(), 1), at(60_000));
    queue.owe(cleanup(unanswered_set(), 2), at(61_000));
    assert_eq!(queue.balance().worth_waiting, at(61_000 + 10_000 + 102 + 1_000));
    // One that speaks again, or answers, may settle the rest.
    queue.handle_usable(NodeId::new(0), at(70_000));
    assert_eq!(queue.balance().worth_waiting, at(70_000 + 10_000 + 102 + 1_000));
    let id = queue.poll_send(at(70_000)).unwrap().cleanup;
    queue.handle_reply(id, C2, &Reply::Absent, at(75_000));
    assert_eq!(queue.balance().worth_waiting, at(75_000 + 10_000 + 102 + 1_000));
    queue.handle_reply(id, C2, &Reply::NotSent(NotSent::Suspect), at(76_000));
    assert_eq!(queue.balance().worth_waiting, at(75_000 + 10_000 + 102 + 1_000));
}

/// A set that was answered is executed: its key ends with its TTL, whether or not the node says anything.
#[test]
fn an_answered_set_is_owed_no_longer_than_its_key() {
    let mut queue = CleanupQueue::default();
    let mut doubt = unanswered_set();
    doubt.answered(C1, &Reply::Granted, at(0));

    queue.owe(cleanup(doubt, 1), at(5_000));

    assert_eq!(queue.ends(CleanupId(0)), Some(at(10_000 + 102 + 1_000)));
}

/// A node that stood still executed the set long after it was sent: its key lives from then on, which the answer tells.
#[test]
fn a_set_that_was_answered_late_is_owed_from_its_answer() {
    let mut queue = CleanupQueue::default();
    let mut doubt = unanswered_set();
    doubt.answered(C1, &Reply::Granted, at(20_000));

    queue.owe(cleanup(doubt, 1), at(20_001));

    assert_eq!(queue.ends(CleanupId(0)), Some(at(20_000 + 10_000 + 102 + 1_000)));
}

/// An answered set leaves no doubt: "not yours" settles it on every connection.
#[test]
fn answered_set_is_settled_anywhere() {
    let mut doubt = unanswered_set();
    doubt.answered(C1, &Reply::Granted, at(0));

    assert!(!doubt.is_clear(), "the key is there");
    assert!(doubt.is_settled_by(C2, &Reply::Absent));
    assert!(doubt.is_settled_by(C2, &Reply::Granted));
}

/// With a granted key and an old unanswered set, "deleted" may speak of the granted one alone.
#[test]
fn deleted_does_not_settle_an_older_unanswered_set() {
    let mut doubt = unanswered_set();
    doubt.wrote(C2, at(5), ttl());
    doubt.answered(C2, &Reply::Granted, at(0));

    assert!(!doubt.is_settled_by(C2, &Reply::Granted));
    assert!(!doubt.is_settled_by(C2, &Reply::Absent));
}

/// The same while the newer set is unanswered: its release, on its own connection, deletes what it made.
#[test]
fn deleted_does_not_settle_an_older_set_behind_an_unanswered_one() {
    let mut doubt = unanswered_set();
    doubt.wrote(C2, at(5), ttl());

    assert!(!doubt.is_settled_by(C2, &Reply::Granted));
    doubt.answered(C2, &Reply::Held(Holder::UNNAMED), at(0));
    assert!(doubt.is_settled_by(C2, &Reply::Granted), "only the older one can have made it");
}

#[test]
fn refused_or_held_set_leaves_no_doubt() {
    for reply in
        [Reply::Held(Holder::UNNAMED), Reply::Refused("OOM".into()), Reply::NotSent(NotSent::Suspect)]
    {
        let mut doubt = unanswered_set();
        doubt.answered(C1, &reply, at(0));
        assert!(doubt.is_clear() && doubt.is_written());
    }
    let mut doubt = unanswered_set();
    doubt.answered(C1, &lost(), at(0));
    assert!(!doubt.is_clear());
}

/// What a node names to us may be there for a TTL, and nothing is on its way.
#[test]
fn named_owner_may_be_there() {
    let doubt = Doubt::named(at(7), ttl());

    assert!(doubt.is_written() && doubt.is_answered() && !doubt.is_clear());
    assert_eq!(doubt.longest, ttl().duration());
    assert!(doubt.is_settled_by(C1, &Reply::Absent));
    assert_eq!(cleanup(doubt, 1).ends(), at(7 + 10_000 + 102 + 1_000));
}

/// What another process handed on may also still be on its way: only "deleted" settles it.
#[test]
fn owed_owner_may_be_on_its_way() {
    let doubt = Doubt::owed(at(7), ttl());

    assert!(doubt.is_written() && !doubt.is_answered() && !doubt.is_clear());
    assert!(doubt.is_settled_by(C1, &Reply::Granted) && !doubt.is_settled_by(C1, &Reply::Absent));
    assert_eq!(cleanup(doubt, 1).ends(), at(7 + 10_000 + 102 + 1_000));
}

/// Rule 4: repeated with growing pauses, and no longer than last send + TTL + margin.
#[test]
fn repeats_with_growing_pauses_until_its_end() {
    let mut queue = CleanupQueue::default();
    let cleanup = cleanup(unanswered_set(), 1);
    let ends = cleanup.ends();
    assert_eq!(ends, at(10_000 + 102 + 1_000));
    queue.owe(cleanup, at(0));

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
    assert_eq!(queue.settled(), Settled { expired: 1, ..Settled::default() });
}

/// A node that takes nothing is looked at with one cleanup, and gets all of them once it is back.
#[test]
fn blocked_node_is_probed_by_one_cleanup() {
    let mut queue = CleanupQueue::default();
    for owner in 0..10 {
        queue.owe(cleanup(unanswered_set(), owner), at(0));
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
    assert_eq!(queue.settled(), Settled { answered: 9, ..Settled::default() });
}

/// A full node does not report when it has room again, so it is tried soon. A key that is left there blocks all clients.
#[test]
fn full_node_is_tried_again_soon() {
    let mut queue = CleanupQueue::default();
    queue.owe(cleanup(unanswered_set(), 1), at(0));

    let first = queue.poll_send(at(0)).unwrap();
    queue.handle_reply(first.cleanup, ConnectionId(0), &Reply::NotSent(NotSent::Backlog), at(0));
    assert_eq!(queue.poll_send(at(0)), None);
    assert_eq!(queue.poll_timeout(), Some(at(50)));
    assert!(queue.poll_send(at(50)).is_some());
}

/// Bounds: a few hundred in flight, and with no room the cleanup that ends first is given up and counted.
#[test]
fn bounds_hold() {
    let mut queue = CleanupQueue::default();
    for extra in 0..MAX_CLEANUPS_PER_NODE as u64 + 3 {
        let mut doubt = Doubt::default();
        doubt.wrote(C1, at(extra), ttl());
        queue.owe(cleanup(doubt, 0), at(extra));
    }
    assert_eq!(queue.open_on(NodeId::new(0)), MAX_CLEANUPS_PER_NODE);
    assert_eq!(queue.settled().dropped, 3);

    let now = at(MAX_CLEANUPS_PER_NODE as u64 + 3).min(at(9_000));
    let mut in_flight = Vec::new();
    while let Some(settlement) = queue.poll_send(now) {
        in_flight.push(settlement.cleanup);
    }
    assert_eq!(in_flight.len(), MAX_IN_FLIGHT);
    assert_eq!(in_flight[0], CleanupId(3), "the first three were given up");
    // A due cleanup must wait for an answer, and causes no polling meanwhile.
    assert!(queue.poll_timeout().is_some_and(|wake| wake > now));
    queue.handle_reply(in_flight[0], C1, &Reply::Absent, now);
    assert!(queue.poll_send(now).is_some());
}

#[test]
fn unknown_cleanups_and_nodes_are_ignored() {
    let mut queue = CleanupQueue::default();
    queue.handle_reply(CleanupId(7), C1, &Reply::Granted, at(0));
    queue.handle_usable(NodeId::new(3), at(0));
    assert_eq!((queue.open(), queue.poll_timeout(), queue.poll_send(at(0))), (0, None, None));
    assert_eq!(queue.open_on(NodeId::new(3)), 0);
}
