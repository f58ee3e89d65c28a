//! A request for a lock, and its options.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use smallvec::SmallVec;

use super::guard::LockGuard;
use super::guard_trait::Guard;
use super::options::Options;
use super::target::{Acquired, Kind, Target};
use crate::client::Redlock;
use crate::client::boxed::pin_in_place;
use crate::client::error::AcquireError;
use crate::protocol::lock::wait::Wait;

/// # Taking a lock
impl Redlock {
    /// Starts a request for the lock `key`. Set any options, and end it with one of these calls.
    /// Each renews the lock.
    ///
    /// | | Wait for the lock | Skip it if held |
    /// | --- | --- | --- |
    /// | Work that must finish, as in a handler | [`run_to_completion`](LockRequest::run_to_completion) | [`try_run_to_completion`](LockRequest::try_run_to_completion) |
    /// | Work that may stop at any `await` | [`run`](LockRequest::run) | [`try_run`](LockRequest::try_run) |
    /// | A guard that you keep | [`.await`](LockGuard) | [`without_waiting().await`](LockRequest::without_waiting) |
    ///
    /// A request waits for up to 30 s, unless you set its [`wait`](LockRequest::wait). This is a
    /// handler:
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # struct Pool;
    /// # async fn credit(_: Pool, _account: u64, _cents: u64) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: redquorum::Redlock, pool: Pool) -> std::io::Result<()> {
    /// let work = async move |_guard| credit(pool, 7, 500).await;
    /// redlock.lock("account:7").wait(Duration::from_secs(3)).run_to_completion(work).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// - For a daily job, or any other that must run once per period, use
    ///   [`once_per`](LockRequest::once_per). Skipping a held lock prevents overlap, not
    ///   repetition.
    /// - Work that hangs keeps its lock. Give it a [time limit](LockRequest#time-limits) that stops
    ///   it where it runs.
    pub fn lock(&self, key: impl AsRef<[u8]>) -> LockRequest {
        LockRequest::of(self.clone(), key.as_ref(), Kind::Plain, |acquired| acquired.first)
    }
}

