//! The parts of `run` that are specific to scheduled jobs: building the request, and recording and
//! reporting the result.

use std::time::Duration;

use jiff::Timestamp;
use nix::sys::signal::Signal;
use redquorum::{AcquireError, JobRun, LockRequest, OnceGuard, OnceRequest, OnceStart, Redlock};

use super::calendar::period::{Period, retention_from_gaps};
use super::job::Job;
use super::standby::Candidate;
use crate::client::errors::{WAIT_LONGER, describe_holder};
use crate::client::history;
use crate::config::duration::Wait;
use crate::exit::{self, Failure, Kind};
use crate::output::json::Event;
use crate::signals::ctrl_c;

/// An attempt that `run` has stopped.
pub struct FailedAttempt {
    /// The text for the job's history.
    pub reason: String,
    /// Whether it uses up the period's attempts.
    pub is_final: bool,
}

impl Job<'_> {
    /// Waits until the period is due on this host, or done. The outer error is a refusal by one of
    /// the period's checks.
    pub async fn begin(
        &self,
        redlock: &Redlock,
        period: &Period,
        lock: LockRequest,
    ) -> Result<Result<OnceStart, AcquireError>, Failure> {
        // A standby can wait for so long that the success which ends its wait looks old.
        let started = Timestamp::now();
        // A refusal at this point leaves no trace in the job's records.
        self.check_period(redlock, period).await?;

        let request = self.once_per(redlock, period, lock).await;
        let start = self.begin_on_host(period, request.clone()).await;
        match &start {
            Ok(OnceStart::Due(guard)) => {
                // Meanwhile another host may have succeeded, or the nodes may have come up.
                if let Err(failure) = self.check_period(redlock, period).await {
                    guard.mark_failed("refused: wrong clock or time zone").await;
                    return Err(failure);
                }
                self.open_attempt.set(Some(guard.attempt()));
            }
            Ok(OnceStart::AlreadyDone) => {
                // The period is done, whether or not its details can still be read.
                let success = request.success().await.unwrap_or_default();
                self.check_clock(redlock, period)?;
                if let Some(success) = &success {
                    self.check_schedule_of(success)?;
                    self.check_age_of_success(period, success)?;
                    self.warn_of_recurring_id(period, started, success);
                }
                self.report_done(period, success);
            }
            Ok(OnceStart::InProgress) => self.check_running_schedule(redlock, period).await?,
            Err(AcquireError::AttemptsExhausted { last: Some(run), .. }) => {
                self.check_schedule_of(run)?;
            }
            Err(_) => {}
        }
        Ok(start)
    }

    /// Begins the request, which stands by only if no other start on this host does.
    async fn begin_on_host(
        &self,
        period: &Period,
        request: OnceRequest,
    ) -> Result<OnceStart, AcquireError> {
        let candidate = &Candidate::new(self, period);
        let has_other_standby = || async move {
            self.has_other_standby.set(candidate.has_other_standby().await);
            self.has_other_standby.get()
        };
        request.begin_among(has_other_standby).await
    }

    /// The failure of a start that another run still blocks at the end of its `wait`.
    pub async fn give_up(&self, redlock: &Redlock, wait: Wait) -> Failure {
        let key = &self.args.key;
        let holder = describe_holder(redlock, key.as_bytes()).await;
        let mut what = format!("job \"{key}\" is in progress{holder}");
        let mut next = "that run may still fail: wait for it with --wait";
        if wait != Wait::No {
            if self.has_other_standby.get() {
                what += ", and an earlier start on this host already stands by";
                next = "check whether that run hangs; --max-hold limits its time";
            } else {
                what += WAIT_LONGER;
            }
            // `--quiet` hides the error of a held lock. But a run that outlasts the wait may be
            // stuck, and would then block every later period.
            if self.args.quiet && !self.output.json {
                self.alert(Event::WARNING, &format!("gave up: {what}"));
            }
        }
        Failure::new(Kind::Held, what).next(next)
    }

    async fn once_per(&self, redlock: &Redlock, period: &Period, lock: LockRequest) -> OnceRequest {
        let mut request = lock.once_per(&period.id, self.retention(redlock, period).await);
        if self.args.allow_volatile_records {
            request = request.allow_volatile_records();
        }
        let request = self.args.attempts.into_iter().fold(request, OnceRequest::attempts);
        let request = match &period.calendar {
            Some(calendar) => {
                let now = Timestamp::now();
                // Afterwards the scheduler starts the next period's run.
                let left = now.duration_until(calendar.ends).try_into().unwrap_or_default();
                request.utc_offset(calendar.zone.to_offset(now).seconds()).stand_by_at_most(left)
            }
            None => request,
        };
        if self.args.again { request.again() } else { request }
    }

    /// The period's retention. For a timestamp given to `--once`, the period's length is unknown,
    /// so the default is estimated from the job's history.
    async fn retention(&self, redlock: &Redlock, period: &Period) -> Duration {
        let (Ok(scheduled), None, None) =
            (period.id.parse(), &period.calendar, self.args.retention)
        else {
            return period.retention;
        };
        let history = redlock.history(&self.args.key).await.unwrap_or_default();
        // Ignore periods in the future, which are probably mistyped.
        let past = history
            .iter()
            .filter_map(|run| run.period.parse().ok())
            .filter(|time| *time <= Timestamp::now());
        retention_from_gaps(past.chain([scheduled]).collect())
    }

    fn report_done(&self, period @ Period { id, .. }: &Period, run: Option<JobRun>) {
        let details = run.as_ref().map_or_else(String::new, |run| {
            format!(
                ", since {} ({})",
                history::moment(run.ended_at.unwrap_or(run.started_at)),
                run.runner
            )
        });
        let text = format!("job \"{}\" is already done for \"{id}\"{details}", self.args.key);
        self.event(
            Event::AlreadyDone { period: id.clone(), run: run.as_ref().map(history::value) },
            &text,
        );
        self.warn_of_other_reading(period);
    }

    /// If an attempt of a scheduled job was started and did not succeed, reports its number and
    /// whether it will be retried.
    pub fn report_failed_attempt(&self) {
        let Some((Period { id, .. }, attempt)) = self.period.as_ref().zip(self.open_attempt.take())
        else {
            return;
        };
        let limit = self.args.attempts;
        let of_limit = limit
            .filter(|limit| attempt <= *limit)
            .map_or_else(String::new, |limit| format!(" of {limit}"));
        let is_last = self.is_period_closed.get() || limit.is_some_and(|limit| attempt >= limit);
        let may_have_lost_records = self.has_lost_lock.get();
        let next = if self.args.again && may_have_lost_records {
            "if the period had succeeded before, it remains done, unless the nodes have lost that \
             record"
        } else if self.args.again {
            "if the period had succeeded before, it remains done"
        } else if !is_last {
            "a waiting host, or the next start in this period, tries again"
        } else if may_have_lost_records {
            "no attempt is left, but the job can run again if the nodes have lost that count"
        } else {
            "no attempt is left, so it runs again only with --again"
        };
        let text = format!(
            "job \"{}\" failed in attempt {attempt}{of_limit} for \"{id}\"; {next}",
            self.args.key
        );
        self.alert(Event::AttemptFailed { period: id.clone(), attempt, attempts: limit }, &text);
    }

    /// Reports a signal that arrived before the command started. For a job with `--attempts`, warns
    /// that the cancelled request may already have used up an attempt.
    pub fn report_stopped(&self, signal: Signal) {
        let event = Event::Stopped { signal: signal.as_str() };
        let Some((Period { id, .. }, _)) = self.period.as_ref().zip(self.args.attempts) else {
            return self.progress(event, "stopped by a signal");
        };
        let text = format!(
            "job \"{}\" got {signal} before its command started; if an attempt for \"{id}\" was \
             already recorded, it counts, and --again overrides the limit",
            self.args.key
        );
        self.alert(event, &text);
    }

    /// Returns the exit code of `run` and the result to record for the attempt, given the command's
    /// exit `code`.
    ///
    /// Many programs exit with 0 when they are asked to stop. So after a `stop` signal, that code
    /// counts as a success only with `--trust-exit-code`.
    pub fn judge(&self, code: u8, stop: Option<Signal>) -> (u8, Result<(), String>) {
        let stop = stop.filter(|_| !(code == exit::OK && self.args.trust_exit_code));
        let Some((signal, Period { id, .. })) = stop.zip(self.period.as_ref()) else {
            return (
                code,
                if code == exit::OK { Ok(()) } else { Err(format!("exit code {code}")) },
            );
        };
        ctrl_c::record_interruption(signal);
        let mut text =
            format!("job \"{}\" got {signal}, so \"{id}\" is not recorded as done", self.args.key);
        if code == exit::OK {
            text += "; if the command finishes its work on that signal, add --trust-exit-code. Any \
                     exit code 0 then counts as done, even after unfinished work";
        }
        self.alert(Event::Interrupted { period: id.clone(), signal: signal.as_str() }, &text);
        let code =
            if code == exit::OK { exit::SIGNALLED.saturating_add(signal as u8) } else { code };
        (code, Err(format!("stopped by {signal}")))
    }

    pub async fn record(&self, guard: &OnceGuard, result: Result<(), String>) {
        if result.is_ok() {
            self.open_attempt.set(None);
        }
        match result {
            Ok(()) if guard.mark_done().await => {}
            Ok(()) => self.alert(
                Event::Unrecorded,
                "too few nodes recorded the job as done: it may run again",
            ),
            Err(reason) => guard.mark_failed(reason).await,
        }
        self.has_lost_lock.set(!guard.is_valid());
    }
}
