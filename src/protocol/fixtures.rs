//! Short constructors for unit tests.

use std::time::Duration;

use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::lease::{Asking, Event, Lease, Options, Params};
use crate::protocol::lock::message::{ConnectionId, Key, Owner, Reply};
use crate::protocol::lock::{Drift, Instant, Quorum, Timeouts, Ttl};
use crate::protocol::nodes::restart::Eligibility;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn at(millis: u64) -> Instant {
    Instant::default().after(ms(millis))
}

pub(crate) fn ttl(millis: u64) -> Ttl {
    Ttl::new(ms(millis), Drift::default(), ms(millis)).unwrap()
}

pub(crate) fn owner(byte: u8) -> Owner {
    Owner::from_bytes([byte; 16])
}

/// A lease that a single node granted at time zero, with this TTL.
pub(crate) fn held_lease(millis: u64, max_hold: Option<Duration>) -> Lease {
    let params = Params {
        quorum: Quorum::of(1).unwrap(),
        ttl: ttl(millis),
        drift: Drift::default(),
        min_validity: ms(millis / 10),
        timeouts: Timeouts::fixed(ms(200)),
    };
    let options = Options { max_hold, ..Options::default() };
    let mut lease = Lease::acquire(params, Key::new(*b"k"), owner(1), Asking::Set, options, at(0));
    answer(&mut lease, Reply::Granted, at(0));
    lease
}

/// Answers the call of a lease on a single node, and returns the resulting event.
pub(crate) fn answer(lease: &mut Lease, reply: Reply, now: Instant) -> Event {
    let send = lease.poll_send().unwrap();
    let (node, call, creates) = (send.node, send.call, send.operation.creates());
    let (connection, eligibility) = (ConnectionId(1), Eligibility::COUNTS);
    lease.handle_sent(node, call, Ok(connection), now);
    lease.handle_answer(
        Answer { node, call, connection, creates, reply, eligibility, read: now },
        now,
    );
    lease.poll_event().unwrap()
}
