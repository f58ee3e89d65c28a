//! What follows a release that a quorum did not confirm.

use crate::protocol::lock::eligibility::Eligibility;
use crate::protocol::lock::lease::Released;
use crate::protocol::lock::message::Reply;
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{Instant, NodeId, NodeSet};

/// A request that the caller of a release sends before it reports the result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FollowUp {
    /// Closed connections kept the release from reaching a quorum. Send it once more to these
    /// nodes, and pass their replies to [`is_repetition_confirmed`].
    Repeat(NodeSet),
    /// The lock may have been revoked. Its holder has stopped working, so delete its tombstones on
    /// all nodes.
    ClearTombstones,
}

impl FollowUp {
    /// The follow-up to a release that ended with this result and these votes.
    pub fn of(released: Released, round: &Round) -> Option<Self> {
        match released {
            Released::Confirmed => None,
            Released::Unconfirmed => round
                .cut_off()
                .map(|_| Self::Repeat(round.quorum().all() - round.granted() - round.denied())),
            Released::TakenOver | Released::Gone => {
                round.may_have_met_tombstone().then_some(Self::ClearTombstones)
            }
        }
    }
}

/// Whether the `replies` to a repeated release complete the quorum of the first `round`.
///
/// If the lock `was_valid` at its release, an eligible node can have lost the key only through that
/// release.
pub fn is_repetition_confirmed(
    round: &Round,
    replies: &[Reply],
    was_valid: bool,
    eligibility: impl Fn(NodeId) -> Eligibility,
    now: Instant,
) -> bool {
    let kept = round
        .quorum()
        .all()
        .filter(|node| was_valid && eligibility(*node).objection(now).is_none());
    round.is_released_after(replies, kept.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::{at, owner};
    use crate::protocol::lock::Quorum;
    use crate::protocol::lock::message::{Holder, HolderValue, TOMBSTONE, Unknown};

    fn after(votes: [Reply; 3]) -> Round {
        let mut round = Round::new(Quorum::of(3).unwrap(), at(0));
        for (node, reply) in votes.into_iter().enumerate() {
            round.record(NodeId::new(node), reply, at(1));
        }
        round
    }

    fn lost() -> Reply {
        Reply::Unknown(Unknown::ConnectionLost("reset".into()))
    }

    #[test]
    fn a_release_is_repeated_only_on_nodes_whose_outcome_is_unknown() {
        let follow_up = |votes| FollowUp::of(Released::Unconfirmed, &after(votes));
        let second = [NodeId::new(1)].into_iter().collect();
        assert_eq!(
            follow_up([Reply::Granted, lost(), Reply::Absent]),
            Some(FollowUp::Repeat(second))
        );
        let refused = Reply::Refused("BUSY".into());
        assert_eq!(follow_up([Reply::Granted, refused.clone(), refused]), None);
    }

    #[test]
    fn tombstones_are_cleared_unless_the_replies_rule_them_out() {
        let held =
            |value: &[u8]| Reply::Held(Holder { value: HolderValue::read(value), remaining: None });
        let value = owner(1).to_string();
        for (reply, expected) in [
            (held(&[TOMBSTONE, value.as_bytes()].concat()), Some(FollowUp::ClearTombstones)),
            (Reply::NotOurs, Some(FollowUp::ClearTombstones)),
            (held(value.as_bytes()), None),
            (Reply::Absent, None),
        ] {
            let round = after([reply.clone(), reply.clone(), reply.clone()]);
            assert_eq!(FollowUp::of(Released::TakenOver, &round), expected, "{reply:?}");
        }
    }

    /// The first node confirmed the first release, so the second node's reply to the repetition
    /// decides.
    #[test]
    fn a_missing_key_confirms_a_repeated_release_only_if_nothing_else_can_have_removed_it() {
        let round = after([Reply::Granted, lost(), lost()]);
        let restarted = Eligibility::CountsFrom(at(10_000));
        for (reply, was_valid, eligibility, expected) in [
            (Reply::Granted, false, restarted, true),
            (Reply::Absent, true, Eligibility::COUNTS, true),
            (Reply::Absent, false, Eligibility::COUNTS, false),
            (Reply::Absent, true, restarted, false),
            (lost(), true, Eligibility::COUNTS, false),
        ] {
            let replies = [lost(), reply, lost()];
            let is_confirmed =
                is_repetition_confirmed(&round, &replies, was_valid, |_| eligibility, at(2));
            assert_eq!(is_confirmed, expected, "{replies:?}, {was_valid}, {eligibility:?}");
        }
    }
}
