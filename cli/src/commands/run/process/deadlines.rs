//! When to send the stop signal and SIGKILL to a command whose lock is expiring. Pure arithmetic on
//! the boot clock.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::exit::Failure;
use crate::output::advice::RAISE_TTL;

/// Time since boot, including system suspend. The library measures validity on the same clock.
pub type Moment = Duration;

pub fn now() -> Moment {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = ClockId::Monotonic;
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// The minimum time between SIGKILL and the lock's expiry. A busy kernel may need this long to
/// terminate a process.
const MIN_MARGIN: Duration = Duration::from_millis(50);

/// The shortest TTL that `run` accepts. It is twice [`MIN_MARGIN`], which leaves half of the TTL
/// for extensions.
const MIN_TTL: Duration = Duration::from_millis(100);

/// The default time for a cleanup after `--max-hold`. It is as long as Kubernetes gives a pod.
const MAX_HOLD_GRACE: Duration = Duration::from_secs(30);

/// The lead times, before the lock expires, at which the command is signalled and killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlines {
    /// How long before the lock's expiry the stop signal is sent. Never less than `margin`.
    pub grace: Duration,
    /// Whether `grace` was derived from the TTL.
    pub is_default_grace: bool,
    /// The time between the stop signal and SIGKILL when `--max-hold` is reached, for as long as
    /// the lock is renewed.
    pub max_hold_grace: Duration,
    /// How long before the lock's expiry SIGKILL is sent. A busy kernel needs milliseconds to
    /// terminate a process, and longer for a large one.
    pub margin: Duration,
}

impl Deadlines {
    /// Fails if the TTL is too short to kill a command in time, or if `grace` exceeds half of it.
    ///
    /// The default grace is a quarter of the TTL. Renewal starts after a third of the TTL and
    /// retries every thirtieth, so about a dozen extensions have failed by the time of the stop
    /// signal.
    pub fn new(ttl: Duration, grace: Option<Duration>) -> Result<Self, Failure> {
        if ttl < MIN_TTL {
            return Err(Failure::usage(format!(
                "a TTL of {ttl:?} is too short: a command that has to be killed needs \
                 {MIN_MARGIN:?} to end"
            ))
            .next(format!("use a TTL of {MIN_TTL:?} or more; {RAISE_TTL}")));
        }
        // There must be time for retries between the first extension and the stop signal.
        if let Some(grace) = grace.filter(|grace| *grace > ttl / 2) {
            return Err(Failure::usage(format!(
                "a grace of {grace:?} is more than half of the TTL of {ttl:?}: a single extension \
                 that fails would stop the command"
            ))
            .next(format!(
                "use a shorter grace, or a TTL of {:?} or more; {RAISE_TTL}",
                2 * grace
            )));
        }
        let margin = (ttl / 10).clamp(MIN_MARGIN, Duration::from_millis(500));
        Ok(Self {
            grace: grace.unwrap_or(ttl / 4).max(margin),
            is_default_grace: grace.is_none(),
            max_hold_grace: grace.unwrap_or(MAX_HOLD_GRACE),
            margin,
        })
    }

    /// Like [`Self::new`], but a `grace` that is too long for a lost lock applies only after
    /// `--max-hold`.
    pub fn with_max_hold(ttl: Duration, grace: Option<Duration>) -> Result<Self, Failure> {
        match grace {
            Some(long) if long > ttl / 2 => {
                Ok(Self { max_hold_grace: long, ..Self::new(ttl, None)? })
            }
            _ => Self::new(ttl, grace),
        }
    }

    /// When to send the stop signal if the lock is valid until `valid_until`.
    pub fn stop_at(&self, valid_until: Moment) -> Moment {
        valid_until.saturating_sub(self.grace)
    }

    /// The time between the stop signal and SIGKILL.
    pub fn time_to_kill(&self) -> Duration {
        self.grace - self.margin
    }

