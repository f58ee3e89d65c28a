//! The text of an [`AcquireError`].

use std::fmt;

use super::AcquireError;
use crate::client::error::hint::raise_ttl;
use crate::client::error::{RUNTIME_ENDED, with_answers};
use crate::client::report::format::rounded;
use crate::client::report::replies::Report;
use crate::config::BuilderOption::{AllowVolatileRecords, WithoutRestartDelay};
use crate::config::InvalidRequest;
use crate::protocol::lock::message::Key;
use crate::runtime::lease::cause::CauseKind;

impl fmt::Display for AcquireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
                    "lock \"{key}\" not acquired: a node grants no locks until it has evicted \
                     nothing for a whole restart delay"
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
            Self::TooSlow { key, remaining, needed, report } => {
                write!(
                    f,
                    "lock \"{key}\" was granted too late, with {remaining:.1?} of validity left \
                     and {needed:.1?} needed"
                )?;
                // A hint knows the round trip, and so has better advice.
                if report.hint().is_none() {
                    write!(
                        f,
                        ": use nearer nodes, or a longer TTL on all of its clients; {}",
                        raise_ttl()
                    )?;
                }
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
                        "; attempt {attempts} is not in the history, so its work may never have \
                         started"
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
                let (seen, cure) = match (can_evict, lacks_append_only_file) {
                    (false, _) => (
                        "has appendonly no",
                        "set appendonly yes, by the steps that `redquorum doctor` names",
                    ),
                    (true, false) => {
                        ("can evict keys", "move jobs to a server of their own with noeviction")
                    }
                    (true, true) => (
                        "can evict keys or has appendonly no",
                        "move jobs to servers of their own with noeviction and appendonly yes",
                    ),
                };
                write!(f, "job \"{key}\" was not started, because a node that it needs {seen}")?;
                if f.alternate() {
                    write!(f, " ({nodes})")?;
                }
                write!(
                    f,
                    ", and so can lose its records: {cure}. Or accept with \
                     {AllowVolatileRecords} that a finished job can run again"
                )?;
            }
            Self::Closed => f.write_str("the client is closed")?,
            Self::Invalid(why @ InvalidRequest::TtlTooLong { .. }) if f.alternate() => write!(
                f,
                "invalid request: {why}. In tests only, {WithoutRestartDelay} lifts the default \
                 maximum: a lock can then have two holders"
            )?,
            Self::Invalid(why) => write!(f, "invalid request: {why}")?,
            Self::RuntimeEnded => f.write_str(RUNTIME_ENDED)?,
            Self::NoRandomness(why) => {
                write!(f, "the operating system gave no random bytes: {why}")?
            }
        }

        if let Some(hint) =
            self.report().and_then(Report::hint).filter(|_| !matches!(self, Self::TimedOut { .. }))
        {
            write!(f, "; {hint}")?;
        }
        with_answers(f, self.report())
    }
}
