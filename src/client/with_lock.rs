//! Work under a lock whose result stays apart from the lock's error.

use std::pin::Pin;
use std::sync::Arc;

use crate::client::lock::work::{finish, watched};
use crate::client::{Guard, LockGuard, LockRequest, Redlock, WithLockError};

/// # Keeping the work's result apart
impl Redlock {
    /// Waits for the lock `key`, and renews it while running `work`, which is **cancelled** if the
    /// lock is lost or this future is dropped.
    ///
    /// Unlike [`run`](Self::run), it keeps the work's output apart from the lock's error. Do not
    /// use it in a request handler that writes: see [which call to use](crate#which-call).
    ///
    /// The work runs in the caller's task. If the lock is lost, the work is dropped at its next
    /// `await`; code between two `await`s cannot be interrupted. If the work finishes after the
    /// lock has ended, the error contains its output. For `spawn_blocking`, see "Work that blocks"
    /// under [`LockRequest::run`].
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::io;
    ///
    /// let written: Result<u64, io::Error> = redlock
    ///     .with_lock("nightly-report", async |guard| {
    ///         println!("held for another {:?}", guard.remaining());
    ///         Ok(4711)
    ///     })
    ///     .await?;
    /// println!("{} bytes", written?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # The closure
    ///
    /// Write it as `async |guard| { … }`, or `async move |guard| { … }`. A closure that returns an
    /// `async` block does not compile, because its type cannot express that the block borrows the
    /// guard:
    ///
    /// ```compile_fail
    /// # async fn example(redlock: redquorum::Redlock) {
    /// redlock.with_lock("report", |guard| async move { guard.remaining() }).await;
    /// # }
    /// ```
    ///
    /// Neither does a closure without `async`:
    ///
    /// ```compile_fail
    /// # async fn example(redlock: redquorum::Redlock) {
    /// redlock.with_lock("report", |guard| guard.remaining()).await;
    /// # }
    /// ```
    ///
    /// To set the TTL, the wait or `max_hold`, use [`LockRequest::with`].
    ///
    /// # Errors
    ///
    /// [`WithLockError::Acquire`] if the work did not start. [`WithLockError::Lost`] if the lock
    /// ended before the work did. An unconfirmed release is not an error: the client logs a warning
    /// and retries in the background.
    ///
    /// # Panics
    ///
    /// If the work panics. The client then releases the lock.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future drops the work and releases the lock in the background.
    ///
    /// # Fairness
    ///
    /// As with [any request](LockRequest#fairness).
    ///
    /// # Spawning
    ///
    /// You may spawn the future if the work's future is [`Send`]. It borrows the client; the future
    /// of [`LockRequest::with`] does not. In a function that is generic over the work,
    /// use [`LockRequest::with_boxed`]: the compiler cannot prove there that the future of an
    /// `async` closure is `Send`.
    pub async fn with_lock<T>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl AsyncFnOnce(&LockGuard) -> T,
    ) -> Result<T, WithLockError<T>> {
        self.lock(key).with(work).await
    }
}

/// # Keeping the work's result apart
impl<G: Guard> LockRequest<G> {
    /// Waits for the lock, and renews it while running `work`, which is **cancelled** if the lock
    /// is lost or this future is dropped.
    ///
    /// See [`Redlock::with_lock`], and [which call to use](crate#which-call).
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    ///
    /// let hour = Duration::from_secs(3600);
    /// let pages = redlock.lock("report").max_hold(hour).with(async |_guard| 4).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As with [`Redlock::with_lock`].
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future drops the work and releases the lock in the background.
    ///
    /// # Fairness
    ///
    /// As with [any request](LockRequest#fairness).
    pub async fn with<T>(self, work: impl AsyncFnOnce(&G) -> T) -> Result<T, WithLockError<T>> {
        let guard = self.acquire_renewed().await?;
        // Boxed for the same reason as in `run`.
        Box::pin(async move {
            let guard = Arc::new(guard);
            let ended = watched(&guard, work(&guard)).await;
            finish(guard, ended).await
        })
        .await
    }

    /// Waits for the lock, and renews it while running `work`, which is **cancelled** if the lock
    /// is lost or this future is dropped.
    ///
    /// This is [`LockRequest::with`] for work that returns a boxed future. It is needed only in
    /// generic functions and trait objects that must have a [`Send`] future. Elsewhere, see
    /// [which call to use](crate#which-call).
    ///
    /// ```no_run
    /// # use redquorum::{LockGuard, Redlock, WithLockError};
    /// use std::pin::Pin;
    ///
    /// type Work<'g> = Pin<Box<dyn Future<Output = u32> + Send + 'g>>;
    ///
    /// fn start<F>(
    ///     redlock: Redlock,
    ///     work: F,
    /// ) -> tokio::task::JoinHandle<Result<u32, WithLockError<u32>>>
    /// where
    ///     F: for<'g> FnOnce(&'g LockGuard) -> Work<'g> + Send + 'static,
    /// {
    ///     tokio::spawn(redlock.lock("report").with_boxed(work))
    /// }
    /// # fn example(redlock: Redlock) {
    /// start(redlock, |guard| Box::pin(async move { guard.key().len() as u32 }));
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As with [`Redlock::with_lock`].
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future drops the work and releases the lock in the background.
    ///
    /// # Fairness
    ///
    /// As with [any request](LockRequest#fairness).
    pub async fn with_boxed<T>(
        self,
        work: impl for<'g> FnOnce(&'g G) -> Pin<Box<dyn Future<Output = T> + Send + 'g>>,
    ) -> Result<T, WithLockError<T>> {
        let guard = self.acquire_renewed().await?;
        // Boxed for the same reason as in `run`.
        Box::pin(async move {
            let guard = Arc::new(guard);
            let ended = watched(&guard, work(&guard)).await;
            finish(guard, ended).await
        })
        .await
    }
}
