//! Running a job once per period.

mod guard;
mod lock;

use std::fmt::Display;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

pub use self::guard::OnceGuard;
use self::lock::JobLock;
use crate::client::LockRequest;
use crate::client::error::{
    AcquireError, Error, InvalidRequest, NodeTroubles, QueryError, WithLockError,
};
use crate::client::lock::forward::forward_options;
use crate::client::lock::work::{finish, watched};
use crate::client::report::job_run::JobRun;
use crate::protocol::lock::Ttl;
use crate::protocol::lock::fencing::Retention;
use crate::protocol::lock::message::{Auxiliary, Key};
use crate::protocol::primitives::once::{
    End, Job, JobWait, MAX_PERIOD, Params, Period, record_key, success,
};
use crate::registry::Duty;
use crate::runtime::epoch::Epoch;
use crate::runtime::query::admission::admitted_eventually;
use crate::runtime::query::broadcast::Broadcast;
use crate::runtime::query::job::{JobHost, NotStarted, Preparation};

/// The outcome of [`OnceRequest::run`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the job may have failed, or may still be running elsewhere"]
pub enum Once<T> {
    /// This call ran the job.
    #[non_exhaustive]
    Ran {
        /// What the job returned.
        output: T,
        /// Whether a quorum has recorded the period as done. If not, the job may run again.
        recorded: bool,
    },
    /// The job has succeeded before in this period. [`OnceRequest::success`] tells when and where.
    AlreadyDone,
    /// Someone else held the lock when the [wait](OnceRequest#waiting) ended, so the period may
    /// still be due. By default, that is so only behind a run of another period, or if another
    /// request of this client stands by.
    InProgress,
}

impl<T> Once<T> {
    /// What the job returned, if this call ran it.
    pub fn output(&self) -> Option<&T> {
        if let Self::Ran { output, .. } = self { Some(output) } else { None }
    }

    /// Like [`output`](Self::output), but takes the value.
    pub fn into_output(self) -> Option<T> {
        if let Self::Ran { output, .. } = self { Some(output) } else { None }
    }
}

/// The outcome of [`OnceRequest::begin`].
#[derive(Debug)]
#[must_use = "dropping it releases the lock at once"]
pub enum OnceStart {
    /// The job is due, and the caller holds its lock.
    Due(OnceGuard),
    /// As [`Once::AlreadyDone`].
    AlreadyDone,
    /// As [`Once::InProgress`].
    InProgress,
}

/// # Scheduled jobs
impl LockRequest {
    /// A request to run a job under this lock until it has succeeded once in `period`.
    ///
    /// Name `period` (1 to 128 bytes), and any idempotency key, by what the job processes, such as
    /// its business day. If the period is the scheduled time, moving the job from 03:00 to 03:15
    /// makes a new period, and everybody is billed again. The nodes remember a period for
    /// `retention`, whatever the TTL.
    ///
    /// The library has no timer. Run this daily job on every instance, at start-up and whenever
    /// your timer fires:
    ///
    /// ```no_run
    /// # async fn open_days() -> std::io::Result<Vec<String>> { Ok(Vec::new()) }
    /// # async fn unsent_invoices(_day: &str) -> std::io::Result<Vec<u64>> { Ok(Vec::new()) }
    /// # async fn send(_invoice: u64) -> std::io::Result<()> { Ok(()) }
    /// # async fn close_day(_day: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use redquorum::OnceStart;
    ///
    /// // At start-up, so that unsuitable servers do not first fail at night.
    /// redlock.check_job("billing").await?;
    ///
    /// let retention = std::time::Duration::from_secs(40 * 86_400);
    /// // The database says which days are due, such as "2027-01-31". A timer would miss those of a
    /// // downtime.
    /// for day in open_days().await? {
    ///     let job = redlock.lock("billing").once_per(&day, retention);
    ///     match job.begin().await? {
    ///         OnceStart::Due(guard) => {
    ///             for invoice in unsent_invoices(&day).await? {
    ///                 if !guard.is_valid() {
    ///                     return Err(guard.lost().await.into());
    ///                 }
    ///                 send(invoice).await?;
    ///             }
    ///             guard.mark_done().await;
    ///         }
    ///         OnceStart::AlreadyDone => {}
    ///         // Another day's run is in the way, so this day stays open.
    ///         OnceStart::InProgress => break,
    ///     }
    ///     close_day(&day).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// One instance bills the day while the others wait. If it fails or crashes, the next starts
    /// from the beginning, so **make the work safe to repeat.** An attempt can stop after it has
    /// sent an invoice, but before it has marked that invoice as sent. An instance that was paused
    /// can even overlap with the next. So check the guard between steps, and let the receiver
    /// ignore duplicates.
    ///
    /// A failure passes to each instance in turn, so your timer must
    /// [outlive an error or a panic](crate::docs::reference::jobs#every-n-minutes).
    ///
    /// Work that may stop at any `await` can use [`run`](OnceRequest::run) instead of
    /// [`begin`](OnceRequest::begin). A job has no `run_to_completion`, so start it from a timer's
    /// task, which no HTTP caller can cancel.
    ///
    /// [Scheduled jobs](crate::docs::jobs#from-rust) has more. `examples/service/src/invoices.rs`
    /// in the repository is a whole job, with its queries and its shutdown.
    pub fn once_per(self, period: impl AsRef<[u8]>, retention: Duration) -> OnceRequest {
        let period = period.as_ref().into();
        OnceRequest {
            lock: self,
            period,
            retention,
            max_attempts: None,
            again: false,
            utc_offset: None,
            standby_limit: Duration::MAX,
            allows_volatile_records: false,
        }
    }
}

