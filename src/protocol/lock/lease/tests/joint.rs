//! Leases of clients that have two lists of nodes.

use super::*;
use crate::protocol::lock::fencing::{FencingToken, Retention};

/// The present list has nodes 0 to 2. The next list keeps node 2, and adds nodes 3 and 4.
fn changing() -> Quorum {
    let list = |nodes: [usize; 3]| nodes.into_iter().map(NodeId::new).collect();
    Quorum::joint(list([0, 1, 2]), list([2, 3, 4])).unwrap()
}

fn acquire(options: Options) -> (Lease, Vec<ToSend>) {
    let params = Params { quorum: changing(), ..params(3) };
    let mut lease = Lease::acquire(params, key(), OWNER, Asking::Set, options, at(0));
    let sends = drain(&mut lease, at(0));
    (lease, sends)
}

/// A node in both lists is asked once, and the lock is held when each list has a majority of
/// grants.
#[test]
fn a_lock_is_held_with_a_majority_of_each_node_list() {
    let (mut lease, sends) = acquire(Options::default());
    assert_eq!(sends.len(), 5);
    for node in [0, 1, 3] {
        answer(&mut lease, &sends[node], Reply::Granted, at(1));
        assert_eq!(lease.poll_event(), None, "one of the next nodes is not enough");
    }
    answer(&mut lease, &sends[2], Reply::Granted, at(2));
    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
}

/// A majority of only one list is not enough, and the attempt fails once either list is out of
/// reach.
#[test]
fn an_acquire_fails_if_either_node_list_has_no_majority() {
    let (mut lease, sends) = acquire(Options::default());
    answer_all(&mut lease, &sends[..3], &Reply::Granted, at(1));
    answer(&mut lease, &sends[3], held(), at(1));
    assert_eq!(lease.poll_event(), None);
    answer(&mut lease, &sends[4], held(), at(2));
    assert_eq!(lease.poll_event(), Some(Event::Failed(Failure::Contended)));
    assert_eq!(drain(&mut lease, at(2)).len(), 5, "undone on all of them");
}

/// The lock is lost if a majority of one list no longer has the owner: a client that knows only
/// that list may hold the lock.
#[test]
fn losing_the_majority_of_either_node_list_loses_the_lock() {
    let (mut lease, sends) = acquire(Options::default());
    answer_all(&mut lease, &sends, &Reply::Granted, at(1));
    lease.poll_event();
    lease.extend(ttl(10_000), at(1_000));
    let sends = drain(&mut lease, at(1_000));
    answer_all(&mut lease, &sends[..3], &Reply::Granted, at(1_001));
    answer_all(&mut lease, &sends[3..5], &Reply::Absent, at(1_002));
    assert_eq!(lease.poll_event(), Some(Event::NotExtended(NotExtended::Lost)));
    assert_eq!(lease.end(), Some(End::Lost));
}

/// A majority of each list has the token before the lock is held.
#[test]
fn a_fencing_token_is_stored_on_a_majority_of_each_node_list() {
    let retention = Retention::new(Duration::from_secs(3_600));
    let fence = Some(Fence::Advance { candidate: 10, retention });
    let (mut lease, sends) = acquire(Options { fence, ..Options::default() });
    for (node, number) in [(0, 12), (1, 12), (2, 10), (3, 10)] {
        answer(&mut lease, &sends[node], Reply::Fenced(FencingToken::new(number)), at(1));
    }
    assert_eq!(
        (lease.poll_event(), lease.fencing_token()),
        (None, None),
        "the next list stands at 10"
    );
    let raises = drain(&mut lease, at(2));
    answer_all(&mut lease, &raises, &Reply::Granted, at(3));
    assert!(matches!(lease.poll_event(), Some(Event::Held(_))));
    assert_eq!(lease.fencing_token(), Some(FencingToken::new(12)));
}
