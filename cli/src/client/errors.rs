//! Turns the library's errors into exit codes, messages and advice.

use std::time::{Duration, Instant};

use redquorum::{
    AcquireError, BuildError, CauseKind, InvalidRequest, ListError, Outcome, Redlock, ReleaseError,
    Report, RevokeError,
};

use super::lock_view::{LockView, NOT_OURS, State};
use crate::config::is_login_refused;
use crate::exit::{Failure, Kind};
use crate::output::advice::{RAISE_TTL, USE_THEIR_NODES};
use crate::output::format::{strip_errno, time};

const CHECK_NAME: &str = "check --prefix and the lock's name";

const CHECK_NODES: &str = "run `redquorum doctor` to check each node";

/// Ends the message of a wait that has run out. It is not left to the advice, which a held lock
/// shows only with `--verbose`.
pub const WAIT_LONGER: &str = "; to wait longer, use --wait with a duration or `forever`";

impl From<BuildError> for Failure {
    fn from(error: BuildError) -> Self {
        let what = strip_errno(&format!("{error:#}"));
        match error {
            BuildError::NotConnected { .. } => {
                Self::new(Kind::NoQuorum, what).next(match is_login_refused(&error) {
                    true => "correct the login in the addresses, or in the password file",
                    false => CHECK_NODES,
                })
            }
            BuildError::OtherLists { given, in_use } => Self::config(format!(
                "other clients use the nodes {in_use}, but this one {given}: both could hold the \
                 same lock"
            ))
            .next(USE_THEIR_NODES),
            BuildError::UnsafeNodes { .. } => Self::config(what).next(CHECK_NODES),
            BuildError::Invalid(_) | BuildError::TooManyNodes { .. } => Self::usage(what),
            BuildError::NoRuntime | BuildError::NoThread(_) => Self::system(what),
            _ => Self::config(what).next("`redquorum help nodes` describes the settings"),
        }
    }
}

/// Converts an acquire error to a [`Failure`] that includes the holder's metadata. The reported
/// wait counts from `began`, so it includes connecting.
pub async fn refusal(
    redlock: &Redlock,
    prefix: &str,
    mut error: AcquireError,
    began: Instant,
) -> Failure {
    if let AcquireError::TimedOut { waited, .. } = &mut error {
        *waited = began.elapsed();
    }
    let cause = if let AcquireError::TimedOut { last, .. } = &error { last } else { &error };

    let is_data = matches!(cause, AcquireError::NotALock { .. });
    let lock = match cause {
        AcquireError::Held { key, .. } => inspect(redlock, &key[prefix.len()..]).await,
        _ => None,
    };

    // Redis 6.2 and Kvrocks do not return the value when they refuse a lock, so only the
    // inspection shows that it is data, or that readers hold the lock.
    if let (AcquireError::Held { key, report }, Some(lock)) = (cause, &lock)
        && lock.state() == State::Held
        && !lock.looks_like_lock()
        && report.hint().is_none()
    {
        let what =
            format!("the key of lock \"{key}\" is taken; its value does not look like a lock's");
        return Failure::config(what).next(CHECK_NAME);
    }
    let has_readers = lock.as_ref().is_some_and(|lock| lock.details().readers.is_some());
    let mut failure = acquire_failure(&error, has_readers);
    failure.what += &metadata(lock);
    if cause
        .report()
        .is_some_and(|report| matches!(report.cause_kind(), CauseKind::RestartDelay { .. }))
        && let Some(advice) = redlock.test_mode_advice()
    {
        let next = format!("{}. {advice}", classify(cause).1);
        failure = failure.next(next);
    }
    if matches!(error, AcquireError::TimedOut { .. }) && !is_data {
        failure.what += WAIT_LONGER;
    }
    failure
}

/// The holder's metadata in parentheses, to append to a message. Empty if there is none.
pub async fn describe_holder(redlock: &Redlock, name: &[u8]) -> String {
    metadata(inspect(redlock, name).await)
}

async fn inspect(redlock: &Redlock, name: &[u8]) -> Option<LockView> {
    Some(LockView::new(redlock.inspect(name).await.ok()?, &redlock.nodes()))
}

fn metadata(lock: Option<LockView>) -> String {
    lock.and_then(|lock| lock.description()).map(|text| format!(" ({text})")).unwrap_or_default()
}

impl From<AcquireError> for Failure {
    fn from(error: AcquireError) -> Self {
        acquire_failure(&error, false)
    }
}

fn acquire_failure(error: &AcquireError, has_readers: bool) -> Failure {
    let (kind, next) = classify(error);
    let what = strip_errno(&summarize(error, has_readers));
    let nodes = error.report().cloned().map(Box::new);
    Failure { nodes, ..Failure::new(kind, what).next(next) }
}

/// Describes the cause in one line: the holder of the lock, or the nodes that failed.
fn summarize(error: &AcquireError, has_readers: bool) -> String {
    match error {
        AcquireError::TimedOut { waited, last } => {
            format!("gave up after {}: {}", time(*waited), summarize(last, has_readers))
        }
        AcquireError::NoQuorum { report, .. } => {
            [vec![error.with_cure()], node_errors(report, false)].concat().join("; ")
        }
        AcquireError::NodesTooYoung { report, .. } => {
            [vec![error.with_cure()], node_errors(report, true)].concat().join("; ")
        }
        AcquireError::Held { key, report } if report.is_plainly_held() => match report.holder() {
            Some(holder) if report.is_foreign() => {
                format!("the key of lock \"{key}\" has {holder}, {NOT_OURS}")
            }
            Some(_) if report.is_revoked() => error.to_string(),
            Some(holder) => format!("{error}: {holder}"),
            None if has_readers => format!("lock \"{key}\" is held by readers"),
            None => error.to_string(),
        },
        AcquireError::PeriodUnknown { .. }
        | AcquireError::StartUnrecorded { .. }
        | AcquireError::AttemptsExhausted { .. }
        | AcquireError::VolatileRecords { .. } => {
            format!("{error:#}")
        }
        other => other.with_cure(),
    }
}

