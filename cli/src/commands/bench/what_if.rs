//! Predicts the quorum latency without some nodes, by replaying the measured per-node grant times.
//!
//! The prediction assumes that the remaining nodes stay as fast as they were.

use std::time::Duration;

use redquorum::NodeStatus;

use super::sample::{Ending, Sample};
use super::series::{Series, format_percentile};
use crate::client::nodes::lists;
use crate::output::format::{millis, time};
use crate::output::json;

/// The most rounds replayed for each pair of nodes. Longer runs are sampled evenly.
const MAX_PAIR_ROUNDS: usize = 5_000;

/// The suggested TTL, as a multiple of the slowest round. Renewal starts after a third of the TTL,
/// so five rounds leave time for three attempts plus the drift allowance.
const ROUNDS_PER_TTL: u32 = 5;

/// The shortest TTL that is suggested. Below it, scheduling delays matter more than node latency.
const MIN_TTL: Duration = Duration::from_millis(100);

/// A request that took this much longer than its successful round counts as stalled.
const STALL: Duration = Duration::from_millis(100);

pub const TTL_RULE: &str = "5 times the slowest acquire, and at least 100 ms. That acquire was \
                            measured, or predicted for one node being down. A renewal then has \
                            time for three tries. Add your process's longest pause";

/// Shown instead of the table and the suggested TTL if there is only one node.
pub const ONE_NODE: &str = "No TTL is suggested for one node or group: a lock must outlast its \
                            restart or failover, which was not measured. For a group, `redquorum \
                            doctor` says how long that TTL is.";

/// The measured rounds, replayed as if some nodes were missing.
pub struct Scenario {
    /// The indices of the omitted nodes.
    pub without: Vec<usize>,
    /// The predicted quorum latencies. The series' `missing` field counts the rounds that would
    /// have had no quorum.
    pub quorum: Series,
}

pub struct WhatIf {
    pub all: Scenario,
    pub without_each: Vec<Scenario>,
    pub worst_pair: Option<Scenario>,
    /// For each node, the number of rounds in which its grant completed the quorum.
    pub deciding: Vec<u64>,
    /// The suggested TTL. `None` if the slowest latency is unknown, because an acquire failed or
    /// was interrupted after a long wait. See also [`ONE_NODE`].
    pub ttl: Option<Duration>,
    requests: usize,
    not_granted: usize,
    /// The number of requests that took at least [`STALL`] longer than their successful round,
    /// which is all that is replayed.
    stalled: usize,
}

/// The grants of one round with their nodes, the earliest first.
type Round = Vec<(Duration, usize)>;

impl WhatIf {
    /// Returns `None` if no sample has per-node times.
    pub fn of(nodes: &[NodeStatus], samples: &[Sample]) -> Option<Self> {
        let lists = lists(0..nodes.len(), |node| nodes[node].list);
        let lists: Vec<_> = lists.into_iter().map(|(_, list)| list).collect();
        let what_if = Self::of_lists(nodes.len(), &lists, samples)?;
        Some(Self { ttl: what_if.ttl.filter(|_| nodes.len() > 1), ..what_if })
    }

    fn of_lists(nodes: usize, lists: &[Vec<usize>], samples: &[Sample]) -> Option<Self> {
        let round = |sample: &Sample| {
            let grants =
                sample.votes.iter().enumerate().filter_map(|(node, vote)| Some(((*vote)?, node)));
            let mut round: Round = grants.collect();
            round.sort_unstable();
            round
        };
        let rounds: Vec<_> =
            samples.iter().filter(|sample| !sample.votes.is_empty()).map(round).collect();
        if rounds.is_empty() {
            return None;
        }

        let replay = |without: Vec<usize>, step: usize| {
            Scenario::of(lists, without, rounds.iter().step_by(step))
        };
        let without_each: Vec<_> = (0..nodes).map(|node| replay(vec![node], 1)).collect();
        // Pairs are compared on a sample of the rounds. Only the worst is replayed in full.
        let pairs = (0..nodes).flat_map(|second| (0..second).map(move |first| vec![first, second]));
        let worst_pair = pairs
            .map(|pair| replay(pair, rounds.len().div_ceil(MAX_PAIR_ROUNDS)))
            .max_by_key(Scenario::harm);

        let mut deciding = vec![0; nodes];
        for (_, node) in rounds.iter().filter_map(|round| deciding_vote(lists, &[], round)) {
            deciding[node] += 1;
        }

        let granted = samples.iter().filter(|sample| sample.outcome == Ending::Granted);
        let measured = granted.map(|sample| sample.ended.saturating_sub(sample.started));
        let slowest =
            measured.chain(without_each.iter().map(|scenario| scenario.quorum.max())).max();
        let others = || samples.iter().filter(|sample| sample.outcome != Ending::Granted);
        let covers_others = |ttl: &Duration| {
            others().all(|sample| {
                sample.outcome == Ending::Interrupted && shortest_ttl(sample.latency()) <= *ttl
            })
        };

        let stalled = samples.iter().filter(|sample| {
            deciding_vote(lists, &[], &round(sample))
                .is_some_and(|(took, _)| sample.latency() >= took + STALL)
        });

        Some(Self {
            all: replay(Vec::new(), 1),
            without_each,
            worst_pair: worst_pair.map(|pair| replay(pair.without, 1)),
            deciding,
            ttl: slowest.map(shortest_ttl).filter(covers_others),
            requests: samples.len(),
            not_granted: others().count(),
            stalled: stalled.count(),
        })
    }

