//! Chooses a group's primary from the replies of its seeds (rule G6).
//!
//! A confirmation proves that a server is the primary of *some* group. Only the seeds tie it to the
//! configured one, and any of them may be out of date: it can name an address that has since been
//! given to another group. So the seeds vote.

use std::time::Duration;

/// One seed's reply. `P` identifies a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vote<P> {
    pub primary: P,
    /// The configuration epoch that a Sentinel reported. Each failover increments it.
    pub epoch: Option<u64>,
    /// Whether the node's configured address has led to the seed. Otherwise the client remembers
    /// it: as a replica, or [at its last address](Vote::at_last_address).
    pub is_configured: bool,
    /// Whether the seed failed the check that it is in the same cluster as the last primary.
    pub is_foreign: bool,
}

/// The primary that a search has chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice<P> {
    pub primary: P,
    /// The highest Sentinel epoch among the votes for this primary.
    pub epoch: Option<u64>,
    /// Whether more than half of the configured seeds named this primary.
    pub has_majority: bool,
}

/// The state of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchState<P> {
    Chosen(Choice<P>),
    /// The seeds that have not replied yet could still change the result.
    Pending,
    /// Several servers have the same support. Choosing one could split the clients between two
    /// groups.
    Tied,
    /// There are no votes, or all of them were dropped as suspect.
    NoVotes,
}

impl<P: PartialEq> Vote<P> {
    /// Whether this vote contradicts what the client knew when it chose the `last` primary.
    pub fn is_suspect(&self, last: Option<&Choice<P>>) -> bool {
        let is_outdated =
            |last: &Choice<P>| self.primary != last.primary && is_older(self.epoch, last.epoch);
        self.is_foreign || last.is_some_and(is_outdated)
    }

    /// What is left of a configured seed's vote if its name does not resolve, and it has replied at
    /// its last address.
    ///
    /// Its run ID shows the same process, but not that it still belongs to the group. So it counts
    /// in full only to confirm the `last` primary. A cluster node may have joined another cluster,
    /// and can name no other. A Sentinel is asked for the group by name, so it can report a
    /// failover, but not as part of a majority.
    pub fn at_last_address(self, last: Option<&Choice<P>>, is_sentinel: bool) -> Option<Self> {
        if !self.is_foreign && last.is_some_and(|last| last.primary == self.primary) {
            return Some(self);
        }
        is_sentinel.then_some(Self { is_configured: false, ..self })
    }
}

impl<P: PartialEq> SearchState<P> {
    /// Whether to leave the `current` primary although it still works. `is_established` says
    /// whether a majority of the seeds has ever led this client to its group.
    ///
    /// An established client follows a minority of seeds only if they prove a later failover.
    /// Otherwise one stale seed could move the client whenever the other seeds are down. A client
    /// that is not established knows no more than a new client, so it chooses as a new client
    /// would.
    pub fn overrules(&self, current: &Choice<P>, is_established: bool) -> bool {
        match self {
            Self::Chosen(choice) if choice.primary == current.primary => false,
            Self::Chosen(choice) => {
                choice.has_majority || !is_established || is_older(current.epoch, choice.epoch)
            }
            Self::Tied => !is_established,
            Self::Pending | Self::NoVotes => false,
        }
    }
}

fn is_older(epoch: Option<u64>, other: Option<u64>) -> bool {
    epoch.zip(other).is_some_and(|(epoch, other)| epoch < other)
}

/// Decides a search in which `awaited` seeds have neither replied nor failed. The address has
/// `configured` seeds in all.
///
/// A majority of the configured seeds always wins, so that a client can leave a foreign group or
/// follow a rebuilt one. Without a majority, suspect votes are dropped and the server with the most
/// votes wins. The highest epoch breaks a tie.
pub fn decide<P: PartialEq + Clone>(
    votes: &[Vote<P>],
    configured: usize,
    awaited: usize,
    last: Option<&Choice<P>>,
) -> SearchState<P> {
    let of_configured = rank(votes.iter().filter(|vote| vote.is_configured));
    if let Some(leader) = of_configured.first().filter(|leader| 2 * leader.votes > configured) {
        return SearchState::Chosen(leader.choice(true));
    }

    let ranking = rank(votes.iter().filter(|vote| !vote.is_suspect(last)));
    let Some((leader, rivals)) = ranking.split_first() else {
        return if awaited > 0 { SearchState::Pending } else { SearchState::NoVotes };
    };

    let is_ahead = |rival: &Candidate<'_, P>| {
        leader.votes > rival.votes || is_older(rival.epoch, leader.epoch)
    };
    if awaited > 0 && leader.votes <= rivals.first().map_or(0, |rival| rival.votes) + awaited {
        SearchState::Pending
    } else if rivals.iter().all(is_ahead) {
        SearchState::Chosen(leader.choice(false))
    } else {
        SearchState::Tied
    }
}

