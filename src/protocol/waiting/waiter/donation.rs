//! A waiter that gives up just as its turn comes donates that turn to the newest waiter.
//!
//! On an overloaded key the next waiter is about to give up too, and so is the one after it. The
//! newest has most of its wait left. It takes the donor's position, so nobody waits for more turns
//! than there were entries before its own.
//!
//! A turn is donated only once, or newcomers could pass it among themselves for ever.

use std::time::Duration;

use super::Waiter;
use super::state::{Poll, State};
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Auxiliary, Operation, Position};

/// A waiter with fewer turns ahead of it never donates, so short queues keep their order whoever
/// gives up.
const MIN_TURNS_AHEAD: u32 = 4;

/// A turn takes a hand-over and a claim.
const ROUND_TRIPS_PER_TURN: u32 = 2;

/// What a waiter found when it entered a long queue.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct LongQueue {
    /// The waiter's own position, which a donation to it does not change.
    score: u64,
    /// Reaching the front before this time shows overload: the waiters ahead cannot all have been
    /// served.
    earliest_turn: Instant,
}

impl Waiter {
    /// Notes the waiter's first position, whose poll took `round_trip`.
    pub(super) fn note_first_position(
        &mut self,
        position: &Position,
        round_trip: Duration,
        now: Instant,
    ) {
        let turns = match self.semaphore() {
            Some(semaphore) => position.before / semaphore.slots().len() as u32,
            // Readers take their turns together.
            None if self.waits_for_turns() => 0,
            None => position.before,
        };
        if turns >= MIN_TURNS_AHEAD {
            let least_wait = round_trip.saturating_mul(ROUND_TRIPS_PER_TURN).saturating_mul(turns);
            self.long_queue =
                Some(LongQueue { score: position.score, earliest_turn: now.after(least_wait) });
        }
    }

    /// Call this when the caller gives up, before the waiter or its claim releases anything. Only
    /// the node knows whether its turn has come.
    pub fn donate_turn(&mut self, now: Instant) {
        let Some(LongQueue { score, earliest_turn }) = self.long_queue.take() else { return };
        let may_be_first = match self.state {
            State::Queued { .. } | State::Polling { poll: Poll::Plain, .. } => self.leads(),
            State::Claiming { .. } => true,
            _ => false,
        };
        if may_be_first && now < earliest_turn {
            let request = Auxiliary::DonateTurn {
                owner: self.own.owner,
                client: self.settings.client,
                score,
            };
            self.push(Operation::Auxiliary { key: self.key.clone(), request }, None);
        }
    }
}