/// Describes each node that failed. If `is_delay_reported`, nodes in their restart delay are left
/// out.
fn node_errors(report: &Report, is_delay_reported: bool) -> Vec<String> {
    let is_expected = |outcome: &Outcome| match outcome {
        Outcome::Granted | Outcome::Held { .. } | Outcome::Pending => true,
        Outcome::TooYoung { .. } => is_delay_reported,
        // With one node, the error's hint has said why it has no vote.
        Outcome::NonVoting(_) => report.nodes().len() == 1 && report.hint().is_some(),
        _ => false,
    };
    let node_errors = (1..).zip(report.nodes()).filter(|(_, node)| !is_expected(&node.outcome));
    node_errors
        .map(|(number, node)| format!("n{number} {} {}", node.address, node.outcome))
        .collect()
}

/// Returns the kind and the advice for an error. A timeout is classified by its last cause.
fn classify(error: &AcquireError) -> (Kind, String) {
    let (kind, next) = match error {
        AcquireError::TimedOut { last, .. } => return classify(last),
        AcquireError::Held { .. } => (
            Kind::Held,
            "wait longer with --wait; `redquorum status` shows the holder and who waits",
        ),
        AcquireError::NotALock { .. } => (Kind::Config, CHECK_NAME),
        // A client that has started before its nodes learns of their set-up only now.
        AcquireError::NoQuorum { report, .. } if report.cause_kind() == CauseKind::RefusedNodes => {
            (Kind::Config, CHECK_NODES)
        }
        AcquireError::NoQuorum { .. } | AcquireError::PeriodUnknown { .. } => {
            (Kind::NoQuorum, CHECK_NODES)
        }
        AcquireError::StartUnrecorded { .. } => (
            Kind::NoQuorum,
            "run `redquorum doctor`, then start the job again; if this attempt counted, that \
             needs --again",
        ),
        AcquireError::VolatileRecords { can_evict: true, .. } => (
            Kind::Config,
            "do not set noeviction on a cache: once it is full, it would refuse all writes",
        ),
        AcquireError::VolatileRecords { .. } => (Kind::Config, CHECK_NODES),
        AcquireError::AttemptsExhausted { .. } => (
            Kind::AttemptsExhausted,
            "check what that attempt did; --again runs the job once more (name a past period with \
             --once)",
        ),
        AcquireError::NodesTooYoung { report, remaining, .. } => {
            return (Kind::TooYoung, restart_delay_advice(report, *remaining));
        }
        AcquireError::TooSlow { .. } => {
            let next = format!(
                "use a longer --ttl, for which `redquorum bench` measures these nodes; {RAISE_TTL}"
            );
            return (Kind::TooSlow, next);
        }
        AcquireError::TokensExhausted { .. } => {
            (Kind::TokensExhausted, "`redquorum doctor` checks the counter {KEY}:redquorum:fence")
        }
        AcquireError::Invalid(InvalidRequest::MinHoldTooLong { .. }) => {
            let next = format!(
                "raise --ttl, or use --schedule or --once, which need no long TTL; {RAISE_TTL}"
            );
            return (Kind::Usage, next);
        }
        AcquireError::Invalid(_) => (Kind::Usage, "see `redquorum help run`"),
        _ => (Kind::System, "try again"),
    };
    (kind, next.to_owned())
}

fn restart_delay_advice(report: &Report, remaining: Option<Duration>) -> String {
    // Round up and add a second, since the remaining delay is an estimate.
    let limit = remaining.map_or("DURATION".into(), |left| format!("{}s", left.as_secs() + 2));
    let wait = format!("try again with --wait {limit}");
    if report.hint().is_some() {
        format!("{wait}; `redquorum doctor` checks each node")
    } else if !node_errors(report, true).is_empty() {
        format!("run `redquorum doctor` for the nodes that failed, then {wait}")
    } else {
        wait
    }
}

impl From<ReleaseError> for Failure {
    fn from(error: ReleaseError) -> Self {
        Self::new(Kind::Lost, error.to_string())
    }
}

impl From<ListError> for Failure {
    fn from(error: ListError) -> Self {
        let what = with_source(&error);
        match error {
            ListError::Invalid(_) => Self::usage(what),
            ListError::WouldDisturbCache { .. } => Self::config(what),
            ListError::Forbidden { .. } => {
                Self::new(Kind::Forbidden, what).next("use an ACL user with +scan")
            }
            _ => Self::new(Kind::NoQuorum, what).next(CHECK_NODES),
        }
    }
}

impl From<RevokeError> for Failure {
    fn from(error: RevokeError) -> Self {
        let what = with_source(&error);
        let kind = match error {
            RevokeError::NotHeld { .. } => Kind::NotHeld,
            RevokeError::HolderChanged { .. } => Kind::HolderChanged,
            RevokeError::NotRevocable { .. } => Kind::NotRevocable,
            RevokeError::Invalid(_) => return Self::usage(what),
            RevokeError::Forbidden { .. } => {
                return Self::new(Kind::Forbidden, what).next(CHECK_NODES);
            }
            _ => return Self::new(Kind::NoQuorum, what).next(CHECK_NODES),
        };
        Self::new(kind, what).next("`redquorum status` shows the lock on each node")
    }
}

fn with_source(error: &dyn std::error::Error) -> String {
    strip_errno(
        &error.source().map_or_else(|| error.to_string(), |nodes| format!("{error}: {nodes}")),
    )
}
