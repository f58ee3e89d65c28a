//! The measurement of one request, and its CSV export.

use std::fmt::Write as _;
use std::time::Duration;

use redquorum::{AcquireError, Outcome, Report};

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Granted,
    /// The in-flight limit held it back until the schedule had ended.
    NotStarted,
    /// It was pending when the run ended early.
    Interrupted,
    Contended,
    NoQuorum,
    TooYoung,
    TooLate,
    OtherFailure,
}

impl Ending {
    pub fn of(error: &AcquireError) -> Self {
        match error {
            AcquireError::TimedOut { last, .. } => Self::of(last),
            AcquireError::Held { .. } => Self::Contended,
            AcquireError::NoQuorum { .. } => Self::NoQuorum,
            AcquireError::NodesTooYoung { .. } => Self::TooYoung,
            AcquireError::TooSlow { .. } => Self::TooLate,
            _ => Self::OtherFailure,
        }
    }

    /// The name in reports. Failures are named as in the library's metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Granted => "granted",
            Self::NotStarted => "not_started",
            Self::Interrupted => "interrupted",
            Self::Contended => "contended",
            Self::NoQuorum => "no_quorum",
            Self::TooYoung => "too_young",
            Self::TooLate => "too_late",
            Self::OtherFailure => "other",
        }
    }
}

/// One acquire. Times count from the start of its phase.
#[derive(Clone, Debug)]
pub struct Sample {
    pub scheduled: Duration,
    pub started: Duration,
    pub ended: Duration,
    pub outcome: Ending,
    /// For each node, the time from the start of the successful round to its grant. Empty if that
    /// was not measured.
    pub votes: Box<[Option<Duration>]>,
}

impl Sample {
    /// A request that started on schedule.
    pub fn new(started: Duration, ended: Duration, outcome: Ending) -> Self {
        Self { scheduled: started, started, ended, outcome, votes: Box::default() }
    }

    /// The time from the request's scheduled start to its end. Counting from the schedule makes a
    /// stall show in every request that it delayed.
    pub fn latency(&self) -> Duration {
        self.ended.saturating_sub(self.scheduled)
    }
}

/// Each node's time to grant, or `None` if it did not grant.
pub fn votes(report: &Report) -> Box<[Option<Duration>]> {
    report
        .nodes()
        .iter()
        .map(|node| (node.outcome == Outcome::Granted).then_some(node.elapsed))
        .collect()
}

/// Whether every node has replied or timed out.
pub fn is_complete(report: &Report) -> bool {
    report.nodes().iter().all(|node| node.outcome != Outcome::Pending)
}

/// Formats a header and one row per sample of each named phase. Times are in milliseconds.
///
/// `partial` is the reason why the run has ended early. It gets a column, since CSV has no
/// comments.
pub fn csv<'a>(
    nodes: usize,
    parts: impl IntoIterator<Item = (String, &'a [Sample])>,
    partial: Option<&str>,
) -> String {
    let millis = |time: Duration| format!("{:.3}", time.as_secs_f64() * 1e3);
    let mut text = "part,scheduled_ms,started_ms,latency_ms,outcome".to_owned();
    (1..=nodes).for_each(|node| _ = write!(text, ",n{node}_ms"));
    if partial.is_some() {
        text += ",partial";
    }

    for (part, samples) in parts {
        for sample in samples {
            let [scheduled, started, latency] =
                [sample.scheduled, sample.started, sample.latency()].map(millis);
            let _ =
                write!(text, "\n{part},{scheduled},{started},{latency},{}", sample.outcome.name());
            for node in 0..nodes {
                let _ = write!(
                    text,
                    ",{}",
                    sample.votes.get(node).copied().flatten().map(millis).unwrap_or_default()
                );
            }
            if let Some(reason) = partial {
                let _ = write!(text, ",{reason}");
            }
        }
    }
    text + "\n"
}
