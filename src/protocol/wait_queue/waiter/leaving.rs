//! How a waiter leaves a queue, temporarily or for good. Every owner value that it has sent to the queue node is
//! released there.

use super::{Entry, State, Waiter, WaiterSettings, Want};
use crate::protocol::in_doubt::Cleanup;
use crate::protocol::message::Operation;

impl Waiter {
    /// Leaves the queue, in any state. A claim in progress is undone by its lease.
    pub fn give_up(&mut self) {
        match std::mem::replace(&mut self.state, State::Out) {
            State::Polling { renaming, .. } => {
                self.release_renamed(renaming);
                self.leave();
            }
            State::Queued { .. }
            | State::Entering
            | State::Reserved { .. }
            | State::Wanting(Want::Rename) => self.leave(),
            State::Claiming if self.waits_for_turns => self.leave(),
            State::BackingOff { .. } => self.leave_if_pending(),
            State::Claiming | State::Wanting(Want::Enter(_)) | State::Out => {}
        }
    }

    pub(super) fn go_to(&mut self, rank: usize) {
        if matches!(self.state, State::BackingOff { .. }) {
            self.leave_if_pending();
        } else {
            self.leave();
        }
        self.misses = 0;
        self.state = State::Wanting(Want::Enter(rank));
    }

    pub(super) fn leave(&mut self) {
        self.release(self.own);
        self.pass_on_withheld_slots();
    }

    /// Lets the queue offer the withheld slots to other waiters. If such a call is lost, their next poll does that.
    fn pass_on_withheld_slots(&mut self) {
        let WaiterSettings { client, hand_over, .. } = self.settings;
        for slot in std::mem::take(&mut self.withheld) {
            // The waiter's own release has covered the slot that it was offered last.
            if let Some(semaphore) = self.semaphore().filter(|_| slot != self.slot) {
                let key = semaphore.slot(slot);
                self.push(Operation::HandOver { key, owner: self.own.owner, client, hand_over }, None);
            }
        }
    }

    /// Removes the queue entry that the waiter may still have after it gave up its reservation.
    pub(super) fn leave_if_pending(&mut self) {
        if std::mem::take(&mut self.must_leave) {
            self.leave();
        }
    }

    /// Releases the waiter's previous owner. This is needed if the node did not confirm that the queue entry has moved
    /// to the new owner.
    pub(super) fn release_renamed(&mut self, renaming: Option<Entry>) {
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
        let cleanup = Cleanup::new(self.current_node(), self.offered_key(), owner, doubt, hand_over, drift);
        cleanup.in_queue(client, hand_over)
    }
}
