//! The one model of a node's delay, and what it says about the load.
//!
//! Admission, shedding, the pacer and the ranking of queue nodes all ask [`Delay`] for a verdict.
//! With a threshold of its own, a mechanism would disagree with the others in some range. Timeouts
//! are no part of this: see [`Timeouts`](crate::protocol::lock::Timeouts).
//!
//! The latest delay does not reveal a node that is usually quick, but sometimes stops replying.
//! [`stall`] and [`erratic`] detect such a node by the periods in which it does not reply.

pub mod erratic;
pub mod stall;

use std::time::Duration;

use crate::protocol::lock::{Instant, MAX_NODES, NodeId, NodeSet, Quorum};

/// A node is slow, congested or saturated if its delay exceeds `tolerated` by these margins.
pub const SLOW_MARGIN: Duration = Duration::from_millis(15);
const CONGESTED_MARGIN: Duration = Duration::from_millis(100);
const SATURATED_MARGIN: Duration = Duration::from_millis(400);

/// A longer delay soon costs attempts and renewals, whatever its cause.
const HARMFUL_DELAY: Duration = Duration::from_secs(1);

// A higher delay comes either from a backlog at the node, or from a longer network path, which is
// called distance. A backlog shrinks when the clients send less, and distance does not. So
// `ShortestDelay` accepts a higher delay as the new usual one if it is steady, or if it lasts.

/// A delay is steady if it varies by at most an eighth for this long,
const STEADY_FOR: Duration = Duration::from_secs(3);
/// and for at least this many round trips.
const STEADY_ROUND_TRIPS: u32 = 5;
/// The highest steady delay that counts as distance.
const MAX_STEADY_DISTANCE: Duration = Duration::from_millis(1_500);

/// A delay lasts if no reply is quicker for this long, however much the delay varies.
const LASTING_FOR: Duration = Duration::from_secs(10);
/// The highest lasting delay that counts as distance. It is lower than that of a steady delay, or
/// lasting congestion would become the usual delay, step by step.
const MAX_LASTING_DISTANCE: Duration = Duration::from_millis(400);

/// The usual delay, plus half of it for jitter.
fn tolerated(usual: Duration) -> Duration {
    usual + usual / 2
}

/// How long a node or a quorum takes to reply, to calls of any kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Delay {
    pub latest: Duration,
    /// See [`ShortestDelay`]. For a quorum, it also rises if a near node fails.
    pub shortest: Duration,
}

/// How a delay compares with the usual one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Load {
    Normal,
    /// More load would only queue.
    Slow,
    /// Calls are piling up, unless this is jitter.
    Congested,
    /// The delay is beyond common jitter.
    Saturated,
}

impl Load {
    fn of(delay: Duration, usual: Duration) -> Self {
        if delay <= SLOW_MARGIN {
            return Self::Normal;
        }
        match delay.saturating_sub(tolerated(usual)) {
            excess if excess > SATURATED_MARGIN => Self::Saturated,
            excess if excess > CONGESTED_MARGIN => Self::Congested,
            excess if excess > SLOW_MARGIN => Self::Slow,
            _ => Self::Normal,
        }
    }
}

/// The longest delay that is not [`Load::Slow`] beside this usual one.
pub fn slow_after(usual: Duration) -> Duration {
    tolerated(usual) + SLOW_MARGIN
}

impl Delay {
    /// The delay of the quickest quorum among the nodes that have one.
    pub fn of_quorum(
        quorum: Quorum,
        nodes: NodeSet,
        delay: impl Fn(NodeId) -> Option<Self>,
    ) -> Option<Self> {
        // Filling an array for the most nodes would cost more than all the rest.
        let empty = (Duration::ZERO, NodeId::new(0));
        let delays: &mut [_] =
            if nodes.len() <= 8 { &mut [empty; 8] } else { &mut [empty; MAX_NODES] };
        let mut of_quorum = |part: fn(Self) -> Duration| {
            let mut count = 0;
            for known in nodes.filter_map(|node| Some((part(delay(node)?), node))) {
                delays[count] = known;
                count += 1;
            }
            quorum.reached_at_in_place(NodeSet::EMPTY, &mut delays[..count])
        };
        Some(Self {
            latest: of_quorum(|delay| delay.latest)?,
            shortest: of_quorum(|delay| delay.shortest)?,
        })
    }

    pub fn load(self) -> Load {
        Load::of(self.latest, self.shortest)
    }

    /// The share of the present calls that would be in flight at the onset of congestion.
    pub fn share_that_fits(self) -> f64 {
        (tolerated(self.shortest) + CONGESTED_MARGIN).div_duration_f64(self.latest)
    }

    /// The share of the calls in flight that wait at the node, and are not on their way.
    pub fn share_that_waits(self) -> f64 {
        if self.latest > self.shortest {
            1.0 - self.shortest.div_duration_f64(self.latest)
        } else {
            0.0
        }
    }

    pub fn is_harmful(self) -> bool {
        self.latest > HARMFUL_DELAY
    }

    /// Whether this node usually replies within two rounds that each `took` this long, and has not
    /// just turned slow.
    pub fn keeps_up_with(self, took: Duration) -> bool {
        self.shortest <= 2 * took && self.latest <= slow_after(took)
    }

    /// Whether this node has fallen behind a quorum that does not need it.
    pub fn lags(self, quorum: impl FnOnce() -> Option<Self>) -> bool {
        self.load() == Load::Saturated
            && quorum()
                .is_some_and(|quorum| Load::of(self.latest, quorum.latest) == Load::Saturated)
    }

