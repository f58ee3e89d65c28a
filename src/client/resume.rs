//! Transferring a held lock to another process, and resuming it there.

use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::client::Redlock;
use crate::client::error::ResumeError;
use crate::client::lock::closing::{is_turned_away, note_refusal};
use crate::client::lock::guard::LockGuard;
use crate::client::lock::options::Options;
use crate::client::nodes::epochs::RunningEpoch;
use crate::client::parts::LockParts;
use crate::client::report::replies::Report;
use crate::config::InvalidRequest;
use crate::protocol::lock::fencing::Carry;
use crate::protocol::lock::lease::{Event, Failure};
use crate::runtime::epoch::Counted;
use crate::runtime::epoch::watched::Lost;
use crate::runtime::lease::cause::lost_in_eviction;
use crate::runtime::lease::resume;

/// # Passing the lock to another process
impl LockGuard {
    /// Converts the guard into [`LockParts`] without releasing the lock, so that another process
    /// can resume it. Renewal stops.
    ///
    /// If a node lacks the key, for example after a race, this first writes the key there, so that
    /// the parts survive the failure of another node. That usually takes two round trips. Beside a
    /// hung node it can take about half a second.
    ///
    /// It waits up to one reply timeout for outstanding replies, or two if the lock was taken from
    /// a queue. If some are still missing, only this machine can resume the lock, and only on Linux
    /// ([`LockParts::is_portable`]).
    ///
    /// To keep a lock until its TTL ends, take the parts and drop them.
    ///
    /// ```no_run
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let parts = redlock.acquire("invoice:4711").await?.into_parts().await?;
    /// assert!(parts.is_portable(), "only on this machine");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Lost`] says why the lock was no longer held. The client then deletes its remaining keys.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future releases the lock.
    pub async fn into_parts(self) -> Result<LockParts, Lost> {
        if let Some(lost) = self.lost_now() {
            return Err(lost);
        }
        let (epoch, mut driver) = self.dissolve().await.ok_or(Lost::Released)?;
        if driver.release_postponed().is_some() {
            return Err(Lost::Released);
        }
        driver.prepare_transfer().await;
        let Some(parts) = LockParts::of(driver.lease(), &epoch) else {
            return Err(driver.lease().end().map_or(Lost::Expired, Lost::of));
        };
        driver.transfer();
        driver.log_step("transferred");
        Ok(parts)
    }
}

/// # Taking a lock over from another process
impl Redlock {
    /// Starts a request to resume a lock from its parts. Awaiting it extends the lock, and yields a
    /// guard once a quorum has confirmed.
    ///
    /// The client must have the same nodes and the same prefix as the one that made the parts.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     here: redquorum::Redlock,
    /// #     there: redquorum::Redlock,
    /// # ) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = here.acquire("invoice:4711").await?;
    /// let parts = guard.into_parts().await?;
    /// // … to another process …
    /// let guard = there.resume(parts).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn resume(&self, parts: LockParts) -> ResumeRequest {
        ResumeRequest {
            redlock: self.clone(),
            parts,
            options: Options::of(self.epochs.config()),
            keeps_metadata: false,
        }
    }
}

/// A request to resume a lock from its parts. Set its options, then `.await` it.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// # use std::time::Duration;
/// # let parts = redlock.acquire("invoice:4711").await?.into_parts().await?;
/// use redquorum::ResumeError;
///
/// match redlock.resume(parts).ttl(Duration::from_secs(5)).await {
///     Ok(guard) => println!("held again for {:?}", guard.remaining()),
///     Err(ResumeError::Unconfirmed { parts, .. }) => println!("try again with {parts:?}"),
///     Err(error) => return Err(error.into()),
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// [`ResumeError::Unconfirmed`] returns the parts: try again with them. All other errors are final.
///
/// # Cancellation safety
///
/// If you drop the future after the client has sent the request, the client releases the lock.
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is awaited"]
pub struct ResumeRequest {
    redlock: Redlock,
    parts: LockParts,
    options: Options,
    keeps_metadata: bool,
}

