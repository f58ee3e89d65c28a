//! Timeouts that follow the network: the round-trip estimate of a node, and the limits derived from
//! it.
//!
//! No timeout affects safety. The validity counts from before a request was sent, however late its
//! replies are.

use std::time::Duration;

/// The upper bound of all default timeouts.
const MAX_TIMEOUT: Duration = Duration::from_secs(5);

/// Round-trip samples are capped to limit the effect of outliers, but never to less than this.
const MIN_OUTLIER: Duration = Duration::from_millis(150);

/// The smoothed round trip of one node and its variation, with the gains of RFC 6298, section 2.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RoundTrip {
    /// The smoothed round trip in microseconds; zero before the first sample.
    smoothed: u32,
    variation: u32,
}

impl RoundTrip {
    /// The estimate after one more sample.
    #[must_use]
    pub fn with_sample(self, sample: Duration) -> Self {
        let sample = u32::try_from(sample.as_micros()).unwrap_or(u32::MAX).max(1);
        if self.smoothed == 0 {
            return Self { smoothed: sample, variation: sample / 2 };
        }
        // Cap outliers, so that one stall does not inflate the timeout and hide the next stall. The
        // estimate still adapts within a few samples to a link that stays slow.
        let outlier =
            u32::try_from((2 * self.timeout()).max(MIN_OUTLIER).as_micros()).unwrap_or(u32::MAX);
        let sample = sample.min(outlier);
        Self {
            smoothed: self.smoothed - self.smoothed / 8 + sample / 8,
            variation: self.variation - self.variation / 4 + self.smoothed.abs_diff(sample) / 4,
        }
    }

    /// The smoothed round trip, once there is a sample.
    pub fn smoothed(self) -> Option<Duration> {
        (self.smoothed > 0).then(|| Duration::from_micros(self.smoothed.into()))
    }

    /// How long a reply may take before it is overdue. This is at least two round trips, because
    /// the variation of a steady link decays to zero and a request may need a second command.
    pub fn timeout(self) -> Duration {
        let smoothed = u64::from(self.smoothed);
        let variation = u64::from(self.variation);
        Duration::from_micros(smoothed + smoothed.max(4 * variation))
    }

    /// Packs the estimate so that it can be stored in an `AtomicU64`.
    pub fn to_bits(self) -> u64 {
        (u64::from(self.smoothed) << 32) | u64::from(self.variation)
    }

    /// The inverse of [`RoundTrip::to_bits`].
    pub fn from_bits(bits: u64) -> Self {
        Self { smoothed: (bits >> 32) as u32, variation: bits as u32 }
    }
}

/// How long requests wait for replies.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Timeouts {
    /// The minimum time, from the start of a round, for which it waits for the remaining nodes once
    /// a quorum has replied without deciding it. A hung minority delays such a round by this much.
    pub reply: Duration,
    /// How long a round waits for a quorum to reply at all. `None` if the user has set a fixed
    /// `reply` timeout, which then applies to this wait too.
    pub limit: Option<Duration>,
}

impl Timeouts {
    /// A reply timeout that does not adapt.
    pub const fn fixed(reply: Duration) -> Self {
        Self { reply, limit: None }
    }

    /// The defaults before any round trip has been measured.
    ///
    /// `reply` lets a hung minority delay a round by 2 % of the TTL. `limit` is generous, because
    /// giving up early gains nothing while no majority has replied. It is still short enough to
    /// replace a dead connection within seconds.
    pub fn for_ttl(ttl: Duration) -> Self {
        Self {
            reply: (ttl / 50).clamp(Duration::from_millis(10), Duration::from_millis(500)),
            limit: Some((ttl / 5).clamp(Duration::from_secs(1), MAX_TIMEOUT)),
        }
    }

    /// Lengthens the timeouts for a link with this round trip, unless they are fixed.
    #[must_use]
    pub fn adapted(self, round_trip: RoundTrip) -> Self {
        let Some(limit) = self.limit else { return self };
        let reply = self.reply.max(round_trip.timeout().min(MAX_TIMEOUT));
        Self { reply, limit: Some(limit.max(reply.saturating_mul(2).min(MAX_TIMEOUT))) }
    }

