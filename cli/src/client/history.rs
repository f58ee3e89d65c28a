//! The runs of a job, for people and for machines.

use std::time::{Duration, SystemTime};

use redquorum::{JobResult, JobRun, Redlock};

use super::lock_view::{LockView, State};
use crate::output::format::{millis, time};
use crate::output::json;
use crate::output::style::Tone;
use crate::output::table::{Table, cell, plain};

/// In UTC, to the second.
pub fn moment(at: SystemTime) -> String {
    format!("{:.0}", jiff::Timestamp::try_from(at).unwrap_or(jiff::Timestamp::MAX))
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

/// Whether the lock may be this run's. A runner is the start of its request's metadata, on one line.
fn may_hold(run: &JobRun, lock: &LockView) -> bool {
    let holder = lock.details();
    let is_runner = |metadata: String| metadata.replace(['\t', '\n'], " ").starts_with(&run.runner);
    lock.state() == State::Held && !holder.revoked && holder.metadata.is_none_or(is_runner)
}

/// The newest period of a job that is not running now.
pub struct LatestPeriod {
    pub last_run: JobRun,
    /// How long ago it succeeded; `None` if it has not.
    pub success_age: Option<Duration>,
}

impl LatestPeriod {
    pub async fn fetch(redlock: &Redlock, key: &str, runs: &[JobRun], lock: &LockView) -> Option<Self> {
        let is_running =
            runs.first().is_some_and(|run| run.result == JobResult::Unknown && may_hold(run, lock));
        let last_run = runs.get(usize::from(is_running))?.clone();
        let success = match last_run.result {
            JobResult::Succeeded => Some(last_run.clone()),
            // The last attempt may have repeated a period that had succeeded. Reading needs no particular retention.
            _ => redlock.lock(key).once_per(&last_run.period, Duration::from_secs(1)).success().await,
        };
        let success_age =
            success.map(|run| run.ended_at.unwrap_or(run.started_at).elapsed().unwrap_or_default());
        Some(Self { last_run, success_age })
    }

    pub fn summary(&self) -> String {
        let period = &self.last_run.period;
        match self.success_age {
            Some(age) => format!("its latest period \"{period}\" succeeded {} ago", time(age)),
            None => format!("its latest period \"{period}\" has not succeeded: {}", self.last_run),
        }
    }

    pub fn value(&self) -> json::LatestPeriod {
        json::LatestPeriod {
            period: self.last_run.period.clone(),
            succeeded_ago_ms: self.success_age.map(millis),
        }
    }
}

/// One row for each period. The newest may still get its result, if it holds the job's `lock`.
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
