//! Short forms of requests without options. Their contracts stand on the requests' calls.

use crate::client::error::{AcquireError, Error};
use crate::client::{LockGuard, Redlock};

/// # Shortcuts
///
/// Each of these frees the lock at once if its caller is dropped, so none suits a handler that
/// writes. Prefer [`lock`](Self::lock).
impl Redlock {
    /// Short for `lock(key).run(work)`, which **cancels** the work if the lock is lost or this
    /// future is dropped.
    ///
    /// See [`LockRequest::run`](crate::LockRequest::run) for an example, the errors and
    /// cancellation safety.
    pub async fn run<T, E: From<Error>>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl AsyncFnOnce(&LockGuard) -> Result<T, E>,
    ) -> Result<T, E> {
        self.lock(key).run(work).await
    }

    /// Short for `lock(key).try_run(work)`, which returns `Ok(None)` if the lock is held, and
    /// **cancels** the work if the lock is lost or this future is dropped.
    ///
    /// See [`LockRequest::try_run`](crate::LockRequest::try_run) for an example, the errors and
    /// cancellation safety.
    pub async fn try_run<T, E: From<Error>>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl AsyncFnOnce(&LockGuard) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        self.lock(key).try_run(work).await
    }

    /// Short for `lock(key).await`. The guard renews the lock until it is dropped.
    ///
    /// See [`LockRequest`](crate::LockRequest#errors) for the errors, cancellation safety and
    /// fairness.
    pub async fn acquire(&self, key: impl AsRef<[u8]>) -> Result<LockGuard, AcquireError> {
        self.lock(key).await
    }

    /// Short for `lock(key).without_waiting().await`.
    ///
    /// See [`LockRequest::without_waiting`](crate::LockRequest::without_waiting) for the errors and
    /// fairness. Dropping the future abandons the request and deletes its keys.
    pub async fn try_acquire(&self, key: impl AsRef<[u8]>) -> Result<LockGuard, AcquireError> {
        self.lock(key).without_waiting().await
    }
}
