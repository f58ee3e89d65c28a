//! Retrying nodes that refuse a waiter's claim, within the same round.
//!
//! A refusal is often temporary. The previous holder's release may reach a node after the claim, or
//! a newcomer's failing attempt may hold a minority of the nodes for a moment. A refusal therefore
//! becomes final only after two more round trips.

use std::time::Duration;

use crate::protocol::lock::message::Reply;
use crate::protocol::lock::{Instant, NodeId, NodeSet, Quorum};

/// How many retries per node are sent without a pause. Each already takes a round trip, and timers
/// are coarse.
const IMMEDIATE_RETRIES: u8 = 2;

/// The first pause is the round's elapsed time divided by this number. Each further pause doubles.
const FIRST_PAUSE_DIVISOR: u32 = 8;

/// About the time that a server needs for a command or two.
const MIN_PAUSE: Duration = Duration::from_micros(50);

/// How long refusals are retried, as a multiple of the time that a quorum took to reply. This
/// leaves time for the first request and two retries.
const BUDGET_ROUND_TRIPS: u32 = 3;

/// The shortest time for which refusals are retried. On a busy machine, a round trip can take more
/// than twice as long as the previous one.
const MIN_BUDGET: Duration = Duration::from_millis(2);

/// Holds back the refusals in a waiter's claim round, and schedules retries to those nodes until a
/// deadline.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct RetryBudget {
    quorum: Quorum,
    started: Instant,
    answered: NodeSet,
    /// When refusals are no longer retried. Until a quorum has replied, this is the round's
    /// deadline.
    until: Instant,
    nodes: Box<[Node]>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Node {
    refusals: u8,
    pause: Duration,
    refused: Option<Refused>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Refused {
    reply: Reply,
    /// When to retry; `None` while the retry is in flight.
    due: Option<Instant>,
}

impl RetryBudget {
    pub(super) fn new(quorum: Quorum, started: Instant, deadline: Instant) -> Self {
        let nodes = vec![Node::default(); quorum.node_count()].into_boxed_slice();
        Self { quorum, started, answered: NodeSet::EMPTY, until: deadline, nodes }
    }

    /// Returns the reply if it is final, or holds back a refusal and schedules its retry.
    pub(super) fn take(&mut self, node: NodeId, reply: Reply, now: Instant) -> Option<Reply> {
        let Some(state) = self.nodes.get_mut(node.index()) else { return Some(reply) };
        let elapsed = now.since(self.started);
        if !self.quorum.is_reached_by(self.answered) {
            self.answered.insert(node);
            if self.quorum.is_reached_by(self.answered) {
                self.until = self
                    .until
                    .min(self.started.after((elapsed * BUDGET_ROUND_TRIPS).max(MIN_BUDGET)));
            }
        }
        state.refused = None;
        if !matches!(reply, Reply::Held(_)) || self.until <= now {
            return Some(reply);
        }
        state.refusals = state.refusals.saturating_add(1);
        if state.refusals > IMMEDIATE_RETRIES {
            let first = (elapsed / FIRST_PAUSE_DIVISOR).max(MIN_PAUSE);
            state.pause = if state.pause.is_zero() { first } else { state.pause * 2 };
        }
        let due = now.after(state.pause);
        state.refused = Some(Refused { reply, due: Some(due) });
        None
    }

    /// The nodes whose refusal is held back.
    pub(super) fn held_back(&self) -> NodeSet {
        self.quorum.all().filter(|node| self.nodes[node.index()].refused.is_some()).collect()
    }

    /// The next node whose retry is due.
    pub(super) fn poll_again(&mut self, now: Instant) -> Option<NodeId> {
        if self.until <= now {
            return None;
        }
        let due = |refused: &mut Refused| refused.due.take_if(|due| *due <= now).is_some();
        let index =
            self.nodes.iter_mut().position(|node| node.refused.as_mut().is_some_and(due))?;
        Some(NodeId::new(index))
    }

    /// Returns the next held-back refusal as a final vote, once the time for retries is over. Nodes
    /// with a retry in flight are skipped, because the reply to that retry will be their vote.
    pub(super) fn poll_final(&mut self, now: Instant) -> Option<(NodeId, Reply)> {
        if now < self.until {
            return None;
        }
        self.nodes.iter_mut().enumerate().find_map(|(index, node)| {
            let refused = node.refused.take_if(|refused| refused.due.is_some())?;
            Some((NodeId::new(index), refused.reply))
        })
    }

    /// When the next retry is due, or the budget ends.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let dues = self.nodes.iter().filter_map(|node| node.refused.as_ref()?.due);
        dues.min().map(|due| due.min(self.until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::lock::message::Holder;

    fn at(micros: u64) -> Instant {
        Instant::default().after(Duration::from_micros(micros))
    }

    fn held() -> Reply {
        Reply::Held(Holder::UNNAMED)
    }

    /// A refusing node is retried for two more round trips. The round trip is the time that a
    /// quorum took to reply.
    #[test]
    fn refused_claims_are_retried_for_two_round_trips() {
        let mut retry_budget = RetryBudget::new(Quorum::of(3).unwrap(), at(0), at(50_000));
        assert_eq!(
            retry_budget.take(NodeId::new(0), Reply::Granted, at(800)),
            Some(Reply::Granted)
        );
        assert_eq!(retry_budget.take(NodeId::new(1), held(), at(1_000)), None);
        assert_eq!(retry_budget.take(NodeId::new(2), held(), at(1_600)), None);

        assert_eq!(retry_budget.poll_timeout(), Some(at(1_000)), "at once");
        assert_eq!(retry_budget.poll_again(at(1_600)), Some(NodeId::new(1)));
        assert_eq!(retry_budget.poll_again(at(1_600)), Some(NodeId::new(2)));
        assert_eq!(retry_budget.poll_again(at(1_600)), None, "once each");
        assert_eq!(retry_budget.take(NodeId::new(1), held(), at(1_700)), None);
        assert_eq!(retry_budget.poll_again(at(1_700)), Some(NodeId::new(1)), "and once more");
        assert_eq!(retry_budget.take(NodeId::new(1), held(), at(1_800)), None);
        assert_eq!(retry_budget.poll_timeout(), Some(at(2_025)), "then after a pause");
        assert_eq!(retry_budget.poll_again(at(2_024)), None);
        assert_eq!(retry_budget.poll_again(at(2_025)), Some(NodeId::new(1)));
        assert_eq!(retry_budget.take(NodeId::new(1), held(), at(2_100)), None);
        assert_eq!(retry_budget.poll_timeout(), Some(at(2_550)), "of twice the length");
        assert_eq!(retry_budget.poll_again(at(2_550)), Some(NodeId::new(1)));
        assert_eq!(retry_budget.take(NodeId::new(2), held(), at(2_600)), None);

        assert_eq!(retry_budget.poll_final(at(2_999)), None);
        assert_eq!(retry_budget.poll_final(at(3_000)), Some((NodeId::new(2), held())));
        assert_eq!(retry_budget.poll_final(at(3_000)), None, "node 1 is being asked");
        assert_eq!(retry_budget.take(NodeId::new(1), held(), at(3_100)), Some(held()));
    }

    #[test]
    fn a_grant_on_a_retry_counts_towards_the_quorum() {
        let mut retry_budget = RetryBudget::new(Quorum::of(1).unwrap(), at(0), at(50_000));
        assert_eq!(retry_budget.take(NodeId::new(0), held(), at(1_000)), None);
        assert_eq!(retry_budget.poll_again(at(1_200)), Some(NodeId::new(0)));
        assert_eq!(
            retry_budget.take(NodeId::new(0), Reply::Granted, at(1_900)),
            Some(Reply::Granted)
        );
        assert_eq!((retry_budget.poll_timeout(), retry_budget.poll_final(at(9_000))), (None, None));
    }
}