/// A server with the votes for it.
struct Candidate<'a, P> {
    primary: &'a P,
    votes: usize,
    epoch: Option<u64>,
}

impl<P: Clone> Candidate<'_, P> {
    fn choice(&self, has_majority: bool) -> Choice<P> {
        Choice { primary: self.primary.clone(), epoch: self.epoch, has_majority }
    }
}

/// The servers that the votes name, ordered by number of votes and then by epoch, highest first.
fn rank<'a, P: PartialEq>(votes: impl Iterator<Item = &'a Vote<P>>) -> Vec<Candidate<'a, P>> {
    let mut ranking: Vec<Candidate<'a, P>> = Vec::new();
    for vote in votes {
        match ranking.iter_mut().find(|candidate| *candidate.primary == vote.primary) {
            Some(candidate) => {
                candidate.votes += 1;
                candidate.epoch = candidate.epoch.max(vote.epoch);
            }
            None => ranking.push(Candidate { primary: &vote.primary, votes: 1, epoch: vote.epoch }),
        }
    }
    ranking.sort_by_key(|it| std::cmp::Reverse((it.votes, it.epoch)));
    ranking
}

/// How long a search waits for the remaining seeds after the first usable vote. `timeout` is each
/// seed's reply timeout.
pub fn straggler_wait(timeout: Duration) -> Duration {
    (timeout / 2).min(Duration::from_secs(1))
}

