//! Asking refusing nodes again within one round, for a claim that has the vote of the queue's node.
//!
//! The last holder has released on all nodes at once, but the release reaches each node at its own time. And newcomers that
//! are about to fail hold a minority for a moment. So a refusal is not final for two more round trips.

use std::time::Duration;

use crate::protocol::message::Reply;
use crate::protocol::quorum::{NodeId, NodeSet, Quorum};
use crate::protocol::time::Instant;

/// How often a node is asked again without a pause: the round trip itself is a pause, and timers are coarse.
const AT_ONCE: u8 = 2;

/// Then after an eighth of a round trip; twice that the next time, and so on.
const FIRST_PAUSE: u32 = 8;

/// The least pause. A server needs this long for a command or two.
const LEAST_PAUSE: Duration = Duration::from_micros(50);

/// The patience lasts for this many round trips of the node that completes a quorum, from the start of the round: the
/// first one, and two more.
const ROUND_TRIPS: u32 = 3;

/// The least patience. On a busy machine round trips differ by more than their length.
const LEAST: Duration = Duration::from_millis(2);

/// The refusals that are not final yet. Times are the round's.
#[derive(Clone, Debug)]
pub(super) struct RetryBudget {
    quorum: Quorum,
    started: Instant,
    answered: NodeSet,
    /// When it ends: with the round, as long as no quorum has answered.
    until: Instant,
    nodes: Box<[Node]>,
}

#[derive(Clone, Debug, Default)]
struct Node {
    refusals: u8,
    pause: Duration,
    refused: Option<Refused>,
}

#[derive(Clone, Debug)]
struct Refused {
    reply: Reply,
    /// When to ask again; `None` while it is being asked.
    due: Option<Instant>,
}

impl RetryBudget {
    pub(super) fn new(quorum: Quorum, started: Instant, deadline: Instant) -> Self {
        let nodes = vec![Node::default(); quorum.places()].into_boxed_slice();
        Self { quorum, started, answered: NodeSet::EMPTY, until: deadline, nodes }
    }

    /// Takes in an answer. Returns it if it is final, and keeps a refusal that is not.
    pub(super) fn take(&mut self, node: NodeId, reply: Reply, now: Instant) -> Option<Reply> {
        let Some(state) = self.nodes.get_mut(node.index()) else { return Some(reply) };
        let elapsed = now.since(self.started);
        if !self.quorum.is_reached_by(self.answered) {
            self.answered.insert(node);
            if self.quorum.is_reached_by(self.answered) {
                self.until = self.until.min(self.started.after((elapsed * ROUND_TRIPS).max(LEAST)));
            }
        }
        state.refused = None;
        if !matches!(reply, Reply::Held(_)) || self.until <= now {
            return Some(reply);
        }
        state.refusals = state.refusals.saturating_add(1);
        if state.refusals > AT_ONCE {
            let first = (elapsed / FIRST_PAUSE).max(LEAST_PAUSE);
            state.pause = if state.pause.is_zero() { first } else { state.pause * 2 };
        }
        let due = now.after(state.pause);
        state.refused = Some(Refused { reply, due: Some(due) });
        None
    }

    /// The next node to ask again now.
    pub(super) fn poll_again(&mut self, now: Instant) -> Option<NodeId> {
        if self.until <= now {
            return None;
        }
        let due = |refused: &mut Refused| refused.due.take_if(|due| *due <= now).is_some();
        let index = self.nodes.iter_mut().position(|node| node.refused.as_mut().is_some_and(due))?;
        Some(NodeId::new(index))
    }

    /// Once the patience is over: the next refusal that has become final. Answers that are still on their way are taken as
    /// they come.
    pub(super) fn poll_final(&mut self, now: Instant) -> Option<(NodeId, Reply)> {
        if now < self.until {
            return None;
        }
        self.nodes.iter_mut().enumerate().find_map(|(index, node)| {
            let refused = node.refused.take_if(|refused| refused.due.is_some())?;
            Some((NodeId::new(index), refused.reply))
        })
    }

    /// When something is due.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let dues = self.nodes.iter().filter_map(|node| node.refused.as_ref()?.due);
        dues.min().map(|due| due.min(self.until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::message::Holder;

    fn at(micros: u64) -> Instant {
        Instant::default().after(Duration::from_micros(micros))
    }

    fn held() -> Reply {
        Reply::Held(Holder::UNNAMED)
    }

    /// A refusal is final after two more round trips of the node that completes a quorum. Until then the node is asked again.
    #[test]
    fn refusals_are_asked_again_for_two_round_trips() {
        let mut retry_budget = RetryBudget::new(Quorum::of(3).unwrap(), at(0), at(50_000));
        assert_eq!(retry_budget.take(NodeId::new(0), Reply::Granted, at(800)), Some(Reply::Granted));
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

    /// A node that changes its mind is a grant like any other.
    #[test]
    fn granted_after_all_is_granted() {
        let mut retry_budget = RetryBudget::new(Quorum::of(1).unwrap(), at(0), at(50_000));
        assert_eq!(retry_budget.take(NodeId::new(0), held(), at(1_000)), None);
        assert_eq!(retry_budget.poll_again(at(1_200)), Some(NodeId::new(0)));
        assert_eq!(retry_budget.take(NodeId::new(0), Reply::Granted, at(1_900)), Some(Reply::Granted));
        assert_eq!((retry_budget.poll_timeout(), retry_budget.poll_final(at(9_000))), (None, None));
    }
}
