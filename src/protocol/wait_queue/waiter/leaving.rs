//! How a waiter leaves a queue: for another node, for a time, or for good. Each owner that it sent is released.

use super::{Entry, State, Waiter, WaiterSettings, Want};
use crate::protocol::in_doubt::Cleanup;

impl Waiter {
    /// Leaves the queue at any point. The lease undoes a claim that is under way.
    pub fn give_up(&mut self) {
        match std::mem::replace(&mut self.state, State::Out) {
            State::Asking { renaming, .. } => {
                self.forget(renaming);
                self.leave();
            }
            State::Queued { .. }
            | State::Entering
            | State::KeepAlive { .. }
            | State::Wanting(Want::Rename) => self.leave(),
            State::Claiming if self.waits_for_turns => self.leave(),
            State::Aside { .. } => self.leave_at_last(),
            State::Claiming | State::Wanting(Want::Enter(_)) | State::Out => {}
        }
    }

    pub(super) fn go_to(&mut self, rank: usize) {
        if matches!(self.state, State::Aside { .. }) {
            self.leave_at_last();
        } else {
            self.leave();
        }
        self.misses = 0;
        self.state = State::Wanting(Want::Enter(rank));
    }

    pub(super) fn leave(&mut self) {
        self.release(self.own);
    }

    /// Leaves the node to which it has returned its vote.
    pub(super) fn leave_at_last(&mut self) {
        if std::mem::take(&mut self.leaves) {
            self.leave();
        }
    }

    /// An earlier owner whose take-over has no known outcome is released like the present one.
    pub(super) fn forget(&mut self, renaming: Option<Entry>) {
        if let Some(earlier) = renaming {
            self.release(earlier);
        }
    }

    pub(super) fn release(&mut self, entry: Entry) {
        if !entry.doubt.is_written() {
            return;
        }
        let cleanup = self.cleanup(entry);
        let operation = cleanup.operation();
        self.push(operation, Some(cleanup));
    }

    fn cleanup(&self, Entry { owner, doubt }: Entry) -> Cleanup {
        let WaiterSettings { client, hand_over, drift, .. } = self.settings;
        let cleanup = Cleanup::new(self.node_now(), self.offered_key(), owner, doubt, hand_over, drift);
        cleanup.in_queue(client, hand_over)
    }
}