/// A request to run a job once per period, from [`LockRequest::once_per`]. End it with
/// [`begin`](Self::begin) for work that stops only where it checks its guard, or with
/// [`run`](Self::run) for work that may stop at any `await`.
///
/// # Waiting
///
/// While the same period runs elsewhere, the request stands by for as long as that takes, and takes
/// over if that run fails. A client keeps one such standby for a period. Further requests wait
/// 30 s, as do those behind a run of another period, so that a timer's ticks do not pile up behind
/// a run that hangs. A request also gives up after 30 s of an outage, not counting restart delays.
/// A [`wait`](Self::wait) of the request or of its client replaces these rules.
///
/// If a failover takes the lock before a limited start is recorded, the request waits for it again,
/// within what is left of its wait.
///
/// # A second run is possible
///
/// - if the process crashes, loses the lock or drops the future before the success is recorded,
///   unless [`attempts`](Self::attempts) forbids it;
/// - if every node that has the period's records lost its data, is unreachable, replies too late,
///   or was replaced;
/// - if a failover promotes a replica that was not following the primary when the records were
///   written;
/// - after the retention.
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until `run` or `begin` is called"]
pub struct OnceRequest {
    lock: LockRequest,
    period: Vec<u8>,
    retention: Duration,
    max_attempts: Option<u32>,
    again: bool,
    utc_offset: Option<i32>,
    standby_limit: Duration,
    allows_volatile_records: bool,
}

impl OnceRequest {
    /// Starts the job at most this often in the period, across all clients that set the same limit.
    /// By default there is none.
    ///
    /// A quorum records each start before the work begins, so 1 means at most once. An attempt
    /// counts even if its process dies in between. The nodes must allow scripts.
    ///
    /// Use it also to give up on a period that keeps failing. That period then fails with
    /// [`AcquireError::AttemptsExhausted`], so report the error and go on to the next. For that,
    /// choose more attempts than you have instances, since each run that a deploy stops uses one.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     redlock: redquorum::Redlock,
    /// #     retention: std::time::Duration,
    /// # ) -> std::io::Result<()> {
    /// // Better no newsletter than two.
    /// let job = redlock.lock("newsletter").once_per("2027-W04", retention).attempts(1);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// With a limit of 1, even a self-hosted [group](crate::docs::failover) needs an append-only
    /// file. Otherwise the job fails with [`AcquireError::VolatileRecords`].
    pub fn attempts(mut self, limit: u32) -> Self {
        self.max_attempts = Some(limit);
        self
    }

    /// Runs the job even if the period has succeeded or has no attempt left. If it fails, an
    /// earlier success still counts.
    pub fn again(mut self) -> Self {
        self.again = true;
        self
    }

    /// Accepts nodes that can evict keys or have no append-only file, where **a finished period can
    /// run again.** Use it if that does no harm.
    ///
    /// By default, a job fails with [`AcquireError::VolatileRecords`] unless a majority of its
    /// nodes keeps records.
    pub fn allow_volatile_records(mut self) -> Self {
        self.allows_volatile_records = true;
        self
    }

