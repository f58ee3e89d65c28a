//! Work under a lock that runs in a task of its own, so that its caller cannot cut it off.

use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tracing::Instrument;

use super::guard_trait::Guard;
use super::work::{loss, release_after_work, released, unless_held, within_last_validity};
use crate::client::error::Error;
use crate::client::{LockGuard, LockRequest};
use crate::protocol::lock::message::Key;
use crate::runtime::executor::thread::applications_runtime;
use crate::sync::Mutex;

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
    /// [put it into a type of your own](crate::docs::errors#another-crates-error-type).
    ///
    /// The work keeps only this lock. Inside [`run`](Self::run), a caller that hangs up still frees
    /// the outer one.
    ///
    /// If you limit your open requests with a [`tokio::sync::Semaphore`], move the permit into the
    /// work. It is then kept until the work ends, even if the caller hangs up.
    ///
    /// # The guard
    ///
    /// The lock is held whether or not the work keeps its guard. A clone of the guard, such as one
    /// that moves into `spawn_blocking`, keeps the lock until it is dropped. The call does not wait
    /// for a clone that outlives the work.
    ///
    /// # If the lock is lost
    ///
    /// The work goes on until the last validity that its guard has shown ends, since nobody else
    /// gets the lock before then. So short work still finishes. Longer work is then **dropped at
    /// its current `await`.** To keep a step whole, begin it only if
    /// [`remaining`](Guard::remaining) exceeds its length. A healthy lock has about two thirds of
    /// its TTL left at least, so choose a TTL of twice your longest step.
    ///
    /// Tasks and threads that the work has spawned go on, and so does a statement that it has
    /// sent. Use a [fencing token](Self::fenced) if such a late write would do harm.
    ///
    /// If the work should outlast its lock, [await the request](LockGuard) in a task of your own,
    /// and keep the guard there.
    ///
    /// The call then returns the loss, and discards the work's result. So record a receipt, such
    /// as a payment's ID, inside the work.
    ///
    /// # If the work hangs
    ///
    /// It keeps its lock. **Stop the work where it runs:** for PostgreSQL, set `statement_timeout`,
    /// as [time limits](Self#time-limits) shows. A Tokio timeout inside the work, or
    /// [`max_hold`](Self::max_hold), would free the lock while the statement goes on.
    ///
    /// # Shutdown
    ///
    /// Call [`close`](crate::Redlock::close) before the runtime ends. It waits for work whose
    /// caller has left, which a web server's graceful shutdown does not. Work that outlasts the
    /// deadline of `close` loses its lock. A closing client grants no more locks, so take all that
    /// the work needs before it starts.
    ///
    /// A runtime that ends drops the work. A write may still be on its way, so the lock is left to
    /// expire, as after a crash, and `close` returns `false`.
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
    /// - [`Error::Lost`]: the lock ended before the work did, whatever the work returned.
    /// - [`Error::Interrupted`]: the runtime shut down, and dropped the work.
    /// - Otherwise the work's own error, which may be that of an [inner lock](Self::run).
    ///
    /// # Panics
    ///
    /// If the work panics. The client then releases the lock. The panic ends a loop around this
    /// call, unless you [catch it with a task](crate::docs::guide#keep-one-instance-active).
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
        spawn_and_join(&runtime, guard, work).await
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
        spawn_and_join(&runtime, guard, work).await.map(Some)
    }
}

/// Starts the work in a task, and returns the future of its result. Not an `async fn`, whose
/// arguments would take room in every call that still waits for its lock.
fn spawn_and_join<G: Guard, T, E, F>(
    runtime: &Handle,
    guard: G,
    work: impl FnOnce(Arc<G>) -> F + Send + 'static,
) -> impl Future<Output = Result<T, E>>
where
    F: Future<Output = Result<T, E>> + Send + 'static,
    T: Send + 'static,
    E: From<Error> + Send + 'static,
{
    let key = guard.locks()[0].key().clone();
    let slot = Arc::new(ResultSlot { key, state: Mutex::new(Completion::Unfinished) });
    let task = {
        let slot = slot.clone();
        async move {
            let result = complete_and_release(guard, work).await;
            slot.replace(Completion::Finished(result));
        }
    };

    crate::task::spawn(runtime, Box::pin(task.in_current_span())).map(move |joined| {
        let completion = slot.replace(Completion::Delivered);
        if let Err(Ok(panic)) = joined.map_err(JoinError::try_into_panic) {
            resume_unwind(panic);
        }
        match completion {
            Completion::Finished(result) => result?,
            _ => Err(Error::Interrupted { key: slot.key.clone() }.into()),
        }
    })
}

