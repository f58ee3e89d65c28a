//! Fencing tokens: numbers that rise with each fenced holder of a key, for resources that refuse the late writes of an
//! earlier one.
//!
//! Each node keeps a counter for a key: a number, and the owner that advanced it last. A fenced claim advances it. The
//! highest number among the granting nodes is the holder's token. Before the lock is handed out, Q nodes must have this
//! number, while the lock there is this owner's. Any later holder's quorum contains one of these nodes, which granted after
//! this holder's lock had ended. So its number, and its token, is greater. Clocks matter only if a node has lost its
//! counters.
//!
//! Knows the numbers and their meaning, but no votes, no commands and no clock.

use std::fmt;
use std::time::Duration;

use crate::protocol::quorum::{NodeId, NodeSet, Quorum};
use crate::protocol::time::Instant;

/// How far beyond the most advanced node clock a client's clock may advance a counter. A clock that is years ahead moves the
/// tokens by this much only. Well-kept clocks differ by less than a second.
pub const MOST_AHEAD: Duration = Duration::from_secs(10);

/// How far a number may be beyond that limit and still be believed. Other clients know other nodes, and each claim advances
/// a counter by one at least.
const ALLOWANCE: Duration = Duration::from_secs(1);

/// How far a node's clock may be behind a candidate that a [fenced set](crate::protocol::message::Operation::SetFenced)
/// brings. The life of a counter is then long enough whatever this node's clock shows.
pub const NEAR: Duration = Duration::from_secs(1);

/// Counters end below this. It is close to 2^53, beyond which server scripts do not count exactly. In microseconds since
/// 1970 it is the year 2255.
pub const END: u64 = 9_000_000_000_000_000;

/// A number that rises with each fenced holder of a key.
///
/// It usually looks like microseconds since 1970. Only its order has a meaning.
///
/// ```
/// # #[cfg(feature = "runtime")] {
/// use redquorum::FencingToken;
///
/// assert!(FencingToken::new(2) > FencingToken::new(1));
/// # }
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct FencingToken(u64);

impl FencingToken {
    /// A token of this number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The number, below 2^53: it fits a signed 64-bit column, and a double.
    ///
    /// ```
    /// # #[cfg(feature = "runtime")] {
    /// let token = redquorum::FencingToken::new(4711);
    /// let column: i64 = token.as_u64().try_into().expect("below 2^53");
    /// # }
    /// ```
    pub const fn as_u64(self) -> u64 {
        self.0
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}

/// How long a node keeps a counter at least, beyond both its own time and the time that the counter denotes: whole
/// milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention(u64);

impl Retention {
    /// The longest retention: a hundred years. It leaves room for the arithmetic.
    pub const LONGEST: Duration = Duration::from_secs(100 * 365 * 86_400);

    /// A retention of this long, cut to whole milliseconds, [`Retention::LONGEST`] at most.
    pub fn new(retention: Duration) -> Self {
        Self(u64::try_from(retention.min(Self::LONGEST).as_millis()).unwrap_or(u64::MAX))
    }

    /// In milliseconds.
    pub fn as_millis(self) -> u64 {
        self.0
    }

    /// The life that a script gives to a counter, in milliseconds: an eighth longer, so that few claims have to lengthen it.
    pub fn given_millis(self) -> u64 {
        self.least_millis().saturating_add(self.0 / 8).saturating_add(1_000)
    }

    /// A fenced set lengthens a life that is shorter than this, in milliseconds.
    pub fn least_millis(self) -> u64 {
        self.0.saturating_add(u64::try_from(NEAR.as_millis()).unwrap_or(u64::MAX))
    }
}

/// A token that an operation carries along. If the lock is this owner's, the node's counter is lifted to at least this
/// number, and kept for the whole retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Carry {
    /// The token.
    pub token: FencingToken,
    /// How long the counter is kept.
    pub retention: Retention,
}

/// What a claim does to the node's counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fence {
    /// Advances it: to max(stored + 1, candidate).
    Advance {
        /// What [`candidate`] suggests.
        candidate: u64,
        /// How long the counter is kept.
        retention: Retention,
    },
    /// Lifts it: the claim heals.
    Carry(Carry),
}

/// What one node stores for a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counter {
    /// The number.
    pub number: u64,
    /// The last millisecond in which it is there.
    pub expires: u64,
}

