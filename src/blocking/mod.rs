//! The same locks for code without async: threads, scripts, tests.
//!
//! Names, guarantees and errors are those of the async interface. A call here blocks its thread until the result is
//! there. A request ends with `.acquire()` instead of `.await`.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use redquorum::blocking::Redlock;
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
//!     let redlock = Redlock::builder().nodes(nodes).build_blocking()?;
//!
//!     let guard = redlock.lock("invoice:4711").ttl(Duration::from_secs(5)).acquire()?;
//!     println!("held for another {:?}", guard.remaining());
//!     guard.release()?;
//!     Ok(())
//! }
//! ```
//!
//! # Threads
//!
//! Each client has one thread of its own, named `redquorum`. It does all work in the background: connections, timers,
//! kept locks, releases of dropped guards. Clients, guards and requests are [`Send`] and [`Sync`], so all threads can
//! share one client, by reference or as a clone. Any thread may drop, release or extend a guard.
//!
//! You may make a call inside an async runtime, but it blocks the thread there, too. On a runtime with one thread no
//! other task runs meanwhile. So if another task on that thread holds the lock, a call that waits for it times out. In
//! async code, use the async interface.
//!
//! # Losing a lock
//!
//! A function cannot be stopped from outside, so nothing here stops work whose lock is lost. The work has to check:
//! [`LockGuard::is_valid`] before each step that matters, which only reads a clock, or [`LockGuard::lost`], which can
//! also wait and says why. [`Redlock::with_lock`] checks once more when the work has ended.
//!
//! # Ending
//!
//! When you drop the last clone and guard of a client, the call waits until the nodes have answered the last releases.
//! That takes a round trip, 500 ms if a node does not answer, and 1 s at most. So a program that returns from `main`
//! leaves no lock behind.
//!
//! A program that ends by [`std::process::exit`], or keeps its client in a `static`, drops nothing. It should release
//! its guards, or call [`Redlock::close`], which also ends the waits of other threads. Otherwise the TTL frees its
//! locks.
//!
//! A process made by `fork` has a copy of the client, but not its thread. Calls there fail at once, as on a closed
//! client. Build a new client there.
//!
//! # Time in tests
//!
//! To use nodes in memory (feature `testing`), end `MemoryCluster::builder` with
//! [`build_blocking`](crate::RedlockBuilder::build_blocking). Tokio's paused clock does not reach the client's thread;
//! a `ManualClock` does.

mod guard;
mod primitives;
mod request;
mod runtime;
mod signal;
mod worker;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

pub use self::guard::LockGuard;
pub use self::primitives::{
    Election, Leadership, MultiLockGuard, OnceGuard, ReadGuard, RwLock, Semaphore, SemaphorePermit,
};
pub use self::request::{LockRequest, ResumeRequest};
use self::runtime::Runtime;
use crate::client::error::{AcquireError, BuildError, ChangeError, InvalidRequest, WithLockError};
use crate::client::parts::LockParts;
use crate::client::report::Inspection;
use crate::client::status::NodeStatus;
use crate::client::{IntoNode, RedlockBuilder};

/// A client that takes locks on a majority of independent nodes. Its calls block.
///
/// It is [`redquorum::Redlock`](crate::Redlock) with a thread of its own instead of a runtime. Cheap to clone: all
/// clones share the thread, and one connection per node. Dropping the last clone or guard waits for the answers to the
/// last releases, see [the module](self#ending).
///
/// ```no_run
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use redquorum::blocking::Redlock;
///
/// let redlock = Redlock::builder()
///     .nodes(["redis://127.0.0.1:7101", "redis://127.0.0.1:7102", "redis://127.0.0.1:7103"])
///     .build_blocking()?;
///
/// std::thread::scope(|scope| {
///     for page in 1..=4 {
///         let redlock = &redlock;
///         scope.spawn(move || redlock.with_lock("report", |_| println!("page {page}, one at a time")));
///     }
/// });
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Redlock {
    inner: crate::Redlock,
    // Last: what the client leaves behind is handed over before the thread is asked to end.
    runtime: Arc<Runtime>,
}

