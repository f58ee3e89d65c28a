//! Formats the history of a scheduled job as a table or as JSON.

use std::time::{Duration, SystemTime};

use jiff::{SignedDuration, Timestamp};
use redquorum::{JobResult, JobRun, Redlock};

use super::lock_view::{LockView, State};
use super::period_id::period_start;
use crate::output::format::{millis, time};
use crate::output::json;
use crate::output::style::Tone;
use crate::output::table::{Table, cell, plain};

/// Formats a time in UTC, to the second.
pub fn moment(at: SystemTime) -> String {
    format!("{:.0}", timestamp(at))
}

fn timestamp(at: SystemTime) -> Timestamp {
    Timestamp::try_from(at).unwrap_or(Timestamp::MAX)
}

/// The median of the nodes' clocks.
pub fn node_time(redlock: &Redlock) -> Option<SystemTime> {
    let mut times: Vec<_> = redlock.nodes().iter().filter_map(|node| node.time).collect();
    times.sort();
    times.get(times.len() / 2).copied()
}

pub fn value(run: &JobRun) -> json::JobRun {
    let (result, reason) = match &run.result {
        JobResult::Succeeded => ("succeeded", None),
        JobResult::Failed(reason) => ("failed", Some(reason.clone()).filter(|reason| !reason.is_empty())),
        _ => ("unknown", None),
    };
    json::JobRun {
        period: run.period.clone(),
        attempt: run.attempt,
        runner: run.runner.clone(),
        started_at: moment(run.started_at),
        ended_at: run.ended_at.map(moment),
        result,
        reason,
    }
}

/// Whether the job attempt `run` may be what currently holds `lock`. The history stores the runner as a prefix of the
/// holder's metadata, with tabs and newlines replaced by spaces.
fn may_hold(run: &JobRun, lock: &LockView) -> bool {
    let holder = lock.details();
    let is_runner = |metadata: String| metadata.replace(['\t', '\n'], " ").starts_with(&run.runner);
    lock.state() == State::Held && !holder.revoked && holder.metadata.is_none_or(is_runner)
}

/// A success whose timestamp is at most this far in the future counts as having just happened. The runner's clock may
/// be slightly ahead.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_secs(30);

/// The largest UTC offset of any time zone. A local date can begin this long before the same date in UTC.
const MAX_UTC_OFFSET: SignedDuration = SignedDuration::from_hours(14);

/// The latest period of a job, which `status --succeeded-within` judges. A period whose attempt is still running is
/// skipped, unless it has succeeded before.
pub struct LatestPeriod {
    last_run: JobRun,
    /// How long ago the period succeeded; `None` if it has not. A wrong clock can make the age negative.
    success_age: Option<SignedDuration>,
}

impl LatestPeriod {
    pub async fn fetch(redlock: &Redlock, key: &str, runs: &[JobRun], lock: &LockView) -> Option<Self> {
        // If the last attempt did not succeed, it may have been a rerun, so also read the period's success record. The
        // retention passed here is unused.
        let success = async |run: &JobRun| match run.result {
            JobResult::Succeeded => Some(run.clone()),
            _ => redlock.lock(key).once_per(&run.period, Duration::from_secs(1)).success().await,
        };
        let newest = runs.first()?;
        let is_pending =
            newest.result == JobResult::Unknown && may_hold(newest, lock) && success(newest).await.is_none();
        // Use the later of the local clock and the nodes' clock, since a clock that is behind would hide an overdue
        // job.
        let now = timestamp(node_time(redlock).into_iter().fold(SystemTime::now(), Ord::max));
        let last_run = of_latest_period(&runs[usize::from(is_pending)..], now)?.clone();
        let success_age = success(&last_run).await.map(|run| {
            let age = now.duration_since(timestamp(run.ended_at.unwrap_or(run.started_at)));
            if age < -CLOCK_TOLERANCE { age } else { age.max(SignedDuration::ZERO) }
        });
        Some(Self { last_run, success_age })
    }

    /// Whether the period succeeded, but at a time more than `limit` away from now, in the past or the future.
    pub fn is_outside(&self, limit: Duration) -> bool {
        self.success_age.is_some_and(|age| age.unsigned_abs() > limit)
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
        format!("its latest period \"{}\" {result}", self.last_run.period)
    }

    pub fn value(&self) -> json::LatestPeriod {
        json::LatestPeriod {
            period: self.last_run.period.clone(),
            succeeded_ago_ms: self.success_age.map(|age| millis(age.try_into().unwrap_or_default())),
        }
    }
}

/// Returns the run of the latest period. That is the newest run, unless its ID is a date and another run has a later
/// date. Dates in the future are ignored, so that one mistyped ID does not hide all later runs.
fn of_latest_period(runs: &[JobRun], now: Timestamp) -> Option<&JobRun> {
    let newest = runs.first()?;
    let Some((form, start)) = period_start(&newest.period) else { return Some(newest) };
    let later = runs.iter().filter_map(|run| {
        let (its_form, its_start) = period_start(&run.period)?;
        let has_begun = now.duration_until(its_start) <= MAX_UTC_OFFSET;
        (its_form == form && its_start > start && has_begun).then_some((its_start, run))
    });
    Some(later.max_by_key(|(start, _)| *start).map_or(newest, |(_, run)| run))
}

/// One row per period. The newest is shown as running if it has no result and may still hold `lock`.
pub fn table(runs: &[JobRun], lock: &LockView) -> Table {
    let mut table = Table::new(&["period", "started", "took", "attempts", "result", "runner"]);
    for (index, run) in runs.iter().enumerate() {
        let result = match &run.result {
            JobResult::Succeeded => cell(Tone::Good, "succeeded"),
            JobResult::Failed(reason) => cell(Tone::Bad, if reason.is_empty() { "failed" } else { reason }),
            _ if index == 0 && may_hold(run, lock) => plain("running"),
            _ => cell(Tone::Warning, "no result"),
        };
        let took = run.ended_at.and_then(|end| end.duration_since(run.started_at).ok());
        table.row([
            plain(&run.period),
            plain(moment(run.started_at)),
            plain(took.map_or_else(|| "-".to_owned(), time)),
            plain(run.attempt.to_string()),
            result,
            plain(&run.runner),
        ]);
    }
    table
}