    /// All nodes, ordered by how much their loss would harm the quorum. Ties go to the node that
    /// cast more deciding votes.
    pub fn by_importance(&self) -> Vec<usize> {
        let mut nodes: Vec<_> = (0..self.deciding.len()).collect();
        nodes.sort_by_cached_key(|node| {
            std::cmp::Reverse((self.without_each[*node].harm(), self.deciding[*node]))
        });
        nodes
    }

    fn rounds(&self) -> usize {
        self.all.quorum.len() + self.all.quorum.missing as usize
    }

    pub const HEAD: [&str; 6] = ["what if", "p50", "p99", "max", "no quorum", "deciding vote"];

    /// The rows under [`Self::HEAD`].
    pub fn rows(&self) -> Vec<[String; 6]> {
        let rounds = self.rounds();
        let share = |count: u64| match 100.0 * count as f64 / rounds as f64 {
            percent if count > 0 && percent < 1.0 => "< 1 %".to_owned(),
            percent => format!("{percent:.0} %"),
        };
        let row = |Scenario { without, quorum }: &Scenario| {
            let deciding =
                if let [node] = without[..] { share(self.deciding[node]) } else { String::new() };
            let [p50, p99, max] =
                [50.0, 99.0, 100.0].map(|percentile| format_percentile(quorum, percentile));
            [quorum.name.clone(), p50, p99, max, share(quorum.missing), deciding]
        };
        [&self.all].into_iter().chain(&self.without_each).chain(&self.worst_pair).map(row).collect()
    }

    /// Says what the table measures, how many rounds it is based on, and which requests it leaves
    /// out.
    pub fn coverage(&self) -> String {
        let Self { requests, not_granted, stalled, .. } = *self;
        let rounds = self.rounds();
        let untimed = requests.saturating_sub(rounds + not_granted);
        let left_out = [
            (not_granted > 0).then(|| format!("{not_granted} not granted")),
            (untimed > 0)
                .then(|| format!("{untimed} that ended before the slower nodes had replied")),
            (stalled > 0).then(|| format!("the time that {stalled} lost before their last try")),
        ];
        let left_out: Vec<_> = left_out.into_iter().flatten().collect();
        let basis = format!(
            "These times end when the deciding vote arrives, so even \"all nodes\" is quicker than \
             a whole acquire, which includes the client's own work. The table is computed from \
             each node's reply times in {rounds} of {requests} requests."
        );
        if left_out.is_empty() {
            basis
        } else {
            format!("{basis} It leaves out {}.", left_out.join(", and "))
        }
    }

    /// The text that suggests a TTL and explains how it was derived.
    pub fn advice(&self) -> String {
        let Some(ttl) = self.ttl else {
            return "No TTL is suggested, because acquires failed or were interrupted after a \
                    long wait."
                .to_owned();
        };

        let advice = format!(
            "The nodes' latency alone needs a TTL of at least {}. That is {TTL_RULE}. A busy \
             machine can pause a process for seconds, so keep the default TTL unless a crash must \
             free the lock sooner.",
            time(ttl)
        );
        match self
            .without_each
            .iter()
            .map(|scenario| &scenario.quorum)
            .max_by_key(|quorum| quorum.missing)
        {
            Some(Series { name, missing: missing @ 1.., .. }) => format!(
                "{advice} This TTL does not cover the loss of a node: it leaves out {missing} of \
                 {} rounds, which had no quorum {name}.",
                self.rounds()
            ),
            _ => advice,
        }
    }

    pub fn value(&self) -> json::WhatIf {
        let scenario = |scenario: &Scenario| json::Scenario {
            without: scenario.without.iter().map(|node| format!("n{}", node + 1)).collect(),
            quorum: scenario.quorum.value(),
        };
        json::WhatIf {
            all_nodes: self.all.quorum.value(),
            without_each: self.without_each.iter().map(scenario).collect(),
            without_worst_pair: self.worst_pair.as_ref().map(scenario),
            deciding_votes: self.deciding.clone(),
            suggested_ttl_ms: self.ttl.map(millis),
            ttl_rule: TTL_RULE,
        }
    }
}

