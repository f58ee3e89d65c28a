//! The error of work that runs under a lock.

use std::fmt;

use thiserror::Error;

use crate::client::error::AcquireError;
use crate::protocol::lock::message::Key;
use crate::runtime::epoch::watched::Lost;

/// The lock was not acquired, or was lost before the work finished. `T` is the work's output.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// use redquorum::WithLockError;
///
/// match redlock.with_lock("report", async |_guard| "four pages").await {
///     Ok(report) => println!("{report}"),
///     Err(WithLockError::Lost { reason, output: None, .. }) => println!("half done: {reason}"),
///     Err(WithLockError::Lost { output: Some(report), .. }) => {
///         println!("{report}, but another holder may have worked at the same time")
///     }
///     Err(error) => println!("not begun: {error}"),
/// }
/// # Ok(())
/// # }
/// ```
///
/// The error never prints the output, so `T` need not be [`Debug`](std::fmt::Debug). To return the
/// error from a function with a different output type, discard the output:
///
/// ```no_run
/// # use redquorum::{Redlock, WithLockError};
/// async fn pages(redlock: &Redlock) -> Result<usize, WithLockError> {
///     let report = redlock.with_lock("report", async |_guard| "four pages").await;
///     Ok(report.map_err(WithLockError::without_output)?.len())
/// }
/// ```
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum WithLockError<T = ()> {
    /// The lock was not acquired, so the work did not start.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// The lock was lost before the work finished. Async work was dropped at its next `await`. Work
    /// that did not await again, or blocking work, ran to completion, partly without the lock.
    #[error("lock \"{key}\" was lost before its work had ended: {reason}")]
    Lost {
        /// The key on the servers.
        key: Key,
        /// Why the lock was lost.
        reason: Lost,
        /// The work's output, if it ran to completion.
        output: Option<T>,
    },
}

impl<T> WithLockError<T> {
    /// Whether the work did not start because another client has the lock. See
    /// [`AcquireError::is_contention`].
    pub fn is_contention(&self) -> bool {
        matches!(self, Self::Acquire(error) if error.is_contention())
    }

    /// The work's output, if it ran to completion. Part of that work was done without the lock.
    pub fn into_output(self) -> Option<T> {
        match self {
            Self::Acquire(_) => None,
            Self::Lost { output, .. } => output,
        }
    }

    /// Discards the work's output, so that the error no longer depends on its type.
    pub fn without_output(self) -> WithLockError {
        match self {
            Self::Acquire(error) => WithLockError::Acquire(error),
            Self::Lost { key, reason, .. } => WithLockError::Lost { key, reason, output: None },
        }
    }
}

impl<T> fmt::Debug for WithLockError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acquire(error) => f.debug_tuple("Acquire").field(error).finish(),
            Self::Lost { key, reason, output } => {
                let output = output.as_ref().map(|_| format_args!("_"));
                f.debug_struct("Lost")
                    .field("key", key)
                    .field("reason", reason)
                    .field("output", &output)
                    .finish()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error carries an output of any type, and never prints it.
    #[test]
    fn with_lock_error_carries_the_output_without_printing_it() {
        struct Secret(u32);
        let lost =
            |output| WithLockError::Lost { key: Key::new(*b"k"), reason: Lost::Expired, output };
        let error = || lost(Some(Secret(7)));

        assert_eq!(
            format!("{:?}", error()),
            "Lost { key: \"k\", reason: Expired, output: Some(_) }"
        );
        let text = "lock \"k\" was lost before its work had ended: the lock expired";
        assert_eq!(error().to_string(), text);
        assert_eq!(error().into_output().map(|secret| secret.0), Some(7));
        assert!(lost(None).into_output().is_none());
        let boxed: Box<dyn std::error::Error + Send + Sync> = error().into();
        assert_eq!(boxed.to_string(), text);
        assert!(
            !error().is_contention()
                && !WithLockError::<()>::from(AcquireError::Closed).is_contention()
        );
        let bare: WithLockError = error().without_output();
        assert_eq!(bare.to_string(), text);
        assert_eq!(bare.into_output(), None);
    }

    /// Work that did not start has no output.
    #[test]
    fn with_lock_error_has_no_output_if_the_work_never_started() {
        let error = WithLockError::<u32>::from(AcquireError::Closed);
        assert_eq!(format!("{error:?}"), "Acquire(Closed)");
        assert!(matches!(
            error.clone().without_output(),
            WithLockError::Acquire(AcquireError::Closed)
        ));
        assert_eq!(error.into_output(), None);
    }
}
