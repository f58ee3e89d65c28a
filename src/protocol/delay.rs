//! Signs of load in the time that nodes take to reply.

use std::time::Duration;

use crate::protocol::time::Instant;

/// So much queueing is normal on a busy node.
pub const QUEUEING_ALLOWANCE: Duration = Duration::from_millis(25);

/// With so much more, calls are piling up.
const CONGESTION_ALLOWANCE: Duration = Duration::from_millis(100);

/// A node with no more open calls than this does not lag, however slow it is.
const FEW_CALLS: usize = 16;

/// A queue changes when the clients hold back. So a delay that stays within an eighth for this long, and for so many round
/// trips, is distance.
const STEADY_FOR: Duration = Duration::from_secs(3);
const STEADY_ROUND_TRIPS: u32 = 5;
const MAX_STEADY_DISTANCE: Duration = Duration::from_millis(1_500);

/// So is the part of any delay that never lets up for this long. Its bound is lower, or lasting congestion would become the
/// norm step by step.
const LASTING_FOR: Duration = Duration::from_secs(10);
const MAX_LASTING_DISTANCE: Duration = Duration::from_millis(400);

/// How long a node or a quorum takes to reply, to calls of any kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delay {
    pub latest: Duration,
    /// See [`ShortestDelay`]. For a quorum, it also rises if a near node fails.
    pub shortest: Duration,
}

impl Delay {
    pub fn is_slow(self) -> bool {
        self.latest > slow_after(self.shortest)
    }

    pub fn is_congested(self) -> bool {
        self.latest > congested_after(self.shortest)
    }

    /// Whether this node has fallen behind a quorum that does not need it. It then gets no new work. Nothing else would limit
    /// its backlog, and renewals would wait behind that as soon as another node fails.
    pub fn lags(self, open_calls: usize, quorum: impl FnOnce() -> Option<Self>) -> bool {
        let is_behind = |normal| self.latest > congested_after(normal).saturating_add(CONGESTION_ALLOWANCE);
        open_calls > FEW_CALLS
            && is_behind(self.shortest)
            && quorum().is_some_and(|quorum| is_behind(quorum.latest))
    }
}

/// A node's shortest round trip since it last became more distant.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShortestDelay {
    shortest: Option<Duration>,
    /// The latest replies, as far as all were congested.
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
        if latest <= congested_after(shortest) {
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

/// A longer delay than this shows that more load would only queue.
pub fn slow_after(normal: Duration) -> Duration {
    normal.saturating_add(normal / 4).saturating_add(QUEUEING_ALLOWANCE)
}

/// A longer delay than this shows that the load must fall.
pub fn congested_after(normal: Duration) -> Duration {
    normal.saturating_add(normal / 2).saturating_add(CONGESTION_ALLOWANCE)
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
        replies.fold(None, |_, (second, delay)| Some(shortest.handle_reply(ms(*delay), at(1_000 * second))))
    }

    #[test]
    fn only_a_lasting_and_bounded_delay_becomes_the_shortest() {
        assert_eq!(shortest_after(2, &[310, 300]), Some(ms(1)));
        assert_eq!(shortest_after(3, &[310, 300]), Some(ms(300)));
        assert_eq!(shortest_after(60, &[900, 500]), Some(ms(1)));
        assert_eq!(shortest_after(9, &[400, 300]), Some(ms(1)));
        assert_eq!(shortest_after(10, &[400, 300]), Some(ms(300)));
        assert_eq!(shortest_after(60, &[400, 400, 400, 90]), Some(ms(1)));
        assert_eq!(shortest_after(60, &[1_600]), Some(ms(1)));
    }

    #[test]
    fn a_node_does_not_lag_if_it_is_only_distant_or_needed_or_almost_idle() {
        let delay = |latest, shortest| Delay { latest: ms(latest), shortest: ms(shortest) };
        assert!(delay(300, 1).lags(17, || Some(delay(1, 1))));
        assert!(!delay(300, 290).lags(17, || Some(delay(1, 1))));
        assert!(!delay(300, 1).lags(17, || Some(delay(300, 1))));
        assert!(!delay(300, 1).lags(16, || Some(delay(1, 1))));
    }
}
