//! Jittered exponential backoff between acquire attempts, for waiting without a queue.
//!
//! After a *split vote* nobody holds the lock, so a short pause suffices to break the tie. If the
//! lock is *held*, the pause is longer, but never outlasts the holder's key.

use std::time::Duration;

/// Why an attempt failed, which determines the pause.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetryReason {
    /// Several clients share the votes, and none has a quorum.
    Split,
    /// Another client holds the lock. The value is the time until the first of its keys expires, if
    /// known.
    Held(Option<Duration>),
    /// Too few nodes replied or could vote, or the grants came too late.
    Unavailable,
}

/// The backoff state of one waiting acquire.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Backoff {
    least: Duration,
    most: Duration,
    splits: u32,
    others: u32,
}

/// The lower bound of a random pause is its upper bound divided by this number, which keeps pauses
/// well above zero. After a split vote the lower bound is zero instead.
const JITTER_DIVISOR: u32 = 2;

impl Backoff {
    /// The upper bound of a pause starts at `least` and doubles up to `most`. Pauses after a split
    /// vote use a quarter of both values.
    pub fn new(least: Duration, most: Duration) -> Self {
        Self { least, most: most.max(least), splits: 0, others: 0 }
    }

    /// The next pause, drawn with `random`, a uniform 64-bit number.
    pub fn next(&mut self, cause: RetryReason, random: u64) -> Duration {
        let doubled =
            |from: Duration, times: u32| from.saturating_mul(1 << times.min(16)).min(self.most);

        match cause {
            RetryReason::Split => {
                self.splits = self.splits.saturating_add(1);
                let upper = doubled(self.least / 4, self.splits - 1).min(self.most / 4);
                fraction(upper, random)
            }
            RetryReason::Held(expires_in) => {
                self.others = self.others.saturating_add(1);
                let upper = doubled(self.least, self.others - 1);
                let pause = upper / JITTER_DIVISOR + fraction(upper / JITTER_DIVISOR, random);
                // Add a millisecond, because a server still shows the key in the millisecond in
                // which it expires.
                expires_in
                    .map_or(pause, |left| pause.min(left.saturating_add(Duration::from_millis(1))))
            }
            RetryReason::Unavailable => {
                self.others = self.others.saturating_add(1);
                let upper = doubled(self.least, self.others - 1);
                upper / JITTER_DIVISOR + fraction(upper / JITTER_DIVISOR, random)
            }
        }
    }
}

/// Scales `upper` by `random` / 2⁶⁴.
fn fraction(upper: Duration, random: u64) -> Duration {
    let nanos = (upper.as_nanos().min(u128::from(u64::MAX)) * u128::from(random)) >> 64;
    Duration::from_nanos(nanos as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::ms;

    /// While the lock is held, the backoff grows up to its cap, but a pause ends when the holder's
    /// key expires.
    #[test]
    fn backoff_for_a_held_lock_is_capped_and_ends_when_the_key_expires() {
        let mut backoff = Backoff::new(ms(20), ms(250));
        let pauses: Vec<_> =
            (0..8).map(|_| backoff.next(RetryReason::Held(None), u64::MAX)).collect();

        assert!(pauses.windows(2).all(|pair| pair[0] <= pair[1]), "{pauses:?}");
        assert!(pauses[0] > ms(19) && pauses[0] <= ms(20));
        assert!(pauses[7] > ms(249) && pauses[7] <= ms(250));
        assert_eq!(backoff.next(RetryReason::Held(Some(ms(3))), u64::MAX), ms(4));
        assert!(backoff.next(RetryReason::Unavailable, 0) >= ms(125), "never a busy loop");
    }

    /// During an outage, each pause lies in the upper half of a bound that doubles.
    #[test]
    fn outage_backoff_doubles_with_up_to_50_percent_jitter() {
        let mut shortest = Backoff::new(ms(20), ms(250));
        let mut longest = Backoff::new(ms(20), ms(250));
        for upper in [20, 40, 80, 160, 250, 250].map(ms) {
            assert_eq!(shortest.next(RetryReason::Unavailable, 0), upper / 2);
            let pause = longest.next(RetryReason::Unavailable, u64::MAX);
            assert!(pause < upper && pause > upper - ms(1), "{pause:?}");
        }
    }

    /// After a split vote, pauses are short and start from zero, so that one contender is clearly
    /// first.
    #[test]
    fn backoff_after_a_split_vote_is_short() {
        let mut backoff = Backoff::new(ms(20), ms(250));
        assert!(backoff.next(RetryReason::Split, u64::MAX) <= ms(5));
        assert_eq!(backoff.next(RetryReason::Split, 0), Duration::ZERO);
        for _ in 0..100 {
            assert!(backoff.next(RetryReason::Split, u64::MAX) <= ms(63));
        }
    }

    #[test]
    fn extreme_backoff_limits_do_not_overflow() {
        let mut backoff = Backoff::new(Duration::MAX, Duration::ZERO);
        for _ in 0..100 {
            backoff.next(RetryReason::Held(None), u64::MAX);
            backoff.next(RetryReason::Split, u64::MAX);
        }
    }
}
