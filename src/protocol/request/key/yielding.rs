//! Whether a try that has won its quorum must yield to a waiter.
//!
//! A hand-over reserves the key on the queue node alone, so an attempt can win the other nodes
//! until the waiter's claim arrives. A client that knows of waiters asks the queue instead of
//! attempting. This covers a client that did not know yet.
//!
//! Yielding has a price: other tries may have been refused by the keys that this one gives up. So
//! it needs a sign of a real waiter, and the try keeps its keys while it asks. A key on the queue
//! node is no such sign: it may be a dead client's, or another try's. If tries yielded to those, a
//! tick or a stream of tries could end without a winner.
//!
//! A free key must not await more than a quorum, so two cases remain. A client without a [`Clue`]
//! can overtake a waiter once, and a queue node that is much further away than a quorum is not
//! awaited.
//!
//! The client learns of waiters from the queue node's reply to a release or an undo, which costs no
//! extra command. But a client in a loop may start its next try before the queue node has answered
//! its last release. So if that try wins a quorum, it first awaits the queue node's reply. If the
//! reply reports waiters, the try releases the lock again.
//!
//! A new waiter can also arrive between two tries. So for 10 s after a client has last seen a
//! waiter, its tries check with the queue node before they keep the lock. Other keys are not
//! checked, because that would make every free lock slower.

use super::{Activity, KeyRequest};
use crate::protocol::load::delay::slow_after;
use crate::protocol::lock::message::{Auxiliary, Operation, Reply};
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::request::Host;
use crate::protocol::request::spec::{Role, Spec};
use crate::protocol::waiting::possible_waiters::Clue;

/// What a try does with the keys that it has won.
enum Next {
    Keep,
    AwaitVote { until: Instant },
    AskQueue { node: NodeId, probe: Operation, until: Instant },
    Yield,
}

impl KeyRequest {
    /// Handles a lease that is held, also again with each late vote.
    pub(super) fn handle_grant(&mut self, spec: &Spec, host: &mut impl Host) {
        self.activity = match self.judge_grant(spec, host) {
            Next::Keep => Activity::Held,
            Next::AwaitVote { until } => Activity::AwaitingQueueNode { until },
            Next::AskQueue { node, probe, until } => {
                host.query([node].into_iter().collect(), probe);
                Activity::AskingQueue { until }
            }
            Next::Yield => Activity::Yielded,
        };
    }

    /// The waiter that the reply suggests may be dead. The request finds that out when it asks the
    /// queue for the key.
    pub(super) fn handle_queue_probe(&mut self, replies: &[Reply]) {
        self.activity =
            if replies.contains(&Reply::Awaited) { Activity::Yielded } else { Activity::Held };
    }

    fn judge_grant(&self, spec: &Spec, host: &impl Host) -> Next {
        let role = spec.target.role(self.index);
        // After a split vote, the other tries have given up in favour of this one.
        let may_yield = self.bypasses_queue && !self.has_split_the_vote();
        let Some(lease) = host.lease(self.index).filter(|_| may_yield) else { return Next::Keep };
        // The reply to an earlier release may have reported waiters since the attempt began.
        if host.is_contended(role.queue()) {
            return Next::Yield;
        }
        let round = lease.round();
        let Some(node) = queue_node(role, round, host) else { return Next::Keep };
        let Some(clue) = host.possible_waiters(role.queue(), node) else { return Next::Keep };
        let now = host.now();
        let reply_timeout = spec.params.timeouts.adapted(host.slowest()).reply;
        let may_wait = |until: Instant| {
            let needed = until.after(spec.params.min_validity);
            now < until && lease.validity().is_some_and(|validity| validity.holds_at(needed))
        };

        if round.pending().contains(node) {
            // The node replies in order, so its vote also brings its reply to the last release.
            let took = round.time_of_last_grant();
            let until = round.started().after(slow_after(took).min(reply_timeout));
            let is_due = host.delay(node).is_some_and(|delay| delay.keeps_up_with(took));
            return if is_due && may_wait(until) { Next::AwaitVote { until } } else { Next::Keep };
        }
        let request = match (role, lease.key().as_slot()) {
            _ if clue != Clue::RecentWaiters => return Next::Keep,
            // An offer leaves its slot free, so the node's grant says nothing.
            (Role::Permit(_), Some((_, slot))) => Auxiliary::ProbeOffer(slot),
            _ if round.denied().contains(node) => Auxiliary::ProbeQueue,
            _ => return Next::Keep,
        };
        let probe = Operation::Auxiliary { key: role.queue().clone(), request };
        let until = now.after(reply_timeout);
        if may_wait(until) { Next::AskQueue { node, probe, until } } else { Next::Keep }
    }
}

/// The node on which a waiter would queue now.
fn queue_node(role: Role<'_>, round: &Round, host: &impl Host) -> Option<NodeId> {
    let is_reachable = |node: &NodeId| host.is_usable(*node) && !round.failed().contains(*node);
    role.ranks(host)?.as_slice().iter().copied().find(is_reachable)
}
