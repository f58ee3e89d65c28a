//! How a waiter reacts to [`Signals`].

use super::Waiter;
use super::state::{Pacing, Poll, State};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::waiting::signal::Signals;

impl Waiter {
    /// Processes the signals that were sent to the current owner.
    pub fn handle_signals(&mut self, signals: &Signals, now: Instant) {
        if signals.woken {
            self.handle_wake();
        }
        if let Some(slot) = signals.offered
            && self.awaits_wake_up()
            && self.accept_offer(slot)
        {
            self.claim_on_wake_up();
        }

        match signals.leads {
            // This waiter takes over the polling for its client. If a poll is overdue, send it now,
            // because polls tell the node that the client is alive. With rapid hand-overs, no
            // waiter might keep the role long enough to send a later one.
            Some(Some(poll)) => self.set_leads(true, poll.max(now)),
            Some(None) => self.set_leads(false, now),
            None => {}
        }
        if signals.nudged {
            self.handle_nudge(now);
        }

        if let Some(best) =
            self.node.ranks.as_slice().iter().find(|node| signals.usable.contains(**node))
        {
            self.handle_usable(*best, now);
        }
        if let Some(node) = signals.leaves {
            self.handle_useless(node);
        }
        if let Some(node) = signals.enters {
            self.handle_paced_entry(node, now);
        }
    }

    /// Handles a wake-up, which means that the queue node has probably reserved the key for this
    /// waiter.
    pub(super) fn handle_wake(&mut self) {
        if self.awaits_wake_up() {
            self.claim_on_wake_up();
        }
    }

    /// A wake-up can reach the waiter before the reply to the poll that has queued it.
    fn awaits_wake_up(&self) -> bool {
        matches!(self.state, State::Queued { .. } | State::Polling { .. })
    }

    fn claim_on_wake_up(&mut self) {
        if let State::Polling { poll, .. } = self.state {
            // The claim discards that poll's reply.
            self.release_renamed(poll);
        }
        self.claim(true);
    }

    /// Polls at once, because the node may have dropped this waiter's entry, or this waiter has
    /// taken over the polling for its client.
    pub(super) fn handle_nudge(&mut self, now: Instant) {
        if let State::Queued { .. } = self.state {
            self.send_poll(Poll::Plain, now);
        }
    }

    /// Handles a node that has reconnected or replies again. The waiter moves there if that node
    /// ranks higher than its current one. If the waiter is already queued there and polls for its
    /// client, it polls now, since it may have missed a wake-up.
    pub(super) fn handle_usable(&mut self, node: NodeId, now: Instant) {
        let rank = self.node.rank_of(node);
        match (rank, &self.state) {
            (
                Some(rank),
                State::Queued { .. } | State::GivingWay { .. } | State::BackingOff { .. },
            ) if rank < self.node.rank => self.go_to(rank, Pacing::Needed),
            (Some(rank), State::Queued { .. }) if rank == self.node.rank && self.leads() => {
                self.send_poll(Poll::Plain, now)
            }
            _ => {}
        }
    }

    /// Moves the waiter off a node whose clock has stopped, unless that node is the last in the
    /// ranking.
    fn handle_useless(&mut self, node: NodeId) {
        let is_current = node == self.node.id();
        if is_current && !self.node.is_last() && matches!(self.state, State::Queued { .. }) {
            self.go_to(self.node.rank + 1, Pacing::Needed);
        }
    }

    /// Enters this node's queue now that the rate limit allows it, either for the first time or to
    /// follow the client's other waiters.
    fn handle_paced_entry(&mut self, node: NodeId, now: Instant) {
        let Some(rank) = self.node.rank_of(node) else { return };
        match self.state {
            State::Entering if rank == self.node.rank => self.send_poll(Poll::Plain, now),
            State::Entering | State::Queued { .. } | State::Polling { poll: Poll::Plain, .. }
                if rank != self.node.rank =>
            {
                self.go_to(rank, Pacing::Passed);
            }
            _ => {}
        }
    }
}
