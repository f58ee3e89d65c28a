//! The calls that run a job's work, and record its result.

use std::fmt::Display;
use std::sync::Arc;

use super::{Once, OnceGuard, OnceRequest, OnceStart};
use crate::client::Guard;
use crate::client::error::{Error, WithLockError};
use crate::client::lock::spawned::{check_held, run_exclusively, spawn_and_join};
use crate::client::lock::work::{finish, watched};
use crate::runtime::executor::thread::applications_runtime;

/// The history's reason for work that was dropped.
const LOCK_LOST: &str = "the lock was lost";

/// # Running the job
impl OnceRequest {
    /// If the period is due, renews the lock while `work` runs to its end, even if this future is
    /// dropped. `Ok` marks the period as done. [`once_per`](crate::LockRequest::once_per) has a
    /// sample.
    ///
    /// The work follows the rules of
    /// [`LockRequest::run_to_completion`](crate::LockRequest::run_to_completion). So it must own
    /// its data, and is dropped when the last validity of a lost lock ends.
    ///
    /// **Work that stops early must return an error,** or the period counts as done. The history
    /// then names only the error's type, unless the work called [`OnceGuard::mark_failed`].
    ///
    /// # Errors
    ///
    /// Those of [`begin`](Self::begin), and those of any `run_to_completion`. After
    /// [`Error::Lost`], the period is done if the work had succeeded.
    ///
    /// # Panics
    ///
    /// If the work panics. The client then releases the lock, and the period stays due.
    ///
    /// # Cancellation safety
    ///
    /// The work either never starts, or goes on without its caller, and its result is recorded. An
    /// attempt may have been counted in both cases.
    pub async fn run_to_completion<T, E, F>(
        self,
        work: impl FnOnce(Arc<OnceGuard>) -> F + Send + 'static,
    ) -> Result<Once<T>, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
        T: Send + 'static,
        E: From<Error> + Send + 'static,
    {
        self.complete_if_due(work, error_type).await
    }

