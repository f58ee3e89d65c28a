//! Running a job once per period.

use std::time::Duration;

use rand::random;

use crate::client::error::{AcquireError, InvalidRequest, NodeTroubles, WithLockError};
use crate::client::guards::impl_guard;
use crate::client::with_lock::{finish, watched};
use crate::client::{LockGuard, LockRequest};
use crate::protocol::acquire::Wait;
use crate::protocol::backoff::{Backoff, RetryReason};
use crate::protocol::fencing::{FencingToken, Retention};
use crate::protocol::message::{Auxiliary, Key, Reply};
use crate::protocol::primitives::holder::Occupancy;
use crate::protocol::primitives::once::{MAX_PERIOD, Period, is_recorded, record_key};
use crate::protocol::quorum::NodeSet;
use crate::protocol::validity::Ttl;
use crate::runtime::broadcast::Broadcast;
use crate::runtime::inspect;
use crate::runtime::shared::Shared;

/// How often a split vote is retried whatever the wait, so that callers who start together do not all give up.
const SPLIT_RETRIES: u32 = 8;

/// The pause before a record is read or written again.
const PAUSE: Duration = Duration::from_millis(50);

/// The outcome of [`LockRequest::once`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the job may have failed"]
pub enum Once<T> {
    /// This call ran the job.
    #[non_exhaustive]
    Ran {
        /// What the job returned.
        output: T,
        /// Whether a quorum has recorded the period as done. If not, the job may run again.
        recorded: bool,
    },
    /// The job has succeeded before in this period.
    AlreadyDone,
    /// Someone else holds the lock. That run may still fail, or belong to another period.
    InProgress,
}

/// The outcome of [`LockRequest::begin_once`].
#[derive(Debug)]
#[must_use = "dropping it releases the lock at once"]
pub enum OnceStart {
    /// The job has not succeeded yet, and the caller holds its lock.
    Due(OnceGuard),
    /// As [`Once::AlreadyDone`].
    AlreadyDone,
    /// As [`Once::InProgress`].
    InProgress,
}

impl LockRequest {
    /// Runs `work` under this lock, as [`with`](Self::with) does, unless it has already succeeded in `period`.
    ///
    /// If the work returns `Ok`, the nodes remember the period for `retention`, whatever the TTL. Derive `period` (1 to
    /// 128 bytes) from the *scheduled* time, since clocks disagree near a boundary. The call waits for a run in progress
    /// only if the request sets [`wait`](Self::wait) or [`wait_forever`](Self::wait_forever).
    ///
    /// ```no_run
    /// # async fn bill() -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use redquorum::Once;
    ///
    /// let week = std::time::Duration::from_secs(7 * 86_400);
    /// match redlock.lock("billing").once("2027-01-31", week, async |_| bill().await).await? {
    ///     Once::Ran { output, .. } => output?,
    ///     Once::AlreadyDone | Once::InProgress => {}
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # A second run is possible
    ///
    /// - if the process crashes, loses the lock or drops this future before the record is written;
    /// - if every node that has the record lost its data, is unreachable, or was replaced;
    /// - after the retention.
    ///
    /// # Errors
    ///
    /// As with [`with`](Self::with), and [`AcquireError::PeriodUnknown`].
    pub async fn once<T, E>(
        self,
        period: impl AsRef<[u8]>,
        retention: Duration,
        work: impl AsyncFnOnce(&OnceGuard) -> Result<T, E>,
    ) -> Result<Once<Result<T, E>>, WithLockError<Result<T, E>>> {
        let guard = match self.begin_once(period, retention).await? {
            OnceStart::Due(guard) => guard,
            OnceStart::AlreadyDone => return Ok(Once::AlreadyDone),
            OnceStart::InProgress => return Ok(Once::InProgress),
        };
        let ended = watched(&guard, work(&guard)).await;
        // A job that succeeded after its lock had ended is done all the same.
        let succeeded = matches!(ended, Ok(Ok(_)) | Err(WithLockError::Lost { output: Some(Ok(_)), .. }));
        let recorded = succeeded && guard.mark_done().await;
        match finish(guard, ended).await {
            Ok(output) => Ok(Once::Ran { output, recorded }),
            Err(error) => Err(error),
        }
    }

