//! A waiter whose client lacks a quorum cannot use its turn, so it stays out of the queue until the
//! quorum returns.
//!
//! It keeps its score, and so its position. It has no timer, since an outage can affect thousands
//! of waiters. Instead it takes an owner that is never sent to a node, by which its client signals
//! it whenever a node becomes usable.

use super::Waiter;
use super::state::{Pacing, State, Want};
use crate::protocol::lock::lease::HOLDER_SCORE;
use crate::protocol::lock::message::Owner;

impl Waiter {
    /// Hands the reservation of a failed claim to the next waiter. Call this while the waiter wants
    /// an owner, and send its commands before [`Waiter::stand_aside`].
    pub fn pass_on_reservation(&mut self) {
        if self.keeps_reservation() {
            // Without a score, the waiter got its reservation on arrival, so all others came later.
            self.score.get_or_insert(HOLDER_SCORE + 1);
            self.go_to(self.node.rank, Pacing::Needed);
        }
    }

    /// Like [`Waiter::supply`], but the waiter sends nothing until [`Waiter::rejoin`].
    pub fn stand_aside(&mut self, owner: Owner) {
        self.replace_owner(owner);
        self.state = State::StandingAside;
    }

    pub fn stands_aside(&self) -> bool {
        self.state == State::StandingAside
    }

    /// Starts again from the best node. If that one is still down, the waiter moves on without a
    /// grace period.
    pub fn rejoin(&mut self) {
        self.node.had_entry = false;
        self.node.misses = 0;
        self.state = State::Wanting(Want::Enter { rank: 0, pacing: Pacing::Needed });
    }
}
