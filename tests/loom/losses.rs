//! How a holder learns that it may no longer act: once told, it stays so, whatever else happens at
//! that moment.

use std::sync::Arc;

use loom::future::block_on;
use loom::thread;

use crate::clock::{Clock, Process};
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::lease::{Asking, Lease, Options, Params};
use crate::protocol::lock::message::{ConnectionId, Key, Owner, Reply};
use crate::protocol::lock::{Drift, Instant, NodeId, Quorum, Ttl};
use crate::protocol::nodes::restart::Eligibility;
use crate::runtime::watched::{Lost, Watched};

fn at(seconds: u64) -> Instant {
    Instant::from_nanos(seconds * 1_000_000_000)
}

/// A lease of one node, held since this moment.
fn held_since(now: Instant) -> Lease {
    let ttl = Ttl::unchecked(std::time::Duration::from_secs(10));
    let params = Params {
        quorum: Quorum::of(1).expect("a node"),
        ttl,
        drift: Drift::default(),
        min_validity: std::time::Duration::ZERO,
        timeouts: crate::protocol::lock::Timeouts::fixed(std::time::Duration::from_secs(1)),
    };
    let owner = Owner::from_bytes([1; 16]);
    let mut lease =
        Lease::acquire(params, Key::new(*b"k"), owner, Asking::Set, Options::default(), now);
    let send = lease.poll_send().expect("a set");
    lease.handle_sent(send.node, send.call, Ok(ConnectionId(1)), now);
    let answer = Answer {
        node: NodeId::new(0),
        call: send.call,
        connection: ConnectionId(1),
        creates: true,
        reply: Reply::Granted,
        eligibility: Eligibility::COUNTS,
        read: now,
    };
    lease.handle_answer(answer, now);
    lease
}

/// The end of validity comes while an extension is confirmed. Either the holder is told of the
/// loss, and the extension revives nothing; or it is not told, and may act on.
#[test]
fn a_reported_loss_is_not_undone_by_an_extension() {
    crate::every_order(|| {
        let watched = Arc::new(Watched::default());
        watched.publish(&held_since(at(0)));
        let lost = watched.lost(Clock, Process::MayHaveForked);
        let renewal = {
            let watched = watched.clone();
            thread::spawn(move || {
                watched.publish(&held_since(at(5)));
                watched.view().validity().is_some()
            })
        };

        let told = block_on(lost);

        renewal.join().expect("no panic");
        assert_eq!(told, Lost::Expired);
        assert_eq!(watched.view().validity(), None, "told of a loss, and may act");
    });
}

/// The same for a holder that asks whether it is valid, instead of awaiting the loss.
#[test]
fn a_guard_that_was_invalid_never_becomes_valid_again() {
    crate::every_order(|| {
        let watched = Arc::new(Watched::default());
        watched.publish(&held_since(at(0)));
        let renewal = {
            let watched = watched.clone();
            thread::spawn(move || watched.publish(&held_since(at(5))))
        };
        let is_valid = || watched.report(at(11)).lost_by(at(11)).is_none();

        let first = is_valid();

        renewal.join().expect("no panic");
        assert_eq!(is_valid(), first);
    });
}

/// The guard is released while its validity ends: both say that it is over, and the first reason
/// stands for everyone.
#[test]
fn all_observers_see_the_same_loss_reason() {
    crate::every_order_of_three(|| {
        let watched = Arc::new(Watched::default());
        watched.publish(&held_since(at(0)));
        let watchers = [(); 2].map(|()| {
            let lost = watched.lost(Clock, Process::MayHaveForked);
            thread::spawn(move || block_on(lost))
        });

        watched.end(Lost::Released);

        let told = watchers.map(|watcher| watcher.join().expect("no panic"));
        let stands = watched.lost_by(at(0));
        assert_eq!(told.map(Some), [stands, stands]);
    });
}