    /// [`once`](Self::once) with a guard, for work that must not be dropped when the lock is lost. Call
    /// [`OnceGuard::mark_done`] after it has succeeded. Dropping the future gives up the lock.
    ///
    /// # Errors
    ///
    /// As with [`Redlock::acquire`](crate::Redlock::acquire), and [`AcquireError::PeriodUnknown`].
    pub async fn begin_once(
        self,
        period: impl AsRef<[u8]>,
        retention: Duration,
    ) -> Result<OnceStart, AcquireError> {
        let config = self.redlock.epochs.config();
        let key = config.key(&self.target.name)?;
        let record = Record::new(&key, &config.prefix, period.as_ref(), retention)?;
        let Some(lock) = self.unless_held(&key).await? else {
            let is_done = matches!(record.read(&self.redlock.shared()).await.0, Period::Done { .. });
            return Ok(if is_done { OnceStart::AlreadyDone } else { OnceStart::InProgress });
        };
        let shared = lock.shared();
        let mut read = record.read(shared).await;
        if read.0 == Period::Unknown {
            shared.clock.pause(PAUSE).await;
            read = record.read(shared).await;
        }
        let outcome = match read {
            (Period::Due, _) => return Ok(OnceStart::Due(OnceGuard { locks: vec![lock], record })),
            (Period::Done { missing }, _) => {
                record.write(shared, missing);
                Ok(OnceStart::AlreadyDone)
            }
            (Period::Unknown, replies) => {
                Err(AcquireError::PeriodUnknown { key, nodes: NodeTroubles::of(&replies, &shared.nodes) })
            }
        };
        // Nothing ran under the lock, so the outcome of its release does not matter.
        let _ = lock.release().await;
        outcome
    }

    /// The lock; `None` if another client has it. Outages and split votes are waited out, as in any acquire.
    async fn unless_held(&self, key: &Key) -> Result<Option<LockGuard>, AcquireError> {
        let (config, clock) = (self.redlock.epochs.config(), self.redlock.epochs.clock());
        let deadline = self.target.options.wait.unwrap_or(config.wait).deadline(clock.now());
        let (mut backoff, mut splits) = (Backoff::new(config.retry.0, config.retry.1), 0..SPLIT_RETRIES);
        let mut request = self.clone().keep_alive();
        request.target.options.wait.get_or_insert(Wait::No);
        loop {
            let error = match request.clone().await {
                Ok(lock) => return Ok(Some(lock)),
                Err(error) => error,
            };
            let left = deadline.since(clock.now());
            match error {
                _ if error.is_contention() => {
                    let shared = self.redlock.shared();
                    let occupancy = Occupancy::of(shared.quorum, &inspect::inspect(&shared, key).await);
                    if matches!(occupancy, Occupancy::Held(_)) || splits.next().is_none() && left.is_zero() {
                        return Ok(None);
                    }
                }
                AcquireError::NoQuorum { .. } | AcquireError::TooSlow { .. } if !left.is_zero() => {}
                AcquireError::NodesTooYoung { remaining, .. } if remaining.unwrap_or_default() < left => {}
                error => return Err(error),
            }
            clock.pause(backoff.next(RetryReason::Unavailable, random())).await;
            request = request.without_waiting();
        }
    }
}

/// The record of one period.
#[derive(Debug)]
struct Record {
    key: Key,
    retention: Ttl,
}

impl Record {
    fn new(key: &Key, prefix: &[u8], period: &[u8], retention: Duration) -> Result<Self, InvalidRequest> {
        if !(1..=MAX_PERIOD).contains(&period.len()) {
            return Err(InvalidRequest::PeriodLength { length: period.len(), maximum: MAX_PERIOD });
        }
        if !(Duration::from_millis(1)..=Retention::LONGEST).contains(&retention) {
            return Err(InvalidRequest::PeriodRetention { retention, maximum: Retention::LONGEST });
        }
        Ok(Self { key: record_key(key, prefix, period), retention: Ttl::unchecked(retention) })
    }

    /// Waits for more than a quorum, because the slowest node may have the only copy that is left.
    async fn read(&self, shared: &Shared) -> (Period, Vec<Reply>) {
        let replies =
            Broadcast::send(shared, shared.quorum.all(), &self.key, Auxiliary::ReadRecord).all().await;
        (Period::of(shared.quorum, &replies), replies)
    }

    fn write<'s>(&self, shared: &'s Shared, nodes: NodeSet) -> Broadcast<'s> {
        Broadcast::send(
            shared,
            nodes,
            &self.key,
            Auxiliary::WriteRecord { value: (*b"1").into(), ttl: self.retention },
        )
    }
}

/// The lock of a job that is due. Releasing it without [`mark_done`](Self::mark_done) leaves the job due.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock at once"]
pub struct OnceGuard {
    locks: Vec<LockGuard>,
    record: Record,
}

impl OnceGuard {
    /// Records the period as done, and returns whether a quorum confirmed it. It retries for the lock's remaining
    /// validity. If the future is dropped, the period may or may not be recorded.
    pub async fn mark_done(&self) -> bool {
        let shared = self.locks[0].shared();
        let deadline = shared.clock.now().after(self.remaining());
        let is_confirmed = |replies: &[Reply]| is_recorded(shared.quorum, replies);
        while !is_confirmed(&self.record.write(shared, shared.quorum.all()).until(is_confirmed).await) {
            if shared.clock.now() >= deadline || shared.serves_no_more() {
                tracing::warn!(key = %self.locks[0].key(), "too few nodes recorded the job as done: it may run again");
                return false;
            }
            shared.clock.pause(PAUSE).await;
        }
        true
    }

    /// The fencing token, if the request was fenced.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.locks.first()?.fencing_token()
    }
}

impl_guard!(OnceGuard);