/// A request for a lock, from [`Redlock::lock`], which says how to end it.
///
/// Multi-key locks, semaphores, read-write locks and elections use the same request. `G` is the
/// guard that it yields.
///
/// # Renewal
///
/// The client renews the lock in the background, about every third of its TTL, until the guard is
/// released or dropped, the lock is lost, or the client is closed. With the default TTL, the
/// interval is 2.2 to 3.3 s. So the TTL only says how soon a dead holder's lock is free.
///
/// A failed renewal is tried again after a 30th of the TTL, while the lock is valid. If renewal
/// keeps failing, `lost()` resolves 4 ms before the end of validity.
///
/// A client whose only node is a group with `confirm` renews more often, so that a lock has
/// most of its TTL left when a failover begins. Its interval is a fortieth of the TTL, but at
/// least 250 ms. The interval grows if the client renews many locks.
///
/// A client sends at most 2,000 renewals at a time. If all of those wait for a hung node,
/// further renewals start late. So if you hold thousands of locks, use a separate client for
/// any whose TTL is only a few seconds.
///
/// # Time limits
///
/// [`wait`](Self::wait) limits only the wait for the lock. The client cannot tell whether your work
/// makes progress, and renews the lock of hung work for ever. So give the work a limit too.
///
/// **A time limit must not free the lock while a write can still arrive.** Suppose that work adds a
/// product to a cart, and its commit stalls. A Tokio timeout drops the work and frees the lock, but
/// the database goes on with the commit. The next holder reads the old cart, adds another product,
/// and overwrites the first change. So the right limit depends on what the work does.
///
/// ## Work that only reads
///
/// A read that goes on after the release does no harm. So put `tokio::time::timeout` inside the
/// work, or add [`max_hold`](Self::max_hold) to the request. Unlike a timeout, `max_hold` frees the
/// lock even if your whole program is stuck. Such a program may wake up later, so
/// [fence](crate::docs::fencing) any writes that it makes. A leader has the step limit of
/// [`lead`](Self::lead) instead.
///
/// **A timeout does not stop an inner `run_to_completion`,** whose work goes on and keeps the locks
/// around it. Put the timeout inside that work. `max_hold` and a step limit reach it too.
///
/// ## Work that writes to a database
///
/// Let the database cancel a slow statement:
///
/// ```no_run
/// # use std::io::Result;
/// # struct Pool;
/// # struct Transaction;
/// # impl Pool { async fn begin(&self) -> Result<Transaction> { Ok(Transaction) } }
/// # impl Transaction {
/// #     async fn execute(&self, _: &str) -> Result<()> { Ok(()) }
/// #     async fn commit(self) -> Result<()> { Ok(()) }
/// # }
/// # async fn read_balance(_: &Transaction) -> Result<i64> { Ok(0) }
/// # async fn write_balance(_: &Transaction, _: i64) -> Result<()> { Ok(()) }
/// # async fn example(redlock: redquorum::Redlock, pool: Pool) -> std::io::Result<()> {
/// let work = async move |_guard| -> std::io::Result<_> {
///     let transaction = pool.begin().await?;
///     // PostgreSQL cancels a statement that stalls. Its error then ends the work, and frees the
///     // lock.
///     transaction.execute("SET LOCAL statement_timeout = '5s'").await?;
///     // It also rolls the transaction back if this process pauses.
///     transaction.execute("SET LOCAL idle_in_transaction_session_timeout = '5s'").await?;
///     let balance = read_balance(&transaction).await?;
///     write_balance(&transaction, balance + 500).await?;
///     transaction.commit().await
/// };
/// redlock.lock("account:7").run_to_completion(work).await?;
/// # Ok(())
/// # }
/// ```
///
/// The first limit applies to each statement. A commit that stalls can take longer, and keeps the
/// lock meanwhile. The work can also hang while it waits for a connection, so give your pool a
/// timeout too. The database's timeouts miss two cases, which only [fencing](crate::docs::fencing)
/// makes safe:
///
/// - **Your process pauses before it has set them.** Its lock expires, and it writes late when it
///   wakes.
/// - **The database's host dies, or the connection breaks.** The work can hang with its lock until
///   TCP gives up, which can take hours. You can shorten the TCP timeout, but the commit may then
///   arrive after the lock is free.
///
/// ## Work that calls another service
///
/// You cannot stop a call that another service has received. So make the receiver refuse a late
/// write, by a token of a [`fenced`](Self::fenced) request. Work that reads and then writes must
/// [store its token as it reads](crate::docs::fencing#read-then-write). You need no token if a late
/// write could only be a duplicate, which a unique constraint or an idempotency key refuses.
///
/// **Only then may work that writes use a Tokio timeout, or `max_hold`.**
///
/// ## Threads and child processes
///
/// A timeout does not stop a thread, such as one from `spawn_blocking`. Give the thread a deadline,
/// and let it check that between steps. Move the guard into the thread, as [`run`](Self::run)
/// shows, so that the lock lasts until the thread ends.
///
/// To stop a child process, kill it at the deadline. Then let the work wait for its exit, so that
/// the lock is not released before.
///
/// ## Limit only your caller's time
///
/// A timeout *around* `run_to_completion` is always safe, because it does not free the lock:
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn pay_if_unpaid() -> std::io::Result<()> { Ok(()) }
/// # async fn example(redlock: redquorum::Redlock) -> std::io::Result<()> {
/// let work = async move |_guard| pay_if_unpaid().await;
/// let paying = redlock.lock("invoice:4711").run_to_completion(work);
/// tokio::time::timeout(Duration::from_secs(3), paying).await?
/// # }
/// ```
///
/// If the request is still waiting after 3 s, the work never starts. If the work has started, it
/// goes on under its lock, and your caller does not learn the result. So the work still needs a
/// limit of its own.
///
/// # Errors
///
/// [`AcquireError::TimedOut`], with the last cause, when the wait ends. Some errors end the wait
/// early: [`AcquireError::NodesTooYoung`] if the restart delay is longer than the wait,
/// [`AcquireError::TokensExhausted`] for a fenced request, [`AcquireError::Closed`],
/// [`AcquireError::RuntimeEnded`], [`AcquireError::Invalid`] and [`AcquireError::NoRandomness`].
///
/// # Cancellation safety
///
/// If the future is dropped, the client deletes in the background whatever keys it may have set.
/// Its queue position is lost, so the next acquire joins at the back.
///
/// To keep the position in a `select!` loop, create the future once:
///
/// ```no_run
/// # async fn tick() {}
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), redquorum::AcquireError> {
/// let mut acquire = std::pin::pin!(redlock.lock("orders").into_future());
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
/// Keep polling a future that you have not dropped. Otherwise it may hold the lock for a TTL
/// without your knowledge, and `close` waits for it.
///
/// # Compile errors
///
/// The work's error type must implement `From<redquorum::Error>`. Some calls return a more specific
/// error, such as the `ReleaseError` of `release`. To use `?` on those too, add
/// [`impl_from_errors!`](crate::impl_from_errors). If you cannot change the type, as with axum's
/// `StatusCode`, [put it into one of your own](crate::Error#another-crates-error-type).
///
/// The following errors usually appear where a task is spawned, or an axum handler is registered.
///
/// | The error says | Cause | Fix |
/// | --- | --- | --- |
/// | "borrowed data escapes" (E0521) | Work under `run_to_completion` borrows, for example `&self` | Move a clone into an `async move` closure |
/// | "implementation of `AsyncFnOnce` is not general enough", or "type annotations needed" (E0282) | You wrote `run(\|_\| async move { … })`. `run` lends its guard to the work, which needs an async closure | Write `run(async \|_\| { … })` |
/// | The same "not general enough", for an async closure | The closure is defined before the call of `run`, so its parameter got one fixed lifetime | Write the closure inside the call, or state the type: `async \|guard: &LockGuard\|` |
/// | "implementation of `Send` is not general enough" | Your function takes `impl AsyncFn`, and the closure borrows | Take `impl AsyncFnOnce`. To call the work repeatedly, take `impl Fn() -> F` with `F: Future` |
/// | "cannot be sent between threads safely", and names `CallOnceFuture` | Your function takes an `impl AsyncFnOnce` and spawns it. Stable Rust has no way to declare that closure's future `Send` | Take `impl FnOnce() -> F + Send` with `F: Future + Send`, or spawn in the caller |
///
/// # Fairness
///
/// Waiters normally get the lock in order of arrival, across processes, but do not rely on that for
/// correctness. A newcomer can win just after a release, and the order can change when a node fails
/// or a waiter gives up. With [`RedlockBuilder::without_wait_queue`] there is no order. The design
/// lists [all exceptions](crate::docs::design::waiting#exceptions-to-the-order).
///
/// [`RedlockBuilder::without_wait_queue`]: crate::RedlockBuilder::without_wait_queue
#[must_use = "a request does nothing until it is awaited"]
pub struct LockRequest<G = LockGuard> {
    pub(crate) redlock: Redlock,
    pub(crate) target: Target,
    into_guard: fn(Acquired) -> G,
}

impl<G> LockRequest<G> {
    /// A request with the client's settings.
    pub(crate) fn of(
        redlock: Redlock,
        name: &[u8],
        kind: Kind,
        into_guard: fn(Acquired) -> G,
    ) -> Self {
        let options = Options::of(redlock.epochs.config());
        let name = SmallVec::from(name);
        Self { redlock, target: Target { name, kind, options, metadata: None }, into_guard }
    }

    /// Acquires the lock for a call that runs work, which always renews it.
    pub(crate) fn acquire_renewed(mut self) -> impl Future<Output = Result<G, AcquireError>> {
        self.target.options.keep_alive();
        boxed_acquire(self.redlock, self.target).map_ok(self.into_guard)
    }

    /// Makes a single attempt, unless the caller has set a wait on this request.
    pub(crate) fn without_default_wait(mut self) -> Self {
        self.target.options.wait.get_or_insert(Wait::No);
        self
    }
}

/// # Waiting
impl<G> LockRequest<G> {
    /// How long to wait for the lock. Zero means one attempt. The last attempt starts within the
    /// limit and may end after it: by the quorum timeout of 2 s if a majority hangs, and for
    /// `lock_all` by up to one TTL. For a hard deadline, also
    /// [limit your caller's time](Self#limit-only-your-callers-time).
    pub fn wait(mut self, limit: Duration) -> Self {
        self.target.options.wait = Some(Wait::AtMost(limit));
        self
    }

    /// Waits for the lock without limit.
    pub fn wait_forever(mut self) -> Self {
        self.target.options.wait = Some(Wait::Unlimited);
        self
    }

    /// Makes a single attempt, for a guard, or if a held lock is an error. To skip work, see
    /// [which call to use](crate#which-call).
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// match redlock.lock("report").without_waiting().await {
    ///     Ok(guard) => println!("my turn, for {:?}", guard.remaining()),
    ///     Err(error) if error.is_contention() => {
    ///         println!("held by another client, which may yet fail")
    ///     }
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Such a *try* fails if somebody holds the lock, is about to, or waits for it.
    ///
    /// That usually takes one round trip. If clients try at the same moment, one of them wins,
    /// usually after two or three, and at most about twelve. A client that has recently seen
    /// waiters for the key also asks their queue. That takes one more, or up to three more for the
    /// winner of simultaneous tries.
    ///
    /// A try, or the end of a wait, can take about half a second if a release has left its key on
    /// the node that keeps the queue. Such a key looks like that of a waiter who is just taking the
    /// lock, so the client asks again until it can tell.
    ///
    /// If clients try at the same moment, and the work is shorter than a few round trips, the
    /// losers can find the lock free again and run in turn. Use [`once_per`](LockRequest::once_per)
    /// if only one of them should run.
    ///
    /// # Errors
    ///
    /// [`AcquireError::Held`], [`AcquireError::NoQuorum`], [`AcquireError::NodesTooYoung`] or
    /// [`AcquireError::TooSlow`], each with every node's reply; [`AcquireError::Closed`];
    /// [`AcquireError::RuntimeEnded`]; [`AcquireError::Invalid`]; [`AcquireError::NoRandomness`].
    /// Never [`AcquireError::TimedOut`].
    ///
    /// # Fairness
    ///
    /// A try yields to a waiter that has reached the key's queue. But asking that queue would make
    /// every free key slower. So a client that has seen no waiter for the key in the last 10 s can
    /// overtake one, once. A client that is much further from the queue's node than from a quorum
    /// can do so several times.
    pub fn without_waiting(mut self) -> Self {
        self.target.options.wait = Some(Wait::No);
        self
    }
}

/// # Holding
impl<G> LockRequest<G> {
    /// Undoes `without_keep_alive`, of this request or of its client. By default, each lock is
    /// [renewed](Self#renewal).
    pub fn keep_alive(mut self) -> Self {
        self.target.options.keep_alive();
        self
    }

    /// [Renews](Self#renewal) the lock for at most this long, counted from the start of the
    /// successful attempt. Then the lock is released, and the guard reports
    /// [`Lost::MaxHoldReached`](crate::Lost::MaxHoldReached). If you have set the client's
    /// [`min_validity`](crate::RedlockBuilder::min_validity), the limit must exceed it. It can be
    /// shorter or longer than the TTL.
    ///
    /// At the limit, [`run`](Self::run) and [`run_to_completion`](Self::run_to_completion) drop
    /// their work. A statement or thread that the work has started goes on without the lock: see
    /// [time limits](Self#time-limits).
    pub fn max_hold(mut self, max_hold: Duration) -> Self {
        self.target.options.keep_at_most(max_hold);
        self
    }

    /// Keeps the lock for at least this long after it was acquired, even if the guard ends earlier.
    /// The duration may not exceed the TTL minus the drift allowance, or `max_hold`.
    ///
    /// An earlier release returns `Ok` immediately, and the client deletes the keys when the time
    /// is up. If the client is dropped first, or `close` has an earlier deadline, they expire with
    /// their TTL. An earlier `into_parts` fails.
    ///
    /// With [`try_run`](Self::try_run), this limits how often something happens. It does not make a
    /// scheduled job run once, since an instance whose timer fires later finds the lock free. Use
    /// [`once_per`](LockRequest::once_per) for that, and for times longer than the TTL.
    ///
    /// This logs a reminder at most once in five seconds, across all processes. The lock is kept
    /// even if the work fails, and the skipped calls are not repeated if the holder crashes. So use
    /// it only where a missed run does no harm.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), redquorum::Error> {
    /// let request = redlock.lock("reminder").hold_at_least(std::time::Duration::from_secs(5));
    /// request
    ///     .try_run(async |_guard| Ok::<_, redquorum::Error>(eprintln!("disk nearly full")))
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn hold_at_least(mut self, duration: Duration) -> Self {
        self.target.options.min_hold = duration;
        self
    }

    /// Lets a call that runs work return as soon as its release is queued, so that the lock costs
    /// its caller one round trip instead of two.
    ///
    /// ```no_run
    /// # async fn update() -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: redquorum::Redlock) -> std::io::Result<()> {
    /// redlock
    ///     .lock("cart:7")
    ///     .release_in_background()
    ///     .run_to_completion(async |_guard| update().await)
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It is off by default, because it has a price:
    ///
    /// - **Another client's try can be refused** just after the call has returned.
    /// - **A worker that locks in a loop can overtake another client's waiter,** usually once or
    ///   twice. Its client learns of the waiter from the reply to a release, and the next request
    ///   no longer waits for that reply.
    /// - **A loss that only the release would reveal goes unreported,** such as a revocation or a
    ///   deleted key since the last renewal. A loss that the client already knows of is still an
    ///   error.
    /// - **A process that dies at once leaves its key** until the TTL ends. So call
    ///   [`close`](Redlock::close) before you exit, and do not use this option in a serverless
    ///   function, which may be frozen before the release is sent.
    ///
    /// The release is still repeated until the key is gone, counted in the metrics, and awaited by
    /// `close`. An explicit [`release`](LockGuard::release) still waits for the nodes, and a job
    /// still records its result before it returns.
    pub fn release_in_background(mut self) -> Self {
        self.target.options.releases_in_background = true;
        self
    }

    /// The TTL of this lock, rounded down to milliseconds. Default: the client's
    /// [`ttl`](crate::RedlockBuilder::ttl).
    ///
    /// It must exceed the drift allowance and may not exceed the client's
    /// [`max_ttl`](crate::RedlockBuilder::max_ttl). A shorter TTL frees the lock sooner after a
    /// crash; a longer one survives longer pauses.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.target.options.ttl = Some(ttl);
        self
    }

    /// Lets the guard's lock expire after one TTL, unless you [extend](LockGuard::extend) it.
    /// **Work that takes longer then runs beside the next holder.** Use it if only progress should
    /// keep the lock. Calls that run work, such as [`run`](Self::run), still renew it.
    pub fn without_keep_alive(mut self) -> Self {
        self.target.options.do_not_keep();
        self
    }
}

