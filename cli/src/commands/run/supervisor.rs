//! A command that runs under a lock, from its start to its end, or to the end of the lock.
//!
//! The command is asked to stop and killed by what is known here of the lock's validity, on this machine's own clock: no node
//! has to be heard for that. What is known is never later than the truth: an extension may have made it longer since.

use crate::output::json::Event;
use std::pin::pin;
use std::time::Duration;

use nix::sys::signal::Signal;
use redquorum::Lost;

use super::deadlines::{Moment, now};
use super::group::{Change, Ended, Group};
use super::job::Job;
use super::launch::Launch;
use super::lock::Lock;
use super::signals::Signals;
use super::terminal::{Terminal, suspend_self};
use super::watchdog::{Target, Watchdog, no_watchdog_message};
use crate::exit::{self, Failure};
use crate::output::format::{millis, time};
use crate::signals::ctrl_c;
use crate::signals::startup::ENDING;

/// A watchdog that ends at once is not replaced more often.
const WATCHDOG_RESTART_DELAY: Duration = Duration::from_millis(100);

/// A command that stops so soon after the tool was asked to does so for that reason.
const STOPS_WITHIN: Duration = Duration::from_secs(1);

/// What to do after a loss, by its cause.
const AFTER_OUTAGE: &str = "check the nodes with `redquorum doctor`; a longer --ttl survives longer outages";
const AFTER_TAKEOVER: &str =
    "find out who revoked, deleted or overwrote the key; all clients need the same nodes and prefix";
const AFTER_FORGETTING: &str = "find out who deleted the key, or why nodes lost their memory; `redquorum doctor` \
                                checks each of them";

/// How it ended.
pub enum End {
    /// The command ended under the lock.
    Finished,
    /// The command was stopped, because of the lock or of the time that it may take.
    Stopped(Failure),
    /// It should have been stopped, and still runs.
    StillRunning(Failure),
}

/// The watch over a command.
pub struct Supervisor<'a> {
    job: &'a Job<'a>,
    lock: &'a Lock,
    /// For each watchdog.
    target: Target,
    group: &'a mut Group,
    watchdog: &'a mut Option<Watchdog>,
    terminal: &'a mut Option<Terminal>,
    /// The lock is valid until then at least.
    until: Moment,
    /// The command may run until then.
    limit: Moment,
    /// The watchdog is gone, and gets a successor then.
    unguarded: Option<Moment>,
    guarded_since: Moment,
    /// When the tool was asked to stop, as job control does.
    told_to_stop: Option<Moment>,
    stopping: Option<Stopping>,
}

/// The command has been asked to stop.
struct Stopping {
    why: StopReason,
    kill_at: Moment,
}

/// Why a command is stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
enum StopReason {
    /// It has run for as long as it may. The lock is held all the time.
    MaxHold,
    /// The lock is lost, or will be.
    Lock { reason: String, next: &'static str },
    /// This process stood still, and its watchdog had to act.
    Paused,
}

impl StopReason {
    /// For machines.
    fn name(&self) -> &'static str {
        match self {
            Self::MaxHold => "max_hold",
            Self::Lock { .. } => "lost",
            Self::Paused => "stood_still",
        }
    }
}

impl<'a> Supervisor<'a> {
    pub fn new(
        job: &'a Job<'a>,
        lock: &'a Lock,
        target: Target,
        group: &'a mut Group,
        watchdog: &'a mut Option<Watchdog>,
        terminal: &'a mut Option<Terminal>,
    ) -> Self {
        let began = now();
        let mut supervisor = Self {
            job,
            lock,
            target,
            group,
            watchdog,
            terminal,
            until: Duration::ZERO,
            limit: job.args.max_hold.map_or(Duration::MAX, |longest| began.saturating_add(longest)),
            unguarded: None,
            guarded_since: began,
            told_to_stop: None,
            stopping: None,
        };
        supervisor.refresh_validity();
        supervisor
    }

