//! The blocking client, which runs the async one on a background thread.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::guard::LockGuard;
use super::request::{LockRequest, ResumeRequest};
use super::runtime::Runtime;
use crate::client::error::{AcquireError, BuildError, ChangeError, InvalidRequest, WithLockError};
use crate::client::parts::LockParts;
use crate::client::report::inspection::Inspection;
use crate::client::report::status::NodeStatus;
use crate::client::setup::start::start_thread;
use crate::client::{IntoNode, RedlockBuilder};
use crate::runtime::executor::Executor;

/// A client that takes locks on a majority of independent nodes. Its calls block.
///
/// It wraps [`redquorum::Redlock`](crate::Redlock) and runs it on a background thread. Clones are
/// cheap, and share that thread and one connection per node. Dropping the last clone or guard
/// [waits for outstanding releases](super#ending).
///
/// ```no_run
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use redquorum::blocking::Redlock;
///
/// let redlock = Redlock::builder()
///     .nodes(["redis://127.0.0.1:7101", "redis://127.0.0.1:7102", "redis://127.0.0.1:7103"])
///     .prefix("locks:billing:")
///     .build_blocking()?;
///
/// # fn publish() -> std::io::Result<()> { Ok(()) }
/// redlock.lock("report").run(|_guard| publish())?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Redlock {
    pub(super) inner: crate::Redlock,
    // Declared last, so that the client queues its releases before the thread is told to stop.
    pub(super) runtime: Arc<Runtime>,
}

/// # Without async
impl RedlockBuilder {
    /// Builds a client for synchronous code, as [`RedlockBuilder::build`] does for async code.
    /// Blocks until a quorum is connected.
    ///
    /// # Errors
    ///
    /// As with [`RedlockBuilder::build`].
    pub fn build_blocking(self) -> Result<Redlock, BuildError> {
        let runtime = Runtime(start_thread()?);
        let inner = self.validate()?.start(Executor::borrowing(&runtime.0));
        // `wait` returns `None` only after a fork, and this runtime was just started.
        runtime.wait(inner.finish_building()).unwrap_or(Err(BuildError::NoRuntime))?;
        Ok(Redlock { inner, runtime: Arc::new(runtime) })
    }

    /// Builds a client for synchronous code without waiting for any node, as
    /// [`RedlockBuilder::build_lazy`] does for async code.
    ///
    /// # Errors
    ///
    /// As with [`RedlockBuilder::build_lazy`].
    pub fn build_blocking_lazy(self) -> Result<Redlock, BuildError> {
        self.connect_in_background().build_blocking()
    }
}

/// # Connecting
impl Redlock {
    /// Connects with default settings to a list of nodes, separated by commas or white space.
    /// The keys of its locks begin with [`prefix`](RedlockBuilder::prefix).
    ///
    /// # Errors
    ///
    /// As with [`RedlockBuilder::build_blocking`].
    pub fn connect(nodes: impl AsRef<str>, prefix: impl AsRef<[u8]>) -> Result<Self, BuildError> {
        let nodes = crate::NodeAddress::parse_list(nodes.as_ref())?;
        Self::builder().nodes(nodes).prefix(prefix).build_blocking()
    }

    /// Starts building a client. The builder is shared with the async API; end it with
    /// [`RedlockBuilder::build_blocking`].
    pub fn builder() -> RedlockBuilder {
        crate::Redlock::builder()
    }
}

/// # Taking a lock
impl Redlock {
    /// Starts a request for the lock `key`. Set any options, and end it with one of these calls.
    /// Each renews the lock.
    ///
    /// | | Wait for the lock | Skip it if held |
    /// | --- | --- | --- |
    /// | Work, which nothing cancels | [`run`](LockRequest::run) | [`try_run`](LockRequest::try_run) |
    /// | A guard that you keep | [`acquire()`](LockRequest::acquire) | [`without_waiting().acquire()`](LockRequest::without_waiting) |
    ///
    /// ```no_run
    /// # fn publish() -> std::io::Result<()> { Ok(()) }
    /// # fn example(redlock: redquorum::blocking::Redlock) -> std::io::Result<()> {
    /// # use std::time::Duration;
    /// redlock.lock("report").wait(Duration::from_secs(3)).run(|_guard| publish())?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// For a job that must run once per period, use [`once_per`](LockRequest::once_per).
    pub fn lock(&self, key: impl AsRef<[u8]>) -> LockRequest {
        LockRequest::new(self.inner.lock(key), self.runtime.clone())
    }
}