    /// If the period is due, renews the lock while running `work`, which is **cancelled** if the
    /// lock is lost or this future is dropped. `Ok` marks the period as done. For work that must
    /// finish, use [`run_to_completion`](Self::run_to_completion).
    ///
    /// ```no_run
    /// # async fn purge_sessions() -> std::io::Result<u64> { Ok(0) }
    /// # async fn example(
    /// #     redlock: redquorum::Redlock,
    /// #     retention: std::time::Duration,
    /// # ) -> std::io::Result<()> {
    /// use redquorum::Once;
    ///
    /// let job = redlock.lock("purge").once_per("2027-01-31", retention);
    /// match job.run(async |_guard| purge_sessions().await).await? {
    ///     Once::Ran { output, .. } => println!("purged {output} sessions"),
    ///     Once::AlreadyDone => println!("nothing to do"),
    ///     Once::InProgress => {
    ///         println!("another period is still running: ask again later")
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// **Never wrap the work's `Result` in `Ok`:** a job that has failed would count as done. Put
    /// another crate's error
    /// [into a type of your own](crate::Error#another-crates-error-type).
    ///
    /// After an `Err`, the history names only the error's type, unless the work called
    /// [`OnceGuard::mark_failed`]. [`run_reporting`](Self::run_reporting) stores the message.
    ///
    /// # Errors
    ///
    /// Those of [`begin`](Self::begin), [`Error::Lost`], or the work's own.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future drops the work and releases the lock. An attempt may have been counted.
    pub async fn run<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&OnceGuard) -> Result<T, E>,
    ) -> Result<Once<T>, E> {
        self.run_if_due(work, error_type).await
    }

    /// Like [`run`](Self::run), and stores the first 128 bytes of the work's error in the history.
    /// Use it if `redquorum status` should show why a run failed, and the error contains no secret:
    /// anyone who can read the nodes can see it.
    ///
    /// ```no_run
    /// # async fn purge_sessions() -> std::io::Result<u64> { Ok(0) }
    /// # async fn example(
    /// #     redlock: redquorum::Redlock,
    /// #     retention: std::time::Duration,
    /// # ) -> std::io::Result<()> {
    /// let job = redlock.lock("purge").once_per("2027-01-31", retention);
    /// let purged: Option<u64> =
    ///     job.run_reporting(async |_guard| purge_sessions().await).await?.into_output();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As with [`run`](Self::run).
    ///
    /// # Cancellation safety
    ///
    /// As with [`run`](Self::run).
    pub async fn run_reporting<T, E: From<Error> + Display>(
        self,
        work: impl AsyncFnOnce(&OnceGuard) -> Result<T, E>,
    ) -> Result<Once<T>, E> {
        self.run_if_due(work, error_message).await
    }

    async fn run_if_due<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&OnceGuard) -> Result<T, E>,
        describe: fn(&E) -> String,
    ) -> Result<Once<T>, E> {
        let guard = match self.begin().await.map_err(Error::from)? {
            OnceStart::Due(guard) => Arc::new(guard),
            OnceStart::AlreadyDone => return Ok(Once::AlreadyDone),
            OnceStart::InProgress => return Ok(Once::InProgress),
        };
        let ended = watched(&guard, work(&guard)).await;

        let result = match &ended {
            Ok(output) | Err(WithLockError::Lost { output: Some(output), .. }) => {
                for_history(Some(output), describe)
            }
            Err(_) => for_history::<T, E>(None, describe),
        };
        let recorded = guard.record_outcome(result).await;

        let output = finish(guard, ended).await.map_err(Error::from)??;
        Ok(Once::Ran { output, recorded })
    }

    /// `describe` words an error of the work for the history.
    pub(crate) async fn complete_if_due<T, E, F>(
        self,
        work: impl FnOnce(Arc<OnceGuard>) -> F + Send + 'static,
        describe: fn(&E) -> String,
    ) -> Result<Once<T>, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
        T: Send + 'static,
        E: From<Error> + Send + 'static,
    {
        let runtime = applications_runtime().ok_or(Error::NoRuntime)?;
        let guard = match self.begin().await.map_err(Error::from)? {
            OnceStart::Due(guard) => guard,
            OnceStart::AlreadyDone => return Ok(Once::AlreadyDone),
            OnceStart::InProgress => return Ok(Once::InProgress),
        };
        spawn_and_join(&runtime, guard, move |it| complete_and_record(it, work, describe)).await
    }
}

/// Runs the work, records its result, and releases the lock. The outer error is a loss.
async fn complete_and_record<T, E, F: Future<Output = Result<T, E>>>(
    guard: OnceGuard,
    work: impl FnOnce(Arc<OnceGuard>) -> F,
    describe: fn(&E) -> String,
) -> Result<Result<Once<T>, E>, Error> {
    let guard = Arc::new(guard);
    let ended = run_exclusively(&guard, work).await;
    // Before the record is written, which may outlast the lock.
    let held = check_held(guard.locks());

    let result = for_history(ended.as_ref().ok(), describe);
    let recorded = guard.record_outcome(result).await;

    let output = ended?;
    held?;
    let output = finish(guard, Ok(output)).await?;
    Ok(output.map(|output| Once::Ran { output, recorded }))
}

/// What to record of work with this output, or of work that was dropped. A job that succeeded after
/// its lock had ended is done all the same.
fn for_history<T, E>(
    output: Option<&Result<T, E>>,
    describe: fn(&E) -> String,
) -> Result<(), String> {
    output.ok_or(LOCK_LOST)?.as_ref().map(drop).map_err(describe)
}

/// The reason for a failure whose error need not implement `Display`.
pub(crate) fn error_type<E>(_: &E) -> String {
    type_of_error::<E>()
}

pub(crate) fn type_of_error<E>() -> String {
    format!("an error of type {}", std::any::type_name::<E>())
}

pub(crate) fn error_message<E: Display>(error: &E) -> String {
    format!("{error:#}")
}
