//! Settles a split vote for an attempt that has no time to queue.
//!
//! Rivals that try at the same moment can each win a minority of the nodes. If all gave up, a free
//! lock would go to nobody. If all tried again, they would split the vote again, and the losers
//! would take the lock once the winner had released it. So exactly one tries again: the one that
//! won the best-ranked node, on which all clients agree.
//!
//! That node's key may be a dead client's. So each of the others reads the nodes that rank above
//! its own. A living rival has undone its key by then, and whoever finds all those keys unchanged
//! is the one to try again.

use std::time::Duration;

use crate::protocol::lock::message::{Holder, HolderValue, Reply};
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{NodeId, NodeSet};
use crate::protocol::primitives::holder::value_in;

/// The most retries of one request. A rival's key that outlasts them is a holder's, whose other
/// nodes are down.
pub const MAX_SPLIT_RETRIES: u8 = 4;

/// The pauses are at least based on this. On a near node, a rival's undo waits for its CPU and not
/// for the network.
const MIN_ROUND_TRIP: Duration = Duration::from_millis(10);

/// What follows an attempt that rivals have refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NextStep {
    /// Somebody else holds the lock, or is the one to try again.
    GiveUp,
    TryAgain,
    /// A rival on one of these nodes tries again, unless all of them are dead.
    CheckRivals(NodeSet),
    /// That depends on nodes that have not replied yet.
    AwaitVotes,
}

/// Judges a failed round. `ranked` lists the nodes, the best first, and `voters` are those whose
/// grants count. A client that `is_chosen` already stays so, since its undo may have handed the
/// best node to a waiter that is about to give up.
pub(super) fn judge(
    round: &Round,
    ranked: impl IntoIterator<Item = NodeId>,
    voters: NodeSet,
    awaits_votes: bool,
    is_chosen: bool,
) -> NextStep {
    if is_plainly_held(round, voters) {
        return NextStep::GiveUp;
    }

    let awaits_votes = awaits_votes && !round.pending().is_empty();
    let mut rivals = NodeSet::EMPTY;
    for node in ranked {
        match round.vote(node).and_then(|vote| vote.reply) {
            Some(Reply::Held(holder)) if may_try_again(holder) && !is_chosen => {
                rivals.insert(node);
                // Dead or alive, they leave this client no majority.
                if !round.quorum().is_reached_by(voters - round.failed() - rivals) {
                    return NextStep::GiveUp;
                }
            }
            None | Some(Reply::Granted | Reply::Uncounted(_)) if awaits_votes => {
                return NextStep::AwaitVotes;
            }
            Some(Reply::Granted | Reply::Uncounted(_)) if rivals.is_empty() => {
                return NextStep::TryAgain;
            }
            Some(Reply::Granted | Reply::Uncounted(_)) => return NextStep::CheckRivals(rivals),
            _ => {}
        }
    }
    if is_chosen { NextStep::TryAgain } else { NextStep::GiveUp }
}

/// Whether the `replies` to an inspection show that a rival has removed or replaced a key that
/// refused this round.
pub(super) fn has_living_rival(round: &Round, replies: &[Reply]) -> bool {
    round.votes().zip(replies).any(|(vote, reply)| match (vote.reply, reply) {
        (Some(Reply::Held(earlier)), Reply::Found(_)) => value_in(reply)
            .is_none_or(|value| *value != earlier.value && earlier.value != HolderValue::Unnamed),
        _ => false,
    })
}

/// Whether one owner has the key on a majority of the `voters`. Readers need only seem to, since
/// one that is refused tries again itself, and retries would keep one that holds the lock from
/// restoring its keys.
pub(super) fn is_plainly_held(round: &Round, voters: NodeSet) -> bool {
    let value = |node| match round.vote(node)?.reply? {
        Reply::Held(holder) if holder.value != HolderValue::Unnamed => Some(&holder.value),
        _ => None,
    };
    let has_majority =
        |held| round.quorum().may_hold(voters.filter(|node| value(*node) == Some(held)).collect());
    let seems_shared =
        round.pending().is_empty() && round.majority_holder().is_some_and(HolderValue::is_shared);
    voters.filter_map(value).any(has_majority) || seems_shared
}

