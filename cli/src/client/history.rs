//! The runs of a job, for people and for machines.

use std::time::SystemTime;

use redquorum::{JobResult, JobRun};

use crate::output::format::time;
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

/// One row for each period. While the job's lock `is_held`, the newest may still get its result.
pub fn table(runs: &[JobRun], is_held: bool) -> Table {
    let mut table = Table::new(&["period", "started", "took", "attempts", "result", "runner"]);
    for (index, run) in runs.iter().enumerate() {
        let result = match &run.result {
            JobResult::Succeeded => cell(Tone::Good, "succeeded"),
            JobResult::Failed(reason) => cell(Tone::Bad, if reason.is_empty() { "failed" } else { reason }),
            _ if is_held && index == 0 => plain("running"),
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
