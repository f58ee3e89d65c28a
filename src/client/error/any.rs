//! One error type for callers that only pass errors on.

use std::{fmt, io};

use super::acquire::AcquireError;
use super::build::BuildError;
use super::change::ChangeError;
use super::extend::ExtendError;
use super::query::{LeaderError, ListError, QueryError, RevokeError};
use super::release::ReleaseError;
use super::resume::ResumeError;
use super::with_lock::WithLockError;
use crate::config::InvalidRequest;
use crate::protocol::lock::message::{Explanation, Key};
use crate::runtime::epoch::watched::Lost;

/// Any error of this crate. All others convert into it with `?`.
///
/// ```no_run
/// async fn report(nodes: &str) -> Result<(), redquorum::Error> {
///     let builder = redquorum::Redlock::builder().node_list(nodes);
///     let redlock = builder.prefix("locks:billing:").build().await?;
///     redlock.acquire("report").await?.release().await?;
///     Ok(())
/// }
/// ```
///
/// Each operation has its own error type, such as [`AcquireError`], which explains how to respond
/// to each variant. The [guide](crate::docs::guide#errors) shows a service that does so.
///
/// # Formats
///
/// | Format | Content |
/// | --- | --- |
/// | `{error}` | What has failed and why, without addresses, hosts or advice. An error of the nodes names the lock, with its prefix. An invalid setting says what to change |
/// | `{error:#}` | That text, each node's reply, and advice. Reporters such as `anyhow` get the replies and the advice through `source()` |
/// | `{error:?}` | The raw struct, which Rust prints if `main` returns the error |
///
/// # Another crate's error type
///
/// The work's error type must convert from this one. You cannot add that conversion to axum's
/// `StatusCode` or tonic's `Status`. So put such an error into a type of your own, and convert it
/// back after the call:
///
/// ```no_run
/// use axum::http::StatusCode;
/// use redquorum::Redlock;
///
/// #[derive(Debug, thiserror::Error)]
/// enum WorkError {
///     #[error(transparent)]
///     Lock(#[from] redquorum::Error),
///     #[error("the work failed: {0}")]
///     Work(StatusCode),
/// }
///
/// impl From<WorkError> for StatusCode {
///     fn from(error: WorkError) -> Self {
///         eprintln!("{error:#}");
///         match error {
///             WorkError::Work(status) => status,
///             // The work did not start.
///             WorkError::Lock(redquorum::Error::Acquire(_)) => Self::SERVICE_UNAVAILABLE,
///             // The work may be half done.
///             WorkError::Lock(_) => Self::INTERNAL_SERVER_ERROR,
///         }
///     }
/// }
///
/// async fn pay_invoice(redlock: &Redlock, id: u64) -> Result<(), StatusCode> {
///     let work = async move |_guard| pay_if_unpaid(id).await.map_err(WorkError::Work);
///     Ok(redlock.lock(format!("invoice:{id}")).run_to_completion(work).await?)
/// }
///
/// async fn pay_if_unpaid(_id: u64) -> Result<(), StatusCode> {
///     Ok(()) // your work
/// }
/// ```
///
/// **Never wrap the work's `Result` in `Ok`,** although that compiles too. The client then sees a
/// success. A [scheduled job](crate::docs::jobs) that has failed is recorded as done, and is not
/// retried. If the work fails after its HTTP caller has hung up, nothing is logged.
///
/// actix-web's `Error` and `HttpResponse` are not `Send`, so work under `run_to_completion` cannot
/// return them. Let the work return plain data, and build the response after the call. For errors,
/// implement `ResponseError` for your own type.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The client was not built.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The lock that this error names was not acquired. If that was an inner lock, the work around
    /// it had started.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// The lock was not extended.
    #[error(transparent)]
    Extend(#[from] ExtendError),
    /// The release came too late, or was not confirmed.
    #[error(transparent)]
    Release(#[from] ReleaseError),
    /// The lock was not resumed from its parts.
    #[error(transparent)]
    Resume(#[from] ResumeError),
    /// The client's node lists were not changed.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The leader is not known.
    #[error(transparent)]
    Leader(#[from] LeaderError),
    /// The locks were not listed.
    #[error(transparent)]
    List(#[from] ListError),
    /// The lock was not revoked.
    #[error(transparent)]
    Revoke(#[from] RevokeError),
    /// A setting or request is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidRequest),
    /// The lock was lost while it was in use. Stop the work. [`is_lost`](Self::is_lost) also covers
    /// a loss that an extension, a release or a resumption reports.
    /// [Troubleshooting](crate::docs::troubleshooting#a-lock-was-lost) has each reason's cure.
    #[error(fmt = lost)]
    #[non_exhaustive]
    Lost {
        /// The key on the servers, if the original error named it.
        key: Option<Key>,
        /// Why the lock was lost.
        reason: Lost,
        /// Why it was not renewed, if [`LockRequest::run`](crate::LockRequest::run) knows. See
        /// [`LockGuard::extension_failure`](crate::LockGuard::extension_failure).
        cause: Option<String>,
        /// The same in its parts.
        #[doc(hidden)]
        explanation: Option<Explanation>,
    },
    /// A job's history or a semaphore's permits are not known.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// [`run_to_completion`](crate::LockRequest::run_to_completion) was polled outside a Tokio
    /// runtime. Nothing was sent.
    #[error(
        "`run_to_completion` needs a Tokio runtime for its work: call it inside one, or use `run`"
    )]
    NoRuntime,
    /// The runtime shut down during [`run_to_completion`](crate::LockRequest::run_to_completion).
    /// The work may be half done, and its lock is left to expire. To avoid that, call
    /// [`close`](crate::Redlock::close) before the runtime ends.
    #[error(
        "the work under lock \"{key}\" may be unfinished, because its Tokio runtime has shut down"
    )]
    #[non_exhaustive]
    Interrupted {
        /// The key on the servers; of several, the first.
        key: Key,
    },
}

fn lost(
    key: &Option<Key>,
    reason: &Lost,
    _cause: &Option<String>,
    explanation: &Option<Explanation>,
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    match key {
        Some(key) => write!(f, "lock \"{key}\" was lost: {reason}")?,
        None => write!(f, "lock was lost: {reason}")?,
    }
    let Some(why) = explanation else { return Ok(()) };
    if f.alternate() { write!(f, " ({why})") } else { write!(f, " ({})", why.observed()) }
}

impl Error {
    /// Adds the cause to a loss.
    pub(crate) fn caused_by(mut self, why: Option<Explanation>) -> Self {
        if let Self::Lost { cause, explanation, .. } = &mut self {
            *cause = why.as_ref().map(Explanation::to_string);
            *explanation = why;
        }
        self
    }

    /// Whether the lock was not acquired because another client has it. See
    /// [`AcquireError::is_contention`].
    pub fn is_contention(&self) -> bool {
        matches!(self, Self::Acquire(error) if error.is_contention())
    }

    /// Whether a lock had ended while it was in use, whichever call has found that: one that runs
    /// work, an extension, a release or a resumption. The work may have overlapped with another
    /// holder's. A lock whose extension, release or resumption is only unconfirmed is not lost.
    ///
    /// ```no_run
    /// # async fn import(_: &redquorum::Redlock) -> Result<(), redquorum::Error> { Ok(()) }
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), redquorum::Error> {
    /// match import(&redlock).await {
    ///     Err(error) if error.is_lost() => println!("check what was imported: {error}"),
    ///     result => result?,
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn is_lost(&self) -> bool {
        matches!(
            self,
            Self::Lost { .. }
                | Self::Extend(ExtendError::Lost { .. } | ExtendError::Expired { .. })
                | Self::Release(ReleaseError::TakenOver { .. } | ReleaseError::Expired { .. })
                | Self::Resume(ResumeError::Lost { .. } | ResumeError::Expired { .. })
        )
    }
}

impl From<Lost> for Error {
    fn from(reason: Lost) -> Self {
        Self::Lost { key: None, reason, cause: None, explanation: None }
    }
}

/// Drops the output of work that ended after its lock.
impl<T> From<WithLockError<T>> for Error {
    fn from(error: WithLockError<T>) -> Self {
        match error {
            WithLockError::Acquire(error) => Self::Acquire(error),
            WithLockError::Lost { key, reason, .. } => {
                Self::Lost { key: Some(key), reason, cause: None, explanation: None }
            }
        }
    }
}

/// Lets [`LockRequest::run`](crate::LockRequest::run) take work that returns [`io::Result`].
///
/// The crate's other error types do not convert into [`io::Error`] directly. Convert them into
/// [`Error`] first, as in `guard.release().await.map_err(redquorum::Error::from)?`.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}
