//! The calls for work that must finish, even if its caller leaves.

use std::sync::Arc;

use super::guard_trait::Guard;
use super::spawned::{complete_and_release, spawn_and_join};
use super::work::unless_held;
use crate::client::LockRequest;
use crate::client::error::Error;
use crate::runtime::executor::thread::applications_runtime;

/// # Work that must finish
impl<G: Guard> LockRequest<G> {
    /// Waits for the lock, and renews it while `work` runs to its end, even if this future is
    /// dropped. Use it in a request handler that writes.
    ///
    /// A web server drops a handler when its caller hangs up. [`run`](Self::run) then releases the
    /// lock at once, although a write may still be on its way to the database. This call spawns the
    /// work on the caller's Tokio runtime, in the caller's `tracing` span, and renews the lock
    /// until the work has ended.
    ///
    /// ```no_run
    /// # struct Pool;
    /// # async fn credit(_: Pool, _: u64) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(
    /// #     redlock: redquorum::Redlock,
    /// #     pool: Pool,
    /// #     amount: u64,
    /// # ) -> std::io::Result<()> {
    /// // `credit` reads, writes and commits. A commit after this call would not be under the lock.
    /// redlock
    ///     .lock("account:7")
    ///     .run_to_completion(async move |_guard| credit(pool, amount).await)
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// As with [`tokio::spawn`], the work must own what it uses, so a method gives it a clone of
    /// `self`. It does not see the caller's task-local values, and cannot call `spawn_local`.
    ///
    /// If the work returns another crate's error, such as axum's `StatusCode`,
    /// [put it into a type of your own](crate::Error#another-crates-error-type).
    ///
    /// If you limit your open requests with a [`tokio::sync::Semaphore`], move the permit into the
    /// work. It is then kept until the work ends, even if the caller hangs up.
    ///
    /// # The guard
    ///
    /// The lock is held whether or not the work keeps its guard. A clone of the guard, such as one
    /// that moves into `spawn_blocking`, keeps the lock until it is dropped, and in a nested call
    /// the locks around it too. The call does not wait for a clone that outlives the work.
    ///
    /// # If the lock is lost
    ///
    /// The work goes on until the last validity that its guard has shown ends, since nobody else
    /// gets the lock before then. So short work still finishes. Longer work is then **dropped at
    /// its current `await`.** To keep a step whole, begin it only if
    /// [`remaining`](Guard::remaining) exceeds its length. A healthy lock has about two thirds of
    /// its TTL left at least, so choose a TTL of twice your longest step. Each enclosing lock
    /// needs that TTL too, since the guard shows the shortest validity.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> anyhow::Result<()> {
    /// let longest_step = std::time::Duration::from_secs(5);
    /// let work = async move |guard: std::sync::Arc<redquorum::LockGuard>| {
    ///     for batch in 1..=100 {
    ///         anyhow::ensure!(guard.remaining() > longest_step, "the lock is running out");
    ///         println!("importing batch {batch}");
    ///     }
    ///     Ok(())
    /// };
    /// redlock.lock("import").run_to_completion(work).await
    /// # }
    /// ```
    ///
    /// After a loss, the call returns that error, and discards the work's result. So store that
    /// result, such as a payment's ID, inside the work.
    ///
    /// Tasks and threads that the work has spawned go on, and so does a statement that it has
    /// sent. Use a [fencing token](Self::fenced) if such a late write would do harm.
    ///
    /// If the work should outlast its lock, [await the request](crate::LockGuard) in a task of
    /// your own, and keep the guard there.
    ///
    /// # Inside other work
    ///
    /// If work under another lock polls this call, the inner work keeps that lock too, and each one
    /// around it. That holds for locks of any client, and for every call that takes a closure.
    ///
    /// - The outer call does not wait for inner work that it has dropped, as by a timeout. It
    ///   returns, and logs a warning with both keys. Its lock is released when the inner work ends.
    /// - The inner work is dropped when the last validity of any of these locks ends, so its guard
    ///   shows the earliest deadline. The error then names that lock. The locks within that one are
    ///   left to expire, since a write may be on its way.
    /// - What counts is who polls the call when it gets its lock. So a shared future, or a server
    ///   that runs in the work's own task, inherits the locks of that work. A call in
    ///   [`tokio::spawn`] inherits none, and neither does one in `on_main` below.
    /// - A guard that you hold yourself is not inherited. Move it into the work that needs it.
    ///
    /// # If the work hangs
    ///
    /// It keeps its locks. **Stop the work where it runs:** for PostgreSQL, set
    /// `statement_timeout`, as [time limits](Self#time-limits) shows. A Tokio timeout inside the
    /// work, or [`max_hold`](Self::max_hold), would free the lock while the statement goes on.
    ///
    /// # Shutdown
    ///
    /// Call [`close`](crate::Redlock::close) before the runtime ends. It waits for work whose
    /// caller has left, which a web server's graceful shutdown does not. Work that outlasts the
    /// deadline of `close` loses its lock.
    ///
    /// A runtime that ends drops the work. A write may still be on its way, so its locks are left
    /// to expire, as after a crash, and `close` returns `false`.
    ///
    /// actix-web ends its workers' runtimes, and the work on them, before you can call `close`. So
    /// take `Handle::current()` in `main`, and let handlers spawn the call there:
    ///
    /// ```
    /// async fn on_main<T: Send + 'static>(
    ///     main: &tokio::runtime::Handle,
    ///     call: impl Future<Output = T> + Send + 'static,
    /// ) -> T {
    ///     // Dropping it ends only the wait for the lock.
    ///     let mut task = tokio::task::JoinSet::new();
    ///     task.spawn_on(call, main);
    ///     task.join_all().await.remove(0)
    /// }
    /// ```
    ///
    /// In a handler, write `on_main(&main, request.run_to_completion(work)).await`.
    ///
    /// A database connection ends with the runtime that opened it. If a handler opens a pooled
    /// connection on its worker, your work may later get that connection, and lose it during
    /// shutdown. So give the work a pool of its own, or let all users of the pool go through
    /// `on_main`.
    ///
    /// # Errors
    ///
    /// - [`Error::Acquire`], or [`Error::NoRuntime`] outside a Tokio runtime: the work did not
    ///   start.
    /// - [`Error::Lost`]: the lock ended before the work did, whatever the work returned. Or an
    ///   enclosing lock ended, and the work was dropped.
    /// - [`Error::Interrupted`]: the runtime shut down, and dropped the work.
    /// - Otherwise the work's own error, which may be that of an [inner lock](Self::run).
    ///
    /// # Panics
    ///
    /// If the work panics. The client then releases the lock. The panic also ends a loop
    /// around this call, whereas [`lead`](LockRequest::lead) and [`every`](LockRequest::every)
    /// survive it.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future while it waits cancels the request, and the work never starts. Dropping
    /// it later only discards the result. If that is a failure, the client logs a warning. It omits
    /// the text of the work's error, which may contain secrets.
    pub async fn run_to_completion<T, E, F>(
        self,
        work: impl FnOnce(Arc<G>) -> F + Send + 'static,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
        T: Send + 'static,
        E: From<Error> + Send + 'static,
    {
        let runtime = applications_runtime().ok_or(Error::NoRuntime)?;
        let guard = self.acquire_renewed().await.map_err(Error::from)?;
        spawn_and_join(&runtime, guard, |guard| complete_and_release(guard, work)).await
    }

    /// Returns `Ok(None)` if the lock is held, and otherwise runs `work` to its end under the
    /// renewed lock, even if this future is dropped. Use it in a request handler that refuses a
    /// double submit.
    ///
    /// ```no_run
    /// # struct Pool;
    /// # async fn charge_if_unpaid(_: Pool) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: redquorum::Redlock, pool: Pool) -> std::io::Result<()> {
    /// let work = async move |_guard| charge_if_unpaid(pool).await;
    /// if redlock.lock("order:7").try_run_to_completion(work).await?.is_none() {
    ///     println!("a payment is in progress: ask again later");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// **Skipping prevents overlap, not repetition.** A call that comes after the release runs its
    /// work too, so the work must check whether it is still needed. Nor does a skip mean that the
    /// holder will succeed.
    ///
    /// It waits for the holder only if this request sets a [`wait`](Self::wait). Everything else is
    /// as with [`run_to_completion`](Self::run_to_completion).
    ///
    /// # Errors
    ///
    /// As with [`run_to_completion`](Self::run_to_completion). Only
    /// [contention](crate::AcquireError::is_contention) for this lock yields `Ok(None)`. An outage,
    /// a lost lock and every error of the work stay errors.
    ///
    /// # Panics
    ///
    /// If the work panics. The client then releases the lock.
    ///
    /// # Cancellation safety
    ///
    /// As with [`run_to_completion`](Self::run_to_completion): the work either never starts, or
    /// goes on without its caller.
    pub async fn try_run_to_completion<T, E, F>(
        self,
        work: impl FnOnce(Arc<G>) -> F + Send + 'static,
    ) -> Result<Option<T>, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
        T: Send + 'static,
        E: From<Error> + Send + 'static,
    {
        let runtime = applications_runtime().ok_or(Error::NoRuntime)?;
        let Some(guard) = unless_held(self.without_default_wait().acquire_renewed().await)? else {
            return Ok(None);
        };
        spawn_and_join(&runtime, guard, |guard| complete_and_release(guard, work)).await.map(Some)
    }
}