impl Counter {
    /// The counter after a claim that was granted at `now`, the node's time in microseconds. `None` at the end of all
    /// numbers: the claim is refused.
    pub fn claimed(stored: Option<Self>, fence: Fence, now: u64) -> Option<Self> {
        let number = stored.map_or(0, |stored| stored.number);
        let (next, retention) = match fence {
            Fence::Carry(Carry { token, retention }) => (number.max(token.0), retention),
            Fence::Advance { candidate, retention } => (candidate.max(number.saturating_add(1)), retention),
        };
        let expires = (now.max(next) / 1_000).saturating_add(retention.given_millis());
        (next < END).then_some(Self { number: next, expires })
    }

    /// The counter after the first write of a fenced set, whether the set was granted or not: a number that is lower is
    /// raised to the candidate. Also whether that was done, and the counter's life is long enough. If so, the candidate is
    /// this owner's number. If not, a claim has to follow.
    pub fn met(stored: Option<Self>, candidate: u64, retention: Retention, now: u64) -> (Self, bool) {
        let now = now / 1_000;
        let Some(stored) = stored else {
            return (Self { number: candidate, expires: now.saturating_add(retention.given_millis()) }, true);
        };
        let lives = stored.expires.saturating_sub(now) >= retention.least_millis();
        (Self { number: stored.number.max(candidate), ..stored }, candidate > stored.number && lives)
    }
}

/// The number that a client suggests: its wall clock in microseconds since 1970. It is limited to [`MOST_AHEAD`] beyond the
/// most advanced of the `nodes`' clocks that the client knows.
///
/// A node does not limit the number by its own clock. If all granting nodes were behind, and one of them had lost its
/// counters, the token would be smaller than the last. A client that acquires knows the clocks of a quorum at least. So its
/// number is too low only if all of these are behind.
pub fn candidate(wall: u64, nodes: impl IntoIterator<Item = u64>) -> u64 {
    let ahead = u64::try_from(MOST_AHEAD.as_micros()).unwrap_or(u64::MAX);
    nodes.into_iter().max().map_or(wall, |foremost| wall.min(foremost.saturating_add(ahead)))
}

/// Whether no node's clock, as far as the client knows the `nodes`' clocks, is far behind a candidate: more than [`NEAR`].
/// Beyond the end of all numbers, nothing is near.
pub fn is_near(candidate: u64, nodes: impl IntoIterator<Item = u64>) -> bool {
    let near = u64::try_from(NEAR.as_micros()).unwrap_or_default();
    let hindmost = nodes.into_iter().min();
    candidate < END && hindmost.is_some_and(|hindmost| candidate <= hindmost.saturating_add(near))
}

/// The highest number that two clocks explain, among the client's `wall` clock and the `nodes`' clocks; `None` if no node's
/// clock is known. One clock is not enough: a node could forge its counter and report a time to match. A list of fewer than
/// three nodes cannot outvote one of them, so there the most advanced node counts.
///
/// A higher number may be correct: other clients may know clocks that are further ahead. Then a quorum of nodes has such
/// numbers, and each later quorum has one of these nodes.
pub fn most_expected(wall: u64, nodes: impl IntoIterator<Item = u64>, quorum: Quorum) -> Option<u64> {
    let (mut highest, mut second) = (None, None);
    for time in nodes.into_iter().map(Some) {
        (highest, second) = (highest.max(time), second.max(highest.min(time)));
    }
    let is_small = quorum.lists().any(|list| list.len() < 3);
    let trusted = if is_small { highest } else { highest.min(second.max(Some(wall))) };
    let beyond = u64::try_from((MOST_AHEAD + ALLOWANCE).as_micros()).unwrap_or(u64::MAX);
    trusted.map(|time| time.saturating_add(beyond))
}

/// A grant whose number no clock explains, as long as no other node confirms it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Doubted {
    /// Who granted.
    pub node: NodeId,
    /// The number.
    pub number: FencingToken,
    /// Whether the grant counts if the number is believed.
    pub counts: bool,
}

/// How one lease gets its token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fencing {
    candidate: u64,
    retention: Retention,
    /// Plain commands can serve for the first attempt.
    near: bool,
    /// When the acquire's clock was started: the validity counts from there, even if a second round was needed.
    started: Instant,
    /// The highest number among the granting nodes, and who gave it.
    highest: u64,
    standing: NodeSet,
    /// The nodes that granted a claim of the acquire. There the key lives for the whole TTL. A vote from the queue is this
    /// owner's as well, but ends sooner.
    claimed: NodeSet,
    /// Q nodes stand at it.
    settled: bool,
    /// Higher numbers are doubted.
    expected: u64,
    /// The node with the highest such number, if it is the only one that has one as high.
    doubted: Option<Doubted>,
}