/// Runs the work for as long as nobody else can get the lock. The error is a loss.
///
/// The work gets an `Arc`, because stable Rust cannot require a future that borrows its argument to
/// be `Send`. An owned guard would be dropped at once by a closure that ignores it.
async fn complete_and_release<G: Guard, F: Future>(
    guard: G,
    work: impl FnOnce(Arc<G>) -> F,
) -> Result<F::Output, Error> {
    // A busy runtime may start the task after the lock has ended.
    check_held(&guard)?;
    let guard = Arc::new(guard);
    let output = {
        let work = pin!(work(guard.clone()));
        leaving_lock_if_dropped(&*guard, pin!(within_last_validity(&*guard, work))).await
    };
    let Some(output) = output else { return Err(loss(&*guard)) };
    check_held(&*guard)?;

    // Otherwise the last clone releases the lock when it is dropped.
    let Some(guard) = Arc::into_inner(guard) else { return Ok(output) };
    Ok(released(release_after_work(guard).await, output)?)
}

fn check_held(guard: &impl Guard) -> Result<(), Error> {
    if guard.is_valid() { Ok(()) } else { Err(loss(guard)) }
}

/// Polls the work. If its runtime drops it, it may have a write on its way, so its lock is left to
/// expire, as after a crash. Work that panics is dropped within its poll, and frees the lock.
fn leaving_lock_if_dropped<F: Future>(
    guard: &impl Guard,
    mut work: Pin<&mut F>,
) -> impl Future<Output = F::Output> {
    let mut watch = CutOffWatch { locks: guard.locks(), is_suspended: false };
    poll_fn(move |cx| watch.poll(work.as_mut(), cx))
}

struct CutOffWatch<'a> {
    locks: &'a [LockGuard],
    is_suspended: bool,
}

impl CutOffWatch<'_> {
    fn poll<F: Future>(&mut self, work: Pin<&mut F>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.is_suspended = false;
        let poll = work.poll(cx);
        self.is_suspended = poll.is_pending();
        poll
    }
}

impl Drop for CutOffWatch<'_> {
    fn drop(&mut self) {
        if self.is_suspended {
            self.locks.iter().for_each(|lock| lock.watched().note_cut_off());
        }
    }
}

/// Passes the result from the task to its caller, and logs a failure that the caller never took.
///
/// Whichever of the two ends last drops it. A channel would miss a caller that leaves just after
/// the result was sent.
struct ResultSlot<T, E> {
    key: Key,
    state: Mutex<Completion<T, E>>,
}

enum Completion<T, E> {
    Unfinished,
    /// The work's result, or the loss of its lock.
    Finished(Result<Result<T, E>, Error>),
    /// The caller knows how the task ended.
    Delivered,
}

impl<T, E> ResultSlot<T, E> {
    fn replace(&self, next: Completion<T, E>) -> Completion<T, E> {
        std::mem::replace(&mut self.state.lock(), next)
    }
}

impl<T, E> Drop for ResultSlot<T, E> {
    fn drop(&mut self) {
        let why = match self.replace(Completion::Delivered) {
            Completion::Delivered | Completion::Finished(Ok(Ok(_))) => return,
            Completion::Finished(Ok(Err(_))) => "it returned an error".to_owned(),
            Completion::Finished(Err(loss)) => loss.to_string(),
            Completion::Unfinished => "it panicked, or its runtime shut down".to_owned(),
        };
        tracing::warn!(key = %self.key, %why, "work under a lock failed after its caller had left");
    }
}