impl RedlockBuilder {
    /// Builds a client for code without async, as [`RedlockBuilder::build`] does. The calling thread waits until a
    /// quorum is connected.
    ///
    /// # Errors
    ///
    /// As with [`RedlockBuilder::build`]; and [`BuildError::NoThread`].
    pub fn build_blocking(self) -> Result<Redlock, BuildError> {
        let runtime = Runtime::start().map_err(|error| BuildError::NoThread(error.to_string()))?;
        // The runtime is of this process, so there is always an answer.
        let inner = runtime.wait(self.build()).unwrap_or(Err(BuildError::NoRuntime))?;
        Ok(Redlock { inner, runtime: Arc::new(runtime) })
    }
}

impl Redlock {
    /// Starts building a client. The builder is that of the async interface; end it with
    /// [`RedlockBuilder::build_blocking`].
    pub fn builder() -> RedlockBuilder {
        crate::Redlock::builder()
    }

    /// Connects with default settings to a list of nodes, separated by commas or white space.
    ///
    /// # Errors
    ///
    /// As with [`RedlockBuilder::build_blocking`].
    pub fn connect(nodes: impl AsRef<str>) -> Result<Self, BuildError> {
        Self::builder().nodes(crate::NodeAddress::parse_list(nodes.as_ref())?).build_blocking()
    }

    /// Acquires the lock named `key`, with the client's settings. Waits for it, for 30 s by default.
    ///
    /// # Errors
    ///
    /// As with [`redquorum::Redlock::acquire`](crate::Redlock::acquire).
    ///
    /// # Fairness
    ///
    /// Waiters get the lock in the order of their arrival, across threads and processes, as described there.
    pub fn acquire(&self, key: impl AsRef<[u8]>) -> Result<LockGuard, AcquireError> {
        self.lock(key).acquire()
    }

    /// Asks for the lock named `key` once, without waiting: one round to all nodes, for a reply timeout at most.
    ///
    /// # Errors
    ///
    /// As with [`redquorum::Redlock::try_acquire`](crate::Redlock::try_acquire).
    ///
    /// # Fairness
    ///
    /// While clients wait in the queue, this call gets the lock only between a release and the next waiter's claim.
    pub fn try_acquire(&self, key: impl AsRef<[u8]>) -> Result<LockGuard, AcquireError> {
        self.lock(key).without_waiting().acquire()
    }