impl Fencing {
    /// For an acquire whose clock was started at `started`. With [`Fence::Carry`] it has its token already.
    ///
    /// `near` as [`is_near`] says. Numbers above `expected` are doubted, if there is one; see [`most_expected`].
    pub fn new(fence: Fence, near: bool, expected: Option<u64>, started: Instant) -> Self {
        let (candidate, retention, highest) = match fence {
            Fence::Advance { candidate, retention } => (candidate, retention, 0),
            Fence::Carry(Carry { token, retention }) => (token.0, retention, token.0),
        };
        let settled = matches!(fence, Fence::Carry(_));
        let (standing, claimed) = (NodeSet::EMPTY, NodeSet::EMPTY);
        let expected = expected.unwrap_or(u64::MAX);
        let doubted = None;
        Self { candidate, retention, near, started, highest, standing, claimed, settled, expected, doubted }
    }

    /// When the acquire's clock was started.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// What a claim of the acquire does.
    pub fn advance(&self) -> Fence {
        Fence::Advance { candidate: self.candidate, retention: self.retention }
    }

    /// What a fenced set brings, if plain commands can serve.
    pub fn plain(&self) -> Option<(u64, Retention)> {
        self.near.then_some((self.candidate, self.retention))
    }

    /// What everything after the acquire's claims carries along.
    pub fn carry(&self) -> Carry {
        Carry { token: FencingToken(self.highest), retention: self.retention }
    }

    /// A node granted at a number. It is believed if a clock explains it, or if another node has one as high. Of a list of
    /// fewer than three nodes, it is believed at once: there, one node's number may be all that is left.
    /// Returns whether it is, and the earlier grant that it confirms.
    ///
    /// One node's number alone must not be used: a single node with a number close to the end would use up the key's tokens
    /// on all nodes. Not using it is safe. If a token was handed out, Q nodes have it, so there cannot be Q grants with
    /// lower numbers. That would need nodes that lost their counters, and then clocks decide, as always.
    pub fn believes(&mut self, grant: Doubted, quorum: Quorum) -> (bool, Option<Doubted>) {
        let number = grant.number.0;
        if number <= self.expected || quorum.lists().any(|list| list.len() < 3) {
            return (true, None);
        }
        if grant.counts {
            // The lock there is this owner's, for any number. So a raise counts.
            self.claimed.insert(grant.node);
        }
        let Some(other) = self.doubted.filter(|other| other.node != grant.node) else {
            self.doubted = Some(grant);
            return (false, None);
        };
        self.expected = number.min(other.number.0);
        let (believed, confirmed) = (number <= self.expected, other.number.0 <= self.expected);
        self.doubted = match (believed, confirmed) {
            (true, true) => None,
            (true, false) => Some(other),
            (false, _) => Some(grant),
        };
        (believed, confirmed.then_some(other))
    }

    /// The node whose grant would count if its number were believed. It is taken once.
    pub fn take_doubted(&mut self) -> Option<NodeId> {
        let doubted = self.doubted.as_mut().filter(|doubted| doubted.counts)?;
        doubted.counts = false;
        Some(doubted.node)
    }

    /// Whether a grant waits for another node to confirm its number.
    pub fn has_doubted(&self) -> bool {
        self.doubted.is_some_and(|doubted| doubted.counts)
    }

    /// A node granted, and has this number. Its grant may not count.
    pub fn seen(&mut self, number: FencingToken) {
        if number.0 > self.highest {
            (self.highest, self.standing) = (number.0, NodeSet::EMPTY);
        }
    }

    /// A node's grant counts, and it has this number.
    pub fn granted(&mut self, node: NodeId, number: FencingToken) {
        self.seen(number);
        self.claimed.insert(node);
        if number.0 == self.highest {
            self.standing.insert(node);
        }
    }

    /// A claim was granted after the verdict.
    pub fn granted_late(&mut self, node: NodeId) {
        self.claimed.insert(node);
    }

    /// Whether the node granted a claim of the acquire, so that a raise there counts.
    pub fn has_claimed(&self, node: NodeId) -> bool {
        self.claimed.contains(node)
    }

