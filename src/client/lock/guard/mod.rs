//! The caller's handle on a held lock.

pub(crate) mod enclosing;

use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use futures::future::Either;
use futures::stream::FuturesUnordered;
use tracing::Instrument;

use self::enclosing::Enclosing;
use super::span::if_enabled;
use crate::client::boxed::{SyncBoxFuture, pin_in_place};
use crate::client::error::{ExtendError, ReleaseError};
use crate::client::nodes::epochs::RunningEpoch;
use crate::client::report::replies::Report;
use crate::clock::Process;
use crate::protocol::lock::Ttl;
use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::lock::lease::{Event, NotExtended, Released};
use crate::protocol::lock::message::{Key, Owner};
use crate::protocol::lock::renewal;
use crate::protocol::lock::round::Round;
use crate::protocol::request::{Retries, Retry};
use crate::runtime::epoch::Epoch;
use crate::runtime::epoch::watched::{Lost, Watched};
use crate::runtime::lease::cause;
use crate::runtime::lease::driver::Driver;
use crate::runtime::lease::gate::Gate;
use crate::runtime::lease::handle::LeaseHandle;
use crate::runtime::lease::release::follow_up;

/// A held lock. Until [`LockGuard::remaining`] is zero, no other client of these nodes acquires the
/// same lock.
///
/// The client [renews](crate::LockRequest#renewal) the lock for as long as the guard exists.
///
/// - **Keep the guard in a variable.** `let _ = …` drops it at once.
/// - **Do not cancel the function that has it,** as `timeout`, `select!` or an HTTP caller's
///   hang-up would. That drops the guard in the middle of a step.
/// - **Check [`LockGuard::is_valid`] before each step,** or race the work against
///   [`LockGuard::lost`]. The guard cannot stop your code when the lock ends.
/// - **Make the steps safe to repeat.** After a crash or a lost lock, the next holder repeats the
///   unfinished step.
/// - **Use [`wait_forever`](crate::LockRequest::wait_forever) for long work,** such as a migration,
///   since another instance's turn may outlast the default wait.
///
/// Dropping the guard releases the lock in the background, from any thread and also while
/// unwinding. [`LockGuard::release`] does the same and reports the outcome. After
/// [`std::mem::forget`], the lock lasts until `max_hold` or the end of the client.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// let guard = redlock.lock("report").await?;
/// for page in 1..=10 {
///     if !guard.is_valid() {
///         return Err(guard.lost().await.into());
///     }
///     println!("page {page}");
/// }
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "dropping the guard releases the lock at once"]
pub struct LockGuard {
    lease: LeaseHandle,
    /// The gate lock of a read-write lock's writer.
    pub(crate) gate: Option<Gate>,
    key: Key,
    owner: Owner,
    token: Option<FencingToken>,
    pub(super) is_reader: bool,
    epoch: Arc<Epoch>,
    /// The guards around a nested `run_to_completion`. Declared last, so that they are dropped
    /// after this one's lease.
    enclosing: OnceLock<Arc<Enclosing>>,
}

impl LockGuard {
    /// Wraps a held lease. With `renew_to`, the renewal task keeps extending it to that TTL.
    pub(crate) fn new(
        running: &RunningEpoch,
        mut driver: Box<Driver>,
        renew_to: Option<Ttl>,
    ) -> Self {
        driver.is_renewed = Some(renew_to.is_some());
        Self {
            key: driver.lease().key().clone(),
            owner: driver.lease().owner(),
            token: driver.lease().fencing_token(),
            is_reader: driver.lease().is_reader(),
            lease: LeaseHandle::new(&running.renewer, driver, renew_to),
            gate: None,
            epoch: running.epoch.clone(),
            enclosing: OnceLock::new(),
        }
    }

    /// Extracts the lease's driver. `None` cannot happen, since a guard owns its lease until this
    /// call.
    pub(crate) async fn dissolve(self) -> Option<(Arc<Epoch>, Box<Driver>)> {
        let driver = self.lease.take().await?;
        Some((self.epoch, driver))
    }

    pub(super) fn releases_in_background(&self) -> bool {
        self.lease.with_driver(|driver| driver.releases_in_background) == Some(true)
    }

    /// Hands the release to the nodes. Drop the guard afterwards.
    pub(super) async fn queue_release(&self) {
        if let Some(driver) = self.lease.take().await {
            driver.release_in_background();
        }
    }