    /// Lets the command begin, and watches over it.
    pub async fn run(mut self, launch: &Launch, signals: &mut Signals) -> End {
        // This process may have stood still since it got the lock.
        if self.job.deadlines.stop_at(self.until) <= now() {
            return self.too_late();
        }
        // The watchdog may have been killed while the tool waited for the lock.
        self.signal(Signal::SIGCHLD);
        if self.unguarded.is_some() {
            self.restart_watchdog();
        }
        launch.begin();
        let lost = self.lock.lost();
        let mut lost = pin!(lost);
        let mut told_of_loss = false;
        loop {
            if self.is_over() {
                return self.over();
            }
            let pause = self.next_deadline().saturating_sub(now());
            tokio::select! {
                biased;
                reason = &mut lost, if !told_of_loss => {
                    told_of_loss = true;
                    if let Some(end) = self.lost(reason) {
                        return end;
                    }
                }
                () = tokio::time::sleep(pause) => if let Some(end) = self.deadline() {
                    return end;
                },
                signal = signals.next() => self.signal(signal),
            }
        }
    }

    /// The command does not begin.
    fn too_late(&mut self) -> End {
        self.group.kill();
        if let Some(watchdog) = self.watchdog {
            watchdog.gone();
        }
        let what = format!(
            "lock \"{}\" ended, or was about to, before the command could begin. The command did not run",
            self.job.args.key
        );
        End::Stopped(
            Failure::new(exit::LOST, "lost", what)
                .next("run it again; find out who stopped this process, or suspended the machine"),
        )
    }

    /// Learns of extensions: read before the clock would be too late by what lies between the two.
    fn refresh_validity(&mut self) {
        let before = now();
        let until = before + self.lock.remaining();
        if until > self.until && until > before {
            self.until = until;
            if let Some(watchdog) = self.watchdog {
                watchdog.until(self.job.deadlines.overdue_at(until));
            }
        }
    }

    /// Whether there is nothing more to watch over.
    fn is_over(&self) -> bool {
        let wait_for_all = self.job.args.wait_for_all || self.stopping.is_some();
        self.group.ended.is_some() && !(wait_for_all && self.group.is_left())
    }

    fn next_deadline(&self) -> Moment {
        let next = match &self.stopping {
            Some(stopping) => stopping.kill_at,
            None => self.job.deadlines.stop_at(self.until).min(self.limit),
        };
        next.min(self.unguarded.unwrap_or(Duration::MAX))
    }

    fn deadline(&mut self) -> Option<End> {
        // Before the look, which would move what the watchdog goes by.
        if let Some(end) = self.overslept() {
            return Some(end);
        }
        self.refresh_validity();
        let now = now();
        if self.unguarded.is_some_and(|at| at <= now) {
            self.restart_watchdog();
        }
        if let Some(stopping) = &self.stopping {
            return (stopping.kill_at <= now).then(|| self.kill());
        }
        if self.job.deadlines.stop_at(self.until) <= now {
            self.request_stop(StopReason::Lock {
                reason: self.lock.with_cause("it cannot be extended"),
                next: AFTER_OUTAGE,
            });
        } else if self.limit <= now {
            self.request_stop(StopReason::MaxHold);
        }
        None
    }

    /// Starts another watchdog in the place of one that has gone.
    fn restart_watchdog(&mut self) {
        self.unguarded = None;
        self.guarded_since = now();
        let text = match Watchdog::start() {
            Ok(mut watchdog) => {
                watchdog.guard(&self.target);
                watchdog.until(self.job.deadlines.overdue_at(self.until));
                self.group.guard_by(watchdog.pid());
                *self.watchdog = Some(watchdog);
                "the watchdog of the command was killed; another one has taken its place".to_owned()
            }
            Err(error) => {
                *self.watchdog = None;
                no_watchdog_message(&error)
            }
        };
        self.job.event(Event::GuardianLost { replaced: self.watchdog.is_some() }, &text);
    }

    fn lost(&mut self, reason: Lost) -> Option<End> {
        match reason {
            // The end has come while this process stood still, or the machine was suspended: no time is left to ask.
            Lost::Expired | Lost::MaxHoldReached => {
                self.stopping.get_or_insert(Stopping { why: StopReason::Paused, kill_at: Duration::ZERO });
                Some(self.kill())
            }
            _ => {
                if self.stopping.as_ref().is_none_or(|stopping| stopping.why == StopReason::MaxHold) {
                    let next = match reason {
                        Lost::TakenOver => AFTER_TAKEOVER,
                        Lost::Forgotten => AFTER_FORGETTING,
                        _ => AFTER_OUTAGE,
                    };
                    self.request_stop(StopReason::Lock {
                        reason: self.lock.with_cause(&reason.to_string()),
                        next,
                    });
                }
                None
            }
        }
    }

