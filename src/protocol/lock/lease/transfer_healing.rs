//! Heals a lease before its transfer.
//!
//! Nobody heals a lock while it is in transfer, and a resume needs a quorum that has the key. So a
//! lock that leaves its process on a bare quorum would be lost with any of those nodes. This module
//! only decides when to [check](Lease::check) the lease. The heals follow from the check's replies,
//! under rule 7.
//!
//! The check misses a node that is down, keeps another client's key, or needs over half a second to
//! connect. Each missed node counts as a failed one during the transfer.

use std::time::Duration;

use super::Lease;
use crate::protocol::lock::message::{NotSent, Reply};
use crate::protocol::lock::{Instant, NodeSet};

/// How long to wait for a node's first connection. A short-lived process gets its lock from the
/// near nodes while it is still connecting to a distant one. A hung node looks the same, so this
/// does not grow with the timeouts.
const CONNECTION_WAIT: Duration = Duration::from_millis(400);

/// The same for a node that has answered, and whose address is being checked. That takes about a
/// dozen round trips. A process that left earlier would store no pass, and so would every later
/// one.
const ADDRESS_CHECK_WAIT: Duration = Duration::from_secs(3);

/// The pause before each check for a node that has another value. A rival's failing attempt is gone
/// by the last one.
const PAUSES: [Duration; 3] =
    [Duration::ZERO, Duration::from_millis(10), Duration::from_millis(20)];

/// Healing may take the remaining validity divided by this number. The rest is for the transfer.
const VALIDITY_DIVISOR: u32 = 4;

/// The present state of a client's connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Connections {
    /// The nodes whose first connection attempt has not ended.
    pub connecting: NodeSet,
    /// Those of them that only the check of their address keeps from being used.
    pub checking_address: NodeSet,
    /// The nodes that take requests.
    pub usable: NodeSet,
    /// The nodes on which an extension overwrites the TTL. They get no check: if it arrived after a
    /// resume with a longer TTL, it would shorten the key on which the next process relies.
    pub without_scripts: NodeSet,
}

/// The healing of one lease before its transfer. It sends nothing if every usable node has the key.
///
/// # Contract
///
/// Call [`TransferHealing::advance`] and drain the lease. Repeat that after each reply, when the
/// first connections have been made, and at the time that it returned. Once it returns `None`, call
/// [`Lease::stop_healing`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransferHealing {
    started: Instant,
    deadline: Instant,
    checks: usize,
    /// The nodes that were sent a check.
    checked: NodeSet,
    /// The nodes that have let a reply time out. They are not asked again, so that a hung node
    /// costs one timeout.
    silent: NodeSet,
    /// The nodes that were sent a heal in the current round.
    healed: NodeSet,
    last_write: Instant,
}

impl TransferHealing {
    pub fn new(lease: &Lease, now: Instant) -> Self {
        let remaining = lease.validity().map_or(Duration::ZERO, |validity| validity.remaining(now));
        Self {
            started: now,
            deadline: now.after(remaining / VALIDITY_DIVISOR),
            checks: 0,
            checked: NodeSet::EMPTY,
            silent: NodeSet::EMPTY,
            healed: NodeSet::EMPTY,
            last_write: now,
        }
    }

    /// Takes the next step. Returns when to call it again, or `None` if the lease is as complete as
    /// it will get.
    pub fn advance(
        &mut self,
        lease: &mut Lease,
        connections: Connections,
        reply_timeout: Duration,
        now: Instant,
    ) -> Option<Instant> {
        if self.healed != lease.healing.done {
            self.healed = lease.healing.done;
            self.last_write = now;
        }
        if now >= self.deadline || lease.validity().is_none() {
            return None;
        }
        let next = self
            .finish_round(lease, reply_timeout, now)
            .or_else(|| self.check(lease, connections, now))
            .or_else(|| self.await_connections(connections, now))?;
        Some(next.min(self.deadline))
    }

    /// Until when to wait for the replies to the lease's writes, which make it
    /// [portable](Lease::is_portable).
    pub fn writes_due(&self, reply_timeout: Duration) -> Instant {
        self.last_write.after(reply_timeout)
    }

    /// Waits for the replies to the current round and to its heals. `None` once they have come or
    /// are overdue.
    fn finish_round(
        &mut self,
        lease: &mut Lease,
        reply_timeout: Duration,
        now: Instant,
    ) -> Option<Instant> {
        let pending = lease.round.pending() - lease.refusing_nodes();
        let replies_due = lease.round.started().after(reply_timeout);
        if !pending.is_empty() && now < replies_due {
            return Some(replies_due);
        }
        self.silent = self.silent | pending;
        if lease.is_undecided() {
            // Healing begins only after the round, which would wait much longer for a hung node.
            lease.expire_round(now);
            return Some(now);
        }
        let is_healing =
            { self.healed }.any(|node| lease.doubts[node.index()].unanswered_here().1 > 0);
        let heals_due = self.writes_due(reply_timeout);
        (is_healing && now < heals_due).then_some(heals_due)
    }

    /// Starts a check, or waits for its time. `None` if no check can help.
    fn check(
        &mut self,
        lease: &mut Lease,
        connections: Connections,
        now: Instant,
    ) -> Option<Instant> {
        let nodes = connections.usable - connections.without_scripts - self.silent;
        if !lease.params.quorum.is_reached_by(nodes) {
            return None;
        }

        let missed = (lease.round.failed() | lease.refusing_nodes()) & (nodes - self.checked);
        if missed.is_empty() {
            let due = lease.displaced_at()?.after(*PAUSES.get(self.checks)?);
            if now < due {
                return Some(due);
            }
        }

        self.checks += 1;
        self.checked = self.checked | nodes;
        self.healed = NodeSet::EMPTY;
        lease.check(now);
        for node in lease.unsent - nodes {
            lease.unsent.remove(node);
            lease.round.record(node, Reply::NotSent(NotSent::NeverWritten), now);
        }
        Some(now)
    }

    fn await_connections(&self, connections: Connections, now: Instant) -> Option<Instant> {
        let is_checking = !connections.checking_address.is_empty();
        let wait = if is_checking { ADDRESS_CHECK_WAIT } else { CONNECTION_WAIT };
        let due = self.started.after(wait);
        (!connections.connecting.is_empty() && now < due).then_some(due)
    }
}