/// # Fencing and labels
impl<G> LockRequest<G> {
    /// Asks for a fencing token with the lock
    /// ([`LockGuard::fencing_token`](crate::LockGuard::fencing_token)): a number greater than that
    /// of every earlier fenced holder of this key.
    ///
    /// A paused holder may write after its lock has ended. If your database stores the greatest
    /// token that it has seen, it can refuse such a late write by its smaller token. If the write
    /// depends on a read, store the token with that read already. See
    /// [`docs::fencing`](crate::docs::fencing).
    ///
    /// A replicated group with `confirm=0` can have two holders at once, on two primaries. Their
    /// tokens are then ordered by their clocks, and your database refuses the lower token once it
    /// has seen the higher.
    ///
    /// A fenced acquire pipelines a counter update with its `SET`, so it usually still takes one
    /// round trip. It takes a second one if the nodes' counters disagree, as after a node was down.
    /// Each node keeps the counter for
    /// [`fencing_retention`](crate::RedlockBuilder::fencing_retention).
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

    /// Publishes a description of the holder, of at most 512 bytes, for
    /// [`Inspection::holder_info`](crate::Inspection::holder_info).
    ///
    /// It costs one more background command per node after the acquire and after each extension. It
    /// has no effect on who holds the lock, and is not included in [`LockParts`](crate::LockParts).
    ///
    /// Unlike the client's [`holder_name`](crate::RedlockBuilder::holder_name), it describes the
    /// lock from its grant on, although it can be missing for a moment. Anyone who can read the
    /// nodes can see it, so put no secret there.
    pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
        self.target.metadata = Some(metadata.into().into());
        self
    }

    /// Adds the label `kind` to this lock's metrics, such as `"invoice"` for all invoice locks. The
    /// string is `'static` because each value creates new time series. Has no effect without a
    /// `metrics` feature.
    pub fn metrics_kind(mut self, kind: &'static str) -> Self {
        self.target.options.metrics_kind = Some(kind);
        self
    }
}

impl<G: Guard> IntoFuture for LockRequest<G> {
    type Output = Result<G, AcquireError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(boxed_acquire(self.redlock, self.target).map_ok(self.into_guard))
    }
}

/// [Boxed](crate::client::boxed) apart from the guard's type, to shorten the application's build.
#[inline(never)]
fn boxed_acquire(
    redlock: Redlock,
    target: Target,
) -> BoxFuture<'static, Result<Acquired, AcquireError>> {
    pin_in_place(|| async move { target.acquire(&redlock.epochs, |_| {}).await })
}

impl<G> Clone for LockRequest<G> {
    fn clone(&self) -> Self {
        Self {
            redlock: self.redlock.clone(),
            target: self.target.clone(),
            into_guard: self.into_guard,
        }
    }
}

impl<G> fmt::Debug for LockRequest<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockRequest")
            .field("redlock", &self.redlock)
            .field("target", &self.target)
            .finish()
    }
}
