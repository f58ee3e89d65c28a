//! Running a job once per period.

mod guard;
mod lock;
pub(crate) mod run;

use std::sync::LazyLock;
use std::time::Duration;

pub use self::guard::OnceGuard;
use self::lock::JobLock;
use crate::client::LockRequest;
use crate::client::error::{AcquireError, InvalidRequest, NodeTroubles, QueryError};
use crate::client::lock::forward::forward_options;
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

/// The outcome of [`OnceRequest::run_to_completion`] and [`OnceRequest::run`].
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
    /// Run this daily job on every instance, at start-up and whenever your timer fires:
    ///
    /// ```no_run
    /// # async fn open_days() -> std::io::Result<Vec<String>> { Ok(Vec::new()) }
    /// # async fn send_unsent_invoices(_day: String) -> std::io::Result<()> { Ok(()) }
    /// # async fn close_day(_day: &str) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::sync::Arc;
    ///
    /// use redquorum::{Once, OnceGuard};
    ///
    /// // At start-up, so that unsuitable servers do not first fail at night.
    /// redlock.check_job("billing").await?;
    ///
    /// let retention = std::time::Duration::from_secs(40 * 86_400);
    /// let work = async |guard: Arc<OnceGuard>| send_unsent_invoices(guard.period()).await;
    /// // The database says which days are due, such as "2027-01-31". A timer would miss those of a
    /// // downtime.
    /// for day in open_days().await? {
    ///     match redlock.lock("billing").once_per(&day, retention).run_to_completion(work).await? {
    ///         Once::Ran { .. } | Once::AlreadyDone => close_day(&day).await?,
    ///         // Another day's run is in the way, so this day stays open.
    ///         Once::InProgress => break,
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// One instance bills the day while the others wait. If it fails or crashes, the next starts
    /// from the beginning, so **make the work safe to repeat.** An attempt can stop after it has
    /// sent an invoice, but before it has marked that invoice as sent. An instance that was paused
    /// can even overlap with the next. So let the receiver ignore duplicates.
    ///
    /// A failure passes to each instance in turn, so your timer must outlive an error or a panic.
    /// For a fixed interval, [`every`](Self::every) is such a timer.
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

/// A request to run a job once per period, from [`LockRequest::once_per`]. End it with one of
/// these calls:
///
/// | Call | For |
/// | --- | --- |
/// | [`run_to_completion`](Self::run_to_completion) | Work that must finish |
/// | [`run`](Self::run) | Work that may stop at any `await` |
/// | [`begin`](Self::begin) | A guard that you keep and check yourself |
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
#[must_use = "a request does nothing until `run_to_completion`, `run` or `begin` is called"]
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

    /// Returns a renewed guard if the period is due, for work that must not be dropped when the
    /// lock is lost. Call [`OnceGuard::mark_done`] after it has succeeded. Nothing stops that work,
    /// and a [closing](crate::Redlock::close) client grants it no inner lock. So prefer
    /// [`run_to_completion`](Self::run_to_completion).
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
            job: self.lock.target.name[..].into(),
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