impl ResumeRequest {
    /// The TTL to which the lock is extended, with the limits of
    /// [`LockRequest::ttl`](crate::LockRequest::ttl). Default: the client's TTL.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.ttl = Some(ttl);
        self
    }

    /// Undoes `without_keep_alive`, as
    /// [`LockRequest::keep_alive`](crate::LockRequest::keep_alive) does.
    pub fn keep_alive(mut self) -> Self {
        self.options.keep_alive();
        self
    }

    /// Renews the lock in the background for at most this long, counted from the resumption.
    pub fn max_hold(mut self, max_hold: Duration) -> Self {
        self.options.keep_at_most(max_hold);
        self
    }

    /// Lets the lock expire after one TTL. See
    /// [`LockRequest::without_keep_alive`](crate::LockRequest::without_keep_alive).
    pub fn without_keep_alive(mut self) -> Self {
        self.options.do_not_keep();
        self
    }

    /// Keeps the lock's [`metadata`](crate::LockRequest::metadata) visible, at the cost of one more
    /// round trip. Otherwise it expires with the TTL that the lock had before.
    ///
    /// A [`holder_name`](crate::RedlockBuilder::holder_name) is not kept, unless a node has missed
    /// its removal by `into_parts`.
    pub fn keep_metadata(mut self) -> Self {
        self.keeps_metadata = true;
        self
    }

    async fn resume(self) -> Result<LockGuard, ResumeError> {
        let epochs = &self.redlock.epochs;
        epochs.first_connections().await;
        loop {
            let running = epochs.present();
            match self.resume_in(&running).await {
                // The epoch was replaced before anything was sent, so try again in the new one.
                Err(ResumeError::Closed) if epochs.is_after(&running) => {}
                result => return result,
            }
        }
    }

    async fn resume_in(&self, running: &Arc<RunningEpoch>) -> Result<LockGuard, ResumeError> {
        let epoch = &running.epoch;
        let (params, keeping) = self.options.params(epoch)?;
        let (key, owner) = self.parts.read(&epoch.config)?;
        let token = self.parts.fencing_token();
        // A forged token would exhaust the key's counters on all nodes.
        if epoch
            .max_plausible()
            .is_some_and(|most| token.is_some_and(|token| token.as_u64() > most))
        {
            return Err(InvalidRequest::TokenTooHigh.into());
        }
        let carry = token.map(|token| Carry { token, retention: epoch.config.retention() });

        let counted = Counted::new(epoch.clone());
        let epochs = &self.redlock.epochs;
        if epoch.closing.is_cancelled() || is_turned_away(epochs) {
            if !epochs.is_after(running) {
                note_refusal(epochs, &key);
            }
            return Err(ResumeError::Closed);
        }
        if epoch.has_ended() {
            return Err(ResumeError::RuntimeEnded);
        }
        let Some(resumed) = self.parts.resumed(epoch) else {
            return Err(ResumeError::NotPortable { key });
        };
        let request = resume::Request { key: key.clone(), owner, params, keeping, carry, resumed };
        let Some(mut driver) = resume::start(epoch, counted, request) else {
            return Err(ResumeError::Expired { key });
        };

        match driver.event().await {
            Event::Failed(Failure::Unavailable) => {
                let report = Report::new(&driver.round(), &epoch.nodes);
                driver.transfer();
                return Err(ResumeError::Unconfirmed {
                    parts: Box::new(self.parts.clone()),
                    report,
                });
            }
            Event::Failed(Failure::Contended) => {
                let owner = driver.lease().owner();
                let cause = lost_in_eviction(&driver.round(), owner, epoch);
                let report = Report::new(&driver.round(), &epoch.nodes).with_cause(cause);
                // Dropping the driver releases the remaining keys. But it would also end the
                // entries in a ledger, which protect any work that still relies on an evicted lock.
                if epoch.node_table.has_any_ledger() {
                    driver.transfer();
                }
                return Err(ResumeError::Lost { key, report });
            }
            Event::Failed(Failure::Exhausted { .. }) => return Err(ResumeError::Expired { key }),
            // A lease that is being resumed has no other failures.
            _ => {}
        }

        driver.log_step("resumed");
        if self.keeps_metadata {
            driver.adopt_record().await;
        }
        Ok(LockGuard::new(running, driver, keeping.alive.then_some(params.ttl)))
    }
}

impl IntoFuture for ResumeRequest {
    type Output = Result<LockGuard, ResumeError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.resume())
    }
}
