//! A waiter whose client lacks a quorum cannot use its turn, so it stays out of the queue until the
//! quorum returns.
//!
//! It keeps its score, and so its position. It has no timer, since an outage can affect thousands
//! of waiters. Instead it takes an owner that is never sent to a node, by which its client signals
//! it whenever a node becomes usable.
//!
//! A client without a quorum may still reach the queue node. It then polls like a healthy one, and
//! fails every claim. Since a failed claim keeps its position, a few such waiters would occupy the
//! front of the queue for good.
//!
//! So before a waiter enters a queue or repeats a claim, it checks that its client's connected and
//! responsive nodes make a quorum, of both lists during a change of nodes. If they do not, the
//! waiter *stands aside*: it hands its reservation to the next waiter, and stays out of the queue.
//!
//! A request that retries outside the queue skips its retries in that time, because each would
//! occupy a node that another client may need for its quorum. Either kind of wait ends with one
//! attempt, whose error names the missing nodes.
//!
//! If all clients lose the majority, the waiters of the first to reconnect can go first. A lock
//! that a client was taking, holding or releasing at the cut stays for up to one TTL, as after a
//! crash.
//!
//! An idle client needs up to 6 s to notice that its packets are dropped. If its turn comes sooner,
//! it keeps the lock from the next waiter for 2 s. Until it has noticed, its requests for a held
//! lock can end with "held" instead of "no quorum". A client whose ACL forbids its keys on a
//! majority delays the waiters behind it until its request has failed.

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