    /// Notes in the [history](crate::Redlock::history) how many seconds the period's time zone is
    /// ahead of UTC, so that hosts can detect that they name periods in different zones.
    pub fn utc_offset(mut self, seconds: i32) -> Self {
        self.utc_offset = Some(seconds);
        self
    }

    /// Ends the default wait after this time, even if the period is still running elsewhere. It
    /// is never shorter than the wait of a lock. For the CLI, which knows when a period ends.
    #[doc(hidden)]
    pub fn stand_by_at_most(mut self, limit: Duration) -> Self {
        self.standby_limit = limit;
        self
    }

    forward_options! { to self.lock;
        /// The TTL of the job's lock. See [`LockRequest::ttl`].
        pub fn ttl(self, ttl: Duration) -> Self;

        /// How long to stand by while the job runs elsewhere. See [`LockRequest::wait`].
        ///
        /// The limit covers all attempts to get the lock. A start that is being recorded on a
        /// replicated group at that time may still finish.
        pub fn wait(self, limit: Duration) -> Self;

        /// Stands by without limit. See [`LockRequest::wait_forever`].
        pub fn wait_forever(self) -> Self;

        /// Does not stand by. See [`LockRequest::without_waiting`].
        pub fn without_waiting(self) -> Self;

        /// Limits how long the lock is renewed. See [`LockRequest::max_hold`].
        pub fn max_hold(self, max_hold: Duration) -> Self;

        /// Returns once the job's result is recorded, without waiting for the release. See
        /// [`LockRequest::release_in_background`].
        pub fn release_in_background(self) -> Self;

        /// Asks for a fencing token. See [`LockRequest::fenced`].
        pub fn fenced(self) -> Self;

        /// Describes the runner. See [`LockRequest::metadata`].
        pub fn metadata(self, metadata: impl Into<String>) -> Self;
    }

