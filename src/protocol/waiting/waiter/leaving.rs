//! How a waiter leaves a queue, temporarily or for good. Every owner value that it has sent to the
//! queue node is released there.

use super::state::{Entry, Pacing, Poll, State, Want};
use super::{ToSend, Waiter, WaiterSettings};
use crate::protocol::lock::in_doubt::Cleanup;
use crate::protocol::lock::message::{Auxiliary, Operation};

impl Waiter {
    /// Leaves the queue, in any state. A claim in progress is undone by its lease.
    pub fn give_up(&mut self) {
        match std::mem::replace(&mut self.state, State::Out) {
            State::Polling { poll, .. } => {
                self.release_renamed(poll);
                self.leave();
            }
            State::Queued { .. }
            | State::Entering
            | State::Reserved { .. }
            | State::GivingWay { .. }
            | State::Wanting(Want::Rename | Want::Yield) => self.leave(),
            State::Claiming { .. } if self.waits_for_turns() => self.leave(),
            State::Claiming { .. }
            | State::BackingOff { .. }
            | State::Wanting(Want::Enter { .. })
            | State::StandingAside
            | State::Out => {}
        }
    }

    /// Takes the entry out again, right behind the poll that makes it. The waiter then gets the key
    /// only if that is free and nobody waits. If single attempts stayed for a round trip, each
    /// hand-over would go to one that has just given up.
    pub fn withdraw_entry(&mut self) {
        let request = Auxiliary::LeaveQueue { owner: self.own.owner, client: self.settings.client };
        self.push(Operation::Auxiliary { key: self.key.clone(), request }, None);
    }

    /// Leaves the current queue, to enter that of the node at this index of the ranking.
    pub(super) fn go_to(&mut self, rank: usize, pacing: Pacing) {
        if !matches!(self.state, State::BackingOff { .. }) {
            self.leave();
        }
        self.node.misses = 0;
        self.state = State::Wanting(Want::Enter { rank, pacing });
    }

    pub(super) fn leave(&mut self) {
        self.release(self.own);
        self.pass_on_withheld_slots();
    }

    /// Lets the queue offer the withheld slots to other waiters. If such a call is lost, their next
    /// poll does that.
    fn pass_on_withheld_slots(&mut self) {
        let WaiterSettings { client, hand_over, .. } = self.settings;
        let (Some(semaphore), Some(offers)) = (self.semaphore(), self.offers()) else { return };
        let latest = offers.latest;
        // The waiter's own release has covered the slot that it was offered last.
        for slot in std::mem::take(&mut offers.withheld).into_iter().filter(|slot| *slot != latest)
        {
            let key = semaphore.slot(slot);
            self.push(Operation::HandOver { key, owner: self.own.owner, client, hand_over }, None);
        }
    }

    /// Releases the waiter's previous owner. This is needed if the node did not confirm that the
    /// queue entry has moved to the new owner.
    pub(super) fn release_renamed(&mut self, poll: Poll) {
        if let Some(earlier) = poll.earlier() {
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

    /// One batch of signals can make the waiter poll and then leave. The release must know of that
    /// poll, which a dead connection could deliver after it (rule 4).
    pub(super) fn update_unsent_release(&mut self) {
        let is_own =
            |send: &ToSend| send.cleanup.as_ref().is_some_and(|it| it.owner == self.own.owner);
        if let Some(index) = self.sends.iter().position(is_own) {
            self.sends[index].cleanup = Some(self.cleanup(self.own));
        }
    }

    fn cleanup(&self, Entry { owner, doubt }: Entry) -> Cleanup {
        let WaiterSettings { client, hand_over, drift, .. } = self.settings;
        let cleanup =
            Cleanup::new(self.node.id(), self.offered_key(), owner, doubt, hand_over, drift);
        cleanup.in_queue(client, hand_over)
    }
}
