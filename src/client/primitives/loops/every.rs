//! A timer's loop: it asks for a job whenever its [`Timer`] says so.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use super::{Failure, Loop, attempt};
use crate::client::error::{AcquireError, Error, InvalidRequest};
use crate::client::primitives::job_check::check_records;
use crate::client::primitives::once::run::type_of_error;
use crate::client::{LockRequest, Once, OnceGuard};
use crate::protocol::primitives::loops::timer::{Next, Outcome, Timer};

/// # Scheduled jobs
impl LockRequest {
    /// Runs `work` once in each `interval` across all instances, until the client closes. Spawn it
    /// on every instance.
    ///
    /// ```no_run
    /// # async fn refresh_rates() -> std::io::Result<()> { Ok(()) }
    /// # fn example(redlock: redquorum::Redlock) {
    /// use std::time::Duration;
    ///
    /// let request = redlock.lock("refresh").max_hold(Duration::from_mins(5));
    /// tokio::spawn(request.every(Duration::from_mins(10), async |_guard| refresh_rates().await));
    /// # }
    /// ```
    ///
    /// It is a [job](Self::once_per) whose [period](OnceGuard::period) is the Unix time in seconds,
    /// divided by the interval. A new instance asks for the present period at once. Later runs
    /// start late at random, by up to a tenth of the interval, and at most 10 s. A missed period is
    /// not made up for.
    ///
    /// The other instances stand by until the period ends, whatever the request's
    /// [`wait`](Self::wait). So a run that fails, panics or crashes is repeated, with no limit on
    /// attempts. The instance that has failed logs that, and pauses for 1 s, doubling up to a tenth
    /// of the interval.
    ///
    /// - **Set [`max_hold`](Self::max_hold),** or a run that hangs blocks all later ones.
    /// - **Each run gets a fresh clone of the closure,** so share state through an `Arc`, as for
    ///   [`lead`](Self::lead).
    /// - The nodes must [keep records](crate::docs::jobs#nodes-that-keep-records). On a cache, give
    ///   the builder [`allow_volatile_records`](crate::RedlockBuilder::allow_volatile_records).
    /// - While a changed interval is rolled out, both schedules run.
    /// - Records stay for three intervals, and at least a minute. An instance whose clock lags by
    ///   more repeats periods.
    /// - An interval knows no time zone, and no missed days. For a daily job, use
    ///   [`once_per`](Self::once_per).
    ///
    /// # Errors
    ///
    /// At once, those of [`check_job`](crate::Redlock::check_job), and
    /// [`InvalidRequest::Interval`] unless the interval is a whole number of seconds. Otherwise
    /// only an invalid request, or a missing runtime. The error is logged too.
    ///
    /// # Cancellation safety
    ///
    /// If this future is dropped, as at [`close`](crate::Redlock::close), the current run finishes.
    /// The loop ends only at `close`, so call that before you await it.
    pub async fn every<E, F>(
        self,
        interval: Duration,
        work: impl FnOnce(Arc<OnceGuard>) -> F + Clone + Send + 'static,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let mut this = Loop::of(&self, "every");
        let mut timer = self.check_for_every(interval).await.map_err(|why| this.fatal(why))?;

        while !this.redlock.is_closing() {
            let (period, wait) = match timer.next(this.wall_time()) {
                Next::Ask { period, wait } => (period, wait),
                Next::Sleep(duration) => {
                    this.pause(duration).await;
                    continue;
                }
            };

            let job = self.clone().once_per(period.to_string(), timer.retention()).wait(wait);
            let work = work.clone();
            let result = job.complete_if_due(|guard| attempt(work, guard), for_history::<E>).await;

            let outcome = this.outcome_of(result, period)?;
            timer.handle_outcome(outcome, this.wall_time(), this.redlock.epoch().random.number());
            if timer.is_blocked() && this.should_warn() {
                tracing::warn!(
                    key = %this.key, period,
                    "two periods in a row have ended during another instance's run: if that hangs, \
                     revoke its lock, and give the job a `max_hold`"
                );
            }
        }
        Ok(())
    }

    async fn check_for_every(&self, interval: Duration) -> Result<Timer, AcquireError> {
        let timer = Timer::new(interval).ok_or(InvalidRequest::Interval { interval })?;
        let epoch = self.redlock.epoch();
        check_records(&epoch, &epoch.config.key(&self.target.name)?, None).await?;
        Ok(timer)
    }
}

impl Loop {
    fn wall_time(&self) -> Duration {
        Duration::from_micros(self.redlock.epochs.clock().wall_micros())
    }

    /// Logs a failure. The error is one that ends the loop.
    fn outcome_of(
        &mut self,
        result: Result<Once<()>, Failure>,
        period: u64,
    ) -> Result<Outcome, Error> {
        match result {
            Ok(Once::Ran { .. } | Once::AlreadyDone) => return Ok(Outcome::Done),
            Ok(Once::InProgress) => return Ok(Outcome::Overrun),
            Err(Failure::Lock(error)) => self.survive(error)?,
            Err(why @ (Failure::Work(_) | Failure::Panic)) => tracing::warn!(
                key = %self.key, period, why = why.to_string(),
                "a run has failed, so its period stays due"
            ),
        }
        Ok(Outcome::Failed)
    }
}

/// Names only the type of the work's error, whose text may contain secrets.
fn for_history<E>(failure: &Failure) -> String {
    match failure {
        Failure::Work(_) => type_of_error::<E>(),
        _ => failure.to_string(),
    }
}
