//! What a waiter does after a failed claim: keep its vote and claim again, or give way.

use std::time::Duration;

use super::{ENDLESS, State, Waiter, Want};
use crate::protocol::in_doubt::Doubt;
use crate::protocol::message::{Operation, Reply};
use crate::protocol::quorum::NodeId;
use crate::protocol::round::Round;
use crate::protocol::time::Instant;
use crate::protocol::validity::Ttl;

/// The life of a vote that is kept between two such claims.
const ENDLESS_VOTE: Duration = Duration::from_millis(2_500);

/// If a first waiter keeps its vote through this many failed claims in a row, and sees no holder, it may be the obstacle
/// itself. It may block another first waiter that has another node's vote, or waiters that can reach more nodes.
const FUTILE: u32 = 8;

/// First and longest pause of a first waiter after a failed claim.
pub(super) const FIRST_RETRY: Duration = Duration::from_millis(1);
const LONGEST_RETRY: Duration = Duration::from_millis(250);

/// How a claim failed, as far as the waiter depends on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClaimFailure {
    /// This is the queue that counts: no better-ranked node answered.
    pub best: bool,
    /// Another client was the obstacle.
    pub refused: bool,
    /// One holder was seen on nodes that can be a quorum.
    pub holder: bool,
    /// The least life that a refusing node showed.
    pub remaining: Option<Duration>,
    /// That holder uses this library, and its keys have no end. Only a release or a deletion frees them.
    pub endless: bool,
}

impl Waiter {
    /// How the claim of this round failed.
    pub fn claim_failure(&self, round: &Round) -> ClaimFailure {
        let answered =
            |node: NodeId| round.vote(node).and_then(|vote| vote.reply).is_some_and(Reply::is_an_answer);
        ClaimFailure {
            best: !self.better().any(answered),
            refused: !round.held().is_empty(),
            holder: round.shows_a_holder(self.node_now()),
            remaining: round.shortest_remaining(),
            endless: round.is_endless(),
        }
    }

    /// The claim failed. `doubt` is that of the node.
    ///
    /// The first waiter of the queue that counts keeps its vote. Others return theirs without a hand-over. After many failed
    /// claims the first waiter does the same from time to time. Otherwise two first waiters, each with the vote of a node
    /// that it takes for the best, would wait for each other without end. If there was no other client in the way, the
    /// waiter cannot reach enough nodes, and lets the next one try.
    ///
    /// If the holder's keys have no end, the first waiter claims once a second, and its votes live longer. If it returned
    /// the vote meanwhile, each waiter of the queue would get it and claim in turn.
    pub fn claim_failed(&mut self, doubt: Doubt, claim_failure: ClaimFailure, now: Instant) {
        self.own.doubt = doubt;
        self.failed_claims = self.failed_claims.saturating_add(1);
        self.futile = if claim_failure.holder { 0 } else { self.futile.saturating_add(1) };
        let gives_way = self.futile >= FUTILE && self.draw(2) == 0;
        self.rarely = claim_failure.holder && claim_failure.endless;
        if self.rarely {
            let longer = self.settings.hand_over.duration().max(ENDLESS_VOTE);
            self.settings.hand_over = Ttl::unchecked(longer);
        }
        if claim_failure.best && !gives_way {
            self.state = State::Wanting(Want::Rename);
            self.event = None;
            self.limit_retry(claim_failure.remaining);
            return;
        }
        if claim_failure.best && !claim_failure.refused {
            self.leave();
        } else {
            let (key, owner) = (self.offered_key(), self.own.owner);
            // The cleanup goes with the release that follows. This command removes no entry from the queue.
            self.push(Operation::Release { key, owner, asks: false }, None);
            self.leaves = true;
        }
        let pause = self.retry_pause() + Duration::from_millis(self.draw(40));
        self.state = State::Aside { until: now.after(pause) };
    }

    fn limit_retry(&mut self, remaining: Option<Duration>) {
        // If the key ends soon, wait exactly until then.
        if let Some(left) = remaining {
            let mut tries = self.failed_claims;
            while tries > 1 && retry(tries) > left.max(FIRST_RETRY) {
                tries -= 1;
            }
            self.failed_claims = tries;
        }
    }

    /// At most half the life of a vote. Otherwise the vote would end meanwhile, and its client would count as hung.
    pub(super) fn retry_pause(&self) -> Duration {
        if self.rarely {
            return ENDLESS;
        }
        retry(self.failed_claims).min(self.settings.hand_over.duration() / 2)
    }
}

fn retry(tries: u32) -> Duration {
    FIRST_RETRY.saturating_mul(1 << tries.saturating_sub(1).min(16)).min(LONGEST_RETRY)
}
