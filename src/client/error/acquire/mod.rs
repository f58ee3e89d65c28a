//! Why a lock was not acquired.

mod construction;
mod volatile_records;
mod wording;

use std::error::Error;
use std::time::Duration;

use super::NodeTroubles;
use crate::client::report::job_run::JobRun;
use crate::client::report::replies::Report;
use crate::config::InvalidRequest;
use crate::protocol::lock::message::Key;
use crate::runtime::lease::cause::CauseKind;

/// Why a lock was not acquired. The attempt's keys are deleted before the error is returned; nodes
/// that do not reply in time are cleaned up in the background.
///
/// `{error}` is a short text that names the lock, but no address. `{error:#}` adds each node's
/// reply or a job's last run, and advice for the operator.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// use redquorum::AcquireError;
///
/// match redlock.try_acquire("report").await {
///     Ok(guard) => guard.release().await?,
///     Err(AcquireError::Held { .. }) => println!("another client has it: try again later"),
///     Err(AcquireError::NodesTooYoung { remaining, .. }) => {
///         println!("nodes were restarted: wait {remaining:?}")
///     }
///     Err(error) => eprintln!("check the nodes: {error:#}"),
/// }
/// # Ok(())
/// # }
/// ```
///
/// # HTTP status
///
/// | Error | Suggested status |
/// | --- | --- |
/// | [`is_contention`](Self::is_contention) | 423 |
/// | [`is_overload`](Self::is_overload) | 429 or 503 |
/// | Otherwise [`is_retryable`](Self::is_retryable) | 503 |
/// | `AttemptsExhausted` | 409 |
/// | `Invalid` | 400 if your caller chose the name, otherwise 500 |
/// | Any other | 500, since no retry helps |
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum AcquireError {
    /// Another client holds the lock, is about to, or waits for it, or a semaphore is full. Try
    /// again later.
    Held {
        /// The key on the servers. For a semaphore, that of the last slot tried.
        key: Key,
        /// Each node's reply.
        report: Report,
    },
    /// The lock's key has a value that can be no lock's, such as a counter or JSON text. Give
    /// locks a prefix, or names of their own. Redis 6.2 and Kvrocks do not return the key's value
    /// when they refuse a lock, so a request can get [`Held`](Self::Held) there instead, even if it
    /// waits.
    #[non_exhaustive]
    NotALock {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        report: Report,
    },
    /// Too few nodes replied. This is an outage, not contention: check the nodes. If the client was
    /// too busy to ask them, [`is_overload`](Self::is_overload) says so.
    NoQuorum {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        report: Report,
    },
    /// Enough nodes replied, but too many are in their restart delay because they are new or may
    /// have lost data. Retry after `remaining`.
    NodesTooYoung {
        /// The key on the servers.
        key: Key,
        /// Enough nodes vote after at least this time; `None` if that is not known yet. It assumes
        /// that the nodes which have not replied will vote, so a retry can fail again.
        remaining: Option<Duration>,
        /// Each node's reply.
        report: Report,
    },
    /// A quorum granted the lock, but too little validity was left by then. Use closer nodes,
    /// or [raise the TTL](crate::docs::operations#raise-a-ttl).
    TooSlow {
        /// The key on the servers.
        key: Key,
        /// The validity that was left.
        remaining: Duration,
        /// The minimum validity of a new lock.
        needed: Duration,
        /// Each node's reply.
        report: Report,
    },
    /// On too many nodes, the key's fencing counter is near 2^53 or is not a number. Retrying does
    /// not help, but the lock can still be acquired without `fenced`. See
    /// [how to recover](crate::docs::fencing#a-damaged-counter).
    TokensExhausted {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        report: Report,
    },
    /// The wait ended before the lock could be acquired.
    TimedOut {
        /// How long the client waited.
        waited: Duration,
        /// Why the last attempt failed.
        last: Box<AcquireError>,
    },
    /// The client is closing, or was closed. Leave the work to another instance.
    Closed,
    /// The request is invalid. Nothing was sent.
    Invalid(InvalidRequest),
    /// The runtime of a client [without its own thread](crate::RedlockBuilder::on_current_runtime)
    /// has shut down, or this is a forked process. Build another client.
    RuntimeEnded,
    /// The operating system provided no random bytes for the lock's value. Nothing was sent.
    NoRandomness(String),
    /// Too few nodes replied for [`once_per`](crate::LockRequest::once_per) to know whether the
    /// period is done. The job did not run. This can end even `wait_forever`, so try again.
    #[non_exhaustive]
    PeriodUnknown {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        nodes: NodeTroubles,
    },
    /// The job has not succeeded in this period, and has used up its
    /// [`attempts`](crate::OnceRequest::attempts), possibly in processes that were killed. Alert
    /// someone: `redquorum status` shows the history.
    #[non_exhaustive]
    AttemptsExhausted {
        /// The key on the servers.
        key: Key,
        /// How many attempts were made.
        attempts: u32,
        /// The last of them, if the job's history has it.
        last: Option<Box<JobRun>>,
    },
    /// The job did not run, because no quorum recorded its start while the lock was valid. The
    /// attempt may still count. This can end even `wait_forever`, so try again.
    #[non_exhaustive]
    StartUnrecorded {
        /// The key on the servers.
        key: Key,
        /// What each node replied.
        nodes: NodeTroubles,
    },
    /// The job did not run, because no majority of the nodes would keep its records. No attempt was
    /// counted. Correct the servers, or see
    /// [`allow_volatile_records`](crate::OnceRequest::allow_volatile_records).
    #[non_exhaustive]
    VolatileRecords {
        /// The key on the servers.
        key: Key,
        /// Whether a node can evict keys.
        can_evict: bool,
        /// Whether a node has no append-only file, and no replicas that make up for it.
        lacks_append_only_file: bool,
        /// The settings of each such node, and how to correct them.
        nodes: NodeTroubles,
    },
}

