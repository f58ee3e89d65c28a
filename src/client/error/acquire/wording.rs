//! The text of an [`AcquireError`].

use std::fmt;

use super::AcquireError;
use crate::client::error::{runtime_ended, with_answers, with_observation};
use crate::client::report::format::rounded;
use crate::client::report::replies::Report;
use crate::config::BuilderOption::WithoutRestartDelay;
use crate::config::InvalidRequest;
use crate::protocol::lock::message::Key;
use crate::runtime::lease::cause::CauseKind;

impl fmt::Display for AcquireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Headline(self).fmt(f)?;
        // The headline of a timeout has the text of its last attempt.
        if let Some(report) = self.report().filter(|_| !matches!(self, Self::TimedOut { .. })) {
            with_observation(f, report)?;
        }
        with_answers(f, self.report())
    }
}

impl AcquireError {
    /// The message of one attempt with its cure, but without the nodes' replies, for the CLI.
    #[doc(hidden)]
    pub fn with_cure(&self) -> String {
        match self.report().and_then(Report::hint) {
            Some(hint) => format!("{}; {hint}", Headline(self)),
            None => self.to_string(),
        }
    }
}

/// What has failed, without its cause.
struct Headline<'a>(&'a AcquireError);

impl fmt::Display for Headline<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.write_headline(f)
    }
}

impl AcquireError {
    fn write_headline(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Held { key, report } if report.is_split() => {
                write!(
                    f,
                    "several clients asked for lock \"{key}\" at once, and none got a majority"
                )?;
            }
            Self::Held { key, report }
                if matches!(report.cause_kind(), CauseKind::FullSemaphore { .. }) =>
            {
                let name = key.as_slot().map_or_else(|| key.clone(), |(name, _)| Key::new(name));
                write!(f, "no permit of semaphore \"{name}\" is free")?;
            }
            Self::Held { key, report } if report.is_held_by_readers() => {
                write!(f, "lock \"{key}\" is held by readers")?;
            }
            Self::Held { key, report } if report.cause_kind() == CauseKind::OwnLock => {
                write!(
                    f,
                    "lock \"{key}\" is held by this client, in this or another task (locks are \
                     not reentrant)"
                )?;
            }
            Self::Held { key, report } if report.is_revoked() => {
                write!(f, "lock \"{key}\" is held by a revoked or lost holder")?;
            }
            Self::Held { key, .. } => write!(f, "lock \"{key}\" is held by another")?,
            Self::NotALock { key, .. } => write!(f, "the key of lock \"{key}\" is taken")?,
            Self::NoQuorum { key, report } if self.is_overload() => {
                write!(
                    f,
                    "lock \"{key}\" was not requested in time, because this client is overloaded: \
                     it is asked for more locks than this process or its nodes can serve"
                )?;
                if let CauseKind::Overload { quorum_delay: Some(delay) } = report.cause_kind()
                    && !delay.is_zero()
                {
                    let millis = delay.as_micros().div_ceil(1_000);
                    write!(f, ", and the nodes now take {millis} ms to reply")?;
                }
            }
            Self::NoQuorum { key, report } if report.unconnected().is_some() => {
                let nodes = report.nodes().len();
                let needed = report.needed();
                let missing = report.unconnected().unwrap_or_default();
                write!(
                    f,
                    "no quorum for lock \"{key}\": need {needed} of {nodes} nodes, but {missing}"
                )?;
            }
            Self::NoQuorum { key, report } => {
                let granted = report.granted();
                let nodes = report.nodes().len();
                let needed = report.needed();
                write!(
                    f,
                    "no quorum for lock \"{key}\": {granted} of {nodes} nodes granted it, need \
                     {needed}"
                )?;
            }
            Self::NodesTooYoung { key, report, .. }
                if report.cause_kind() == CauseKind::Eviction =>
            {
                write!(
                    f,
                    "lock \"{key}\" not acquired: a node grants no locks for a restart delay \
                     after an eviction"
                )?;
            }
            Self::NodesTooYoung { key, remaining, .. } => {
                let time = remaining.map_or_else(
                    || "for an unknown time".to_owned(),
                    |left| format!("for another {}", rounded(left)),
                );
                write!(
                    f,
                    "lock \"{key}\" not acquired: too few nodes grant locks {time} (the restart \
                     delay). That is normal on first use and after a server's start, because the \
                     nodes may have forgotten a held lock"
                )?;
            }
            Self::TooSlow { key, remaining, needed, .. } => {
                write!(
                    f,
                    "lock \"{key}\" was granted too late, with {remaining:.1?} of validity left \
                     and {needed:.1?} needed"
                )?;
            }
            Self::TokensExhausted { key, .. } => {
                write!(f, "no fencing token is left for lock \"{key}\"")?
            }
            Self::TimedOut { waited, last } => write!(f, "gave up after {waited:.1?}: {last}")?,
            Self::PeriodUnknown { key, nodes } => {
                write!(f, "too few nodes replied to tell whether job \"{key}\" is already done")?;
                if f.alternate() {
                    write!(f, ": {nodes}")?;
                }
            }
            Self::AttemptsExhausted { key, attempts, last } => {
                write!(
                    f,
                    "job \"{key}\" has not succeeded in this period, and has no attempt left"
                )?;
                if last.as_ref().is_none_or(|run| run.attempt < *attempts) {
                    write!(
                        f,
                        "; attempt {attempts} is not in the history: its work did not start, or \
                         the nodes have lost that entry"
                    )?;
                }
                if let Some(run) = last.as_ref().filter(|_| f.alternate()) {
                    write!(f, ": {run}")?;
                }
            }
            Self::StartUnrecorded { key, nodes } => {
                write!(
                    f,
                    "job \"{key}\" was not started, because no quorum recorded its start in time \
                     (a limit on attempts needs scripts); the attempt may still count"
                )?;
                if f.alternate() {
                    write!(f, ": {nodes}")?;
                }
            }
            Self::VolatileRecords { key, can_evict, lacks_append_only_file, nodes } => {
                let seen = match (can_evict, lacks_append_only_file) {
                    (false, _) => "has appendonly no",
                    (true, false) => "can evict keys",
                    (true, true) => "can evict keys or has appendonly no",
                };
                write!(
                    f,
                    "job \"{key}\" was not started, because a node that it needs {seen}, and so can \
                     lose its records"
                )?;
                if f.alternate() {
                    write!(f, ": {nodes}")?;
                }
            }
            Self::Closed => f.write_str("the client is closed")?,
            Self::Invalid(why @ InvalidRequest::TtlTooLong { .. }) if f.alternate() => write!(
                f,
                "invalid request: {why}. In tests only, {WithoutRestartDelay} lifts the default \
                 maximum: a lock can then have two holders"
            )?,
            Self::Invalid(why) => write!(f, "invalid request: {why}")?,
            Self::RuntimeEnded => runtime_ended(f)?,
            Self::NoRandomness(why) => {
                write!(f, "the operating system gave no random bytes: {why}")?
            }
        }
        Ok(())
    }
}
