//! When a command under a lock is asked to stop, and when it is killed. Pure arithmetic on the boot clock.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::exit::Failure;

/// A moment: time since the machine was booted, suspension included, as the library counts validity.
pub type Moment = Duration;

/// Now.
pub fn now() -> Moment {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = ClockId::Monotonic;
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// A kernel that is busy needs so long to end a process.
const LEAST_MARGIN: Duration = Duration::from_millis(50);

/// Half of it is left for extensions.
const SHORTEST_TTL: Duration = Duration::from_millis(100);

/// How long before the end of validity what happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlines {
    /// The command is asked to stop.
    pub grace: Duration,
    /// How long a command has that ran for too long. The lock is held meanwhile, so nothing is taken from it.
    whole_grace: Duration,
    /// It is killed. A kernel that is busy takes milliseconds to end a process, a large one longer.
    pub margin: Duration,
}

impl Deadlines {
    /// By default the command is asked a quarter of the TTL before the end. Extensions begin at a third of the TTL and are
    /// repeated each thirtieth: a dozen of them have failed by then.
    pub fn new(ttl: Duration, grace: Option<Duration>) -> Result<Self, Failure> {
        if ttl < SHORTEST_TTL {
            return Err(Failure::usage(format!(
                "a TTL of {ttl:?} is too short: a command that has to be killed needs {LEAST_MARGIN:?} to end"
            ))
            .next(format!("use a TTL of {SHORTEST_TTL:?} or more")));
        }
        // What is left between the first extension and the request to stop should be enough to try again.
        if let Some(grace) = grace.filter(|grace| *grace > ttl / 2) {
            return Err(Failure::usage(format!(
                "a grace of {grace:?} is more than half of the TTL of {ttl:?}: a single extension that fails would stop the \
                 command"
            ))
            .next(format!("use a TTL of {:?} or more, or a shorter grace", 2 * grace)));
        }
        let margin = (ttl / 10).clamp(LEAST_MARGIN, Duration::from_millis(500));
        let whole_grace = grace.unwrap_or(ttl / 4);
        Ok(Self { grace: whole_grace.max(margin), whole_grace, margin })
    }

    /// When to ask the command to stop, of a lock that is valid until then.
    pub fn stop_at(&self, until: Moment) -> Moment {
        until.saturating_sub(self.grace)
    }

    /// How long a command has from the request to its end.
    pub fn grace_to_end(&self) -> Duration {
        self.grace - self.margin
    }

    /// When to kill a command that was asked at `asked`: after its grace, and before the end.
    pub fn kill_at(&self, asked: Moment, until: Moment) -> Moment {
        (asked + self.grace_to_end()).min(until.saturating_sub(self.margin))
    }

    /// The same for a command that ran for too long, under a lock that is held.
    pub fn kill_held_at(&self, asked: Moment, until: Moment) -> Moment {
        (asked + self.whole_grace).min(until.saturating_sub(self.margin))
    }

    /// When the watchdog kills it, if the tool has not.
    pub fn overdue_at(&self, until: Moment) -> Moment {
        until.saturating_sub(self.margin / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Whatever is asked for, the command is asked, killed, and killed by the watchdog in this order, before the end.
    #[test]
    fn everything_is_before_the_end_of_validity() {
        for ttl in [100, 300, 1_000, 10_000, 3_600_000] {
            for grace in [None, Some(Duration::ZERO), Some(ms(ttl) / 2)] {
                let deadlines = Deadlines::new(ms(ttl), grace).unwrap();
                let until = ms(1_000_000 + ttl);
                let asked = deadlines.stop_at(until);
                let killed = deadlines.kill_at(asked, until);
                assert!(asked <= killed, "{ttl} {grace:?}");
                assert!(deadlines.kill_held_at(asked, until) <= until - deadlines.margin);
                assert!(killed < deadlines.overdue_at(until) && deadlines.overdue_at(until) < until);
            }
        }
    }

    /// A command that is asked early, because the nodes have forgotten it, gets its grace and no more.
    #[test]
    fn an_early_request_ends_early() {
        let deadlines = Deadlines::new(ms(10_000), Some(ms(2_000))).unwrap();
        assert_eq!(deadlines.kill_at(ms(1_000), ms(9_000)), ms(2_500));
        assert_eq!(deadlines.kill_at(ms(8_900), ms(9_000)), ms(8_500));
    }

    /// A grace that the first failed extension would use up is refused, and a TTL that leaves no time to kill; with the numbers
    /// that were given, and no others.
    #[test]
    fn what_leaves_no_time_is_refused() {
        let failure = Deadlines::new(ms(1_000), Some(ms(600))).unwrap_err();
        assert!(failure.what.contains("600ms") && failure.what.contains("1s"), "{failure:?}");
        for grace in [None, Some(Duration::ZERO), Some(ms(60))] {
            let failure = Deadlines::new(ms(99), grace).unwrap_err();
            assert!(failure.what.contains("a TTL of 99ms") && !failure.what.contains("grace"), "{failure:?}");
        }
    }
}