    pub(crate) fn watched(&self) -> &Arc<Watched> {
        self.lease.watched()
    }

    /// Resolves when this lock is lost, whatever becomes of the enclosing ones.
    fn lost_in(&self, process: Process) -> impl Future<Output = Lost> + Send + Sync + use<> {
        self.watched().lost(self.epoch.clock.clone(), process)
    }

    /// Why this lock is lost, or `None` while it is valid. It ignores the enclosing ones.
    pub(crate) fn lost_now(&self) -> Option<Lost> {
        let now = self.epoch.clock.now();
        self.watched().report(now).lost_by(now)
    }

    fn own_remaining(&self) -> Duration {
        let now = self.epoch.clock.now();
        let validity = self.watched().report(now).validity();
        validity.map_or(Duration::ZERO, |validity| validity.remaining(now))
    }

    /// The shared state of the epoch in which this lock was acquired.
    pub(crate) fn epoch(&self) -> &Epoch {
        &self.epoch
    }

    fn extension_report(&self) -> Report {
        self.report().of_an_extension().with_cause(self.extension_cause())
    }

    fn round(&self) -> Round {
        self.lease
            .with_driver(Driver::round)
            .unwrap_or_else(|| Round::new(self.epoch.quorum, self.epoch.clock.now()))
    }

    async fn extension_round(&mut self, ttl: Ttl) -> Option<Event> {
        let extending = self.lease.extend(ttl, self.epoch.timeouts().longest(), &self.epoch.clock);
        extending.instrument(tracing::debug_span!("extend", key = %self.key)).await
    }
}

/// # Working under the lock
impl LockGuard {
    /// Whether the lock is still held: [`remaining`](Self::remaining) is above zero. Sends nothing.
    pub fn is_valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Resolves when the holder must stop working, which is:
    ///
    /// - 4 ms before the validity ends, because timers may fire late. On Windows they can be 15 ms
    ///   late, so only [`is_valid`](Self::is_valid) is exact there;
    /// - when an extension finds that the lock is lost, or the check that follows data loss on a
    ///   node;
    /// - before the first byte of a release is sent. It then yields [`Lost::Released`], which is no
    ///   failure;
    /// - in a nested `run_to_completion`, when an enclosing lock is lost.
    ///
    /// After a loss, the remaining keys stay until the guard is released or dropped. So drop it, or
    /// the next holder waits until their TTL ends.
    ///
    /// It does not depend on a reply from any node. The future does not borrow the guard, so it can
    /// move to another task. Dropping it has no effect.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # async fn render() {}
    /// let guard = redlock.lock("report").await?;
    /// tokio::select! {
    ///     lost = guard.lost() => return Err(lost.into()),
    ///     () = render() => guard.release().await?,
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn lost(&self) -> impl Future<Output = Lost> + Send + Sync + use<> {
        any_lost(std::slice::from_ref(self), Process::MayHaveForked)
    }

