//! How supervision has ended, as an exit code, a message and an entry in a job's history.

use nix::sys::signal::Signal;
use redquorum::Lost;

use super::leftovers::USE_SETSID;
use super::{NO_TERMINAL, StopReason, Stopping, Supervisor};
use crate::commands::run::job::Job;
use crate::commands::run::process::deadlines::now;
use crate::commands::run::process::watchdog::Watchdog;
use crate::commands::run::scheduled::FailedAttempt;
use crate::exit::{self, Failure, Kind};
use crate::output::format::{millis, time};
use crate::output::json::Event;

const MAX_HOLD_ADVICE: &str = "check for work that the command started elsewhere, such as a query \
                               through psql or a program through ssh: it can go on, without the \
                               lock";

const NO_TERMINAL_ADVICE: &str = "run it in the foreground, or give it its input without a prompt";

/// The outcome of supervision.
pub enum End {
    /// The command exited while the lock was held.
    Finished,
    /// The command succeeded, but this signal interrupted its background jobs.
    Interrupted(Signal),
    /// The command was stopped. If the lock was still held, a scheduled job records `attempt`.
    Stopped { failure: Failure, attempt: Option<FailedAttempt> },
    /// The command had to be stopped, but survived SIGKILL.
    StillRunning { failure: Failure, attempt: Option<FailedAttempt> },
}

impl<'a> Supervisor<'a> {
    /// The key with the least validity left.
    fn lost_key(&self) -> &'a str {
        let Job { args, config, .. } = self.job;
        args.keys()
            .min_by_key(|key| self.lock.named(&config.prefix, key).remaining())
            .unwrap_or(&args.key)
    }

    /// Builds the outcome for a command that survived SIGKILL.
    pub(super) fn still_running(&mut self) -> End {
        if let Some(watchdog) = self.watchdog {
            watchdog.disarm();
        }
        let Some(Stopping { cause, .. }) = self.stopping.take() else { return End::Finished };
        let key = self.lost_key();
        let attempt = self.failed_attempt(&cause).filter(|attempt| attempt.is_final);
        let (code, cause) = match cause {
            StopReason::MaxHold => {
                (exit::TIMED_OUT, format!("the command has run for {}", self.max_hold_text()))
            }
            StopReason::NoTerminal => (exit::SYSTEM, NO_TERMINAL.to_owned()),
            StopReason::Expiring { reason, .. } => {
                (exit::LOST, format!("lock \"{key}\" was lost: {reason}"))
            }
            StopReason::Lost(loss) => {
                (exit::LOST, format!("lock \"{key}\" was lost: {}", self.explain(loss)))
            }
            StopReason::Paused => {
                (exit::LOST, format!("lock \"{key}\" was lost: this process was paused"))
            }
        };
        let what = format!("{cause}. The command could not be stopped, and is still running");
        let failure = Failure::new(Kind::StillRunning { code }, what).next(
            "stop it yourself before the TTL ends; to run a command as another user, run \
             redquorum as that user",
        );
        End::StillRunning { failure, attempt }
    }

    /// What a scheduled job records after a stop. If its script has succeeded, another attempt
    /// would repeat that work, and then meet the same limit.
    fn failed_attempt(&self, cause: &StopReason) -> Option<FailedAttempt> {
        let reason = cause.job_result()?;
        Some(match &self.leftovers.cut_jobs {
            Some(jobs) => {
                FailedAttempt { reason: format!("leftovers {reason}{jobs}"), is_final: true }
            }
            None => FailedAttempt { reason: reason.to_owned(), is_final: false },
        })
    }

    fn max_hold_failure(&self) -> Failure {
        let limit = format!("{}, the most that --max-hold allows", self.max_hold_text());
        let Some(jobs) = &self.leftovers.cut_jobs else {
            let what = format!("the command ran for {limit}, and was stopped");
            return Failure::new(Kind::MaxHold, what).next(MAX_HOLD_ADVICE);
        };
        let what = format!(
            "the command exited with 0, but what it left behind was stopped after {limit}{jobs}"
        );
        Failure::new(Kind::MaxHold, what)
            .next(format!("if that was work, check how far it got{USE_SETSID}"))
    }

    fn loss_failure(&self, reason: &str, fate: &str) -> Failure {
        let subject = if self.awaits_jobs() {
            "The command had exited with 0. What it left in its session"
        } else {
            "The command"
        };
        let what = format!("lock \"{}\" was lost: {reason}. {subject} {fate}", self.lost_key());
        Failure::new(Kind::Lost, what)
    }

    pub(super) fn failure_after(&self, loss: Lost) -> Failure {
        // The time that was left is no margin if the nodes no longer had the key.
        let fate = "ran on until the loss was noticed, and was then stopped";
        self.loss_failure(&self.explain(loss), fate).next(self.advise(loss))
    }

    pub(super) fn end(&mut self) -> End {
        if let Some(watchdog) = self.watchdog {
            watchdog.disarm();
        }
        let Some(Stopping { cause, .. }) = self.stopping.take() else {
            return self.leftovers.interrupted_by.map_or(End::Finished, End::Interrupted);
        };

        let now = now();
        // After a pause, only the watchdog knows when the command was killed.
        let killed = self
            .watchdog
            .as_mut()
            .filter(|_| cause == StopReason::Paused)
            .and_then(Watchdog::killed_at);
        let ended_at = killed.unwrap_or(now);
        let left = self.valid_until.saturating_sub(ended_at);
        let late = ended_at.saturating_sub(self.valid_until);

        let event = Event::Gone {
            reason: cause.name(),
            by: if killed.is_some() { "guardian" } else { "tool" },
            validity_ms: millis(left),
            late_ms: millis(late),
        };
        self.job.progress(event, "the command has ended");

        let key = self.lost_key();
        let when = match late.is_zero() {
            true => format!("{} before the lock would have expired", time(left)),
            false => format!("{} after the lock had expired", time(late)),
        };
        let attempt = self.failed_attempt(&cause);
        let failure = match cause {
            StopReason::MaxHold => self.max_hold_failure(),
            StopReason::NoTerminal => {
                let what =
                    "the command was stopped, since it would have waited for the terminal for ever";
                Failure::new(Kind::NoTerminal, what).next(NO_TERMINAL_ADVICE)
            }
            StopReason::Expiring { reason, next } => {
                self.loss_failure(&reason, &format!("was stopped {when}")).next(next)
            }
            StopReason::Lost(loss) => {
                self.is_forgotten = loss == Lost::Forgotten;
                self.failure_after(loss)
            }
            StopReason::Paused => {
                let who = match killed {
                    Some(_) => format!(
                        "Its watchdog killed the command {when}, {} ago",
                        time(now.saturating_sub(ended_at))
                    ),
                    None => format!("The command ended {when}"),
                };
                let what = format!(
                    "lock \"{key}\" was lost: this process was paused and could not extend it. \
                     {who}"
                );
                let next = match late.is_zero() {
                    true => "find out who stopped this process, or suspended the machine",
                    false => {
                        "nothing stopped the command in time, as when the whole machine is paused: \
                         another client may have held the lock meanwhile; use --fenced"
                    }
                };
                Failure::new(Kind::Lost, what).next(next)
            }
        };
        End::Stopped { failure, attempt }
    }
}
