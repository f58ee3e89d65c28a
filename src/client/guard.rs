//! The user's handle on a held lock.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tracing::Instrument;

use crate::client::error::{ExtendError, ReleaseError};
use crate::client::report::Report;
use crate::protocol::fencing::FencingToken;
use crate::protocol::lease::{Event, NotExtended, Released};
use crate::protocol::message::{Key, Owner};
use crate::protocol::renewal;
use crate::protocol::round::Round;
use crate::protocol::validity::Ttl;
use crate::runtime::driver::Driver;
use crate::runtime::loss::{Lost, Watched};
use crate::runtime::primitives::rw_lock::Gate;
use crate::runtime::renewal::{Renewal, RenewalHandle};
use crate::runtime::retries::Retries;
use crate::runtime::shared::{Counted, Shared};

/// A held lock. Until [`LockGuard::remaining`] is zero, no other client of these nodes acquires the same lock.
///
/// The guard cannot stop your code when the lock ends. Check [`LockGuard::is_valid`] before each step that matters, or
/// wait for [`LockGuard::lost`] beside the work.
///
/// Dropping the guard releases the lock in the background. You may drop it anywhere: inside a runtime, on a plain
/// thread, while unwinding. [`LockGuard::release`] does the same and returns the outcome. If you [`std::mem::forget`] a
/// guard, its lock ends with its TTL. With `keep_alive` it lasts until the process ends.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// # use std::time::Duration;
/// let mut guard = redlock.acquire("report").await?;
/// for page in 1..=10 {
///     if guard.remaining() < Duration::from_secs(2) {
///         guard.extend(Duration::from_secs(10)).await?;
///     }
///     println!("page {page}");
/// }
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "dropping the guard releases the lock at once"]
pub struct LockGuard {
    hold: Hold,
    /// Only the writer of a read-write lock has one.
    pub(super) gate: Option<Gate>,
    key: Key,
    token: Option<FencingToken>,
    shared: Arc<Shared>,
}

/// Who drives the lease.
enum Hold {
    /// The guard itself. The driver is dropped first, so that its releases are with the nodes before the client counts
    /// one lease less.
    Own { driver: Driver, lease: Counted },
    /// The client's renewal.
    Renewed(RenewalHandle),
}

impl LockGuard {
    /// The guard of a held lease. If it is kept alive, the renewal extends it by this TTL.
    pub(super) fn new(
        shared: Arc<Shared>,
        driver: Driver,
        mut lease: Counted,
        kept: Option<(&Arc<Renewal>, Ttl)>,
    ) -> Self {
        lease.hold(driver.lease().owner(), driver.watched().clone());
        let (key, token) = (driver.lease().key().clone(), driver.lease().fencing_token());
        let hold = match kept {
            Some((renewal, ttl)) => Hold::Renewed(renewal.keep(driver, lease, ttl)),
            None => Hold::Own { driver, lease },
        };
        Self { hold, gate: None, key, token, shared }
    }

    /// The driver of the lease; for a kept lock, the client's renewal gives it back. `None` never happens: a guard has
    /// its lease until it is dissolved. The order of the parts makes the caller drop the driver first.
    pub(crate) async fn dissolve(self) -> Option<(Option<Counted>, Arc<Shared>, Driver)> {
        let (driver, lease) = match self.hold {
            Hold::Own { driver, lease } => (driver, Some(lease)),
            Hold::Renewed(handle) => handle.take_back(&self.shared.clock).await?,
        };
        Some((lease, self.shared, driver))
    }

    fn owner(&self) -> Option<Owner> {
        match &self.hold {
            Hold::Own { driver, .. } => Some(driver.lease().owner()),
            Hold::Renewed(handle) => handle.owner(),
        }
    }

    pub(crate) fn watched(&self) -> &Arc<Watched> {
        match &self.hold {
            Hold::Own { driver, .. } => driver.watched(),
            Hold::Renewed(handle) => handle.watched(),
        }
    }

    /// Why the holder may no longer act; `None` if it still may.
    pub(crate) fn lost_now(&self) -> Option<Lost> {
        self.watched().lost_by(self.shared.clock.now())
    }