    /// The lock's remaining validity, or zero once it is lost. Reads the clock and sends nothing.
    ///
    /// The validity is TTL − time since the request was sent − (TTL × drift + 2 ms). In a
    /// [nested `run_to_completion`](crate::LockRequest::run_to_completion), it is the shortest of
    /// this lock's and the enclosing locks'.
    ///
    /// It can serve as the timeout of a read. A write that times out may still take effect, so it
    /// needs a [fencing token](Self::fencing_token).
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.lock("report").await?;
    /// let request =
    ///     tokio::time::timeout(guard.remaining(), async { "a read from another service" });
    /// let answer = request.await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn remaining(&self) -> Duration {
        self.with_enclosing().map(Self::own_remaining).min().unwrap_or_default()
    }

    /// The fencing token, if the request asked for one
    /// ([`LockRequest::fenced`](crate::LockRequest::fenced)). It is greater than that of every
    /// earlier fenced holder of this key, and stays the same until the lock ends.
    ///
    /// Send it with every write. Let the resource, such as your database, store the greatest token
    /// that it has seen, and refuse a write with a smaller one. If the work reads first, **the read
    /// must store the token** too, as [read, then write](crate::docs::fencing#read-then-write)
    /// shows. A read that only compares it protects nothing.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.lock("report").fenced().await?;
    /// if let Some(token) = guard.fencing_token() {
    ///     println!(
    ///         "UPDATE reports SET body = $1, token = {token} WHERE name = $2 AND token <= {token}"
    ///     );
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.token
    }

    /// Releases the lock by deleting this holder's key on every node that may have it. Returns once
    /// a quorum has confirmed that the key is gone; the other deletions finish in the background.
    ///
    /// In a serverless function, always call this instead of dropping the guard. The platform may
    /// freeze the process before a background release is sent.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use redquorum::ReleaseError;
    ///
    /// let guard = redlock.lock("report").await?;
    /// match guard.release().await {
    ///     Ok(()) | Err(ReleaseError::Unconfirmed { .. } | ReleaseError::Closed { .. }) => {}
    ///     Err(loss) => return Err(loss.into()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ReleaseError`] tells whether the lock had already been lost, or the release is merely
    /// unconfirmed. After a loss, check the work's result, since another holder may have worked
    /// beside it. Do not retry the release in either case.
    ///
    /// If the client reconnects during the release of a valid lock, it cannot tell who deleted the
    /// key, and counts the lock as released. `Ok` then does not rule out that somebody deleted or
    /// overwrote the key by hand.
    ///
    /// # Cancellation safety
    ///
    /// If you drop the future, the release goes on in the background.
    pub async fn release(self) -> Result<(), ReleaseError> {
        self.boxed_release().await
    }

    /// [Boxed](crate::client::boxed), to shorten the application's build.
    #[inline(never)]
    fn boxed_release(self) -> SyncBoxFuture<'static, Result<(), ReleaseError>> {
        pin_in_place(|| self.release_and_confirm())
    }

    async fn release_and_confirm(mut self) -> Result<(), ReleaseError> {
        let key = self.key.clone();
        let gate = self.gate.take();
        let reported_loss = self.lost_now();
        // A guard always has its lease, and without one there would be nothing to release.
        let Some((epoch, mut driver)) = self.dissolve().await else { return Ok(()) };

        // A reply that has yet to be read may show a loss too.
        driver.take_answers();
        let loss = reported_loss.or(driver.lease().end().map(Lost::of));
        if driver.release_postponed().is_some() {
            // The keys stay for the minimum hold. Dropping the driver schedules their release.
            return Ok(());
        }

        driver.release();
        drop(gate);
        let span = if_enabled(|| tracing::debug_span!("release", %key));
        let event = pin!(driver.event()).instrument(span).await;
        // A lease answers its release with no other event.
        let mut released =
            if let Event::Released(released) = event { released } else { Released::Unconfirmed };

        // The follow-ups are boxed, so that the usual release does not pay for their size.
        if released != Released::Confirmed {
            released = Box::pin(follow_up(&epoch, &driver, released, loss.is_none())).await;
        }
        if released == Released::Confirmed {
            return Ok(());
        }

        let report = Report::new(&driver.round(), &epoch.nodes).of_a_release();
        let owner = driver.lease().owner();
        let mut cause = cause::lost_in_failover(&driver.round(), &epoch);
        let is_missing = released == Released::Gone && matches!(loss, None | Some(Lost::Forgotten));
        if cause.is_none() && is_missing {
            cause = cause::lost_in_eviction(&driver.round(), owner, &epoch);
        }
        let report = report.with_cause(cause);
        Err(ReleaseError::new(key, report, released, loss, epoch.is_shut_down()))
    }
}

