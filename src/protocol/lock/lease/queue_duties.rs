//! What a lease does for its key's wait queue: it takes over a waiter's reservation, and its
//! release wakes the next waiter. So every release is built here, by `Lease::release_operation`, as
//! a compare-and-delete with or without a hand-over.

use std::time::Duration;

use super::{End, Lease, Options, Purpose};
use crate::protocol::lock::answer::Answer;
use crate::protocol::lock::in_doubt::Doubt;
use crate::protocol::lock::message::{ClientId, ConnectionId, Key, Operation, Reply};
use crate::protocol::lock::{NodeId, NodeSet, Ttl};

/// The TTL of the queue's keys, renewed by each poll.
pub const QUEUE_TTL: Duration = Duration::from_secs(60);

/// The shortest TTL of a reservation, unless the lock's own TTL is less than twice that.
pub const MIN_RESERVATION: Duration = Duration::from_millis(500);

/// The position of a holder that queues to get its key back on a node. It is ahead of every
/// waiter's.
pub const HOLDER_SCORE: u64 = 0;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct QueueDuties {
    /// See [`Options::queues`].
    pub(super) nodes: Option<QueueNodes>,
    /// See [`Options::contended`].
    contended: bool,
    /// The slowest round trip among the granting nodes. It determines the TTL of the next waiter's
    /// reservation.
    pub(super) round_trip: Duration,
    /// The queue node that reserved the key for this lease, if the lease was started by a queued
    /// waiter.
    pub(super) reserved_by: Option<NodeId>,
    /// That node, from a failed claim until [`Lease::surrender`]. The reservation still belongs to
    /// the lease meanwhile.
    pub(super) kept_on: Option<NodeId>,
    /// See [`Lease::queue_entries`].
    pub(super) entries: NodeSet,
    /// The connection and the number of the waiter's polls that were unanswered when this lease
    /// began.
    unanswered_polls: (ConnectionId, u8),
}

impl QueueDuties {
    pub(super) fn new(options: &Options) -> Self {
        let reserved_by = options.reservation.map(|reservation| reservation.node);
        Self {
            // Others may wait on the node that made the reservation, even if it is no longer the
            // preferred one.
            nodes: options.queues.map(|queues| reserved_by.map_or(queues, |node| queues.and(node))),
            contended: options.contended || reserved_by.is_some(),
            round_trip: Duration::ZERO,
            reserved_by,
            kept_on: None,
            entries: reserved_by.into_iter().collect(),
            unanswered_polls: options
                .reservation
                .map(|it| it.doubt.unanswered_here())
                .unwrap_or_default(),
        }
    }

    /// Notes the holder's entry in a node's queue, which the release must remove with a hand-over.
    pub(super) fn enter(&mut self, node: NodeId) {
        self.nodes = self.nodes.map(|queues| queues.and(node));
        self.contended = true;
        self.entries.insert(node);
    }

    /// A release and the next waiter's claim visit the nodes in the same order, so that the claim
    /// does not overtake the release.
    pub(super) fn pop_next(&self, unsent: &mut NodeSet, is_release: bool) -> Option<NodeId> {
        let is_ordered = is_release || self.reserved_by.is_some();
        let Some(queues) = self.nodes.filter(|_| is_ordered) else { return unsent.pop() };
        queues.next(*unsent).inspect(|node| unsent.remove(*node))
    }

    /// The polls' replies go to the waiter. But a reply to the claim on the same connection proves
    /// that they were executed.
    pub(super) fn settle_polls(&mut self, claim: &Answer, doubt: &mut Doubt) {
        let (connection, count) = &mut self.unanswered_polls;
        let follows_polls = self.reserved_by == Some(claim.node) && claim.connection == *connection;
        if *count > 0 && follows_polls && !matches!(claim.reply, Reply::Unknown(_)) {
            doubt.executed(*connection, std::mem::take(count));
        }
    }

    /// Waiters move to another node while the top-ranked one is unreachable.
    pub(super) fn handle_failed_nodes(&mut self, failed: NodeSet) {
        if let Some(queues) =
            self.nodes.as_mut().filter(|queues| !(queues.asked & failed).is_empty())
        {
            queues.asked = queues.nodes;
        }
    }
}

impl Lease {
    /// The compare-and-delete for one node.
    ///
    /// If no waiters are known, it only deletes the key and checks for waiters, so that it can join
    /// a batch. If it finds one, its cleanup stays pending and sends the hand-over. Outside a
    /// batch, the node's pipeline sends that in its place.
    pub(super) fn release_operation(&self, node: NodeId, key: Key) -> Operation {
        let owner = self.owner;
        let Some(queues) = self.queues_on(node) else {
            return Operation::Release { key, owner, asks: false };
        };
        if self.queue.contended || self.end() != Some(End::Released) {
            return Operation::HandOver {
                key,
                owner,
                client: queues.client,
                hand_over: self.hand_over(),
            };
        }
        // Waiters queue on the top-ranked node, so the others are asked only if that did not grant
        // the lock. A waiter that is missed polls within a second anyway.
        let has_granted =
            |best: NodeId| self.doubts.get(best.index()).is_some_and(Doubt::is_granted);
        let asks = queues.asked.contains(node) || !{ queues.asked }.all(has_granted);
        Operation::Release { key, owner, asks }
    }

