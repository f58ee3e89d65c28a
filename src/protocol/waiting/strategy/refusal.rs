//! What a request must know before it leaves the queue with the answer "held".
//!
//! That answer is true if another waiter is ahead, or if a majority of the nodes has the key.
//!
//! The queue node's key alone proves no holder. A waiter may be about to claim the other nodes, or
//! a release may have missed the queue node. Both leave the same data there, so only time tells
//! them apart.
//!
//! Taking the lock would overtake that waiter, and reporting "held" for a left-over key would be
//! false. The key's TTL is no help, since the claim may already have extended it on the queue node.
//! So the request keeps reading the nodes for the length of a reservation, usually 500 ms. If a
//! claim arrives in that time, the answer is "held". Otherwise the request concludes that the key
//! is left over, and asks the nodes for the lock.
//!
//! Two false refusals remain, each for at most a TTL. A dead client's key on one node passes for a
//! holder's if a second node replies late. And a dead waiter stays ahead in the queue if the
//! release that would have removed it misses the queue node.

use std::time::Duration;

use super::{Failed, MIN_PAUSE, State, WaitStrategy};
use crate::protocol::lock::message::{Holder, HolderValue, Position};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::waiting::waiter::POLL_INTERVAL;

impl WaitStrategy {
    /// Records what the queue node reported, in reply to a poll that was sent at `polled_at`.
    pub fn handle_queued(&mut self, node: NodeId, position: Position, polled_at: Instant) {
        if self.state != State::Queueing {
            return;
        }
        self.contended_at = Some(polled_at);
        let has_owner =
            matches!(position.holder, Some(Holder { value: HolderValue::Owner(_), .. }));
        self.is_behind_a_waiter = match &position.holder {
            None => !position.unfinished,
            // A stray value may never expire, and single attempts would keep the dead entries
            // behind it for as long.
            Some(holder) => {
                position.before > 0 && (has_owner || holder.value.is_shared() || !self.is_single)
            }
        };
        let earlier_value = self.holder.as_ref().map(|(_, holder)| &holder.value);
        let is_same_key = earlier_value == position.holder.as_ref().map(|holder| &holder.value);
        if !has_owner || !position.was_in_use {
            self.possible_claim_since = None;
        } else if !is_same_key || self.possible_claim_since.is_none() {
            self.possible_claim_since = Some(polled_at);
        }
        self.holder = position.holder.map(|holder| (node, holder));
    }

    /// Forgets what the queue node has reported, which will be out of date when the waiter returns.
    pub fn handle_standing_aside(&mut self) {
        self.is_behind_a_waiter = false;
        self.holder = None;
        self.possible_claim_since = None;
    }

    pub fn is_behind_a_waiter(&self) -> bool {
        self.is_behind_a_waiter
    }

    /// Whether the wait may end before the next poll, with nothing but the queue node's key for a
    /// reason.
    pub fn wants_confirmation(&self, now: Instant) -> bool {
        let ends_soon = !self.is_single && self.deadline <= now.after(POLL_INTERVAL);
        ends_soon && self.holder.is_some() && !self.can_prove_contention(self.deadline)
    }

    /// Records that the key is taken on a majority, if it is on the queue node.
    pub fn handle_confirmation(&mut self, now: Instant) {
        self.confirmed_at = Some(now);
    }

    /// Records whether the nodes of that confirmation have values that can be no lock's.
    pub fn handle_confirmed_values(&mut self, are_data: bool) {
        self.is_data_confirmed = are_data;
    }

    /// Puts off the last attempt of a wait that is over, if that attempt could take the key from a
    /// claiming waiter. The request asks the nodes again instead, until it has seen that key for
    /// one `reservation`, and at most that long past its deadline. Call this before
    /// [`WaitStrategy::handle_timeout`].
    pub fn plan_to_ask_again(&mut self, reservation: Duration, now: Instant) {
        let Some(since) = self.possible_claim_since else { return };
        let end = since.min(self.deadline).after(reservation);
        let is_unproven = self.state == State::Queueing && !self.can_prove_contention(now);
        // After an outage, only an attempt can show the present cause.
        if is_unproven && !self.follows_outage() && (self.deadline..end).contains(&now) {
            // A claim that took some time to reach the nodes stays there for as long, so this pause
            // cannot miss it.
            let pause = (now.since(self.deadline) / 2).max(MIN_PAUSE);
            self.asks_again_at.get_or_insert(now.after(pause).min(end));
        }
    }

    /// Returns true, once, when the pause of [`WaitStrategy::plan_to_ask_again`] is over.
    pub fn poll_ask_again(&mut self, now: Instant) -> bool {
        self.asks_again_at.take_if(|at| *at <= now).is_some()
    }

    /// Whether a waiter is ahead, or a majority has just shown a holder. An outage that the last
    /// round met may be long over.
    pub(super) fn can_prove_contention(&self, now: Instant) -> bool {
        let shows_a_holder = |last: &Failed| {
            now.since(last.at) <= POLL_INTERVAL && last.round.majority_holder().is_some()
        };
        let is_confirmed = self.holder.is_some()
            && self.confirmed_at.is_some_and(|at| now.since(at) <= POLL_INTERVAL);
        !self.follows_outage()
            && (self.is_behind_a_waiter
                || is_confirmed
                || self.last.as_deref().is_some_and(shows_a_holder))
    }
}