/// The pause until the seeds are asked again about a primary that works, on a connection of this
/// `age`.
///
/// Only a new connection can reach a server of another group. The seeds then need the duration of a
/// failover to name another primary. With Sentinel's default of 30 s, the client moves before the
/// new primary's grants count. Checks on an older connection are rare, to limit the load on the
/// seeds.
pub fn recheck_pause(age: Duration) -> Duration {
    (age / 16).clamp(Duration::from_secs(1), Duration::from_secs(30))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(primary: char, epoch: impl Into<Option<u64>>) -> Vote<char> {
        Vote { primary, epoch: epoch.into(), is_configured: true, is_foreign: false }
    }

    fn choice(primary: char, epoch: impl Into<Option<u64>>, has_majority: bool) -> Choice<char> {
        Choice { primary, epoch: epoch.into(), has_majority }
    }

    /// One seed of three never decides, whatever its epoch and the order of the replies. Once two
    /// seeds agree, the search does not wait for the third.
    #[test]
    fn a_majority_of_seeds_chooses_the_primary_at_once() {
        let ours = vote('a', 1);
        let stale = vote('x', 9);
        let chosen = SearchState::Chosen(choice('a', 1, true));
        assert_eq!(decide(std::slice::from_ref(&stale), 3, 2, None), SearchState::Pending);
        assert_eq!(decide(&[stale.clone(), ours.clone()], 3, 1, None), SearchState::Pending);
        assert_eq!(decide(&[stale, ours.clone(), ours.clone()], 3, 0, None), chosen);
        assert_eq!(decide(&[ours.clone(), ours], 3, 1, None), chosen);
    }

    #[test]
    fn only_a_higher_epoch_breaks_a_tie_between_seeds() {
        let tie = |first: Option<u64>, second: Option<u64>| {
            decide(&[vote('a', first), vote('b', second)], 3, 0, None)
        };
        assert_eq!(tie(Some(1), Some(2)), SearchState::Chosen(choice('b', 2, false)));
        for (first, second) in [(Some(1), Some(1)), (None, Some(1)), (None, None)] {
            assert_eq!(tie(first, second), SearchState::Tied);
        }
    }

    #[test]
    fn stale_or_foreign_seeds_choose_a_primary_only_if_they_are_a_majority() {
        let last = choice('a', 5, true);
        for suspect in [vote('x', 4), Vote { is_foreign: true, ..vote('x', None) }] {
            let votes = [suspect.clone(), suspect];
            assert_eq!(decide(&votes[..1], 3, 0, Some(&last)), SearchState::NoVotes);
            assert!(matches!(
                decide(&votes, 3, 0, Some(&last)),
                SearchState::Chosen(Choice { primary: 'x', .. })
            ));
        }
        assert_eq!(
            decide(&[vote('a', 0)], 3, 0, Some(&last)),
            SearchState::Chosen(choice('a', 0, false))
        );
    }

    /// Remembered replicas stand in for a hung seed, but cannot outvote the configured ones.
    #[test]
    fn remembered_replicas_cannot_outvote_configured_seeds() {
        let replica = Vote { is_configured: false, ..vote('b', None) };
        let votes = [replica.clone(), replica, vote('a', None)];
        assert_eq!(decide(&votes[..2], 1, 1, None), SearchState::Chosen(choice('b', None, false)));
        assert_eq!(decide(&votes, 1, 0, None), SearchState::Chosen(choice('a', None, true)));
    }

    /// The last primary is `a`. A foreign seed at that address was the primary itself, and has
    /// since been reset.
    #[test]
    fn a_seed_at_its_last_address_is_a_majority_only_for_the_last_primary() {
        let last = choice('a', None, true);
        let confirmed = SearchState::Chosen(last.clone());
        for (seed, in_cluster, as_sentinel) in [
            (vote('a', None), confirmed.clone(), confirmed),
            (vote('b', None), SearchState::NoVotes, SearchState::Chosen(choice('b', None, false))),
            (
                Vote { is_foreign: true, ..vote('a', None) },
                SearchState::NoVotes,
                SearchState::NoVotes,
            ),
        ] {
            let verdicts = [false, true].map(|is_sentinel| {
                decide(
                    seed.clone().at_last_address(Some(&last), is_sentinel).as_slice(),
                    1,
                    0,
                    Some(&last),
                )
            });
            assert_eq!(verdicts, [in_cluster, as_sentinel], "{seed:?}");
        }
    }

    #[test]
    fn the_current_primary_is_replaced_only_by_a_majority_or_a_higher_epoch() {
        let current = choice('a', 5, false);
        for (verdict, if_established, if_not) in [
            (SearchState::Chosen(choice('b', 0, true)), true, true),
            (SearchState::Chosen(choice('b', 6, false)), true, true),
            (SearchState::Chosen(choice('b', 5, false)), false, true),
            (SearchState::Chosen(choice('b', None, false)), false, true),
            (SearchState::Tied, false, true),
            (SearchState::Chosen(choice('a', 6, true)), false, false),
            (SearchState::NoVotes, false, false),
        ] {
            let overrules =
                [true, false].map(|is_established| verdict.overrules(&current, is_established));
            assert_eq!(overrules, [if_established, if_not], "{verdict:?}");
        }
    }

    #[test]
    fn a_search_waits_only_while_the_awaited_seeds_could_change_its_result() {
        assert_eq!(decide(&[vote('a', None)], 2, 1, None), SearchState::Pending);
        let votes = ['a', 'a', 'a', 'b'].map(|primary| vote(primary, None));
        let chosen = SearchState::Chosen(choice('a', None, false));
        assert_eq!(
            [1, 2].map(|awaited| decide(&votes, 6, awaited, None)),
            [chosen, SearchState::Pending]
        );
        assert_eq!(
            [0, 1].map(|awaited| decide::<char>(&[], 3, awaited, None)),
            [SearchState::NoVotes, SearchState::Pending]
        );
    }

    #[test]
    fn stragglers_get_a_part_of_their_timeout() {
        let timeout = Duration::from_millis(500);
        assert!((timeout / 10..timeout).contains(&straggler_wait(timeout)));
    }

    #[test]
    fn the_seeds_are_asked_less_often_as_time_passes_but_never_continuously() {
        for pause in [recheck_pause, crate::protocol::nodes::group::discovery_pause] {
            let [first, second, third] =
                [0, 60, 120].map(|seconds| pause(Duration::from_secs(seconds)));
            assert!(!first.is_zero() && first < second && second < third);
        }
    }
}