    /// Asks the command to stop.
    fn request_stop(&mut self, why: StopReason) {
        let (signal, now) = (self.job.signal, now());
        let kill_at = match why {
            StopReason::MaxHold => self.job.deadlines.kill_held_at(now, self.until),
            _ => self.job.deadlines.kill_at(now, self.until),
        };
        // One that was asked before keeps its grace.
        let kill_at = self.stopping.as_ref().map_or(kill_at, |stopping| stopping.kill_at.min(kill_at));
        let reason = match &why {
            StopReason::Lock { reason, .. } => format!("the lock is being lost: {reason}"),
            _ => format!("the command has run for {}, the most that --max-hold allows", self.longest()),
        };
        let kill_in = kill_at.saturating_sub(now);
        let text = match kill_in.is_zero() {
            true => format!("{reason}. The command is killed"),
            false => format!("{reason}. The command gets {signal}, and SIGKILL in {}", time(kill_in)),
        };
        let event = Event::Stopping {
            reason: why.name(),
            signal: signal.as_str(),
            kill_in_ms: millis(kill_in),
            validity_ms: millis(self.until.saturating_sub(now)),
        };
        self.job.event(event, &text);
        self.stopping = Some(Stopping { why, kill_at });
        self.group.request_stop(signal);
    }

    fn longest(&self) -> String {
        self.job.args.max_hold.map_or_else(String::new, time)
    }

    /// The command has ended by itself, as it seems.
    fn over(&mut self) -> End {
        self.overslept().unwrap_or_else(|| self.end())
    }

    /// If this process stood still past the watchdog's deadline, the watchdog has killed the command, and something of it may
    /// be left. So it is over, even if an extension is confirmed now.
    fn overslept(&mut self) -> Option<End> {
        if self.stopping.is_some() || now() < self.job.deadlines.overdue_at(self.until) {
            return None;
        }
        self.stopping = Some(Stopping { why: StopReason::Paused, kill_at: Duration::ZERO });
        Some(self.kill())
    }

    fn kill(&mut self) -> End {
        if self.group.kill() {
            return self.end();
        }
        let text = match self.group.is_out_of_reach() {
            true => "the command runs as another user, and this one may not stop it",
            false => "a killed process hangs in the kernel, and may act when it wakes up",
        };
        self.job.event(Event::Hanging, text);
        self.still_running()
    }

