//! A request for a lock, and its settings.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use crate::client::Redlock;
use crate::client::error::AcquireError;
use crate::client::guard::LockGuard;
use crate::client::guards::Guard;
use crate::client::options::Options;
use crate::client::target::{Acquired, Kind, Target};
use crate::protocol::acquire::Wait;

/// A request for a lock: set what it needs, then `.await` it.
///
/// Multi-key locks, semaphores, read-write locks and elections use the same request. `G` is the guard that it yields.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), redquorum::AcquireError> {
/// use std::time::Duration;
///
/// let guard = redlock.lock("report").ttl(Duration::from_secs(2)).wait(Duration::from_millis(500)).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// As with [`Redlock::acquire`].
///
/// # Cancellation safety
///
/// As with [`Redlock::acquire`]: if you drop the future, the client gives up the lock.
///
/// # Fairness
///
/// As with [`Redlock::acquire`].
#[must_use = "a request does nothing until it is awaited"]
pub struct LockRequest<G = LockGuard> {
    pub(super) redlock: Redlock,
    pub(super) target: Target,
    into_guard: fn(Acquired) -> G,
}

impl LockRequest {
    /// A request for a plain lock.
    pub(super) fn new(redlock: Redlock, name: Box<[u8]>) -> Self {
        Self::of(redlock, name, Kind::Plain, |acquired| acquired.first)
    }
}

impl<G> LockRequest<G> {
    /// A request with the client's settings.
    pub(super) fn of(redlock: Redlock, name: Box<[u8]>, kind: Kind, into_guard: fn(Acquired) -> G) -> Self {
        let options = Options::of(redlock.epochs.config());
        Self { redlock, target: Target { name, kind, options, metadata: None }, into_guard }
    }

    /// The life of the key on each node, instead of the client's TTL. Rounded down to milliseconds, more than the drift allowance,
    /// at most the client's `max_ttl`.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.target.options.ttl = Some(ttl);
        self
    }

    /// Waits for the lock for this time at most. The last attempt begins within it. Zero means one attempt.
    pub fn wait(mut self, limit: Duration) -> Self {
        self.target.options.wait = Some(Wait::AtMost(limit));
        self
    }

    /// Adds the label `kind` to the metrics of this lock, for example `"invoice"` for all invoice locks. The text is static
    /// because each value creates new time series. Has no effect without the feature `metrics`.
    pub fn metrics_kind(mut self, kind: &'static str) -> Self {
        self.target.options.metrics_kind = Some(kind);
        self
    }

    /// Waits for the lock without limit.
    pub fn wait_forever(mut self) -> Self {
        self.target.options.wait = Some(Wait::Unlimited);
        self
    }

    /// Asks once. If that fails, the error is the cause itself, not [`AcquireError::TimedOut`].
    pub fn without_waiting(mut self) -> Self {
        self.target.options.wait = Some(Wait::No);
        self
    }

    /// Keeps the lock alive: the client extends it in the background, after each third of its TTL. It stops when the
    /// guard is released or dropped, the lock is lost, or the client is closed. It repeats a failed extension as long
    /// as the lock is valid.
    ///
    /// Work that hangs keeps its lock until the process ends, unless you set [`max_hold`](Self::max_hold) here or on
    /// the client. One task extends all locks of a client, up to a hundred in one request.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// let guard = redlock.lock("report").keep_alive().await?;
    /// tokio::select! {
    ///     lost = guard.lost() => eprintln!("the work is stopped: {lost}"),
    ///     () = tokio::time::sleep(Duration::from_secs(3600)) => println!("done"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn keep_alive(mut self) -> Self {
        self.target.options.keep_alive();
        self
    }

    /// Keeps the lock alive for this time at most, counted from before it was acquired. Then it is lost
    /// ([`Lost::MaxHoldReached`](crate::Lost::MaxHoldReached)) and released. Must be more than the least validity of an
    /// acquired lock.
    pub fn max_hold(mut self, longest: Duration) -> Self {
        self.target.options.keep_at_most(longest);
        self
    }

    /// Does not keep this lock alive, although the client keeps all others alive.
    pub fn without_keep_alive(mut self) -> Self {
        self.target.options.do_not_keep();
        self
    }

    /// Asks for a fencing token with the lock ([`LockGuard::fencing_token`](crate::LockGuard::fencing_token)): a number
    /// greater than that of every earlier fenced holder of this key.
    ///
    /// A paused holder may write after its lock has ended. If your database stores the greatest token that it has seen,
    /// it can refuse such a late write by its smaller token. See [`docs::fencing`](crate::docs::fencing).
    ///
    /// A fenced acquire sends a script instead of a plain command. If the nodes return different numbers, mostly
    /// because one of them was away, it needs a second round trip. Each node keeps a counter for the key, for
    /// [`RedlockBuilder::fencing_retention`](crate::RedlockBuilder::fencing_retention).
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.lock("report").fenced().await?;
    /// let token = guard.fencing_token(); // goes with every write
    /// # Ok(())
    /// # }
    /// ```
    pub fn fenced(mut self) -> Self {
        self.target.options.fenced = true;
        self
    }

    /// Keeps others out for this time after the lock was acquired, even if the guard ends earlier. It must fit within
    /// the TTL less the drift allowance, and within `max_hold`. This is ShedLock's `lockAtLeastFor`.
    ///
    /// An earlier release returns `Ok` without asking the nodes, and the client deletes the keys when the time is over.
    /// If the client is closed or dropped first, they expire with their TTL. An earlier `into_parts` fails.
    ///
    /// Waiters get the lock afterwards, so a scheduled job also needs [`without_waiting`](Self::without_waiting). For
    /// longer times, use [`once`](LockRequest::once).
    pub fn hold_at_least(mut self, duration: Duration) -> Self {
        self.target.options.min_hold = duration;
        self
    }

    /// Describes the holder in at most 512 bytes, which [`Inspection::holder_info`](crate::Inspection::holder_info) shows.
    ///
    /// It costs one more command per node after the acquire and after each extension, which nothing waits for. It never
    /// decides who holds the lock, and does not travel with [`LockParts`](crate::LockParts).
    pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
        self.target.metadata = Some(metadata.into().into());
        self
    }
}

impl<G: Guard> IntoFuture for LockRequest<G> {
    type Output = Result<G, AcquireError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.target.acquire(&self.redlock.epochs).await.map(self.into_guard) })
    }
}

impl<G> Clone for LockRequest<G> {
    fn clone(&self) -> Self {
        Self { redlock: self.redlock.clone(), target: self.target.clone(), into_guard: self.into_guard }
    }
}

impl<G> fmt::Debug for LockRequest<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockRequest").field("redlock", &self.redlock).field("target", &self.target).finish()
    }
}
