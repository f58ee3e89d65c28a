//! What follows a release that a quorum did not confirm.

use crate::protocol::lease::Released;
use crate::protocol::message::Reply;
use crate::protocol::quorum::{NodeId, NodeSet};
use crate::protocol::restart::Eligibility;
use crate::protocol::round::Round;
use crate::protocol::time::Instant;

/// A request that the caller of a release sends before it reports the result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FollowUp {
    /// Closed connections kept the release from reaching a quorum. Send it once more to these nodes, and pass their
    /// replies to [`is_repetition_confirmed`].
    Repeat(NodeSet),
    /// The lock may have been revoked. Its holder has stopped working, so delete its tombstones on all nodes.
    ClearTombstones,
}

impl FollowUp {
    /// The follow-up to a release that ended with this result and these votes.
    pub fn of(released: Released, round: &Round) -> Option<Self> {
        match released {
            Released::Confirmed => None,
            Released::Unconfirmed => {
                round.cut_off().map(|_| Self::Repeat(round.quorum().all() - round.granted() - round.denied()))
            }
            Released::TakenOver | Released::Gone => {
                round.may_have_met_tombstone().then_some(Self::ClearTombstones)
            }
        }
    }
}

/// Whether the `replies` to a repeated release complete the quorum of the first `round`.
///
/// If the lock `was_valid` at its release, an eligible node can have lost the key only through that release.
pub fn is_repetition_confirmed(
    round: &Round,
    replies: &[Reply],
    was_valid: bool,
    eligibility: impl Fn(NodeId) -> Eligibility,
    now: Instant,
) -> bool {
    let kept = round.quorum().all().filter(|node| was_valid && eligibility(*node).objection(now).is_none());
    round.is_released_after(replies, kept.collect())
}