    /// If the period is due, renews the lock while running `work`, which is **cancelled** if the
    /// lock is lost or this future is dropped. `Ok` marks the period as done. For work that must
    /// finish, use [`begin`](Self::begin).
    ///
    /// ```no_run
    /// # async fn purge_sessions() -> std::io::Result<u64> { Ok(0) }
    /// # async fn example(
    /// #     redlock: redquorum::Redlock,
    /// #     retention: std::time::Duration,
    /// # ) -> std::io::Result<()> {
    /// use redquorum::Once;
    ///
    /// let job = redlock.lock("purge").once_per("2027-01-31", retention);
    /// match job.run(async |_guard| purge_sessions().await).await? {
    ///     Once::Ran { output, .. } => println!("purged {output} sessions"),
    ///     Once::AlreadyDone => println!("nothing to do"),
    ///     Once::InProgress => {
    ///         println!("another period is still running: ask again later")
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// **Never wrap the work's `Result` in `Ok`:** a job that has failed would count as done. Put
    /// another crate's error
    /// [into a type of your own](crate::Error#another-crates-error-type).
    ///
    /// After an `Err`, the history names only the error's type, unless the work called
    /// [`OnceGuard::mark_failed`]. [`run_reporting`](Self::run_reporting) stores the message.
    ///
    /// # Errors
    ///
    /// Those of [`begin`](Self::begin), [`Error::Lost`], or the work's own.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future drops the work and releases the lock. An attempt may have been counted.
    pub async fn run<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&OnceGuard) -> Result<T, E>,
    ) -> Result<Once<T>, E> {
        self.run_if_due(work, error_type).await
    }

    /// Like [`run`](Self::run), and stores the first 128 bytes of the work's error in the history.
    /// Use it if `redquorum status` should show why a run failed, and the error contains no secret:
    /// anyone who can read the nodes can see it.
    ///
    /// ```no_run
    /// # async fn purge_sessions() -> std::io::Result<u64> { Ok(0) }
    /// # async fn example(
    /// #     redlock: redquorum::Redlock,
    /// #     retention: std::time::Duration,
    /// # ) -> std::io::Result<()> {
    /// let job = redlock.lock("purge").once_per("2027-01-31", retention);
    /// let purged: Option<u64> =
    ///     job.run_reporting(async |_guard| purge_sessions().await).await?.into_output();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As with [`run`](Self::run).
    ///
    /// # Cancellation safety
    ///
    /// As with [`run`](Self::run).
    pub async fn run_reporting<T, E: From<Error> + Display>(
        self,
        work: impl AsyncFnOnce(&OnceGuard) -> Result<T, E>,
    ) -> Result<Once<T>, E> {
        self.run_if_due(work, error_message).await
    }

    async fn run_if_due<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&OnceGuard) -> Result<T, E>,
        describe: fn(&E) -> String,
    ) -> Result<Once<T>, E> {
        let guard = match self.begin().await.map_err(Error::from)? {
            OnceStart::Due(guard) => Arc::new(guard),
            OnceStart::AlreadyDone => return Ok(Once::AlreadyDone),
            OnceStart::InProgress => return Ok(Once::InProgress),
        };
        let ended = watched(&guard, work(&guard)).await;

        // A job that succeeded after its lock had ended is done all the same.
        let result = match &ended {
            Ok(output) | Err(WithLockError::Lost { output: Some(output), .. }) => {
                output.as_ref().map(drop).map_err(describe)
            }
            Err(_) => Err("the lock was lost".to_owned()),
        };
        let recorded = guard.record_outcome(result).await;

        let output = finish(guard, ended).await.map_err(Error::from)??;
        Ok(Once::Ran { output, recorded })
    }

    /// Returns a renewed guard if the period is due, for work that must not be dropped when the
    /// lock is lost. Call [`OnceGuard::mark_done`] after it has succeeded. For other work, prefer
    /// [`run`](Self::run).
    ///
    /// ```no_run
    /// # async fn unsent_invoices() -> std::io::Result<Vec<u64>> { Ok(Vec::new()) }
    /// # async fn send(_invoice: u64) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(
    /// #     redlock: redquorum::Redlock,
    /// #     retention: std::time::Duration,
    /// # ) -> Result<(), Box<dyn std::error::Error>> {
    /// use redquorum::OnceStart;
    ///
    /// let job = redlock.lock("billing").once_per("2027-01-31", retention);
    /// if let OnceStart::Due(guard) = job.begin().await? {
    ///     for invoice in unsent_invoices().await? {
    ///         if !guard.is_valid() {
    ///             return Err(guard.lost().await.into());
    ///         }
    ///         send(invoice).await?;
    ///     }
    ///     guard.mark_done().await;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As with [any request](crate::LockRequest#errors), except that contention is
    /// [`OnceStart::InProgress`]. Also [`AcquireError::VolatileRecords`],
    /// [`AcquireError::PeriodUnknown`], [`AcquireError::AttemptsExhausted`] and
    /// [`AcquireError::StartUnrecorded`].
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future gives up the lock. An attempt may have been counted.
    pub async fn begin(self) -> Result<OnceStart, AcquireError> {
        let redlock = self.lock.redlock.clone();
        let mut candidate = redlock.epochs.standbys.candidate(Duty {
            job: self.lock.target.name.clone(),
            period: self.period.clone(),
            max_attempts: self.max_attempts,
            again: self.again,
        });
        self.begin_among(move || std::future::ready(!candidate.claim())).await
    }

    /// Like [`begin`](Self::begin), and asks `has_other_standby` before each renewal of the default
    /// wait. For the CLI, whose starts on one host are separate clients.
    #[doc(hidden)]
    pub async fn begin_among<F: Future<Output = bool>>(
        self,
        has_other_standby: impl FnMut() -> F,
    ) -> Result<OnceStart, AcquireError> {
        let epoch = self.lock.redlock.epoch();
        let config = &epoch.config;
        let key = config.key(&self.lock.target.name)?;
        let mut job = Job::new(&key, &config.prefix, self.params()?);
        let began = epoch.clock.now();
        let chosen_wait = self.lock.target.options.wait.or(config.wait);
        let wait = chosen_wait.unwrap_or(config.wait());
        job.set_wait(match chosen_wait {
            Some(wait) => JobWait::fixed(wait, began),
            None => JobWait::standing_by(wait, began, began.after(self.standby_limit)),
        });

        let allows_volatile_records = self.allows_volatile_records || config.allow_volatile_records;
        let mut lock = JobLock::new(self.lock, epoch);
        let preparation = Preparation { job: &mut job, host: &mut lock, allows_volatile_records };
        let Err(why) = preparation.run(wait, has_other_standby).await else {
            return Ok(OnceStart::Due(OnceGuard::new(lock, job)));
        };

        let epoch = lock.epoch();
        let outcome = match why {
            NotStarted::Ended(end) => not_started(end, key, epoch),
            NotStarted::Refused(nodes) => Err(AcquireError::volatile_records(key, nodes, epoch)),
            NotStarted::NotLocked(error) => {
                Err(error.after_waiting(epoch.clock.now().since(began)))
            }
        };
        lock.release().await;
        outcome
    }

    /// The run that completed the period. `None` if the period has not succeeded, or if its record
    /// has no details. Dropping the future changes nothing.
    ///
    /// While the client is overloaded, this waits without limit, so put a timeout around it.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     redlock: redquorum::Redlock,
    /// #     retention: std::time::Duration,
    /// # ) -> Result<(), redquorum::QueryError> {
    /// let job = redlock.lock("billing").once_per("2027-01-31", retention);
    /// if let Some(run) = job.success().await? {
    ///     println!("billed: {run:?}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`QueryError::NoQuorum`] if too few nodes reply to tell.
    pub async fn success(&self) -> Result<Option<JobRun>, QueryError> {
        let epoch = self.lock.redlock.connected().await;
        let key = epoch.config.key(&self.lock.target.name)?;
        let record = record_key(&key, &epoch.config.prefix, &self.params()?.period);
        if epoch.is_shut_down() {
            return Err(QueryError::Closed);
        }

        let read = || {
            Broadcast::send(&epoch, epoch.quorum.all(), &record, Auxiliary::ReadRecord)
                .until(|replies| success(replies).is_some())
        };
        let replies = admitted_eventually(&epoch, 1, read).await;
        if Period::of(epoch.quorum, &replies) == Period::Unknown {
            let nodes = NodeTroubles::of(&replies, &epoch.nodes);
            return Err(QueryError::NoQuorum { key, nodes });
        }
        Ok(success(&replies).map(JobRun::of))
    }

    fn params(&self) -> Result<Params, InvalidRequest> {
        let Self { retention, max_attempts, again, .. } = *self;
        if !(1..=MAX_PERIOD).contains(&self.period.len()) {
            return Err(InvalidRequest::PeriodLength {
                length: self.period.len(),
                maximum: MAX_PERIOD,
            });
        }
        if !(Duration::from_millis(1)..=Retention::LONGEST).contains(&retention) {
            return Err(InvalidRequest::PeriodRetention { retention, maximum: Retention::LONGEST });
        }
        if max_attempts == Some(0) {
            return Err(InvalidRequest::ZeroAttempts);
        }
        let runner = self.lock.target.metadata.as_deref().map_or_else(this_process, str::to_owned);
        Ok(Params {
            period: self.period.clone(),
            retention: Ttl::unchecked(retention),
            max_attempts,
            again,
            runner,
            utc_offset: self.utc_offset,
        })
    }
}