    /// A request for the lock named `key`, with its own settings. End it with [`LockRequest::acquire`] or
    /// [`LockRequest::with`].
    ///
    /// ```no_run
    /// # fn example(redlock: redquorum::blocking::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// let guard = redlock.lock("report").ttl(Duration::from_secs(3)).fenced().acquire()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock(&self, key: impl AsRef<[u8]>) -> LockRequest {
        LockRequest::new(self.inner.lock(key), self.runtime.clone())
    }

    /// Runs `work` under the lock named `key`. Acquires the lock as [`Redlock::acquire`] does, keeps it alive while the
    /// work runs, and releases it, even if the work panics.
    ///
    /// The work runs on the caller's thread and **is not stopped if the lock is lost**. It should check its guard
    /// ([`LockGuard::is_valid`], [`LockGuard::lost`]) before each step that matters. If the lock was lost before the
    /// work ended, the result is [`WithLockError::Lost`] with what the work returned.
    ///
    /// ```no_run
    /// # fn example(redlock: redquorum::blocking::Redlock) -> Result<(), Box<dyn std::error::Error>> {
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
    /// [`WithLockError::Acquire`]: the work was not begun. [`WithLockError::Lost`]: the lock was lost before the work
    /// had ended. If the release after the work fails, the client logs a warning and repeats the release in the
    /// background.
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

    /// Like [`with_lock`](Self::with_lock), for work that returns a `Result`.
    ///
    /// # Errors
    ///
    /// As with [`redquorum::Redlock::run`](crate::Redlock::run).
    pub fn run<T, E: From<crate::Error>>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl FnOnce(&LockGuard) -> Result<T, E>,
    ) -> Result<T, E> {
        self.lock(key).run(work)
    }

    /// A request to resume a lock from its parts ([`LockGuard::into_parts`], also of the async interface). End it with
    /// [`ResumeRequest::acquire`]. The rules are those of [`redquorum::Redlock::resume`](crate::Redlock::resume).
    pub fn resume(&self, parts: LockParts) -> ResumeRequest {
        ResumeRequest::new(self.inner.resume(parts), self.runtime.clone())
    }

    /// Looks at the lock named `key` on every node, without changing anything: the holder, the remaining life and the
    /// number of waiters. Takes a reply timeout at most.
    ///
    /// # Errors
    ///
    /// [`InvalidRequest`] if a lock cannot have this name. If a node did not answer, the result says so.
    pub fn inspect(&self, key: impl AsRef<[u8]>) -> Result<Inspection, InvalidRequest> {
        let name = key.as_ref();
        let shared = self.inner.shared();
        let unasked =
            || Ok(Inspection::of_a_closed_client(&shared.config.key(name)?, &shared.nodes, shared.quorum));
        self.runtime.wait(self.inner.inspect(name)).unwrap_or_else(unasked)
    }

    /// The state of each node, as [`redquorum::Redlock::nodes`](crate::Redlock::nodes) describes it. It sends nothing,
    /// and does not block.
    pub fn nodes(&self) -> Vec<NodeStatus> {
        self.inner.nodes()
    }

    /// Whether a majority of the nodes is connected and may vote now. It sends nothing, and does not block.
    pub fn has_quorum(&self) -> bool {
        self.inner.has_quorum()
    }

    /// The name of this client in `CLIENT LIST` on the servers, as
    /// [`redquorum::Redlock::client_name`](crate::Redlock::client_name) describes it. Does not block.
    pub fn client_name(&self) -> String {
        self.inner.client_name()
    }

    /// Goes over to other lists of nodes while the client is in use, as
    /// [`redquorum::Redlock::change_nodes`](crate::Redlock::change_nodes) describes it. It blocks until no lock depends
    /// on the earlier lists. Release the locks of the calling thread first: those that are kept alive never end meanwhile.
    ///
    /// # Errors
    ///
    /// As there.
    pub fn change_nodes<N: IntoNode>(
        &self,
        nodes: impl IntoIterator<Item = N>,
        next: impl IntoIterator<Item = N>,
    ) -> Result<(), ChangeError> {
        self.runtime.wait(self.inner.change_nodes(nodes, next)).unwrap_or(Err(ChangeError::Closed))
    }

    /// Closes the client and all its clones, as [`redquorum::Redlock::close`](crate::Redlock::close) does. Acquires
    /// that wait on other threads end with [`AcquireError::Closed`]. Returns `true` if all this was done in time.
    ///
    /// Release the guards of the calling thread first. Otherwise the call waits for them until its deadline.
    ///
    /// ```no_run
    /// # fn example(redlock: redquorum::blocking::Redlock) {
    /// use std::time::Duration;
    ///
    /// if !redlock.close(Duration::from_secs(5)) {
    ///     eprintln!("some locks are left to their TTL");
    /// }
    /// # }
    /// ```
    pub fn close(&self, deadline: Duration) -> bool {
        self.runtime.wait(self.inner.close(deadline)).unwrap_or(false)
    }

    /// The number of deletions without an answer, as
    /// [`redquorum::Redlock::pending_cleanups`](crate::Redlock::pending_cleanups) describes it. Does not block.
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

    /// Invariant: in a process that was forked off no call waits for a thread that is not there.
    #[test]
    fn calls_in_a_forked_process_fail_at_once() {
        let cluster = MemoryCluster::new(3);
        let here = cluster.builder().build_blocking().unwrap();
        let there = Redlock { inner: here.inner.clone(), runtime: Arc::new(Runtime::forked()) };
        let copy = |guard: &LockGuard| {
            // A guard cannot be copied as a fork does; another one of the same client serves.
            let other = here.acquire([guard.key().as_bytes(), b"-copy"].concat()).unwrap();
            LockGuard::new(other.into_inner(), there.runtime.clone())
        };
        let guard = here.acquire("a").unwrap();

        assert!(matches!(there.acquire("b"), Err(AcquireError::Closed)));
        assert!(matches!(there.lock("b").wait_forever().acquire(), Err(AcquireError::Closed)));
        let mut held = copy(&guard);
        assert!(matches!(held.extend(Duration::from_secs(1)), Err(ExtendError::Unconfirmed { .. })));
        assert_eq!(held.lost(Duration::MAX), None);
        assert!(matches!(held.release(), Err(ReleaseError::Unconfirmed { .. })));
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
