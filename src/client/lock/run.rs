//! Work under a lock that returns a `Result`.

use std::sync::Arc;

use super::guard_trait::Guard;
use super::work::{finish, loss_cause, unless_held, watched};
use crate::client::LockRequest;
use crate::client::error::Error;

/// # Work that may stop at any `await`
impl<G: Guard> LockRequest<G> {
    /// Waits for the lock, and renews it while running `work`, which is **cancelled** if the lock
    /// is lost or this future is dropped.
    ///
    /// **The work may stop at any `await`,** as when a web server's caller hangs up. For a request
    /// handler that writes, use [`run_to_completion`](LockRequest::run_to_completion). With either,
    /// commit inside the work, or the next holder may read the old data.
    ///
    /// Do not use it to fill a cache from a handler either. If callers hang up sooner than the
    /// entry is computed, each hang-up cancels the work, and the cache is never filled.
    ///
    /// The lock's errors are returned in the work's error type. That type can be `anyhow::Error`,
    /// `Box<dyn Error>`, `io::Error`, or your own with `#[from] redquorum::Error`. Put another
    /// crate's error, such as axum's `StatusCode`,
    /// [into a type of your own](crate::Error#another-crates-error-type). If the closure
    /// uses `?` and ends in `Ok(…)`, state its return type: Rust cannot infer a type between two
    /// `?`.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # async fn download() -> std::io::Result<String> { Ok(String::new()) }
    /// let lines = redlock
    ///     .lock("report")
    ///     .run(async |_guard| -> std::io::Result<_> {
    ///         Ok(download().await?.lines().count())
    ///     })
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Write the closure in place, as above. If it is first stored in a variable, Rust cannot infer
    /// that it takes the guard by a reference of any lifetime, and reports that its implementation
    /// is "not general enough":
    ///
    /// ```compile_fail
    /// # async fn example(redlock: redquorum::Redlock) {
    /// let work = async |_guard| std::io::Result::Ok(());
    /// redlock.lock("report").run(work).await;
    /// # }
    /// ```
    ///
    /// # Work that blocks
    ///
    /// Renewal goes on while the work blocks its thread. It also goes on while the work is stuck:
    /// see [time limits](Self#time-limits).
    ///
    /// Do not use `spawn_blocking` inside `run`, or `tokio::fs`, which is built on it. If the
    /// future is dropped, the lock is released while the thread goes on. Use
    /// [`run_to_completion`](LockRequest::run_to_completion), or give the thread the guard:
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::{Duration, Instant};
    /// # fn render(_page: u32) {}
    /// let guard = redlock.lock("report").await?;
    /// let deadline = Instant::now() + Duration::from_secs(600);
    /// let is_complete = tokio::task::spawn_blocking(move || {
    ///     for page in 1..=100 {
    ///         if !guard.is_valid() || Instant::now() > deadline {
    ///             return false;
    ///         }
    ///         render(page);
    ///     }
    ///     // Dropping the guard releases the lock.
    ///     guard.is_valid()
    /// })
    /// .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Acquire`] if the work did not start. [`Error::Lost`] if the lock ended before the
    /// work did, whatever the work returned. Otherwise the work's own error, after the lock was
    /// released.
    ///
    /// If the work takes another lock, that lock's error passes through as the work's own. An
    /// [`Error::Acquire`] then does not mean that nothing was done. To have all locks before the
    /// work starts, use [`lock_all`](crate::Redlock::lock_all).
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future drops the work and releases the lock in the background. If the work has
    /// called [`run_to_completion`](Self::run_to_completion), the lock stays until that inner work
    /// has ended.
    pub async fn run<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&G) -> Result<T, E>,
    ) -> Result<T, E> {
        let guard = self.acquire_renewed().await.map_err(Error::from)?;
        // Boxed, so that a call takes no memory for its work while it waits.
        Box::pin(run_and_release(guard, work)).await
    }

    /// Returns `Ok(None)` if the lock is held, and otherwise renews it while running `work`, which
    /// is **cancelled** if the lock is lost or this future is dropped.
    ///
    /// It waits for the holder only if this request sets a [`wait`](Self::wait). The client's wait
    /// does not apply. For work that must finish, use
    /// [`try_run_to_completion`](LockRequest::try_run_to_completion).
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # async fn check_links() -> std::io::Result<()> { Ok(()) }
    /// if redlock.lock("link-check").try_run(async |_guard| check_links().await).await?.is_none() {
    ///     println!("skipped: the next call tries again");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// **A skip does not mean that the work gets done.** The holder may fail, or may be dead, since
    /// a killed process keeps its lock for up to one TTL. So do not acknowledge a skipped message:
    /// leave it in its queue, or wait with [`run`](Self::run).
    ///
    /// A lock needs a key of its own. If the work stored its data under the lock's key, every later
    /// call would be skipped.
    ///
    /// The lock also counts as held if somebody is about to get it, or waits for it: see
    /// [`without_waiting`](Self::without_waiting).
    ///
    /// # Errors
    ///
    /// As with [`run`](Self::run). Only [contention](crate::AcquireError::is_contention) for this
    /// lock yields `Ok(None)`. An outage, the restart delay of new servers, a lost lock and every
    /// error of the work stay errors.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future drops the work and releases the lock in the background.
    #[doc(alias = "try_lock")]
    pub async fn try_run<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&G) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let Some(guard) = unless_held(self.without_default_wait().acquire_renewed().await)? else {
            return Ok(None);
        };
        Box::pin(run_and_release(guard, work)).await.map(Some)
    }
}

async fn run_and_release<G: Guard, T, E: From<Error>>(
    guard: G,
    work: impl AsyncFnOnce(&G) -> Result<T, E>,
) -> Result<T, E> {
    let guard = Arc::new(guard);
    let ended = watched(&guard, work(&guard)).await;
    let cause = if ended.is_err() { loss_cause(guard.locks()) } else { None };
    finish(guard, ended).await.map_err(|error| Error::from(error).caused_by(cause))?
}