/// # Extending by hand
impl LockGuard {
    /// Extends the lock to `ttl` from now. Only a guard
    /// [`without_keep_alive`](crate::LockRequest::without_keep_alive) needs that. The validity
    /// never becomes shorter.
    ///
    /// A quorum of nodes must have this holder's key, which the client restores on nodes that lack
    /// it. On an auto-renewed lock, the next renewal uses the original TTL again.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// use redquorum::ExtendError;
    ///
    /// let mut guard = redlock.lock("report").without_keep_alive().await?;
    /// match guard.extend(Duration::from_secs(10)).await {
    ///     Ok(()) => println!("for another {:?}", guard.remaining()),
    ///     Err(ExtendError::Unconfirmed { remaining, .. }) => {
    ///         println!("still for {remaining:?}, try again")
    ///     }
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`ExtendError::Unconfirmed`]: the lock keeps its old validity; try again. This error takes
    ///   at least 50 ms, so a retry loop does not spin.
    /// - [`ExtendError::Lost`] and [`ExtendError::Expired`]: stop the work. The lock cannot be
    ///   revived.
    /// - [`ExtendError::Closed`] and [`ExtendError::Invalid`]: nothing was sent, and the lock keeps
    ///   its old validity.
    ///
    /// # Cancellation safety
    ///
    /// If you drop the future, the lock keeps its old validity. Nodes may still keep the key for
    /// the longer time.
    pub async fn extend(&mut self, ttl: Duration) -> Result<(), ExtendError> {
        let ttl = self.epoch.config.ttl(ttl)?;
        // Checked here because the node tasks may not have noticed the shutdown yet.
        if self.epoch.is_shut_down() && self.lost_now().is_none() {
            return Err(ExtendError::Closed { key: self.key.clone(), remaining: self.remaining() });
        }

        let began = self.epoch.clock.now();
        let mut event = self.extension_round(ttl).await;
        let mut retries = Retries::default();
        while event == Some(Event::NotExtended(NotExtended::Unconfirmed)) {
            let Epoch { quorum, clock, .. } = &*self.epoch;
            match retries.after_extension(
                &self.round(),
                *quorum,
                self.epoch.timeouts(),
                &*self.epoch,
                clock.now(),
            ) {
                Retry::Now => event = self.extension_round(ttl).await,
                Retry::CheckAt(time) => clock.sleep_until(time).await,
                Retry::No => break,
            }
        }

        let key = self.key.clone();
        match self.watched().view().extension_result(event, self.epoch.clock.now()) {
            Ok(()) => Ok(()),
            Err(NotExtended::Unconfirmed) => {
                let now = self.epoch.clock.now();
                let pause = renewal::pause_after_failure(began, now, self.remaining());
                self.epoch.clock.pause(pause).await;
                Err(ExtendError::Unconfirmed {
                    key,
                    remaining: self.remaining(),
                    report: self.extension_report(),
                })
            }
            Err(NotExtended::Lost) => {
                Err(ExtendError::Lost { key, report: self.extension_report() })
            }
            Err(NotExtended::Expired) => Err(ExtendError::Expired { key }),
        }
    }
}

/// # Diagnostics
impl LockGuard {
    /// The key on the servers, prefix included.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The random value that identifies this holder on the nodes, as 32 hex digits. It equals
    /// [`NodeState::value`](crate::NodeState::value) on the nodes that have the lock.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.lock("report").await?;
    /// let seen = redlock.inspect("report").await?;
    /// let carries = |node: &&redquorum::NodeInspection| {
    ///     node.state.as_ref().is_ok_and(|state| state.value == guard.value())
    /// };
    /// println!("{} nodes carry this lock", seen.nodes().iter().filter(carries).count());
    /// # Ok(())
    /// # }
    /// ```
    pub fn value(&self) -> Option<String> {
        Some(self.owner.whole())
    }

    /// Each node's reply to the acquire or to the last extension. A round ends at a quorum, so
    /// slower nodes may still show as [`Outcome::Pending`](crate::Outcome::Pending).
    pub fn report(&self) -> Report {
        Report::new(&self.round(), &self.epoch.nodes)
    }

    /// Why the latest extension failed or is overdue, such as a failover or a missing replica.
    /// `None` if it succeeded. The text is for people, and has no addresses.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.lock("report").await?;
    /// let lost = guard.lost().await;
    /// println!("{lost}: {}", guard.extension_failure().unwrap_or_default());
    /// # Ok(())
    /// # }
    /// ```
    pub fn extension_failure(&self) -> Option<String> {
        self.extension_cause()?.text().map(str::to_owned)
    }

    /// Like [`Self::extension_failure`], with the kind of the cause, for the CLI.
    #[doc(hidden)]
    pub fn extension_cause(&self) -> Option<cause::Cause> {
        self.lease.with_driver(Driver::extension_failure)?
    }
}

/// Resolves when any lock of one guard is lost, or any that encloses them.
pub(super) fn any_lost(
    locks: &[LockGuard],
    process: Process,
) -> impl Future<Output = Lost> + Send + Sync + use<> {
    if let [lock] = locks
        && lock.enclosing_guards().is_empty()
    {
        return Either::Left(lock.lost_in(process));
    }

    // Unlike `select_all`, this polls only the futures that were woken.
    let all = locks[0].with_enclosing().chain(&locks[1..]);
    let mut losses: FuturesUnordered<_> = all.map(|lock| lock.lost_in(process)).collect();
    Either::Right(async move { losses.next().await.unwrap_or(Lost::Released) })
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("key", &self.key)
            .field("owner", &self.owner)
            .field("remaining", &self.remaining())
            .finish()
    }
}