    /// Whether this node is slower than a quorum even at its best. One stall does not make it so.
    ///
    /// If all nodes move away, one is the first to learn its new distance. So a node becomes
    /// distant only by the quorum's latest delay. It stays so by the shortest, or jitter would move
    /// its queues back and forth.
    pub fn is_distant(self, was_distant: bool, quorum: impl FnOnce() -> Option<Self>) -> bool {
        let usual = |quorum: Self| if was_distant { quorum.shortest } else { quorum.latest };
        self.shortest > SLOW_MARGIN
            && quorum().is_some_and(|quorum| Load::of(self.shortest, usual(quorum)) >= Load::Slow)
    }
}

/// A node's shortest round trip since it last became more distant.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShortestDelay {
    shortest: Option<Duration>,
    /// The latest replies, as far as all were slow.
    lasting: Option<Span>,
    /// The same, as far as they were also alike.
    steady: Option<Span>,
}

#[derive(Clone, Copy, Debug)]
struct Span {
    since: Instant,
    shortest: Duration,
    longest: Duration,
}

impl Span {
    fn and(self, later: Self) -> Self {
        Self {
            since: self.since,
            shortest: self.shortest.min(later.shortest),
            longest: self.longest.max(later.longest),
        }
    }
}

impl ShortestDelay {
    /// Takes a round trip, and returns the shortest.
    pub fn handle_reply(&mut self, latest: Duration, now: Instant) -> Duration {
        let shortest = self.shortest.unwrap_or(latest).min(latest);
        if Load::of(latest, shortest) == Load::Normal {
            return self.restart(shortest);
        }
        let reply = Span { since: now, shortest: latest, longest: latest };
        let lasting = self.lasting.unwrap_or(reply).and(reply);
        let mut steady = self.steady.unwrap_or(reply).and(reply);
        if steady.longest - steady.shortest > steady.shortest / 8 {
            steady = reply;
        }
        if latest <= MAX_STEADY_DISTANCE
            && now.since(steady.since) >= STEADY_FOR.max(STEADY_ROUND_TRIPS * latest)
        {
            return self.restart(steady.shortest);
        }
        if lasting.shortest <= MAX_LASTING_DISTANCE && now.since(lasting.since) >= LASTING_FOR {
            return self.restart(lasting.shortest);
        }
        self.lasting = Some(lasting);
        self.steady = Some(steady);
        shortest
    }

    fn restart(&mut self, shortest: Duration) -> Duration {
        *self = Self { shortest: Some(shortest), ..Self::default() };
        shortest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::{at, ms};

    /// The shortest delay after one reply of 1 ms, and then one a second with these delays in turn.
    fn shortest_after(seconds: u64, delays: &[u64]) -> Option<Duration> {
        let mut shortest = ShortestDelay::default();
        shortest.handle_reply(ms(1), at(0));
        let replies = (0..=seconds).zip(delays.iter().cycle());
        replies.fold(None, |_, (second, delay)| {
            Some(shortest.handle_reply(ms(*delay), at(1_000 * second)))
        })
    }

    #[test]
    fn only_a_lasting_and_bounded_delay_becomes_the_shortest() {
        assert_eq!(shortest_after(2, &[310, 300]), Some(ms(1)));
        assert_eq!(shortest_after(3, &[310, 300]), Some(ms(300)));
        assert_eq!(shortest_after(60, &[900, 500]), Some(ms(1)));
        assert_eq!(shortest_after(9, &[400, 300]), Some(ms(1)));
        assert_eq!(shortest_after(10, &[400, 300]), Some(ms(300)));
        assert_eq!(shortest_after(60, &[400, 400, 400, 10]), Some(ms(1)));
        assert_eq!(shortest_after(3, &[31, 30]), Some(ms(30)));
        assert_eq!(shortest_after(60, &[1_600]), Some(ms(1)));
    }

    fn delay(latest: u64, shortest: u64) -> Delay {
        Delay { latest: ms(latest), shortest: ms(shortest) }
    }

    #[test]
    fn the_load_rises_with_the_excess_over_the_shortest_delay() {
        let loads = [165, 166, 251, 551].map(|latest| delay(latest, 100).load());
        assert_eq!(loads, [Load::Normal, Load::Slow, Load::Congested, Load::Saturated]);
    }

    #[test]
    fn a_node_does_not_lag_if_it_is_only_distant_or_needed() {
        assert!(delay(500, 1).lags(|| Some(delay(1, 1))));
        assert!(!delay(500, 490).lags(|| Some(delay(1, 1))));
        assert!(!delay(500, 1).lags(|| Some(delay(500, 1))));
    }

    #[test]
    fn the_first_node_to_learn_a_common_distance_does_not_become_distant() {
        assert!(!delay(30, 30).is_distant(false, || Some(delay(30, 1))));
        assert!(delay(30, 30).is_distant(false, || Some(delay(1, 1))));
    }

    #[test]
    fn a_node_is_distant_if_a_quorum_is_much_faster_at_its_best() {
        let cases: [(&[u64], &[usize]); 5] = [
            (&[1, 100, 1, 1, 1], &[1]),
            (&[1, 100, 1, 40, 1], &[1, 3]),
            (&[1, 15, 1], &[]),
            (&[1, 80, 120], &[]),
            (&[100], &[]),
        ];
        for (shortest, expected) in cases {
            let quorum = Quorum::of(shortest.len()).unwrap();
            // The first node has just stalled.
            let of = |node: NodeId| {
                delay(if node.index() == 0 { 1_000 } else { 120 }, shortest[node.index()])
            };
            let of_quorum = || Delay::of_quorum(quorum, quorum.all(), |node| Some(of(node)));
            let distant: Vec<_> = quorum
                .all()
                .filter(|node| of(*node).is_distant(true, of_quorum))
                .map(NodeId::index)
                .collect();
            assert_eq!(distant, expected, "{shortest:?}");
        }
    }
}
