//! What becomes of a waiter's reservation during a claim, and after a failed one: the waiter keeps
//! it and retries, or gives it up.

use std::time::Duration;

use super::state::{Blocker, State, Want};
use super::{FOREIGN_HOLDER_POLL_INTERVAL, STRAY_CLAIM_INTERVAL, Waiter};
use crate::protocol::lock::in_doubt::Doubt;
use crate::protocol::lock::lease::{HOLDER_SCORE, MIN_RESERVATION};
use crate::protocol::lock::message::{Holder, HolderValue, Operation, Reply};
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{Instant, NodeId, Ttl};

/// The TTL of the first waiter's reservation while the lock is blocked by a key without a TTL. The
/// waiter then claims only every [`STRAY_CLAIM_INTERVAL`], and the reservation must outlast that.
const NO_TTL_RESERVATION: Duration = Duration::from_millis(2_500);

/// After this many consecutive claims that failed although nobody seems to hold the lock, the
/// waiter may give up its reservation. That reservation could be what blocks another waiter, one in
/// a different node's queue or one that can reach more nodes.
const MAX_CLAIMS_WITHOUT_HOLDER: u32 = 8;

/// A waiter yields after this many failed claims. Few, because waiters with a short limit are first
/// only briefly.
const CLAIMS_BEFORE_YIELDING: u32 = 2;

/// A waiter that yields leaves the key free for at least this many round trips. The holder needs
/// two to restore it.
const YIELDED_ROUND_TRIPS: u32 = 3;

/// The bounds of the backoff between failed claims.
pub(super) const FIRST_RETRY: Duration = Duration::from_millis(1);
const LONGEST_RETRY: Duration = Duration::from_millis(250);

/// The summary of a failed claim that decides the waiter's next step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClaimFailure {
    /// Whether the waiter is on the best reachable queue node, because no higher-ranked node
    /// replied to the claim.
    pub best: bool,
    /// Whether any node refused the claim because another client has the key there.
    pub refused: bool,
    /// The replies suggest that a single owner holds the key on a quorum, as opposed to a split
    /// vote.
    pub holder: bool,
    /// The shortest remaining TTL on a refusing node.
    pub remaining: Option<Duration>,
    /// Whether the refusing nodes have a redquorum key without a TTL, which only a release or a
    /// manual deletion can free.
    pub endless: bool,
    /// Whether a refusing node has a value other than a redquorum owner's, so that no wake-up may
    /// follow its removal.
    pub foreign: bool,
}

impl Waiter {
    /// Makes the reservation outlast a reader's claim. A plain lock's claim extends it, but a
    /// reader claims another key. The last holder chose the reservation's TTL by its own round
    /// trip, which is too short only for a distant waiter.
    pub fn extend_reservation(&mut self) {
        let ttl = self.settings.hand_over;
        if ttl.duration() > MIN_RESERVATION {
            self.push(
                Operation::Extend {
                    key: self.key.clone(),
                    owner: self.own.owner,
                    ttl,
                    carry: None,
                },
                None,
            );
        }
    }

    pub fn claim_failure(&self, round: &Round) -> ClaimFailure {
        let answered = |node: NodeId| {
            round.vote(node).and_then(|vote| vote.reply).is_some_and(Reply::is_an_answer)
        };
        ClaimFailure {
            best: !self.better().any(answered),
            refused: !round.held().is_empty(),
            holder: round.shows_a_holder(self.node.id()),
            remaining: round.shortest_remaining(),
            endless: self.state != State::Claiming { with_sets: true } && round.is_endless(),
            foreign: round.votes().any(|vote| {
                matches!(
                    vote.reply,
                    Some(Reply::Held(Holder { value: HolderValue::Foreign(_), .. }))
                )
            }),
        }
    }

