//! The blocking handle on a held lock.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::runtime::Runtime;
use crate::client::error::{ExtendError, ReleaseError};
use crate::client::lock::guard::enclosing::HeldLocks;
use crate::client::lock::guard_trait::{Guard, first_loss};
use crate::client::lock::scope::Scope;
use crate::client::lock::work::release_after_work;
use crate::client::parts::LockParts;
use crate::client::report::replies::Report;
use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::lock::lease::Released;
use crate::protocol::lock::message::Key;
use crate::runtime::epoch::watched::Lost;

/// A held lock. Until [`LockGuard::remaining`] is zero, no other client of these nodes acquires the
/// same lock. The guard cannot stop your code when the lock ends: check [`LockGuard::is_valid`]
/// before each step that matters.
///
/// Dropping the guard releases the lock in the background, from any thread and also while
/// unwinding. If the client has been dropped, dropping its last guard
/// [waits for the release](super#ending). [`LockGuard::release`] also reports the outcome.
///
/// `G` is the wrapped async guard. The other primitives have aliases, such as
/// [`SemaphorePermit`](super::SemaphorePermit).
///
/// ```no_run
/// # fn example(redlock: redquorum::blocking::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// let guard = redlock.lock("report").acquire()?;
/// for page in 1..=100 {
///     if !guard.is_valid() {
///         return Err("lost half-way".into());
///     }
///     println!("page {page}");
/// }
/// guard.release()?;
/// # Ok(())
/// # }
/// ```
#[must_use = "dropping the guard releases the lock at once"]
pub struct LockGuard<G = crate::LockGuard> {
    inner: G,
    // Declared last, so that the release is queued before the thread is told to stop.
    runtime: Arc<Runtime>,
}

impl<G: Guard> HeldLocks for LockGuard<G> {
    fn held_locks(&self) -> &[crate::LockGuard] {
        self.inner.locks()
    }
}

impl<G: Guard> LockGuard<G> {
    pub(super) fn new(inner: G, runtime: Arc<Runtime>) -> Self {
        Self { inner, runtime }
    }

    pub(super) fn inner(&self) -> &G {
        &self.inner
    }

    pub(super) fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    #[cfg(all(test, feature = "testing"))]
    pub(super) fn into_inner(self) -> G {
        self.inner
    }

    /// The lock's remaining validity, or zero once it is lost. Reads the clock and does not block.
    pub fn remaining(&self) -> Duration {
        self.inner.remaining()
    }

    /// Whether the lock is still held. Reads the clock and does not block.
    pub fn is_valid(&self) -> bool {
        self.inner.is_valid()
    }

    /// Waits up to `timeout` for the lock to be lost. Returns the reason, or `None` if the lock is
    /// still held. [`Duration::ZERO`] only checks, and [`Duration::MAX`] waits without limit.
    ///
    /// A loss is reported [as for an async guard](crate::LockGuard::lost), and does not depend on a
    /// reply from any node. To supervise work, run it on another thread and wait here:
    ///
    /// ```no_run
    /// # fn example(redlock: redquorum::blocking::Redlock) -> Result<(), redquorum::AcquireError> {
    /// use std::sync::atomic::{AtomicBool, Ordering};
    /// use std::time::Duration;
    ///
    /// let (guard, stop) =
    ///     (redlock.lock("report").acquire()?, AtomicBool::new(false));
    /// std::thread::scope(|scope| {
    ///     let work = scope.spawn(|| {
    ///         while !stop.load(Ordering::Relaxed) {
    ///             // … a part of the work …
    /// #           break;
    ///         }
    ///     });
    ///     while !work.is_finished() {
    ///         if let Some(lost) = guard.lost(Duration::from_millis(100)) {
    ///             eprintln!("stop: {lost}");
    ///             return stop.store(true, Ordering::Relaxed);
    ///         }
    ///     }
    /// });
    /// # Ok(())
    /// # }
    /// ```
    pub fn lost(&self, timeout: Duration) -> Option<Lost> {
        // The clock needs no runtime. So a call that does not wait works in a forked process, too.
        if let Some((_, lost)) = first_loss(self.inner.locks()) {
            return Some(lost);
        }
        if timeout.is_zero() {
            return None;
        }
        let clock = &self.inner.locks()[0].epoch().clock;
        let until = clock.now().after(timeout);
        let told = async {
            let mut lost = pin!(self.inner.lost());
            let mut over = pin!(clock.sleep_until(until));
            tokio::select! {
                biased;
                lost = &mut lost => Some(lost),
                () = &mut over => None,
            }
        };
        self.runtime.wait(told).flatten()
    }

