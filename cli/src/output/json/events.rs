//! The events that `--json` writes to stderr, one per line.

use redquorum::{Outcome, Report};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use super::results::JobRun;
use crate::exit::Failure;
use crate::output::format::{millis, timestamp};

#[derive(Serialize, JsonSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// `run` has waited for the lock for a second.
    Waiting {
        #[schemars(extend("enum" = ["held", "free", "unknown"]))]
        state: &'static str,
        holder: Option<String>,
        waiting: u32,
        /// Not every queue could be read, so `waiting` is a lower bound.
        may_miss_waiters: bool,
    },
    /// `run` holds the lock and starts the command.
    Acquired { fencing_token: Option<u64>, slot: Option<usize>, validity_ms: f64, after_ms: f64 },
    /// A scheduled job skips its command, because the period has already succeeded. `run` is the
    /// successful run, if known.
    AlreadyDone { period: String, run: Option<JobRun> },
    /// A stop signal reached the command of a job, so its period is not recorded as done.
    Interrupted { period: String, signal: &'static str },
    /// An attempt of a scheduled job did not succeed. `attempts` is the limit, if there is one.
    AttemptFailed { period: String, attempt: u32, attempts: Option<u32> },
    /// Too few nodes recorded the success of a scheduled job. The command may run again.
    Unrecorded,
    /// There is no watchdog to stop the command if redquorum is killed.
    Unguarded,
    /// The watchdog was killed.
    GuardianLost { replaced: bool },
    /// The command is asked to stop.
    Stopping {
        #[schemars(extend("enum" = ["lost", "max_hold", "no_terminal"]))]
        reason: &'static str,
        signal: &'static str,
        kill_in_ms: f64,
        validity_ms: f64,
    },
    /// The stopped command has exited, either `validity_ms` before the lock's expiry or `late_ms`
    /// after it.
    Gone {
        #[schemars(extend("enum" = ["lost", "max_hold", "no_terminal", "stood_still"]))]
        reason: &'static str,
        #[schemars(extend("enum" = ["tool", "guardian"]))]
        by: &'static str,
        validity_ms: f64,
        late_ms: f64,
    },
    /// redquorum was paused, and the watchdog killed the command.
    GuardianKilled,
    /// redquorum was killed, and the watchdog stops the command.
    ToolKilled,
    /// A killed process has not ended.
    Hanging,
    /// The command has ended. The lock is held until the processes that it started have ended too.
    Draining { processes: Vec<Process> },
    /// Processes that the command has left behind are asked to stop.
    StoppingLeftovers { signal: &'static str, processes: Vec<Process> },
    /// Processes that the command started are still running, and are no longer protected by the
    /// lock.
    Left { processes: Vec<Process> },
    /// The command has ended. `released` says whether a quorum confirmed the release.
    Released { code: u8, released: bool },
    /// Too few nodes confirmed the release. The TTL frees the lock.
    Unconfirmed,
    /// A signal ended the wait for the lock.
    Stopped { signal: &'static str },
    /// The file of --metrics could not be written.
    Unmeasured,
    /// Two addresses lead to one server.
    SameServer { node: String, earlier: String },
    /// A node or a lock has changed, in the file of `watch --events`.
    Changed { node: Option<String> },
    /// RUST_LOG is not valid.
    NotLogged,
    /// Standard output could not be written. The lock is not affected.
    NotTold,
    /// Lines were dropped because standard error was not read.
    LinesLost { lines: usize },
    /// A second holder is possible, a job may have the wrong period, or a part of the configuration
    /// has no effect.
    Warning {
        /// The name of the hazard, such as `eviction`. Null if the warning is about none.
        hazard: Option<&'static str>,
    },
    /// A log line of the library, with --verbose or RUST_LOG.
    Log,
    /// Why the command failed.
    Error {
        /// held, held_around, no_quorum, too_young, too_late, tokens_exhausted, unknown, lost,
        /// max_hold, no_terminal, goes_on, config, usage, system, not_run, not_held,
        /// holder_changed, not_revocable, forbidden, attempts_exhausted, broken_pipe or flaw.
        error: &'static str,
        code: u8,
        /// Advice on how to fix the error.
        next: Option<String>,
        nodes: Option<Vec<Reply>>,
    },
}

/// A process that the command has started. Processes are listed only on Linux.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "process")]
pub struct Process {
    pub pid: i32,
    /// The program's name, without its arguments.
    pub name: String,
}

/// The fields of every event.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "event")]
pub(super) struct Envelope<'a> {
    /// UTC, in RFC 3339 form with milliseconds.
    time: String,
    /// The lock's name without the prefix. Null if the event is not about a lock.
    key: Option<&'a str>,
    message: &'a str,
    #[serde(flatten)]
    #[schemars(skip)]
    event: &'a Event,
}

impl Event {
    /// A warning that is about no hazard.
    pub const WARNING: Self = Self::Warning { hazard: None };

    /// Serialises the event as one line of JSON, with the current time.
    pub fn line(&self, key: Option<&str>, message: &str) -> String {
        format!("{}\n", json!(Envelope { time: timestamp(), key, message, event: self }))
    }

    pub fn error(failure: &Failure) -> Self {
        Self::Error {
            error: failure.kind.name(),
            code: failure.code,
            next: failure.next.clone(),
            nodes: failure.nodes.as_deref().map(replies),
        }
    }
}

/// One node's reply to a request.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "answer")]
pub struct Reply {
    /// The position in the list: n1 is the first.
    pub node: String,
    pub address: String,
    #[schemars(extend("enum" = ["granted", "held", "too_young", "not_voting", "not_ours", "refused", "not_asked", "pending", "unknown"]))]
    pub outcome: &'static str,
    pub message: String,
    pub elapsed_ms: f64,
}

fn replies(report: &Report) -> Vec<Reply> {
    let nodes = (1..).zip(report.nodes()).map(|(number, node)| {
        let outcome = match &node.outcome {
            Outcome::Granted => "granted",
            Outcome::Held { .. } => "held",
            Outcome::TooYoung { .. } => "too_young",
            Outcome::NonVoting(_) => "not_voting",
            Outcome::NotOurs => "not_ours",
            Outcome::Refused(_) => "refused",
            Outcome::NotSent(_) => "not_asked",
            Outcome::Pending => "pending",
            _ => "unknown",
        };
        Reply {
            node: format!("n{number}"),
            address: node.address.to_string(),
            outcome,
            message: node.outcome.to_string(),
            elapsed_ms: millis(node.elapsed),
        }
    });
    nodes.collect()
}