    /// Handles a failed claim. `doubt` is what the owner may have written to the queue node, as
    /// returned by the lease's `surrender`.
    ///
    /// - On the best reachable node, the waiter keeps its reservation and retries.
    /// - If a holder outlasts the retry, the waiter *yields*: it stays first in the queue, but
    ///   gives up the key between its claims. The key goes to the holder if that has queued for it,
    ///   and otherwise stays free for a holder that cannot queue. A reservation would keep the
    ///   holder off this node for as long as anyone waits.
    /// - On any other node, it gives the reservation up without a hand-over, backs off, and
    ///   re-enters on the best node.
    /// - After many claims that show no holder, it gives the reservation up with probability ½,
    ///   even on the best node. Two clients that disagree on the best node would otherwise block
    ///   each other with their reservations forever. If no rival's key was in the way, the nodes
    ///   reply to this client too late or with errors, so it hands over to the next waiter.
    ///
    /// If the holder's keys have no TTL, the waiter claims once a second and asks for a longer
    /// reservation. Giving the reservation up would make every waiter in the queue claim in turn.
    pub fn claim_failed(&mut self, doubt: Doubt, claim_failure: ClaimFailure, now: Instant) {
        self.own.doubt = doubt;
        self.failed_claims.count = self.failed_claims.count.saturating_add(1);
        self.failed_claims.without_holder = if claim_failure.holder {
            0
        } else {
            self.failed_claims.without_holder.saturating_add(1)
        };
        let gives_way =
            self.failed_claims.without_holder >= MAX_CLAIMS_WITHOUT_HOLDER && self.draw(2) == 0;

        self.failed_claims.blocker =
            if claim_failure.foreign { Blocker::Foreign } else { Blocker::Owner };
        if claim_failure.holder && claim_failure.endless {
            self.failed_claims.blocker = Blocker::NoTtl;
            let longer = self.settings.hand_over.duration().max(NO_TTL_RESERVATION);
            self.settings.hand_over = Ttl::unchecked(longer);
        }

        if claim_failure.best && !gives_way {
            if let Some(offers) = self.offers()
                && !offers.withheld.contains(&offers.latest)
            {
                offers.withheld.push(offers.latest);
            }
            self.state = State::Wanting(Want::Rename);
            self.event = None;
            self.limit_retry(claim_failure.remaining);
            if self.should_yield(claim_failure) {
                self.state = State::Wanting(Want::Yield);
                // Without a score, the waiter got its reservation on arrival, so all others came
                // later.
                self.score.get_or_insert(HOLDER_SCORE + 1);
            }
            return;
        }

        let until = now.after(self.retry_pause() + Duration::from_millis(self.draw(40)));
        if claim_failure.best && !claim_failure.refused {
            self.leave();
            self.state = State::BackingOff { until };
        } else {
            let key = self.offered_key();
            let owner = self.own.owner;
            // Only free the key for now. The hand-over that removes the queue entry follows after
            // the backoff, with a cleanup in case it fails.
            self.push(Operation::Release { key, owner, asks: false }, None);
            self.state = State::GivingWay { until };
        }
    }

    pub fn has_failed_claim(&self) -> bool {
        self.failed_claims.count > 0
            || self.failed_claims.without_holder > 0
            || self.has_withheld_slots()
    }

    /// Whether so many claims have failed that a release in flight is no longer the likely cause.
    pub(super) fn is_outlasted(&self) -> bool {
        self.failed_claims.count >= CLAIMS_BEFORE_YIELDING
    }

    fn should_yield(&self, ClaimFailure { refused, endless, remaining, .. }: ClaimFailure) -> bool {
        // One refusal is enough: the holder's other nodes may be down, which is when it needs this
        // one most.
        let stays =
            refused && remaining.is_none_or(|left| left > self.settings.hand_over.duration());
        stays && !endless && self.is_outlasted() && self.semaphore().is_none()
    }

    fn limit_retry(&mut self, remaining: Option<Duration>) {
        // Lower the backoff so that it does not outlast the holder's key.
        if let Some(left) = remaining {
            let mut tries = self.failed_claims.count;
            while tries > 1 && retry(tries) > left.max(FIRST_RETRY) {
                tries -= 1;
            }
            self.failed_claims.count = tries;
        }
    }

    /// The pause before the next claim. It is at most half the reservation's TTL, because a node
    /// skips a client that lets its reservation expire.
    pub(super) fn retry_pause(&self) -> Duration {
        if self.failed_claims.blocker == Blocker::NoTtl {
            return STRAY_CLAIM_INTERVAL;
        }
        self.limit_pause(
            retry(self.failed_claims.count).min(self.settings.hand_over.duration() / 2),
        )
    }

    /// The pause of a waiter that has yielded, before the poll that reserves the key again.
    pub(super) fn yield_pause(&self, round_trip: Duration) -> Duration {
        let pause =
            retry(self.failed_claims.count).max(round_trip.saturating_mul(YIELDED_ROUND_TRIPS));
        self.limit_pause(pause.min(self.settings.hand_over.duration()))
    }

    /// Shortens a pause after a failed claim if the holder's release would not wake the waiter.
    fn limit_pause(&self, pause: Duration) -> Duration {
        if self.failed_claims.blocker == Blocker::Foreign {
            pause.min(FOREIGN_HOLDER_POLL_INTERVAL)
        } else {
            pause
        }
    }
}

fn retry(tries: u32) -> Duration {
    FIRST_RETRY.saturating_mul(1 << tries.saturating_sub(1).min(16)).min(LONGEST_RETRY)
}
