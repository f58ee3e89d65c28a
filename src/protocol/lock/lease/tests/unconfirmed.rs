//! What a lease makes of a denial from a server that may not be its group's primary.

use super::*;
use crate::protocol::lock::message::TOMBSTONE;
use crate::protocol::lock::obstacle::{Kind, Obstacle};

const CONFIRMED: Eligibility =
    Eligibility::Confirmed { from: Instant::FAR_FUTURE, extends_from: Instant::FAR_FUTURE };

fn held_by_one_group() -> Lease {
    let mut lease = lease(1);
    round_trip(&mut lease, at(0), &Reply::Granted, at(1));
    lease
}

fn extend(lease: &mut Lease, reply: &Reply, eligibility: Eligibility) -> Option<Event> {
    lease.extend(ttl(10_000), at(100));
    for send in drain(lease, at(100)) {
        weighed_answer(lease, &send, reply.clone(), eligibility, at(101));
    }
    lease.poll_event()
}

#[test]
fn a_denial_ends_a_lease_only_once_the_primary_is_confirmed() {
    for denial in [Reply::Absent, Reply::NotOurs, held()] {
        let mut lease = held_by_one_group();

        let event = extend(&mut lease, &denial, Eligibility::Unconfirmed);
        assert_eq!(event, Some(Event::NotExtended(NotExtended::Unconfirmed)));
        assert_eq!(Obstacle::of(lease.round()).map(|it| it.kind), Some(Kind::Unconfirmed));
        assert!(!lease.has_unsent(), "no key is written to that server");

        assert_eq!(
            extend(&mut lease, &denial, CONFIRMED),
            Some(Event::NotExtended(NotExtended::Lost))
        );
    }
}

#[test]
fn the_denial_of_a_group_that_never_granted_counts_no_more() {
    let mut lease = lease(3);
    let sends = drain(&mut lease, at(0));
    answer_all(&mut lease, &sends[..2], &Reply::Granted, at(1));
    answer(&mut lease, &sends[2], held(), at(1));

    lease.extend(ttl(10_000), at(100));
    let sends = drain(&mut lease, at(100));
    weighed_answer(&mut lease, &sends[2], Reply::Absent, Eligibility::Unconfirmed, at(101));
    answer(&mut lease, &sends[0], Reply::Absent, at(101));
    answer(&mut lease, &sends[1], Reply::Granted, at(101));

    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Unconfirmed)));
}

#[test]
fn a_revocation_counts_on_any_server() {
    let value = HolderValue::read(&[TOMBSTONE, &OWNER.to_hex()[..]].concat());
    let mut lease = held_by_one_group();

    extend(&mut lease, &Reply::Held(Holder { value, remaining: None }), Eligibility::Unconfirmed);

    assert_eq!(lease.end(), Some(End::TakenOver));
}

#[test]
fn a_denial_fails_a_resume_for_good_only_once_the_primary_is_confirmed() {
    for (eligibility, expected) in
        [(Eligibility::Unconfirmed, Failure::Unavailable), (CONFIRMED, Failure::Contended)]
    {
        let resumed = Resumed {
            longest_ttl: ttl(10_000),
            before: at(5_000),
            has_write_in_flight: false,
            may_be_rewritten: false,
            has_uncounted_key: false,
        };
        let mut lease = Lease::resume(params(1), key(), OWNER, resumed, Options::default(), at(0));

        let sends = drain(&mut lease, at(0));
        weighed_answer(&mut lease, &sends[0], Reply::Absent, eligibility, at(1));

        assert_eq!(lease.poll_event(), Some(Event::Failed(expected)));
    }
}

#[test]
fn a_denial_ends_the_release_of_a_valid_lock_only_once_the_primary_is_confirmed() {
    for (released_at, eligibility, expected) in [
        (at(100), Eligibility::Unconfirmed, Released::Unconfirmed),
        (at(100), CONFIRMED, Released::Gone),
        (at(10_000), Eligibility::Unconfirmed, Released::Gone),
    ] {
        let mut lease = held_by_one_group();

        lease.release(released_at);
        let send = drain(&mut lease, released_at).remove(0);
        weighed_answer(&mut lease, &send, Reply::Absent, eligibility, released_at);

        assert_eq!(lease.poll_event(), Some(Event::Released(expected)));
        let cleanup = send.cleanup.unwrap();
        let weighed = cleanup.weighed(&Reply::Absent, eligibility);
        assert_eq!(
            cleanup.after(C1, &weighed, released_at).is_some(),
            expected == Released::Unconfirmed
        );
    }
}

#[test]
fn anothers_key_shows_a_takeover_only_on_a_node_that_can_grant() {
    let delayed = Eligibility::Confirmed { from: at(9_000), extends_from: at(0) };
    for (eligibility, expected) in [
        (delayed, End::Lost),
        (Eligibility::CountsFrom(at(9_000)), End::Lost),
        (Eligibility::Confirmed { from: at(0), extends_from: at(0) }, End::TakenOver),
        // The client has been paused, and knows nothing against the node.
        (Eligibility::UNSEEN, End::TakenOver),
    ] {
        let mut lease = held_by_one_group();

        extend(&mut lease, &held(), eligibility);

        assert_eq!(lease.end(), Some(expected), "{eligibility:?}");
    }
}
