//! What a request needs from the client that runs it.

use super::MAX_SPLIT_RETRIES;
use crate::protocol::load::admission::Admission;
use crate::protocol::load::delay::Delay;
use crate::protocol::lock::lease::{Lease, Options};
use crate::protocol::lock::message::{
    ClientId, ConnectionId, Key, NotSent, Operation, Owner, Position, Reply,
};
use crate::protocol::lock::verdict::Verdict;
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum, RoundTrip};
use crate::protocol::nodes::rank::Ranks;
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::waiting::cohort::Cohorts;
use crate::protocol::waiting::possible_waiters::Clue;
use crate::protocol::waiting::strategy::Availability;
use crate::protocol::waiting::waiter::{ToSend, Waiter};

/// What a client knows about its nodes.
pub trait NodeStates {
    /// Whether the node takes calls.
    fn is_usable(&self, node: NodeId) -> bool;

    /// Whether the node is connected but has stopped replying.
    fn is_suspect(&self, node: NodeId) -> bool;

    /// Whether the usable nodes make a quorum. Whenever this turns true, [`Cohorts::handle_usable`]
    /// must follow. So it ignores restart delays, whose end no event announces.
    fn reaches(&self, quorum: Quorum) -> bool {
        quorum.is_reached_by(quorum.all().filter(|node| self.is_usable(*node)).collect())
    }
}

/// The client around a [`Request`](super::Request). The runtime, the simulation and the model
/// checker implement it.
///
/// A host reports its state and carries out commands. No method waits, and none calls back into the
/// request: results arrive later through the request's `handle_*` methods.
///
/// The leases outlive the request, so the host keeps them and carries their messages. Each lease is
/// identified by an `index`, which numbers the request's keys from zero.
pub trait Host: NodeStates {
    fn now(&self) -> Instant;

    /// A uniform random number.
    fn random(&mut self) -> u64;

    /// A fresh owner value that has never been sent to a node (rule 2). If the host returns `None`,
    /// the request stops and the host reports why.
    fn new_owner(&mut self, kind: OwnerKind) -> Option<Owner>;

    fn client(&self) -> ClientId;

    /// Whether the node's wake-ups reach the client.
    fn hears_wake_ups(&self, node: NodeId) -> bool;

    /// What the node's replies count for; `None` if it is not connected, except that a group is
    /// then unconfirmed.
    fn verdict(&self, node: NodeId) -> Option<Verdict>;

    /// When a restart delay that ends at `end` does so for this key, which may be a
    /// [long lock](crate::protocol::nodes::restart::LongLocks).
    fn delay_end_for(&self, _key: &Key, end: Instant) -> Instant {
        end
    }

    /// The round-trip estimate of the slowest usable node.
    fn slowest(&self) -> RoundTrip;

    /// `None` before the node's first reply.
    fn delay(&self, node: NodeId) -> Option<Delay>;

    /// `None` while no quorum replies.
    fn quorum_delay(&self) -> Option<Delay>;

    /// The distant or erratic nodes that [queues avoid](crate::protocol::waiting::avoided_nodes).
    fn avoided_nodes(&self) -> NodeSet;

    /// The nodes that may host the key's wait queue, in order of preference. `None` if the client
    /// does not use queues.
    fn ranks(&self, key: &Key) -> Option<Ranks>;

    /// How often a request may try again after a split vote. The model checker allows none, because
    /// the ranking of the nodes would break their symmetry.
    fn max_split_retries(&self) -> u8 {
        MAX_SPLIT_RETRIES
    }

    /// Whether the client has recently seen waiters for the key.
    fn is_contended(&self, key: &Key) -> bool;

    /// Why the key may have waiters on this node, although the client knows of none now.
    fn possible_waiters(&self, key: &Key, node: NodeId) -> Option<Clue>;

    /// A slot that the client has released, if the semaphore's `queue` on this node had no waiters.
    fn take_free_slot(&mut self, _queue: &Key, _node: NodeId) -> Option<u8> {
        None
    }

    /// How many of the client's direct attempts are in flight for this `queue` key, as passed to
    /// [`Host::start_lease`].
    fn attempts_in_flight(&self, queue: &Key) -> u32;

    /// The options of a fenced lease that starts now. Those that do not concern fencing have their
    /// defaults.
    fn fenced_lease_options(&mut self) -> Options;

    /// Starts a lease, replacing any earlier one at `index`.
    ///
    /// For a direct attempt, `queue` is the key under which [`Host::attempts_in_flight`] counts it.
    /// For a queued waiter's claim it is `None`. If the lease uses the owner that was passed to
    /// [`Host::listen`], that owner keeps receiving wake-ups until the lease is released.
    fn start_lease(&mut self, index: usize, lease: Lease, queue: Option<&Key>);

    /// The lease at `index`, if it was started and has not been dropped.
    fn lease(&self, index: usize) -> Option<&Lease>;

    /// Changes a lease, and sends its commands.
    fn update_lease<T>(&mut self, index: usize, change: impl FnOnce(&mut Lease) -> T) -> Option<T>;

    /// Abandons and forgets a lease, if there is one. None of its events is reported any more.
    fn drop_lease(&mut self, index: usize);

    /// Registers `owner` as waiting for `key` on `node`, so that its replies and signals are
    /// delivered to the request. Those for the request's previous owners are discarded from now on.
    fn listen(&mut self, owner: Owner, key: &Key, node: NodeId);

    /// Ends [`Host::listen`], so that a later wake-up is passed on to the next waiter.
    fn stop_listening(&mut self);

    /// Hands a waiter's command to its node.
    fn send(&mut self, send: ToSend) -> Result<ConnectionId, NotSent>;

    /// Changes the client's cohorts (its waiters, grouped by key and queue node), and delivers the
    /// resulting signals.
    fn cohorts<T>(&mut self, change: impl FnOnce(&mut Cohorts) -> T) -> T;

    /// Changes the client's admission control, and wakes the requests that it admits.
    /// [`Request::handle_admitted`](super::Request::handle_admitted) follows for each.
    fn admission<T>(&mut self, change: impl FnOnce(&mut Admission) -> T) -> T;

    /// Sends these nodes an operation that changes nothing.
    /// [`Request::handle_query`](super::Request::handle_query) follows once all of them have
    /// replied. If every node is asked, a quorum suffices.
    fn query(&mut self, nodes: NodeSet, operation: Operation);

    /// Acts on an event, as its variant describes.
    fn handle_event(&mut self, event: RequestEvent<'_>);
}

/// A step in a request's wait. Unless the variant names more, the host only logs or counts it.
#[derive(Clone, Copy, Debug)]
pub enum RequestEvent<'a> {
    /// A waiter is about to enter a queue.
    QueueEntered(&'a Waiter),
    /// The queue node reported the waiter's position. The host checks the holder, and updates
    /// [`Host::avoided_nodes`].
    Queued {
        waiter: &'a Waiter,
        position: &'a Position,
        /// Whether the node had dropped the waiter's entry.
        dropped: bool,
    },
    /// The key's queue cannot be used, because of this reply.
    QueueUnavailable(&'a Key, &'a Reply),
    /// The waiter stays out of this key's queue until its client reaches a quorum.
    StoodAside(&'a Key),
    /// The waiter has left its queue or got the lock. The host frees what [`Host::listen`] has set
    /// up.
    QueueLeft,
    /// The request checked when enough nodes will have left their restart delay to form a quorum.
    Availability(Availability),
}