    /// Returns the queue node's reservation to the waiter after a failed claim. The result is the
    /// record of this owner's writes to that node. Without this call, [`Lease::abandon`] releases
    /// the reservation.
    pub fn surrender(&mut self) -> Option<Doubt> {
        self.doubts.get(self.queue.kept_on.take()?.index()).copied()
    }

    /// Adds the key's current queue nodes to those known at the acquire. Call it before a release.
    /// The ranking of the nodes may have changed in between, so waiters can be queued on either
    /// set.
    pub fn note_queues(&mut self, queues: QueueNodes) {
        self.queue.nodes = self.queue.nodes.map(|earlier| queues.and_earlier(earlier));
    }

    /// Whether the waiter behind this lease is next. One that its queue's node has refused has
    /// passed another waiter.
    pub fn makes_way_for_the_next(&self) -> bool {
        let refused =
            |node: NodeId| !self.voters.contains(node) && self.doubts[node.index()].is_answered();
        self.end() == Some(End::Released) && !self.queue.reserved_by.is_some_and(refused)
    }

    /// The nodes on which the owner may still have a queue entry: from its wait, since a claim does
    /// not remove the entry, or from healing.
    pub fn queue_entries(&self) -> NodeSet {
        self.queue.entries
    }

    /// These nodes have confirmed that they removed their [`Lease::queue_entries`].
    pub fn handle_left_queues(&mut self, nodes: NodeSet) {
        self.queue.entries = self.queue.entries - nodes;
    }

    /// The key's queues, if the release on this node must serve them.
    ///
    /// An attempt that a rival refused does so on every node that may have granted it. That rival
    /// may be a holder that waits there for its key, whatever the node's rank.
    pub(super) fn queues_on(&self, node: NodeId) -> Option<QueueNodes> {
        let may_displace_holder = || {
            self.request == Purpose::Undo
                && !self.doubts[node.index()].is_clear()
                && !self.round.held().is_empty()
        };
        self.queue.nodes.filter(|queues| queues.nodes.contains(node) || may_displace_holder())
    }

    pub(super) fn hand_over(&self) -> Ttl {
        reservation_ttl(self.queue.round_trip, self.params.ttl)
    }
}

/// A short-lived key that the queue node has written for a waiter. The waiter must now acquire
/// (*claim*) the key on a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Reservation {
    /// The queue node that reserved the key.
    pub node: NodeId,
    /// The record of the owner's writes to the queue node. The claiming lease takes it over.
    pub doubt: Doubt,
    /// Whether the claim asks refusing nodes again within its round, since the previous holder's
    /// release may not have reached them yet.
    pub retries_refusals: bool,
}

/// The nodes that may host the wait queue of a lease's key. The lease's release checks them for
/// waiters.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct QueueNodes {
    pub client: ClientId,
    /// The nodes that may keep a queue for the key.
    pub nodes: NodeSet,
    /// The best-ranked of `nodes`.
    pub best: NodeId,
    /// The nodes that a release always checks for waiters. They include the top-ranked node of each
    /// node list, which hosts the queue while it is healthy.
    pub asked: NodeSet,
    /// The nodes to which a release is sent before `best`. Together with `best` they form a quorum,
    /// so the waiter that `best` wakes finds the key free on enough nodes.
    pub early: NodeSet,
}

impl QueueNodes {
    /// Makes releases also check `node` for waiters, even if it is not among the key's usual queue
    /// nodes.
    pub fn and(mut self, node: NodeId) -> Self {
        self.nodes.insert(node);
        self.asked.insert(node);
        self
    }

    /// Adds the nodes of an earlier ranking, which may still have waiters.
    pub fn and_earlier(mut self, earlier: QueueNodes) -> Self {
        self.nodes = self.nodes | earlier.nodes;
        self.asked = self.asked | earlier.asked;
        self
    }

    /// The next node to send a release or claim to. The order is `early`, then `best`, then the
    /// rest. If `best` came last, the waiter would be woken later than necessary. If it came first,
    /// the woken waiter's claims could overtake the releases to the other nodes.
    pub(crate) fn next(&self, unsent: NodeSet) -> Option<NodeId> {
        (unsent & self.early)
            .pop()
            .or_else(|| unsent.contains(self.best).then_some(self.best))
            .or_else(|| { unsent }.pop())
    }
}

/// The TTL of a reservation: four round trips plus 200 ms, at least 500 ms and at most half the
/// lock's `ttl`. That gives a busy waiter time to claim, while a hung waiter does not block the
/// others for long.
pub fn reservation_ttl(worst_round_trip: Duration, ttl: Ttl) -> Ttl {
    let wanted = worst_round_trip.saturating_mul(4).saturating_add(Duration::from_millis(200));
    Ttl::unchecked(wanted.max(MIN_RESERVATION).min(ttl.duration() / 2))
}
