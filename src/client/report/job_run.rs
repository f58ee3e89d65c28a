//! One run of a job, as its history has it.

use std::fmt;
use std::time::{Duration, SystemTime};

use super::printable::Printable;
use crate::protocol::primitives::once::Run;

/// One attempt to run a job. Its times are those of the runner's clock.
///
/// Anyone who can write to the nodes can set its text. `Display` shows one line, with control
/// characters escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRun {
    /// The period's id, with bytes that are not UTF-8 replaced.
    pub period: String,
    /// The number of this attempt within the period, from 1.
    pub attempt: u32,
    /// The first 128 bytes of the request's [`metadata`](crate::LockRequest::metadata), or else its
    /// process and host.
    pub runner: String,
    /// The request's [`utc_offset`](crate::OnceRequest::utc_offset) in seconds, if it had one.
    pub utc_offset: Option<i32>,
    /// When the attempt started.
    pub started_at: SystemTime,
    /// When the attempt ended, if it has a result.
    pub ended_at: Option<SystemTime>,
    /// How the attempt ended.
    pub result: JobResult,
}

/// How a [`JobRun`] ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobResult {
    /// The attempt is still running, or it crashed, was cancelled or lost its lock.
    Unknown,
    /// The attempt succeeded.
    Succeeded,
    /// The attempt failed, for this reason, which may be empty.
    Failed(String),
}

impl JobRun {
    pub(crate) fn of(run: Run) -> Self {
        let time = |millis| {
            SystemTime::UNIX_EPOCH
                .checked_add(Duration::from_millis(millis))
                .unwrap_or(SystemTime::UNIX_EPOCH)
        };
        Self {
            period: String::from_utf8_lossy(&run.period).into_owned(),
            attempt: run.attempt,
            runner: run.runner,
            utc_offset: run.utc_offset,
            started_at: time(run.started),
            ended_at: run.ended.as_ref().map(|(at, _)| time(*at)),
            result: match run.ended {
                None => JobResult::Unknown,
                Some((_, Ok(()))) => JobResult::Succeeded,
                Some((_, Err(reason))) => JobResult::Failed(reason),
            },
        }
    }
}

impl fmt::Display for JobRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "attempt {} by {} ", self.attempt, Printable(&self.runner))?;
        match &self.result {
            JobResult::Unknown => f.write_str("has no result"),
            JobResult::Succeeded => f.write_str("succeeded"),
            JobResult::Failed(reason) if reason.is_empty() => f.write_str("failed"),
            JobResult::Failed(reason) => write!(f, "failed: {}", Printable(reason)),
        }
    }
}

/// The last run is the `source` of an exhausted job's error, so that logs show it and callers do
/// not.
impl std::error::Error for JobRun {}
