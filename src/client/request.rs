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

impl Redlock {
    /// Acquires the lock named `key`, with the client's settings. Waits for it, for 30 s by default.
    ///
    /// Prefer this call if the client's settings fit. It is the same as `redlock.lock(key).await`. Use
    /// [`Redlock::lock`] if one lock needs other settings: `redlock.lock(key).ttl(…).await`.
    ///
    /// # Errors
    ///
    /// [`AcquireError::TimedOut`], with the last cause, when the wait ends. Some errors end the wait early:
    /// [`AcquireError::NodesTooYoung`] if the restart delay is longer than the wait, [`AcquireError::TokensExhausted`]
    /// for a fenced request, [`AcquireError::Closed`], [`AcquireError::RuntimeEnded`], [`AcquireError::Invalid`] and
    /// [`AcquireError::NoRandomness`].
    ///
    /// # Cancellation safety
    ///
    /// If you drop the future, the client deletes its keys in the background, on every node that may have set one. You
    /// also lose your place in the queue: the next acquire of that key joins at the end.
    ///
    /// To wait and do other work in a loop, make the future once and poll it again. It keeps its place:
    ///
    /// ```no_run
    /// # async fn tick() {}
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), redquorum::AcquireError> {
    /// let mut acquire = std::pin::pin!(redlock.acquire("orders"));
    /// let guard = loop {
    ///     tokio::select! {
    ///         guard = &mut acquire => break guard?,
    ///         () = tick() => {}
    ///     }
    /// };
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Always poll a future that you keep. If you do not, it may hold the lock until the TTL ends, and you do not know
    /// it.
    ///
    /// # Fairness
    ///
    /// Waiters in the queue of one node get the lock in the order of their arrival, across processes. A new client may
    /// get it between a release and the next waiter's claim. If the queue's node fails, the waiters move to the next
    /// node. Without the queue ([`RedlockBuilder::without_wait_queue`]) there is no order.
    ///
    /// [`RedlockBuilder::without_wait_queue`]: crate::RedlockBuilder::without_wait_queue
    pub async fn acquire(&self, key: impl AsRef<[u8]>) -> Result<LockGuard, AcquireError> {
        self.lock(key).await
    }

    /// Asks for the lock named `key` once, without waiting: one round to all nodes.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// match redlock.try_acquire("nightly-report").await {
    ///     Ok(guard) => println!("my turn, for {:?}", guard.remaining()),
    ///     Err(error) if error.is_contention() => println!("another client is working on it"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`AcquireError::Held`], [`AcquireError::NoQuorum`], [`AcquireError::NodesTooYoung`] or
    /// [`AcquireError::TooSlow`], each with every node's answer; [`AcquireError::Closed`];
    /// [`AcquireError::RuntimeEnded`]; [`AcquireError::Invalid`]; [`AcquireError::NoRandomness`].
    ///
    /// # Cancellation safety
    ///
    /// As with [`Redlock::acquire`].
    ///
    /// # Fairness
    ///
    /// While clients wait in the queue, this call gets the lock only between a release and the next waiter's claim.
    pub async fn try_acquire(&self, key: impl AsRef<[u8]>) -> Result<LockGuard, AcquireError> {
        self.lock(key).without_waiting().await
    }

    /// A request for the lock named `key`, with its own settings. The client sends it when you `.await` it.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// let guard = redlock.lock("report").ttl(Duration::from_secs(3)).fenced().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock(&self, key: impl AsRef<[u8]>) -> LockRequest {
        LockRequest::of(self.clone(), key.as_ref().into(), Kind::Plain, |acquired| acquired.first)
    }
}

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