    /// Extends the lock to `ttl` from now. The validity never becomes shorter. If the nodes hang,
    /// the call may block for the remaining validity. See
    /// [`redquorum::LockGuard::extend`](crate::LockGuard::extend).
    ///
    /// # Errors
    ///
    /// - [`ExtendError::Unconfirmed`]: the lock keeps its old validity; try again.
    /// - [`ExtendError::Lost`] and [`ExtendError::Expired`]: stop the work. The lock cannot be
    ///   revived.
    /// - [`ExtendError::Closed`] and [`ExtendError::Invalid`]: nothing was sent, and the lock keeps
    ///   its old validity.
    pub fn extend(&mut self, ttl: Duration) -> Result<(), ExtendError> {
        let extended = self.runtime.wait(self.inner.extend(ttl));
        extended.unwrap_or_else(|| {
            let first = &self.inner.locks()[0];
            Err(ExtendError::Unconfirmed {
                key: first.key().clone(),
                remaining: self.remaining(),
                report: first.report(),
            })
        })
    }

    /// Releases the lock by deleting this holder's key on every node that may have it. Blocks until
    /// a quorum has confirmed, or for one reply timeout; the other deletions finish in the
    /// background.
    ///
    /// # Errors
    ///
    /// [`ReleaseError`] tells whether the lock had already been lost, or the release is merely
    /// unconfirmed. After a loss, check the work's result, since another holder may have worked
    /// beside it. Do not retry the release in either case.
    pub fn release(self) -> Result<(), ReleaseError> {
        self.release_by(Guard::release)
    }

    /// Runs the work, so that a `run_to_completion` on which it blocks keeps this lock.
    pub(super) fn run<T>(self: &Arc<Self>, work: impl FnOnce(&Self) -> T) -> T {
        Scope::new(self.clone()).enter(|| work(self))
    }

    /// Releases the lock, unless inner work still has the guard.
    pub(super) fn release_after_work(self: Arc<Self>) -> Result<(), ReleaseError> {
        Arc::into_inner(self).map_or(Ok(()), |guard| guard.release_by(release_after_work))
    }

    fn release_by(
        self,
        release: impl AsyncFnOnce(G) -> Result<(), ReleaseError>,
    ) -> Result<(), ReleaseError> {
        let Self { inner, runtime } = self;
        let locks = inner.locks();
        let named = locks.iter().find(|lock| !lock.is_valid()).unwrap_or(&locks[0]);
        let (key, report, loss) = (named.key().clone(), named.report(), named.lost_now());

        // A forked process can send nothing.
        let unsent = || Err(ReleaseError::new(key, report, Released::Unconfirmed, loss, false));
        runtime.wait(release(inner)).unwrap_or_else(unsent)
    }
}

impl LockGuard {
    /// The key on the servers, prefix included.
    pub fn key(&self) -> &Key {
        self.inner.key()
    }

    /// The fencing token, if the request asked for one.
    /// [`redquorum::LockGuard::fencing_token`](crate::LockGuard::fencing_token) says how to use it.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.inner.fencing_token()
    }

    /// The random value that identifies this holder on the nodes, as 32 hex digits.
    pub fn value(&self) -> Option<String> {
        self.inner.value()
    }

    /// Each node's reply to the acquire or to the last extension. Does not block.
    pub fn report(&self) -> Report {
        self.inner.report()
    }

    /// See [`crate::LockGuard::extension_failure`]. Does not block.
    pub fn extension_failure(&self) -> Option<String> {
        self.inner.extension_failure()
    }

    /// Converts the guard into [`LockParts`] without releasing the lock, so that another process
    /// can resume it. Blocks for up to one reply timeout. See
    /// [`redquorum::LockGuard::into_parts`](crate::LockGuard::into_parts).
    ///
    /// # Errors
    ///
    /// [`Lost`] says why the lock was no longer held. The client then deletes its remaining keys.
    pub fn into_parts(self) -> Result<LockParts, Lost> {
        let Self { inner, runtime } = self;
        runtime.wait(inner.into_parts()).unwrap_or(Err(Lost::Closed))
    }
}

impl<G: Guard> fmt::Debug for LockGuard<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.inner, f)
    }
}