    /// Whether Q of the granting nodes have the highest number. If not, the others must be raised to it.
    pub fn is_agreed(&self, quorum: Quorum) -> bool {
        quorum.is_reached_by(self.standing)
    }

    /// Q nodes have the highest number, which is the token from now on.
    pub fn settle(&mut self) {
        self.settled = true;
    }

    /// The token, once Q nodes have it.
    pub fn token(&self) -> Option<FencingToken> {
        self.settled.then_some(FencingToken(self.highest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The node's time: a billion seconds.
    const NOW: u64 = 1_000_000_000_000_000;
    const WEEK: Retention = Retention(604_800_000);

    fn advance(candidate: u64) -> Fence {
        Fence::Advance { candidate, retention: WEEK }
    }

    fn carry(token: u64) -> Fence {
        Fence::Carry(Carry { token: FencingToken(token), retention: WEEK })
    }

    fn stored(number: u64) -> Option<Counter> {
        Some(Counter { number, expires: 0 })
    }

    fn number(stored: Option<Counter>, fence: Fence) -> u64 {
        Counter::claimed(stored, fence, NOW).unwrap().number
    }

    /// Ten seconds ahead of the time that two clocks have reached, and one for the claims of others.
    #[test]
    fn clocks_explain_numbers_up_to_eleven_seconds_ahead() {
        let (three, bound) = (Quorum::of(3).unwrap(), Some(NOW + 11_000_000));
        assert_eq!(most_expected(NOW, [5, NOW, 7], three), bound);
        assert_eq!(most_expected(NOW, [END, 5], three), bound, "one node is ahead");
        assert_eq!(most_expected(5, [NOW, END, 7], three), bound, "and the client is behind");
        assert_eq!(most_expected(END, [5, NOW], three), bound, "the client is ahead");
        assert_eq!(most_expected(5, [NOW], Quorum::of(1).unwrap()), bound);
        assert_eq!(most_expected(NOW, [], three), None);
        let fencing = Fencing::new(advance(NOW), true, bound, Instant::default());
        assert!(!fencing.has_doubted());
    }

    /// A counter lives for the retention and a second, and an eighth of it and a second more.
    #[test]
    fn a_counter_gets_more_than_its_retention() {
        let retention = Retention::new(Duration::from_secs(8));
        assert_eq!((retention.least_millis(), retention.given_millis()), (9_000, 11_000));
    }

    /// f = max(stored + 1, candidate), at any time of the node's clock.
    #[test]
    fn claims_advance_the_counter() {
        assert_eq!(number(None, advance(NOW - 5)), NOW - 5);
        assert_eq!(number(stored(NOW), advance(NOW - 5)), NOW + 1, "a clock that is behind");
        assert_eq!(number(stored(NOW), advance(NOW + 7)), NOW + 7);
        let decade = 10 * 365 * 86_400 * 1_000_000;
        assert_eq!(number(stored(7), advance(NOW + decade)), NOW + decade, "the node's clock is behind");
        assert_eq!(number(stored(NOW + decade), advance(0)), NOW + decade + 1, "never back");
    }

    /// The first write of a fenced set never lowers a counter. It gives a number only if it raised the counter, and if the
    /// counter lives for its retention.
    #[test]
    fn a_fenced_set_takes_its_candidate_or_none() {
        let met = |stored, candidate| Counter::met(stored, candidate, WEEK, NOW);
        let lives = |number, life| Some(Counter { number, expires: NOW / 1_000 + life });
        let (new, taken) = met(None, NOW);
        assert_eq!((new.number, new.expires, taken), (NOW, NOW / 1_000 + WEEK.given_millis(), true));
        let long = WEEK.0 + 1_000;
        assert_eq!(met(lives(NOW - 1, long), NOW), (lives(NOW, long).unwrap(), true));
        assert_eq!(met(lives(NOW, long), NOW), (lives(NOW, long).unwrap(), false), "it is another's");
        assert_eq!(met(lives(NOW + 1, long), NOW), (lives(NOW + 1, long).unwrap(), false), "never back");
        assert_eq!(met(lives(1, long - 1), NOW), (lives(NOW, long - 1).unwrap(), false), "too short a life");
    }

    /// A candidate is near if no known clock is more than a second behind it, and if any clock is known.
    #[test]
    fn one_slow_clock_makes_a_candidate_far() {
        assert!(is_near(NOW, [NOW - 1_000_000, NOW + 7]));
        assert!(!is_near(NOW, [NOW - 1_000_001, NOW + 7]));
        assert!(!is_near(NOW, []));
        assert!(!is_near(END, [END]));
    }

    /// A client's clock counts up to 10 s beyond the most advanced node clock that it knows. If it knows none, there is no
    /// limit.
    #[test]
    fn the_foremost_node_caps_the_candidate() {
        let decade = 10 * 365 * 86_400 * 1_000_000;
        assert_eq!(candidate(NOW, []), NOW);
        assert_eq!(candidate(NOW, [NOW - decade, NOW - 10_000_000, 0]), NOW, "one that is right is enough");
        assert_eq!(candidate(NOW, [NOW - decade, NOW + decade]), NOW, "and so is one that is ahead");
        assert_eq!(
            candidate(NOW + decade, [NOW - 5, NOW, NOW - decade]),
            NOW + 10_000_000,
            "ten years ahead"
        );
        assert_eq!(candidate(u64::MAX, [u64::MAX - 1]), u64::MAX, "nothing wraps");
    }

    /// Healing lifts a counter to the token and never lowers it.
    #[test]
    fn healing_carries_the_counter_along() {
        assert_eq!(number(None, carry(NOW)), NOW);
        assert_eq!(number(stored(NOW - 1), carry(NOW)), NOW);
        assert_eq!(number(stored(NOW + 1), carry(NOW)), NOW + 1);
    }

    /// A counter is kept for the retention and longer, beyond both the node's time and the time that it denotes.
    #[test]
    fn counters_outlive_the_time_that_they_denote() {
        let expires = |fence| Counter::claimed(stored(1), fence, NOW).unwrap().expires;
        let life = WEEK.given_millis();
        assert!(life > WEEK.least_millis() && WEEK.least_millis() > WEEK.as_millis());
        assert_eq!(expires(advance(NOW - 1_000)), NOW / 1_000 + life);
        assert_eq!(expires(advance(NOW + 5_000_000)), (NOW + 5_000_000) / 1_000 + life);
        assert_eq!(expires(carry(NOW + 3_600_000_000)), NOW / 1_000 + 3_600_000 + life);
    }

    /// Counters end close to 2^53, because scripts do not count exactly beyond that.
    #[test]
    fn counters_end_before_they_are_inexact() {
        assert_eq!(number(stored(END - 2), advance(0)), END - 1);
        assert_eq!(Counter::claimed(stored(END - 1), advance(0), NOW), None);
        assert_eq!(Counter::claimed(stored(1), carry(END), NOW), None);
        const { assert!(END < 1 << 53) };
    }

    /// The token is the highest number of the granting nodes, and is agreed only if Q of them gave it.
    #[test]
    fn token_is_agreed_by_a_quorum_of_grants() {
        let (three, fence) = (Quorum::of(3).unwrap(), advance(10));
        let mut same = Fencing::new(fence, false, None, Instant::default());
        same.granted(NodeId::new(0), FencingToken(10));
        same.granted(NodeId::new(0), FencingToken(10));
        assert!(!same.is_agreed(three), "one node, whatever it repeats");
        same.granted(NodeId::new(2), FencingToken(10));
        assert!(same.is_agreed(three));
        assert_eq!(same.token(), None, "not before it is settled");

        let mut split = Fencing::new(fence, false, None, Instant::default());
        for (node, number) in [(0, 10), (1, 12), (2, 10)] {
            split.granted(NodeId::new(node), FencingToken(number));
        }
        assert!(!split.is_agreed(three), "two nodes, but not at the highest");
        // A grant that does not count may have a higher number, but the node does not count among those that have it.
        split.seen(FencingToken(11));
        assert_eq!(split.carry().token, FencingToken(12));
        same.seen(FencingToken(11));
        assert!(!same.is_agreed(three));
        split.settle();
        assert_eq!(split.token(), Some(FencingToken(12)));
    }

    /// A token is its number, a retention whole milliseconds, a hundred years at most.
    #[test]
    fn tokens_and_retentions_are_what_they_say() {
        assert_eq!((FencingToken::new(4711).as_u64(), u64::from(FencingToken::new(4711))), (4711, 4711));
        assert_eq!(Retention::new(Duration::from_micros(10_999)).as_millis(), 10);
        assert_eq!(Retention::new(Duration::MAX).as_millis(), 3_153_600_000_000);
    }
}