    /// The nodes and the clock of this lock.
    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// The key on the servers, prefix included.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The fencing token, if the request asked for one ([`LockRequest::fenced`](crate::LockRequest::fenced)). It is
    /// greater than that of every earlier fenced holder of this key, and stays the same until the lock ends.
    ///
    /// Send it with every write. Let the resource, such as your database, store the greatest token that it has seen,
    /// and refuse a write with a smaller one.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.lock("report").fenced().await?;
    /// if let Some(token) = guard.fencing_token() {
    ///     println!("UPDATE reports SET body = $1, token = {token} WHERE name = $2 AND token <= {token}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.token
    }

    /// The value under the key on the nodes: 32 digits that no other holder has. [`NodeState::value`](crate::NodeState::value)
    /// shows the same.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.acquire("report").await?;
    /// let seen = redlock.inspect("report").await?;
    /// let carries = |node: &&redquorum::NodeInspection| {
    ///     node.state.as_ref().is_ok_and(|state| state.value == guard.value())
    /// };
    /// println!("{} nodes carry this lock", seen.nodes().iter().filter(carries).count());
    /// # Ok(())
    /// # }
    /// ```
    pub fn value(&self) -> Option<String> {
        self.owner().map(Owner::whole)
    }

    /// How long the holder may still act; zero once the lock is lost. It sends nothing.
    ///
    /// Computed at each call: TTL − time since the request was sent − (TTL × drift + 2 ms).
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.acquire("report").await?;
    /// let request = tokio::time::timeout(guard.remaining(), async { "a request to another service" });
    /// let answer = request.await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn remaining(&self) -> Duration {
        let validity = self.watched().validity();
        validity.map_or(Duration::ZERO, |validity| validity.remaining(self.shared.clock.now()))
    }

    /// Whether the holder may still act. It sends nothing.
    pub fn is_valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// What each node answered when the lock was acquired or last extended. The client does not wait for all answers,
    /// so the last ones may be missing at first.
    pub fn report(&self) -> Report {
        Report::new(&self.round(), &self.shared.nodes)
    }

    fn round(&self) -> Round {
        let round = match &self.hold {
            Hold::Own { driver, .. } => Some(driver.round()),
            Hold::Renewed(handle) => handle.round(),
        };
        round.unwrap_or_else(|| Round::new(self.shared.quorum, self.shared.clock.now()))
    }

    /// Resolves when the holder may no longer act:
    ///
    /// - 4 ms before the validity ends, because timers may fire late;
    /// - when an extension finds that the lock is lost;
    /// - before the first byte of a release is sent.
    ///
    /// It needs no answer from a node. The future does not borrow the guard, so you can move it into another task.
    /// Dropping it has no effect.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.lock("report").keep_alive().await?;
    /// let lost = guard.lost();
    /// tokio::spawn(async move { eprintln!("stop the work: {}", lost.await) });
    /// # Ok(())
    /// # }
    /// ```
    pub fn lost(&self) -> impl Future<Output = Lost> + Send + Sync + use<> {
        self.watched().lost(self.shared.alarm.clone())
    }

    /// Gives the key another `ttl` of life on the nodes, counted from now. The validity never becomes shorter.
    ///
    /// Only nodes that still hold this lock's key count. When a quorum has confirmed, the client sets the key again on
    /// nodes that had lost it. If the lock is kept alive, the next automatic extension uses the lock's own TTL again.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// use redquorum::ExtendError;
    ///
    /// let mut guard = redlock.acquire("report").await?;
    /// match guard.extend(Duration::from_secs(10)).await {
    ///     Ok(()) => println!("for another {:?}", guard.remaining()),
    ///     Err(ExtendError::Unconfirmed { remaining, .. }) => println!("still for {remaining:?}, try again"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`ExtendError::Unconfirmed`]: the lock is still held until its old validity ends. Extend it again. This error
    ///   comes after 50 ms at the earliest, so that a loop of retries does not keep a processor busy.
    /// - [`ExtendError::Lost`] and [`ExtendError::Expired`]: stop the work. The lock cannot be revived.
    /// - [`ExtendError::Closed`]: nothing was sent, and the lock ends with its validity.
    ///
    /// # Cancellation safety
    ///
    /// If you drop the future, the lock keeps its old validity. Nodes may still keep the key for the longer time.
    pub async fn extend(&mut self, ttl: Duration) -> Result<(), ExtendError> {
        let ttl = self.shared.config.ttl(ttl)?;
        // The nodes' tasks may not have noticed yet that the client was closed.
        if self.shared.serves_no_more() && self.lost_now().is_none() {
            return Err(ExtendError::Closed { key: self.key.clone(), remaining: self.remaining() });
        }
        let began = self.shared.clock.now();
        let (mut event, mut retries) = (self.extension_round(ttl).await, Retries::default());
        while event == Some(Event::NotExtended(NotExtended::Unconfirmed))
            && retries.allow(&self.shared, &self.round()).await
        {
            event = self.extension_round(ttl).await;
        }
        // There is no renewal if the client was closed, which ended its locks. There is none either if the client's runtime has
        // ended: then no node can be asked, and the validity stays as it was.
        let event = event.unwrap_or_else(|| match self.lost_now() {
            Some(_) => Event::NotExtended(NotExtended::Expired),
            None => Event::NotExtended(NotExtended::Unconfirmed),
        });
        // The holder was told of the loss shortly before the validity ended. It does not get the lock back.
        let event = match event {
            Event::Extended(_) | Event::NotExtended(NotExtended::Unconfirmed) if self.watched().ran_out() => {
                Event::NotExtended(NotExtended::Expired)
            }
            // The renewal has given the lock up since.
            Event::Held(_) | Event::Failed(_) | Event::Released(_) => {
                Event::NotExtended(NotExtended::Expired)
            }
            event => event,
        };
        let key = self.key.clone();
        match event {
            Event::NotExtended(NotExtended::Unconfirmed) => {
                let now = self.shared.clock.now();
                let pause = renewal::pause_after_failure(began, now, self.remaining());
                self.shared.clock.pause(pause).await;
                Err(ExtendError::Unconfirmed {
                    key,
                    remaining: self.remaining(),
                    report: self.report().of_an_extension(),
                })
            }
            Event::NotExtended(NotExtended::Lost) => {
                tracing::warn!(%key, "lock lost: too few nodes still hold its key");
                Err(ExtendError::Lost { key, report: self.report().of_an_extension() })
            }
            Event::NotExtended(NotExtended::Expired) => {
                tracing::warn!(%key, "lock lost: it expired before it was extended");
                Err(ExtendError::Expired { key })
            }
            // A lease that is being extended has no other events.
            _ => Ok(()),
        }
    }

    async fn extension_round(&mut self, ttl: Ttl) -> Option<Event> {
        match &mut self.hold {
            Hold::Own { driver, .. } => {
                driver.take_answers();
                driver.mutate(|lease, clock| lease.extend(ttl, clock.now()));
                Some(driver.event().instrument(tracing::debug_span!("extend", key = %self.key)).await)
            }
            Hold::Renewed(handle) => {
                let reply_timeout = self.shared.timeouts().longest();
                handle.extend(ttl, reply_timeout, &self.shared.clock).await
            }
        }
    }

    /// Releases the lock: deletes its key, if it is still this holder's, on every node that may have set it. Returns as
    /// soon as a quorum has confirmed. The rest goes on in the background.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = redlock.acquire("report").await?;
    /// if let Err(error) = guard.release().await {
    ///     eprintln!("the lock had ended, or its release goes on in the background: {error}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Each error says whether the lock was still held. You need not release it again.
    ///
    /// # Cancellation safety
    ///
    /// If you drop the future, the release goes on in the background.
    pub async fn release(mut self) -> Result<(), ReleaseError> {
        let (key, gate) = (self.key.clone(), self.gate.take());
        let Some((_lease, shared, mut driver)) = self.dissolve().await else { return Ok(()) };
        driver.take_answers();
        if driver.release_postponed().is_some() {
            return Ok(());
        }
        driver.release();
        drop(gate);
        let event = driver.event().instrument(tracing::debug_span!("release", %key)).await;
        let Event::Released(released) = event else { return Ok(()) };
        if released == Released::Confirmed {
            return Ok(());
        }
        let report = Report::new(&driver.round(), &shared.nodes).of_a_release();
        Err(match released {
            Released::TakenOver => ReleaseError::TakenOver { key, report },
            Released::Gone => ReleaseError::Expired { key, report },
            _ if shared.serves_no_more() => ReleaseError::Closed { key, report },
            Released::Confirmed | Released::Unconfirmed => ReleaseError::Unconfirmed { key, report },
        })
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockGuard")
            .field("key", &self.key)
            .field("owner", &self.owner())
            .field("remaining", &self.remaining())
            .finish()
    }
}