impl Scenario {
    fn of<'a>(
        lists: &[Vec<usize>],
        without: Vec<usize>,
        rounds: impl Iterator<Item = &'a Round>,
    ) -> Self {
        let mut quorum = Series::new(match without[..] {
            [node] => format!("without n{}", node + 1),
            [first, second] => format!("without n{}, n{}", first + 1, second + 1),
            _ => "all nodes".to_owned(),
        });
        for round in rounds {
            match deciding_vote(lists, &without, round) {
                Some((took, _)) => quorum.add(Duration::ZERO, took),
                None => quorum.missing += 1,
            }
        }
        Self { without, quorum }
    }

    /// A sort key for how bad this scenario is: the number of rounds without a quorum, then the
    /// median latency, then the 99th percentile.
    fn harm(&self) -> (u64, Duration, Duration) {
        (self.quorum.missing, self.quorum.percentile(50.0), self.quorum.percentile(99.0))
    }
}

/// Returns the time and the node of the grant that completes the round's quorum, ignoring the nodes
/// in `without`.
fn deciding_vote(
    lists: &[Vec<usize>],
    without: &[usize],
    round: &Round,
) -> Option<(Duration, usize)> {
    lists.iter().try_fold((Duration::ZERO, 0), |latest, list| {
        let mut grants =
            round.iter().filter(|(_, node)| list.contains(node) && !without.contains(node));
        Some(latest.max(*grants.nth(list.len() / 2)?))
    })
}

/// The TTL for the slowest observed round, rounded up to the displayed precision: 10 ms, or 100 ms
/// above 900 ms.
fn shortest_ttl(slowest: Duration) -> Duration {
    let micros = (slowest * ROUNDS_PER_TTL).max(MIN_TTL).as_micros() as u64;
    Duration::from_micros(micros.next_multiple_of(if micros > 900_000 { 100_000 } else { 10_000 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Analyses rounds with these per-node grant times in milliseconds. A time of 0 means that the
    /// node did not grant.
    fn what_if(lists: &[Vec<usize>], rounds: &[&[u64]]) -> WhatIf {
        let sample = |times: &&[u64]| Sample {
            votes: times.iter().map(|time| (*time > 0).then_some(ms(*time))).collect(),
            ..Sample::new(ms(0), ms(1), Ending::Granted)
        };
        WhatIf::of_lists(rounds[0].len(), lists, &rounds.iter().map(sample).collect::<Vec<_>>())
            .expect("rounds")
    }

    fn medians(scenarios: &[Scenario]) -> Vec<u128> {
        scenarios.iter().map(|scenario| scenario.quorum.percentile(50.0).as_millis()).collect()
    }

    #[test]
    fn what_if_latency_depends_only_on_the_fastest_majority() {
        let found = what_if(&[(0..5).collect()], &[&[150, 2, 70, 30, 110]]);

        assert_eq!(found.all.quorum.max(), ms(70));
        assert_eq!(medians(&found.without_each), [70, 110, 110, 110, 70]);
        assert_eq!(medians(found.worst_pair.as_slice()), [150]);
        assert_eq!((&found.deciding[..], found.by_importance()[0]), (&[0, 0, 1, 0, 0][..], 2));
        assert_eq!(found.ttl, Some(ms(550)));
    }

    /// Each node's median is 1 ms, but in most rounds the loss of a node makes the quorum wait for
    /// the slow one.
    #[test]
    fn what_if_computes_quorum_latency_per_round() {
        let found = what_if(&[(0..3).collect()], &[&[9, 1, 1], &[1, 9, 1], &[1, 1, 9]]);
        assert_eq!(medians(&found.without_each), [9, 9, 9]);
    }

    #[test]
    fn what_if_finds_no_quorum_without_one_of_the_two_responding_nodes() {
        let found = what_if(&[(0..3).collect()], &[&[1, 2, 0]]);
        let missing: Vec<_> =
            found.without_each.iter().map(|scenario| scenario.quorum.missing).collect();
        assert_eq!((missing, found.by_importance()), (vec![1, 1, 0], vec![1, 0, 2]));
    }

    #[test]
    fn what_if_waits_for_a_majority_of_each_node_list() {
        let found = what_if(&[vec![0, 1, 2], vec![2, 3, 4]], &[&[1, 2, 3, 40, 50]]);
        assert_eq!(
            (found.all.quorum.max(), medians(&found.without_each)),
            (ms(40), vec![40, 40, 50, 50, 40])
        );
    }

    #[test]
    fn no_ttl_is_suggested_after_a_failed_request() {
        let granted =
            Sample { votes: [Some(ms(1))].into(), ..Sample::new(ms(0), ms(1), Ending::Granted) };
        let ttl = |other| {
            WhatIf::of_lists(1, &[vec![0]], &[granted.clone(), Sample::new(ms(0), ms(9), other)])?
                .ttl
        };
        assert_eq!((ttl(Ending::Interrupted), ttl(Ending::NoQuorum)), (Some(MIN_TTL), None));
    }
}
