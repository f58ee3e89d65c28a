//! Finds a job's latest period in its history, and how long ago it succeeded.
//!
//! The history has only ten periods. While a job repeats more than ten missed periods, the latest
//! one can drop out of the history, so `--succeeded-within` can pass although the job is still
//! behind.

use std::time::{Duration, SystemTime};

use jiff::{SignedDuration, Timestamp};
use redquorum::{JobResult, JobRun, QueryError, Redlock};

use super::history::{may_hold, node_time, timestamp};
use super::lock_view::LockView;
use super::period_id::{Form, PeriodId};
use crate::output::format::{millis, time};
use crate::output::json;

/// A success whose timestamp is at most this far in the future counts as having just happened. The
/// runner's clock may be slightly ahead.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_secs(30);

/// The largest UTC offset of any time zone. A local date can begin this long before the same date
/// in UTC.
const MAX_UTC_OFFSET: SignedDuration = SignedDuration::from_hours(14);

/// The latest period of a job, which `status --succeeded-within` judges. A period whose first
/// attempt is still running is skipped.
pub struct LatestPeriod {
    last_run: JobRun,
    /// How long ago the period succeeded; `None` if it has not. A wrong clock can make the age
    /// negative.
    success_age: Option<SignedDuration>,
    /// How late the success was, if it was a backfill. It counts as if it had been on time.
    delay: Option<Duration>,
}

impl LatestPeriod {
    pub async fn fetch(
        redlock: &Redlock,
        key: &str,
        runs: &[JobRun],
        lock: &LockView,
    ) -> Result<Option<Self>, QueryError> {
        // If the last attempt did not succeed, it may have been a rerun, so also read the period's
        // success record. The retention passed here is unused.
        let success = async |run: &JobRun| match run.result {
            JobResult::Succeeded => Ok(Some(run.clone())),
            _ => redlock.lock(key).once_per(&run.period, Duration::from_secs(1)).success().await,
        };

        let Some(newest) = runs.first() else { return Ok(None) };
        let is_pending = newest.result == JobResult::Unknown
            && newest.attempt == 1
            && may_hold(newest, lock)
            && success(newest).await?.is_none();

        // Use the later of the local clock and the nodes' clock, since a clock that is behind would
        // hide an overdue job.
        let now = timestamp(node_time(redlock).into_iter().fold(SystemTime::now(), Ord::max));
        let Some(last_run) = of_latest_period(&runs[usize::from(is_pending)..], now).cloned()
        else {
            return Ok(None);
        };

        let success = success(&last_run).await?;
        let delay = success.as_ref().and_then(|success| backfill_delay(success, runs));
        let success_age = success.map(|run| {
            let age = now.duration_since(timestamp(run.ended_at.unwrap_or(run.started_at)));
            if age < -CLOCK_TOLERANCE { age } else { age.max(SignedDuration::ZERO) }
        });
        Ok(Some(Self { last_run, success_age, delay }))
    }

    /// Whether the period succeeded, but at a time more than `limit` away from now, in the past or
    /// the future.
    pub fn is_outside(&self, limit: Duration) -> bool {
        self.success_age
            .is_some_and(|age| age.unsigned_abs() + self.delay.unwrap_or_default() > limit)
    }

    pub fn succeeded_within(&self, limit: Duration) -> bool {
        self.success_age.is_some() && !self.is_outside(limit)
    }

    pub fn summary(&self) -> String {
        let result = match self.success_age {
            Some(age) if age.is_negative() => {
                format!("succeeded {} in the future by its host's clock", time(age.unsigned_abs()))
            }
            Some(age) => format!("succeeded {} ago", time(age.unsigned_abs())),
            None => format!("has not succeeded: {}", self.last_run),
        };
        let late = self.delay.map(|delay| format!(" and {} late", time(delay))).unwrap_or_default();
        format!("its latest period \"{}\" {result}{late}", self.last_run.period)
    }

    pub fn value(&self) -> json::LatestPeriod {
        json::LatestPeriod {
            period: self.last_run.period.clone(),
            succeeded_ago_ms: self
                .success_age
                .map(|age| millis(age.try_into().unwrap_or_default())),
        }
    }
}

/// Whether a period has begun. A date begins earlier in a zone east of UTC, whose `utc_offset` may
/// be unknown.
fn has_begun(id: PeriodId<'_>, utc_offset: Option<i32>, now: Timestamp) -> bool {
    let offset = match id.form {
        Form::Instant => SignedDuration::ZERO,
        _ => utc_offset.map_or(MAX_UTC_OFFSET, |seconds| SignedDuration::from_secs(seconds.into())),
    };
    now.duration_until(id.start) <= offset + CLOCK_TOLERANCE
}

/// Returns the run of the latest period.
///
/// `--schedule` and `--every` record a UTC offset, and run the period that is then the latest. Only
/// a newer run for a later date replaces theirs. Without such a run, the newest is replaced by any
/// with a later date of the same form. Dates in the future never replace a run, because they are
/// probably mistyped.
fn of_latest_period(runs: &[JobRun], now: Timestamp) -> Option<&JobRun> {
    let scheduled = runs.iter().position(|run| run.utc_offset.is_some());
    let base = runs.get(scheduled.unwrap_or(0))?;
    let Some(id) = PeriodId::parse(&base.period) else { return Some(base) };
    let later = runs[..scheduled.unwrap_or(runs.len())].iter().filter_map(|run| {
        let other = PeriodId::parse(&run.period)
            .filter(|other| scheduled.is_some() || other.is_like(&id))?;
        (other.start > id.start && has_begun(other, base.utc_offset, now))
            .then_some((other.start, run))
    });
    Some(later.max_by_key(|(start, _)| *start).map_or(base, |(_, run)| run))
}

/// How much later, relative to its period, `success` started than the job's most punctual run.
/// `None` unless that is at least the shortest gap between two periods, which shows a backfill.
/// Comparing with other runs allows for jobs that are named after the previous day or month. A run
/// of `--schedule` or `--every` is never a backfill.
fn backfill_delay(success: &JobRun, runs: &[JobRun]) -> Option<Duration> {
    let id = PeriodId::parse(&success.period).filter(|_| success.utc_offset.is_none())?;
    let lag = |id: PeriodId<'_>, run: &JobRun| timestamp(run.started_at).duration_since(id.start);
    let mut known: Vec<_> =
        runs.iter().filter_map(|run| Some((PeriodId::parse(&run.period)?, run))).collect();
    known.retain(|(other, run)| {
        other.is_like(&id) && has_begun(*other, run.utc_offset, timestamp(run.started_at))
    });
    known.sort_by_key(|(id, _)| id.start);
    let gaps = known.windows(2).map(|pair| pair[0].0.start.duration_until(pair[1].0.start));
    let shortest_gap = gaps.filter(SignedDuration::is_positive).min()?;
    let delay = lag(id, success) - known.iter().map(|(id, run)| lag(*id, run)).min()?;
    (delay >= shortest_gap).then(|| delay.unsigned_abs())
}