/// Another library's value, or a stray one, breaks no tie.
fn may_try_again(holder: &Holder) -> bool {
    matches!(holder.value, HolderValue::Owner(_) | HolderValue::Unnamed) || holder.value.is_shared()
}

/// The time that a living rival may need for its undo.
pub(super) fn time_for_undo(round_trip: Duration) -> Duration {
    round_trip.max(MIN_ROUND_TRIP)
}

/// The pause after so many earlier retries: none, and then up to one, two and four round trips. The
/// jitter separates two clients that disagree on the best node.
pub(super) fn pause(retries: u8, round_trip: Duration, random: u64) -> Duration {
    let Some(doublings) = retries.checked_sub(1) else { return Duration::ZERO };
    let longest = time_for_undo(round_trip) * (1 << doublings);
    longest.mul_f64(1.0 - f64::from(random as u32) / f64::from(u32::MAX) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::{at, ms, owner};
    use crate::protocol::lock::Quorum;

    /// One vote for each node, the best first: `+` grants, a digit is that rival, `x` a foreign
    /// value, and `?` is pending.
    fn verdict(votes: &str, awaits_votes: bool) -> NextStep {
        judged(votes, awaits_votes, false)
    }

    fn check(node: usize) -> NextStep {
        NextStep::CheckRivals([NodeId::new(node)].into_iter().collect())
    }

    fn judged(votes: &str, awaits_votes: bool, is_chosen: bool) -> NextStep {
        let quorum = Quorum::of(votes.len()).unwrap();
        let mut round = Round::new(quorum, at(0));
        let held = |value| Reply::Held(Holder { value, remaining: None });
        for (node, vote) in quorum.all().zip(votes.bytes()) {
            let reply = match vote {
                b'?' => continue,
                b'+' => Reply::Granted,
                b'x' => held(HolderValue::read(b"stray")),
                rival => held(HolderValue::Owner(owner(rival))),
            };
            round.record(node, reply, at(1));
        }
        judge(&round, quorum.all(), quorum.all(), awaits_votes, is_chosen)
    }

    #[test]
    fn only_the_winner_of_the_best_node_tries_again_and_only_if_nobody_has_a_majority() {
        for (votes, expected) in [
            ("+12", NextStep::TryAgain),
            ("1+2", check(0)),
            ("12+", NextStep::GiveUp),
            ("+11", NextStep::GiveUp),
            ("x+1", NextStep::TryAgain),
            ("+112?", NextStep::AwaitVotes),
            ("+111?", NextStep::GiveUp),
            ("1122?", NextStep::GiveUp),
            ("?112+", NextStep::AwaitVotes),
        ] {
            assert_eq!(verdict(votes, true), expected, "{votes}");
        }
    }

    #[test]
    fn the_chosen_client_tries_again_until_somebody_has_a_majority() {
        let verdicts = ["1+2", "123", "12?", "1+1"].map(|votes| judged(votes, true, true));
        assert_eq!(
            verdicts,
            [NextStep::TryAgain, NextStep::TryAgain, NextStep::AwaitVotes, NextStep::GiveUp]
        );
    }

    #[test]
    fn a_node_that_stays_silent_does_not_rank() {
        assert_eq!(verdict("?+112", false), NextStep::TryAgain);
        assert_eq!(verdict("?1+12", false), check(1));
    }

    #[test]
    fn the_pauses_add_up_to_at_most_seven_round_trips() {
        let total = |random| {
            (0..MAX_SPLIT_RETRIES).map(|retries| pause(retries, ms(40), random)).sum::<Duration>()
        };
        assert_eq!((total(0), total(u64::MAX)), (ms(280), ms(140)));
    }
}
