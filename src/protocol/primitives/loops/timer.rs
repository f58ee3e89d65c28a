//! When an instance asks for a job that runs once in each interval, and for which period.
//!
//! All instances must agree on the periods, so each time here is the wall clock's, since 1970.

use std::time::Duration;

use super::FAILURE_PAUSE;

/// A start is late at random, by up to a tenth of the interval and at most this long. So the
/// instances take turns, and the jobs of one interval do not all start at once.
const MAX_JITTER: Duration = Duration::from_secs(10);

/// The timer reads the wall clock at least this often, since that can step.
const MAX_SLEEP: Duration = Duration::from_secs(60);

/// Records stay for so many intervals. Those of a short interval stay for [`MIN_RETENTION`], to
/// outlast an instance whose clock lags.
const RETAINED_INTERVALS: u32 = 3;
const MIN_RETENTION: Duration = Duration::from_secs(60);

/// One period can end during another instance's run on a healthy but busy machine.
const OVERRUNS_FOR_WARNING: u32 = 2;

/// What the timer does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// Ask for the job, stand by for at most `wait`, and call [`Timer::handle_outcome`].
    Ask {
        period: u64,
        wait: Duration,
    },
    Sleep(Duration),
}

/// How a request for the job has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The period has succeeded, here or elsewhere.
    Done,
    /// Another instance still had the lock when the period ended.
    Overrun,
    /// The work or the request has failed.
    Failed,
}

/// The schedule of one instance.
#[derive(Clone, Copy, Debug)]
pub struct Timer {
    interval: Duration,
    /// The period of the latest request.
    period: u64,
    next_request: Duration,
    retry_pause: Duration,
    overruns_in_a_row: u32,
}

impl Timer {
    /// `None` unless the interval is a positive whole number of seconds.
    pub fn new(interval: Duration) -> Option<Self> {
        (!interval.is_zero() && interval.subsec_nanos() == 0).then_some(Self {
            interval,
            period: 0,
            next_request: Duration::ZERO,
            retry_pause: FAILURE_PAUSE,
            overruns_in_a_row: 0,
        })
    }

    /// How long the nodes must keep a period's records.
    pub fn retention(&self) -> Duration {
        self.interval.saturating_mul(RETAINED_INTERVALS).max(MIN_RETENTION)
    }

    pub fn next(&mut self, now: Duration) -> Next {
        let period = now.as_secs() / self.interval.as_secs();
        // A clock that was set back to an earlier period ends the sleep too.
        if now < self.next_request && period >= self.period {
            return Next::Sleep((self.next_request - now).min(MAX_SLEEP));
        }

        if period != self.period {
            self.period = period;
            self.retry_pause = FAILURE_PAUSE;
        }
        Next::Ask { period, wait: self.period_end().saturating_sub(now) }
    }

    /// `random` is a uniform number, for the jitter.
    pub fn handle_outcome(&mut self, outcome: Outcome, now: Duration, random: u64) {
        let jitter = (self.interval / 10).min(MAX_JITTER).mul_f64(random as f64 / u64::MAX as f64);
        self.next_request = self.period_end().saturating_add(jitter);

        if outcome == Outcome::Failed {
            self.next_request = self.next_request.min(now.saturating_add(self.retry_pause));
            let doubled = self.retry_pause.saturating_mul(2);
            self.retry_pause = doubled.min(self.interval / 10).max(FAILURE_PAUSE);
        }
        self.overruns_in_a_row = match outcome {
            Outcome::Overrun => self.overruns_in_a_row.saturating_add(1),
            Outcome::Done | Outcome::Failed => 0,
        };
    }

    /// Whether another instance has had the lock for so long that its run probably hangs.
    pub fn is_blocked(&self) -> bool {
        self.overruns_in_a_row >= OVERRUNS_FOR_WARNING
    }

    fn period_end(&self) -> Duration {
        Duration::from_secs(self.period.saturating_add(1).saturating_mul(self.interval.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// The time and the period of the next request.
    fn next_request(timer: &mut Timer, mut now: Duration) -> (Duration, u64) {
        loop {
            match timer.next(now) {
                Next::Ask { period, .. } => return (now, period),
                Next::Sleep(duration) => now += duration,
            }
        }
    }

    #[test]
    fn a_start_is_late_by_at_most_a_tenth_of_the_interval_and_ten_seconds() {
        for (interval, random, late) in [(20, 0, 0), (20, u64::MAX, 2), (3_600, u64::MAX, 10)] {
            let mut timer = Timer::new(secs(interval)).unwrap();
            let now = secs(7 * interval + 1);
            assert_eq!(timer.next(now), Next::Ask { period: 7, wait: secs(interval - 1) });

            timer.handle_outcome(Outcome::Done, now, random);

            assert_eq!(next_request(&mut timer, now), (secs(8 * interval + late), 8));
        }
    }

    #[test]
    fn retries_slow_down_and_never_delay_the_next_period() {
        let mut timer = Timer::new(secs(100)).unwrap();
        let mut now = secs(750);
        let mut requests = Vec::new();
        for _ in 0..11 {
            (now, _) = next_request(&mut timer, now);
            requests.push(now.as_secs());
            timer.handle_outcome(Outcome::Failed, now, 0);
        }

        assert_eq!(requests, [750, 751, 753, 757, 765, 775, 785, 795, 800, 801, 803]);
    }

    #[test]
    fn the_timer_follows_a_clock_that_steps() {
        for period in [2, 9] {
            let mut timer = Timer::new(secs(3_600)).unwrap();
            let now = secs(7 * 3_600);
            timer.next(now);
            timer.handle_outcome(Outcome::Done, now, 0);
            assert_eq!(timer.next(now), Next::Sleep(MAX_SLEEP));

            assert_eq!(timer.next(secs(period * 3_600)), Next::Ask { period, wait: secs(3_600) });
        }
    }

    #[test]
    fn records_stay_for_three_intervals_and_at_least_a_minute() {
        let retention = |interval| Timer::new(secs(interval)).unwrap().retention();

        assert_eq!([1, 600].map(retention), [60, 1_800].map(secs));
    }
}