    /// When to send SIGKILL after a stop signal at `signalled_at`: at the end of the grace period,
    /// but at least `margin` before expiry.
    pub fn kill_at(&self, signalled_at: Moment, valid_until: Moment) -> Moment {
        (signalled_at + self.time_to_kill()).min(self.latest_kill_at(valid_until))
    }

    /// When SIGKILL is due at the latest, unless the lock is extended first.
    pub fn latest_kill_at(&self, valid_until: Moment) -> Moment {
        valid_until.saturating_sub(self.margin)
    }

    /// When the watchdog kills the command if `run` has not.
    pub fn watchdog_deadline(&self, valid_until: Moment) -> Moment {
        valid_until.saturating_sub(self.margin / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// For any TTL and grace the order is: stop signal, SIGKILL, watchdog, expiry.
    #[test]
    fn all_deadlines_precede_expiry() {
        for ttl in [100, 300, 1_000, 10_000, 3_600_000] {
            for grace in [None, Some(Duration::ZERO), Some(ms(ttl) / 2)] {
                let deadlines = Deadlines::new(ms(ttl), grace).unwrap();
                let valid_until = ms(1_000_000 + ttl);
                let signalled_at = deadlines.stop_at(valid_until);
                let killed = deadlines.kill_at(signalled_at, valid_until);
                assert!(signalled_at <= killed, "{ttl} {grace:?}");
                let latest = deadlines.latest_kill_at(valid_until);
                assert!(killed <= latest && latest < deadlines.watchdog_deadline(valid_until));
                assert!(
                    killed < deadlines.watchdog_deadline(valid_until)
                        && deadlines.watchdog_deadline(valid_until) < valid_until
                );
            }
        }
    }

    /// With the servers' default settings, a planned failover stops extensions for up to 7 s.
    #[test]
    fn the_default_stop_signal_comes_after_a_planned_failover() {
        use redquorum::protocol::lock::renewal::group_interval;
        use redquorum::protocol::lock::{Drift, Ttl};

        let ttl = Ttl::unchecked(crate::config::TTL);
        let valid_until = ttl.duration() - Drift::default().allowance(ttl);
        let failover_ends = group_interval(ttl, 1) + ms(7_000);
        assert!(failover_ends < Deadlines::new(ttl.duration(), None).unwrap().stop_at(valid_until));
    }

    /// If the stop signal comes early, for example because the key was deleted, SIGKILL follows
    /// after the grace period and not at the lock's expiry.
    #[test]
    fn an_early_stop_signal_advances_the_sigkill_deadline() {
        let deadlines = Deadlines::new(ms(10_000), Some(ms(2_000))).unwrap();
        assert_eq!(deadlines.kill_at(ms(1_000), ms(9_000)), ms(2_500));
        assert_eq!(deadlines.kill_at(ms(8_900), ms(9_000)), ms(8_500));
    }

    /// A stop signal that came half a TTL early would stop the command in each planned failover.
    #[test]
    fn a_long_grace_for_max_hold_leaves_the_default_for_a_lost_lock() {
        let deadlines = Deadlines::with_max_hold(ms(10_000), Some(ms(60_000))).unwrap();
        assert_eq!((deadlines.grace, deadlines.max_hold_grace), (ms(2_500), ms(60_000)));
    }

    /// The error quotes the values that the user gave, and no derived ones.
    #[test]
    fn short_ttl_and_long_grace_are_rejected() {
        let failure = Deadlines::new(ms(1_000), Some(ms(600))).unwrap_err();
        assert!(failure.what.contains("600ms") && failure.what.contains("1s"), "{failure:?}");
        for grace in [None, Some(Duration::ZERO), Some(ms(60))] {
            let failure = Deadlines::new(ms(99), grace).unwrap_err();
            assert!(
                failure.what.contains("a TTL of 99ms") && !failure.what.contains("grace"),
                "{failure:?}"
            );
        }
    }
}
