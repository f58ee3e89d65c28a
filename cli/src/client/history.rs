//! Formats the history of a scheduled job as a table or as JSON.

use std::time::SystemTime;

use jiff::Timestamp;
use redquorum::{JobResult, JobRun, Redlock};

use super::lock_view::{LockView, State};
use crate::output::format::time;
use crate::output::json;
use crate::output::style::Tone;
use crate::output::table::{Table, cell, plain};

/// Formats a time in UTC, to the second.
pub fn moment(at: SystemTime) -> String {
    format!("{:.0}", timestamp(at))
}

pub fn timestamp(at: SystemTime) -> Timestamp {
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
        JobResult::Failed(reason) => {
            ("failed", Some(reason.clone()).filter(|reason| !reason.is_empty()))
        }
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

/// Whether the job attempt `run` may be what currently holds `lock`. The history stores the runner
/// as a prefix of the holder's metadata, with tabs and newlines replaced by spaces.
pub fn may_hold(run: &JobRun, lock: &LockView) -> bool {
    let holder = lock.details();
    let is_runner = |metadata: String| metadata.replace(['\t', '\n'], " ").starts_with(&run.runner);
    lock.state() == State::Held && !holder.revoked && holder.metadata.is_none_or(is_runner)
}

/// One row per period. The newest is shown as running if it has no result and may still hold
/// `lock`.
pub fn table(runs: &[JobRun], lock: &LockView) -> Table {
    let mut table = Table::new(&["period", "started", "took", "attempts", "result", "runner"]);
    for (index, run) in runs.iter().enumerate() {
        let result = match &run.result {
            JobResult::Succeeded => cell(Tone::Good, "succeeded"),
            JobResult::Failed(reason) => {
                cell(Tone::Bad, if reason.is_empty() { "failed" } else { reason })
            }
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
