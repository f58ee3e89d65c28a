//! TTLs, the drift allowance and the resulting validity: the arithmetic of rules 1 and 9.

use std::num::NonZero;
use std::time::Duration;

use crate::protocol::lock::Instant;

/// The constant part of the drift allowance. Servers count expiry in whole milliseconds, so a key
/// may expire up to 1 ms early. The other millisecond is a margin. Redlock's specification has the
/// same 2 ms.
const ROUNDING_ALLOWANCE: Duration = Duration::from_millis(2);

const MILLION: u128 = 1_000_000;

/// A validated TTL (rule 9): whole milliseconds, above the drift allowance and within the client's
/// maximum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ttl(NonZero<u64>);

/// Why a duration cannot be a TTL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TtlError {
    Zero,
    /// The duration is shorter than a millisecond, the unit in which servers count.
    BelowMillisecond,
    /// The duration does not exceed the drift allowance, so no validity would be left.
    WithinDrift {
        allowance: Duration,
    },
    /// The duration is longer than the client's maximum TTL.
    AboveMaximum {
        maximum: Duration,
    },
}

impl Ttl {
    /// Rounds `ttl` down to milliseconds, and checks it against the drift allowance and the
    /// maximum.
    pub fn new(ttl: Duration, drift: Drift, maximum: Duration) -> Result<Self, TtlError> {
        if ttl.is_zero() {
            return Err(TtlError::Zero);
        }
        if ttl > maximum {
            return Err(TtlError::AboveMaximum { maximum });
        }

        // Servers read the TTL as a signed 64-bit count, and add the wall clock to it. Half of that
        // range is far beyond any useful maximum, and leaves room for the addition.
        let millis = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        if millis > (i64::MAX / 2) as u64 {
            return Err(TtlError::AboveMaximum {
                maximum: Duration::from_millis((i64::MAX / 2) as u64),
            });
        }

        let checked = Self(NonZero::new(millis).ok_or(TtlError::BelowMillisecond)?);
        let allowance = drift.allowance(checked);
        if Duration::from_millis(millis) <= allowance {
            return Err(TtlError::WithinDrift { allowance });
        }
        Ok(checked)
    }

    /// A TTL that is not checked against the drift allowance or a maximum. The duration is only
    /// rounded down to whole milliseconds, with a minimum of 1 ms.
    pub fn unchecked(duration: Duration) -> Self {
        let millis = duration.as_millis().min((i64::MAX / 2) as u128) as u64;
        Self(NonZero::new(millis).unwrap_or(NonZero::<u64>::MIN))
    }

    /// The TTL in milliseconds, as sent to servers.
    pub fn as_millis(self) -> u64 {
        self.0.get()
    }

    pub fn duration(self) -> Duration {
        Duration::from_millis(self.0.get())
    }
}

/// The allowance for clocks of different rates: a share of the TTL plus a constant 2 ms.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Drift {
    parts_per_million: u32,
}

impl Drift {
    /// An allowance of `parts_per_million` of the TTL (10 000 is one per cent), plus 2 ms.
    pub const fn parts_per_million(parts_per_million: u32) -> Self {
        Self { parts_per_million }
    }

    /// The amount subtracted from a TTL: ttl × drift + 2 ms.
    pub fn allowance(self, ttl: Ttl) -> Duration {
        // A millionth of a millisecond is a nanosecond, which saves `share` its slow division.
        let nanos = ttl.as_millis().saturating_mul(u64::from(self.parts_per_million));
        Duration::from_nanos(nanos).saturating_add(ROUNDING_ALLOWANCE)
    }

    /// How far two clocks may drift apart within a duration: duration × drift.
    pub fn share(self, duration: Duration) -> Duration {
        let nanos =
            duration.as_nanos().saturating_mul(u128::from(self.parts_per_million)) / MILLION;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// 1 %. A quartz clock drifts by about 0.01 %, and a badly adjusted clock of a virtual machine by
/// ten times that.
impl Default for Drift {
    fn default() -> Self {
        Self::parts_per_million(10_000)
    }
}

/// The deadline until which a holder may rely on its lock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Validity {
    until: Instant,
}

impl Validity {
    /// The validity of keys set with `ttl` in a round that started at `started`: started + ttl −
    /// (ttl × drift + 2 ms). It counts from before sending, because a server's TTL may have started
    /// that early (rule 1).
    pub fn new(started: Instant, ttl: Ttl, drift: Drift) -> Self {
        Self { until: started.after(ttl.duration().saturating_sub(drift.allowance(ttl))) }
    }

    /// The first moment at which the holder may no longer act.
    pub fn until(self) -> Instant {
        self.until
    }