impl Error for AcquireError {
    /// Each node's reply if anything was sent, or a job's last run.
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::PeriodUnknown { nodes, .. }
            | Self::StartUnrecorded { nodes, .. }
            | Self::VolatileRecords { nodes, .. } => Some(nodes),
            Self::AttemptsExhausted { last, .. } => last.as_deref().map(|run| run as _),
            _ => self.report().map(|report| report as _),
        }
    }
}

impl AcquireError {
    /// Whether the acquire failed because of other clients, rather than an outage or an invalid
    /// request. For [`TimedOut`](Self::TimedOut), this describes the last attempt.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// match redlock.lock("report").wait(Duration::from_secs(2)).await {
    ///     Ok(guard) => guard.release().await?,
    ///     Err(error) if error.is_contention() => println!("try again later"),
    ///     Err(error) => eprintln!("check the nodes: {error:#}"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn is_contention(&self) -> bool {
        match self {
            Self::Held { .. } => true,
            Self::TimedOut { last, .. } => last.is_contention(),
            _ => false,
        }
    }

    /// Whether the same request can succeed later, without a change of the program or the keys.
    /// That is so after contention, an overload, an outage or a restart delay.
    ///
    /// It is also so for [`Closed`](Self::Closed), since another instance can serve the request.
    /// This client cannot, so end a retry loop once it [is closing](crate::Redlock::is_closing).
    ///
    /// It speaks only of this lock. If that is an inner lock, the work around the request may have
    /// taken steps that must not repeat.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// match redlock.lock("report").await {
    ///     Ok(guard) => guard.release().await?,
    ///     Err(error) if error.is_retryable() => println!("put the message back: {error}"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Held { .. }
            | Self::NoQuorum { .. }
            | Self::NodesTooYoung { .. }
            | Self::TooSlow { .. }
            | Self::PeriodUnknown { .. }
            | Self::StartUnrecorded { .. }
            | Self::Closed => true,
            Self::TimedOut { last, .. } => last.is_retryable(),
            Self::NotALock { .. }
            | Self::TokensExhausted { .. }
            | Self::Invalid(_)
            | Self::RuntimeEnded
            | Self::NoRandomness(_)
            | Self::AttemptsExhausted { .. }
            | Self::VolatileRecords { .. } => false,
        }
    }

    /// Whether the request ran out of time inside this client, behind its other requests. The error
    /// is then a [`NoQuorum`](Self::NoQuorum), or a [`TimedOut`](Self::TimedOut) with one, although
    /// the nodes may be healthy. Shed load instead of retrying at once.
    ///
    /// If a process asks for more locks than the nodes can grant, the client holds the excess back,
    /// so that the nodes still have time to renew held locks. That needs no setting. But each such
    /// request costs CPU time. If your process runs short of it, refuse excess calls before you ask
    /// for the lock, for example with a `tokio::sync::Semaphore`.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// match redlock.try_acquire("report").await {
    ///     Ok(guard) => guard.release().await?,
    ///     Err(error) if error.is_overload() => println!("429 Too Many Requests"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn is_overload(&self) -> bool {
        matches!(self.report().map(Report::cause_kind), Some(CauseKind::Overload { .. }))
    }

    /// Whether another guard of this client holds the lock. Locks are not reentrant, so a task that
    /// keeps the guard in a variable waits for itself. Work in a closure gets
    /// [`InvalidRequest::HeldByOwnWork`] at once. May be wrongly `false` on Redis 6.2 and Kvrocks,
    /// which do not name the holder when they refuse an attempt.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let _guard = redlock.acquire("report").await?;
    /// let again = redlock.try_acquire("report").await;
    /// assert!(again.is_err_and(|error| error.is_held_by_this_client()));
    /// # Ok(())
    /// # }
    /// ```
    pub fn is_held_by_this_client(&self) -> bool {
        if let Self::Invalid(why) = self {
            return matches!(why, InvalidRequest::HeldByOwnWork { .. });
        }
        matches!(
            self.report().map(Report::cause_kind),
            Some(CauseKind::OwnLock | CauseKind::FullSemaphore { is_own_slot: true })
        )
    }

    /// The holder's abbreviated value, if the nodes reported it in the last attempt. A redquorum
    /// holder logs the same value.
    pub fn holder(&self) -> Option<&str> {
        self.report()?.holder()
    }

    /// Each node's reply in the last attempt, or `None` if nothing was sent.
    pub fn report(&self) -> Option<&Report> {
        match self {
            Self::Held { report, .. }
            | Self::NotALock { report, .. }
            | Self::NoQuorum { report, .. }
            | Self::NodesTooYoung { report, .. }
            | Self::TokensExhausted { report, .. }
            | Self::TooSlow { report, .. } => Some(report),
            Self::TimedOut { last, .. } => last.report(),
            Self::Closed
            | Self::RuntimeEnded
            | Self::Invalid(_)
            | Self::NoRandomness(_)
            | Self::PeriodUnknown { .. }
            | Self::AttemptsExhausted { .. }
            | Self::StartUnrecorded { .. }
            | Self::VolatileRecords { .. } => None,
        }
    }

    /// The `outcome` label for metrics, which describes the last attempt.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::Held { .. } => "contended",
            Self::NotALock { .. } => "not_a_lock",
            Self::NoQuorum { .. } if self.is_overload() => "overloaded",
            Self::NoQuorum { .. } | Self::PeriodUnknown { .. } | Self::StartUnrecorded { .. } => {
                "no_quorum"
            }
            Self::NodesTooYoung { .. } => "too_young",
            Self::TooSlow { .. } => "too_late",
            Self::TokensExhausted { .. } => "tokens_exhausted",
            Self::TimedOut { last, .. } => last.label(),
            Self::Closed => "closed",
            Self::RuntimeEnded => "runtime_ended",
            Self::NoRandomness(_) => "no_randomness",
            // Never reported: these are not counted as acquires.
            Self::Invalid(_) | Self::AttemptsExhausted { .. } | Self::VolatileRecords { .. } => {
                "invalid"
            }
        }
    }
}