/// # Shortcuts for running work
impl Redlock {
    /// Waits for the lock `key`, and renews it while running `work`, which nothing cancels. It
    /// releases the lock even after a panic.
    ///
    /// The work **is not stopped if the lock is lost**, so it should
    /// [check its guard](crate::blocking#losing-a-lock).
    ///
    /// # Errors
    ///
    /// As with [`redquorum::LockRequest::run`](crate::LockRequest::run).
    pub fn run<T, E: From<crate::Error>>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl FnOnce(&LockGuard) -> Result<T, E>,
    ) -> Result<T, E> {
        self.lock(key).run(work)
    }

    /// Returns `Ok(None)` if the lock `key` is held, and otherwise renews it while running `work`,
    /// which nothing cancels.
    ///
    /// **A skip does not mean that the work gets done:** the holder may be dead, or may fail. So do
    /// not acknowledge a skipped message.
    ///
    /// # Errors
    ///
    /// As with [`redquorum::LockRequest::try_run`](crate::LockRequest::try_run).
    #[doc(alias = "try_lock")]
    pub fn try_run<T, E: From<crate::Error>>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl FnOnce(&LockGuard) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        self.lock(key).try_run(work)
    }

    /// Waits for the lock `key`, and renews it while running `work`, which nothing cancels. Unlike
    /// [`run`](Self::run), it keeps the work's output apart from the lock's error.
    ///
    /// The work runs on the caller's thread and **is not stopped if the lock is lost**. It should
    /// check its guard ([`LockGuard::is_valid`], [`LockGuard::lost`]) before each step that
    /// matters. If the lock was lost before the work ended, the result is [`WithLockError::Lost`]
    /// with what the work returned.
    ///
    /// ```no_run
    /// # fn example(
    /// #     redlock: redquorum::blocking::Redlock,
    /// # ) -> Result<(), Box<dyn std::error::Error>> {
    /// let sent = redlock.with_lock("newsletter", |guard| {
    ///     let mut sent = 0;
    ///     while sent < 1_000 && guard.is_valid() {
    ///         // … one letter …
    ///         sent += 1;
    ///     }
    ///     sent
    /// })?;
    /// println!("{sent} letters");
    /// # Ok(())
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
    /// # Fairness
    ///
    /// As with [`Redlock::acquire`].
    ///
    /// # Panics
    ///
    /// If the work panics. The client then releases the lock.
    pub fn with_lock<T>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl FnOnce(&LockGuard) -> T,
    ) -> Result<T, WithLockError<T>> {
        self.lock(key).with(work)
    }
}

/// # Guards
impl Redlock {
    /// Waits for the lock `key`, and returns a guard that renews it until it is dropped. See
    /// [which call to use](crate#which-call).
    ///
    /// # Errors
    ///
    /// As with [any request](crate::LockRequest#errors).
    ///
    /// # Fairness
    ///
    /// Waiters get the lock in order of arrival, across threads and processes, with [a few
    /// exceptions](crate::docs::guide#waiting).
    pub fn acquire(&self, key: impl AsRef<[u8]>) -> Result<LockGuard, AcquireError> {
        self.lock(key).acquire()
    }

    /// Like [`acquire`](Self::acquire), but does not wait.
    ///
    /// # Errors
    ///
    /// As with [`redquorum::LockRequest::without_waiting`](crate::LockRequest::without_waiting).
    ///
    /// # Fairness
    ///
    /// While clients wait in the queue, this call gets the lock only between a release and the next
    /// waiter's claim.
    pub fn try_acquire(&self, key: impl AsRef<[u8]>) -> Result<LockGuard, AcquireError> {
        self.lock(key).without_waiting().acquire()
    }

    /// Starts a request to resume a lock from [parts](LockGuard::into_parts) made by either API.
    /// End it with [`ResumeRequest::acquire`]. See
    /// [`redquorum::Redlock::resume`](crate::Redlock::resume).
    pub fn resume(&self, parts: LockParts) -> ResumeRequest {
        ResumeRequest::new(self.inner.resume(parts), self.runtime.clone())
    }
}

/// # Inspecting locks and nodes
impl Redlock {
    /// Reads the holder, remaining TTL and number of waiters of the lock `key` from every node.
    /// Changes nothing.
    ///
    /// # Errors
    ///
    /// [`InvalidRequest`] if `key` is not a valid lock name. A node that does not reply is reported
    /// in the result.
    pub fn inspect(&self, key: impl AsRef<[u8]>) -> Result<Inspection, InvalidRequest> {
        let name = key.as_ref();
        let epoch = self.inner.epoch();
        let unasked = || Ok(Inspection::of_a_closed_client(&epoch.config.key(name)?, &epoch));
        self.runtime.wait(self.inner.inspect(name)).unwrap_or_else(unasked)
    }

    /// The status of each node. Does not block. See
    /// [`redquorum::Redlock::nodes`](crate::Redlock::nodes).
    pub fn nodes(&self) -> Vec<NodeStatus> {
        self.inner.nodes()
    }

    /// Whether a majority of the nodes is connected and eligible to vote. Does not block.
    pub fn has_quorum(&self) -> bool {
        self.inner.has_quorum()
    }