    /// Of several keys, the one that ends first.
    fn lost_key(&self) -> &'a str {
        let Job { args, config, .. } = self.job;
        args.keys().min_by_key(|key| self.lock.named(&config.prefix, key).remaining()).unwrap_or(&args.key)
    }

    /// The command could not be stopped.
    fn still_running(&mut self) -> End {
        if let Some(watchdog) = self.watchdog {
            watchdog.gone();
        }
        let Some(Stopping { why, .. }) = self.stopping.take() else { return End::Finished };
        let key = self.lost_key();
        let (code, why) = match why {
            StopReason::MaxHold => (exit::TIMED_OUT, format!("the command has run for {}", self.longest())),
            StopReason::Lock { reason, .. } => (exit::LOST, format!("lock \"{key}\" was lost: {reason}")),
            StopReason::Paused => (exit::LOST, format!("lock \"{key}\" was lost: this process was paused")),
        };
        let what = format!("{why}. The command could not be stopped, and is still running");
        End::StillRunning(Failure::new(code, "goes_on", what).next(
            "stop it yourself before the TTL ends; to run a command as another user, run redquorum as that user",
        ))
    }

    fn end(&mut self) -> End {
        if let Some(watchdog) = self.watchdog {
            watchdog.gone();
        }
        let Some(Stopping { why, .. }) = self.stopping.take() else { return End::Finished };
        let now = now();
        // Who stood still knows of the end only what the watchdog says.
        let killed =
            self.watchdog.as_mut().filter(|_| why == StopReason::Paused).and_then(Watchdog::killed_at);
        let gone = killed.unwrap_or(now);
        let (left, late) = (self.until.saturating_sub(gone), gone.saturating_sub(self.until));
        let event = Event::Gone {
            reason: why.name(),
            by: if killed.is_some() { "guardian" } else { "tool" },
            validity_ms: millis(left),
            late_ms: millis(late),
        };
        self.job.progress(event, "the command has ended");
        let key = self.lost_key();
        let when = match late.is_zero() {
            true => format!("{} before the end of validity", time(left)),
            false => format!("{} after the end of validity", time(late)),
        };
        let failure = match why {
            StopReason::MaxHold => {
                let what = format!(
                    "the command ran for {}, the most that --max-hold allows, and was stopped",
                    self.longest()
                );
                Failure::new(exit::TIMED_OUT, "max_hold", what)
            }
            StopReason::Lock { reason, next } => {
                let what = format!("lock \"{key}\" was lost: {reason}. The command ended {when}");
                Failure::new(exit::LOST, "lost", what).next(next)
            }
            StopReason::Paused => {
                let who = match killed {
                    Some(_) => format!(
                        "Its watchdog killed the command {when}, {} ago",
                        time(now.saturating_sub(gone))
                    ),
                    None => format!("The command ended {when}"),
                };
                let what = format!(
                    "lock \"{key}\" was lost: this process was paused and could not extend it. {who}"
                );
                let next = match late.is_zero() {
                    true => "find out who stopped this process, or suspended the machine",
                    false => {
                        "the whole machine was paused: another client may have held the lock meanwhile; use --fenced"
                    }
                };
                Failure::new(exit::LOST, "lost", what).next(next)
            }
        };
        End::Stopped(failure)
    }

    fn signal(&mut self, signal: Signal) {
        match signal {
            Signal::SIGCHLD => {
                for change in self.group.reap() {
                    match change {
                        Change::Stopped(by) => self.command_stopped(by),
                        Change::Ended(ended) => self.leader_ended(ended),
                    }
                }
                let is_guarded = self.watchdog.is_none() || self.group.is_guarded();
                // One that had to kill the command has done its work.
                if !is_guarded
                    && self.unguarded.is_none()
                    && now() < self.job.deadlines.overdue_at(self.until)
                {
                    self.unguarded = Some(self.guarded_since + WATCHDOG_RESTART_DELAY);
                }
            }
            signal => {
                if signal == Signal::SIGTSTP {
                    self.told_to_stop = Some(now());
                }
                self.group.signal(signal);
                // Who waits for daemons has to be able to end them.
                if self.job.args.wait_for_all && ENDING.contains(&signal) {
                    self.group.signal_daemons(signal);
                }
            }
        }
    }

    /// What is left of the command has a number that may pass to a stranger once all are gone.
    fn leader_ended(&mut self, ended: Ended) {
        self.target.began = None;
        if let Some(watchdog) = self.watchdog {
            watchdog.guard(&self.target);
        }
        let had_terminal = self.terminal.as_ref().is_some_and(Terminal::is_lent);
        if had_terminal && let Some(signal) = ended.signal() {
            ctrl_c::ended_command(signal);
        }
        // What left the group does not read from the terminal, and Ctrl-C should end the wait for it.
        if let Some(terminal) = self.terminal.as_mut().filter(|_| self.group.is_empty()) {
            terminal.take_back();
        }
    }

    /// The command was stopped by job control. It does nothing now, but its time goes on.
    fn command_stopped(&mut self, by: Signal) {
        let wants_terminal = matches!(by, Signal::SIGTTIN | Signal::SIGTTOU);
        let group = self.group.id();
        // It may have asked in the moment before it was lent the terminal, and its stop is heard of after that.
        if wants_terminal && self.terminal.as_mut().is_some_and(|terminal| terminal.serves(group)) {
            self.group.signal(Signal::SIGCONT);
        } else if wants_terminal || by == Signal::SIGTSTP {
            self.pause(by);
        }
        // Else another process stopped the command alone, and will continue it. The lock is kept meanwhile.
    }

    /// Stops with the command, so that the shell gets its terminal back. The lock is not extended meanwhile. The watchdog
    /// kills the command before the validity ends.
    fn pause(&mut self, by: Signal) {
        let lent = self.terminal.as_mut().is_some_and(|terminal| {
            let lent = terminal.is_lent();
            terminal.take_back();
            lent
        });
        // Who gets Ctrl-Z from a terminal is one of many that do. If the command alone got it, the others have to be told.
        let whole_job = self.told_to_stop.take().is_none_or(|at| now() > at + STOPS_WITHIN);
        let stopped = suspend_self(whole_job);
        if lent && let Some(terminal) = &mut self.terminal {
            terminal.lend(self.group.id());
        }
        // Without a shell to wait for, a command that wants a terminal which is not there would be stopped again at once.
        if self.lock.is_valid() && (stopped || by == Signal::SIGTSTP) {
            self.group.signal(Signal::SIGCONT);
        }
    }
}