    /// The smallest TTL with which a key that is written at `now` outlasts this validity. The
    /// result never exceeds the TTL that the validity came from.
    ///
    /// Solves ttl − (ttl × drift + 2 ms) = remaining, rounding up to milliseconds.
    pub fn ttl_from(self, now: Instant, drift: Drift) -> Ttl {
        let needed = self.remaining(now).saturating_add(ROUNDING_ALLOWANCE).as_nanos();
        let kept = MILLION.saturating_sub(u128::from(drift.parts_per_million)).max(1);
        let nanos = needed.saturating_mul(MILLION).div_ceil(kept);
        let millis = u64::try_from(nanos.div_ceil(1_000_000)).unwrap_or(u64::MAX);
        Ttl::unchecked(Duration::from_millis(millis))
    }

    /// The validity that remains at `now`; zero after the deadline.
    pub fn remaining(self, now: Instant) -> Duration {
        self.until.since(now)
    }

    /// Whether the holder may act at `now`.
    pub fn holds_at(self, now: Instant) -> bool {
        now < self.until
    }

    /// Caps the deadline at `limit`.
    pub fn until_at_most(self, limit: Instant) -> Validity {
        Validity { until: self.until.min(limit) }
    }

    /// The longer of the two validities: an extension never shortens a lease (rule 7).
    pub fn max(self, other: Validity) -> Validity {
        Validity { until: self.until.max(other.until) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::ms;

    fn ttl(millis: u64) -> Result<Ttl, TtlError> {
        Ttl::new(ms(millis), Drift::default(), ms(60_000))
    }

    /// Rule 1: validity = ttl − elapsed − (ttl × drift + 2 ms), counted from before the first byte.
    #[test]
    fn the_drift_allowance_is_subtracted_from_the_validity_once() {
        let started = Instant::from_nanos(1_000_000_000);
        let validity = Validity::new(started, ttl(10_000).unwrap(), Drift::default());

        assert_eq!(validity.remaining(started), ms(9_898));
        assert_eq!(validity.remaining(started.after(ms(9_897))), ms(1));
        assert!(validity.holds_at(started.after(ms(9_897))));
        assert!(!validity.holds_at(started.after(ms(9_898))), "the deadline itself is too late");
        assert_eq!(validity.remaining(started.after(ms(20_000))), Duration::ZERO);
    }

    /// `ttl_from` returns the smallest sufficient TTL, never more than the original, and almost
    /// zero at the deadline.
    #[test]
    fn ttl_from_returns_the_smallest_ttl_that_covers_the_validity() {
        let started = Instant::from_nanos(7_654_321);
        for drift in [0, 1, 10_000, 333_333, 900_000].map(Drift::parts_per_million) {
            for millis in [30, 999, 10_000, 3_600_000] {
                let ttl = Ttl::new(ms(millis), drift, ms(millis)).expect("more than the allowance");
                let validity = Validity::new(started, ttl, drift);
                for passed in [0, 1, 999_999, 1_000_000, 3_210_987, 29_999_999] {
                    let now = started.after(Duration::from_nanos(passed));
                    let least = validity.ttl_from(now, drift);

                    assert!(least <= ttl, "{least:?} of {ttl:?}");
                    assert!(
                        Validity::new(now, least, drift).until() >= validity.until(),
                        "{least:?} of {ttl:?}"
                    );
                    let less = Ttl::unchecked(least.duration() - ms(1));
                    let shorter = Validity::new(now, less, drift).until() < validity.until();
                    assert!(
                        shorter || validity.remaining(now).is_zero(),
                        "{less:?} of {ttl:?} would do"
                    );
                }
                assert!(validity.ttl_from(validity.until(), drift) < ttl);
            }
        }
        let all = Drift::parts_per_million(u32::MAX);
        let endless = Validity { until: Instant::FAR_FUTURE };
        assert!(
            endless.ttl_from(started, all) >= Ttl::unchecked(ms(u64::from(u32::MAX))),
            "nothing wraps"
        );
    }

    /// Rule 9: what cannot be a TTL is refused before anything is sent.
    #[test]
    fn impossible_ttls_are_refused_with_their_reason() {
        assert_eq!(Ttl::new(Duration::ZERO, Drift::default(), ms(10)), Err(TtlError::Zero));
        assert_eq!(
            Ttl::new(Duration::from_micros(500), Drift::default(), ms(10)),
            Err(TtlError::BelowMillisecond)
        );
        assert_eq!(ttl(2), Err(TtlError::WithinDrift { allowance: Duration::from_micros(2_020) }));
        assert_eq!(ttl(3).map(Ttl::as_millis), Ok(3));
        assert_eq!(ttl(60_001), Err(TtlError::AboveMaximum { maximum: ms(60_000) }));
        assert!(matches!(
            Ttl::new(Duration::MAX, Drift::default(), Duration::MAX),
            Err(TtlError::AboveMaximum { .. })
        ));
    }

    #[test]
    fn extreme_drift_factors_do_not_overflow() {
        let all = Drift::parts_per_million(u32::MAX);
        assert!(matches!(Ttl::new(ms(1_000), all, ms(1_000)), Err(TtlError::WithinDrift { .. })));
    }
}