    /// The name under which this client appears in the servers' `CLIENT LIST`. See
    /// [`redquorum::Redlock::client_name`](crate::Redlock::client_name).
    pub fn client_name(&self) -> String {
        self.inner.client_name()
    }
}

/// # Changing the nodes
impl Redlock {
    /// Switches the client to new node lists, and blocks until no lock depends on the old ones.
    /// Release the calling thread's locks first, or an auto-renewed one blocks the call forever.
    ///
    /// # Errors
    ///
    /// As with [`redquorum::Redlock::change_nodes`](crate::Redlock::change_nodes), which also
    /// describes the steps.
    pub fn change_nodes<N: IntoNode>(
        &self,
        nodes: impl IntoIterator<Item = N>,
        next: impl IntoIterator<Item = N>,
    ) -> Result<(), ChangeError> {
        self.runtime.wait(self.inner.change_nodes(nodes, next)).unwrap_or(Err(ChangeError::Closed))
    }
}

/// # Shutdown
impl Redlock {
    /// Closes the client and all its clones, as
    /// [`redquorum::Redlock::close`](crate::Redlock::close) does. Requests that wait on other
    /// threads fail with [`AcquireError::Closed`], but work under a lock still gets further locks
    /// for half of `deadline`. Returns `true` if no such work was refused, and every lock was
    /// released and cleaned up in time.
    ///
    /// Release the guards of the calling thread first. Otherwise the call waits for them until its
    /// deadline.
    ///
    /// ```no_run
    /// # fn example(redlock: redquorum::blocking::Redlock) {
    /// use std::time::Duration;
    ///
    /// if !redlock.close(Duration::from_secs(5)) {
    ///     eprintln!("some work was cut short, or some locks are left to their TTL");
    /// }
    /// # }
    /// ```
    pub fn close(&self, deadline: Duration) -> bool {
        self.runtime.wait(self.inner.close(deadline)).unwrap_or(false)
    }

    /// Whether [`close`](Self::close) has been called on any clone, or the client's tasks have
    /// ended. Check it between the steps of a loop or of long work. Does not block.
    pub fn is_closing(&self) -> bool {
        self.inner.is_closing()
    }

    /// The number of deletions that a node has not confirmed. Does not block. See
    /// [`redquorum::Redlock::pending_cleanups`](crate::Redlock::pending_cleanups).
    pub fn pending_cleanups(&self) -> usize {
        self.inner.pending_cleanups()
    }
}

impl fmt::Debug for Redlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.inner, f)
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use super::*;
    use crate::testing::MemoryCluster;
    use crate::{ExtendError, Lost, ReleaseError, ResumeError};

    /// In a forked process, no call waits for the missing background thread.
    #[test]
    fn calls_in_a_forked_process_fail_at_once() {
        let cluster = MemoryCluster::new(3);
        let here = cluster.builder().build_blocking().unwrap();
        let there = Redlock { inner: here.inner.clone(), runtime: Arc::new(Runtime::forked()) };
        let copy = |guard: &LockGuard| {
            // A guard cannot be duplicated as `fork` would, so use another guard of the same
            // client.
            let other = here.acquire([guard.key().as_bytes(), b"-copy"].concat()).unwrap();
            LockGuard::new(other.into_inner(), there.runtime.clone())
        };
        let guard = here.acquire("a").unwrap();

        assert!(matches!(there.acquire("b"), Err(AcquireError::Closed)));
        assert!(matches!(there.lock("b").wait_forever().acquire(), Err(AcquireError::Closed)));
        let mut held = copy(&guard);
        assert!(matches!(
            held.extend(Duration::from_secs(1)),
            Err(ExtendError::Unconfirmed { .. })
        ));
        assert_eq!(held.lost(Duration::MAX), None);
        assert!(matches!(held.release(), Err(ReleaseError::Unconfirmed { .. })));
        let limit = Duration::from_millis(200);
        let lost = here.lock("d").max_hold(limit).wait_forever().acquire().unwrap();
        lost.lost(Duration::MAX);
        let lost = LockGuard::new(lost.into_inner(), there.runtime.clone());
        assert!(matches!(lost.release(), Err(ReleaseError::Expired { .. })));
        let guard = LockGuard::new(guard.into_inner(), there.runtime.clone());
        assert_eq!(guard.into_parts(), Err(Lost::Closed));
        let parts = here.acquire("c").unwrap().into_parts().unwrap();
        assert!(matches!(there.resume(parts).acquire(), Err(ResumeError::Closed)));
        let seen = there.inspect("a").unwrap();
        assert!(seen.nodes().iter().all(|node| node.state.is_err()), "{seen}");
        let changed = there.change_nodes(["redis://10.0.0.1"], []);
        assert!(matches!(changed, Err(ChangeError::Closed)), "{changed:?}");
        assert!(!there.close(Duration::from_secs(3600)));
    }
}