    /// The longest wait for a quorum.
    pub fn longest(self) -> Duration {
        self.limit.unwrap_or(self.reply)
    }

    /// The timeout of a round, counted from its start. Until a quorum has replied, it is
    /// [`Timeouts::longest`]. After that, `quorum_replied` is the time that the replies took, and
    /// the timeout is at least twice that, in case the whole network has slowed down. It never
    /// exceeds [`Timeouts::longest`].
    pub fn of_round(self, quorum_replied: Option<Duration>) -> Duration {
        let wanted =
            quorum_replied.map_or(Duration::MAX, |took| self.reply.max(took.saturating_mul(2)));
        wanted.min(self.longest())
    }

    /// A node whose reply is outstanding for this long is suspect, and gets nothing but releases.
    pub fn suspect_after(self) -> Duration {
        self.reply.saturating_mul(3).max(Duration::from_millis(100)).min(self.close_after() / 4 * 3)
    }

    /// The time between a connection's ticks, at which it checks its timeouts and asks its judge
    /// for an action.
    pub fn tick_interval(self) -> Duration {
        (self.suspect_after() / 4).min(Duration::from_millis(250))
    }

    /// A connection whose reply is outstanding for this long is closed.
    pub fn close_after(self) -> Duration {
        self.limit.unwrap_or(self.reply.saturating_mul(4)).max(Duration::from_secs(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::ms;

    #[test]
    fn the_rtt_estimate_converges_to_its_samples() {
        assert_eq!(RoundTrip::default().smoothed(), None);
        let first = RoundTrip::default().with_sample(ms(80));
        assert_eq!((first.smoothed(), first.timeout()), (Some(ms(80)), ms(240)));
        let second = first.with_sample(ms(160));
        assert_eq!((second.smoothed(), second.timeout()), (Some(ms(90)), ms(290)));
        assert_eq!(RoundTrip::from_bits(second.to_bits()), second);
        let steady = |sample| (0..100).fold(first, |estimate, _| estimate.with_sample(sample));
        assert_eq!(steady(ms(80)).timeout(), ms(160));
        assert!(steady(Duration::MAX).timeout() > ms(4_000_000));
    }

    #[test]
    fn explicit_timeouts_do_not_adapt_to_the_rtt() {
        let far = RoundTrip::default().with_sample(ms(500));
        let default = Timeouts::for_ttl(ms(10_000));
        let rounds =
            |timeouts: Timeouts| [Some(ms(1)), Some(ms(150)), None].map(|at| timeouts.of_round(at));
        assert_eq!(rounds(default), [200, 300, 2_000].map(ms));
        assert_eq!(rounds(default.adapted(far)), [1_500, 1_500, 3_000].map(ms));
        assert_eq!(rounds(Timeouts::fixed(ms(200)).adapted(far)), [ms(200); 3]);
    }

    #[test]
    fn a_silent_node_is_marked_suspect_before_its_connection_is_closed() {
        for (timeouts, suspect, close) in [
            (Timeouts::fixed(ms(1)), 100, 1_000),
            (Timeouts::fixed(ms(100)), 300, 1_000),
            (Timeouts::fixed(ms(500)), 1_500, 2_000),
            (Timeouts::for_ttl(ms(10_000)), 600, 2_000),
            (Timeouts { reply: ms(500), limit: Some(ms(1_000)) }, 750, 1_000),
        ] {
            assert_eq!(
                (timeouts.suspect_after(), timeouts.close_after()),
                (ms(suspect), ms(close))
            );
        }
        assert_eq!(Timeouts::fixed(Duration::MAX).close_after(), Duration::MAX);
    }

    #[test]
    fn one_slow_reply_does_not_inflate_the_timeouts() {
        let default = Timeouts::for_ttl(ms(10_000));
        let unknown = RoundTrip::default();
        assert_eq!(default.adapted(unknown.with_sample(ms(1)).with_sample(ms(1_900))), default);
        assert_eq!(default.adapted(unknown.with_sample(ms(9_000))).close_after(), MAX_TIMEOUT);
    }
}