fn not_started(end: End, key: Key, epoch: &Epoch) -> Result<OnceStart, AcquireError> {
    let nodes = |replies: Vec<_>| NodeTroubles::of(&replies, &epoch.nodes);
    match end {
        End::AlreadyDone | End::Finished { .. } => Ok(OnceStart::AlreadyDone),
        End::InProgress => Ok(OnceStart::InProgress),
        End::Exhausted { attempts, last } => Err(AcquireError::AttemptsExhausted {
            key,
            attempts,
            last: last.map(|run| JobRun::of(run).into()),
        }),
        End::Unknown(replies) => Err(AcquireError::PeriodUnknown { key, nodes: nodes(replies) }),
        End::StartUnrecorded(replies) => {
            Err(AcquireError::StartUnrecorded { key, nodes: nodes(replies) })
        }
    }
}

/// The runner of a request without metadata. The standard library has no call for the host name.
fn this_process() -> String {
    static HOST: LazyLock<Option<String>> = LazyLock::new(|| {
        let variable = || std::env::var("HOSTNAME").or_else(|_| std::env::var("COMPUTERNAME")).ok();
        std::fs::read_to_string("/proc/sys/kernel/hostname").ok().or_else(variable)
    });
    format!(
        "pid {} on {}",
        std::process::id(),
        HOST.as_deref().map_or("an unknown host", str::trim)
    )
}

/// The reason for a failure whose error need not implement `Display`.
pub(crate) fn error_type<E>(_: &E) -> String {
    format!("an error of type {}", std::any::type_name::<E>())
}

pub(crate) fn error_message<E: Display>(error: &E) -> String {
    format!("{error:#}")
}
