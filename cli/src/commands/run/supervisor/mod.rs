//! Supervises a running command until it exits or the lock ends.
//!
//! The stop signal and SIGKILL are scheduled from the last known validity on the local clock, so
//! they do not depend on reaching any node. That validity is a lower bound: a later extension can
//! only lengthen it.

mod killing;
mod leftovers;
mod outcome;
mod signals;

use crate::output::json::Event;
use std::pin::pin;
use std::time::Duration;

use redquorum::{CauseKind, Lost};

use self::killing::Killing;
use self::leftovers::Leftovers;
pub use self::leftovers::report_survivors;
pub use self::outcome::End;
use self::signals::JobControl;
use super::job::Job;
use super::lock::Lock;
use super::process::deadlines::{Moment, now};
use super::process::exit_status::Ended;
use super::process::group::{Change, ProcessGroup};
use super::process::launch::Launch;
use super::process::policy::{Role, demands_exit};
use super::process::signals::Signals;
use super::process::terminal::Terminal;
use super::process::watchdog::{Target, Watchdog, no_watchdog_message};
use crate::exit::{Failure, Kind};
use crate::output::advice::{EVICTION_ADVICE, RAISE_TTL};
use crate::output::format::{millis, time};
use crate::signals::ctrl_c;

/// Minimum interval between watchdog starts, so that one that keeps dying does not cause a busy
/// loop.
const WATCHDOG_RESTART_DELAY: Duration = Duration::from_millis(100);

/// The upper limit of the default grace period after the nodes have lost the key. Another client
/// with the default restart delay may acquire the lock one default TTL after such a loss, however
/// long this client's TTL is. Two seconds of that are for noticing the loss and killing the
/// command.
const GRACE_AFTER_DATA_LOSS: Duration = crate::config::TTL.saturating_sub(Duration::from_secs(2));

/// How long the client takes to look for the cause of a missing key, such as an eviction.
const TIME_FOR_A_PROBE: Duration = Duration::from_millis(250);

/// Advice for a lock that could not be extended.
fn outage_advice(is_flush: bool) -> String {
    if is_flush {
        return "find out why those nodes have lost their data".to_owned();
    }
    format!(
        "check the nodes with `redquorum doctor`, and whether the command's work is half done. A \
         longer --ttl survives a longer outage; {RAISE_TTL}"
    )
}

pub const FAILOVER_ADVICE: &str = "check what the command did. A new primary can lack the latest \
                                   locks, unless the old one's writes are paused before the \
                                   failover";
const TAKEOVER_ADVICE: &str = "find out who revoked, deleted or overwrote the key. Unless it was \
                               revoked, another client may have held the lock while the command \
                               ran. All clients need the same nodes and prefix";
const KEY_MISSING_ADVICE: &str = "find out who deleted the key, or why nodes lost data; `redquorum \
                                  doctor` checks each of them. Another client may have got the \
                                  lock while the command ran";

const NO_TERMINAL: &str = "the command needs the terminal, but runs in the background, and no \
                           shell is left that could bring it back with `fg`";

/// Forwards signals to the command, and stops it before the lock expires.
pub struct Supervisor<'a> {
    job: &'a Job<'a>,
    lock: &'a Lock,
    /// The command's details for the watchdog, kept so that they can be sent again to a replacement
    /// watchdog.
    target: Target,
    group: &'a mut ProcessGroup,
    watchdog: &'a mut Option<Watchdog>,
    terminal: &'a mut Option<Terminal>,
    /// The lock is valid at least until this time.
    valid_until: Moment,
    /// When `--max-hold` is reached.
    max_hold_at: Moment,
    /// When to restart the watchdog, if it has died.
    restart_watchdog_at: Option<Moment>,
    watchdog_started_at: Moment,
    job_control: JobControl,
    stopping: Option<Stopping>,
    killing: Option<Killing>,
    leftovers: Leftovers,
    /// Whether the command got a signal that cannot mean a reload. With `--wait-for-all` a daemon
    /// may be the job itself, and only such a signal stops it.
    is_exit_demanded: bool,
    /// Whether the command has ended after the nodes had lost the key.
    is_forgotten: bool,
}

/// The state after the stop signal.
struct Stopping {
    cause: StopReason,
    /// When the next SIGKILL is due.
    kill_at: Moment,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum StopReason {
    /// `--max-hold` was reached. The lock is still held.
    MaxHold,
    /// The lock is about to expire. The next renewal would replace the cause, so this has its text.
    Expiring { reason: String, next: String },
    /// The lock is lost. Its cause is read anew for each message, since only the next probe shows
    /// an eviction or a failover.
    Lost(Lost),
    /// The command waits for a terminal that it can never get. The lock is still held.
    NoTerminal,
    /// This process was paused past the watchdog's deadline.
    Paused,
}

impl StopReason {
    fn keeps_lock(&self) -> bool {
        matches!(self, Self::MaxHold | Self::NoTerminal)
    }

    /// The text for a scheduled job's history. After a loss, that only puts back an attempt that
    /// the nodes have lost too. While they do not reply, nothing is recorded.
    fn job_result(&self) -> Option<&'static str> {
        match self {
            Self::MaxHold => Some("stopped by --max-hold"),
            Self::NoTerminal => Some("stopped at a prompt"),
            Self::Lost(_) => Some("lost its lock"),
            Self::Expiring { .. } | Self::Paused => None,
        }
    }

    /// The `reason` field of JSON events.
    fn name(&self) -> &'static str {
        match self {
            Self::MaxHold => "max_hold",
            Self::Expiring { .. } | Self::Lost(_) => "lost",
            Self::NoTerminal => "no_terminal",
            Self::Paused => "stood_still",
        }
    }
}

impl<'a> Supervisor<'a> {
    pub fn new(
        job: &'a Job<'a>,
        lock: &'a Lock,
        target: Target,
        group: &'a mut ProcessGroup,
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
            valid_until: Duration::ZERO,
            max_hold_at: job
                .args
                .max_hold
                .map_or(Duration::MAX, |max_hold| began.saturating_add(max_hold)),
            restart_watchdog_at: None,
            watchdog_started_at: began,
            job_control: JobControl::default(),
            stopping: None,
            killing: None,
            leftovers: Leftovers::default(),
            is_exit_demanded: false,
            is_forgotten: false,
        };
        supervisor.refresh_validity();
        supervisor
    }

    /// Starts the command and supervises it to the end.
    pub async fn run(mut self, launch: &Launch, signals: &mut Signals) -> End {
        let mut end = self.supervise(launch, signals).await;
        if let End::Stopped { failure, .. } = &mut end
            && self.is_forgotten
            && self.lock.has_cause(CauseKind::Other)
        {
            tokio::time::sleep(TIME_FOR_A_PROBE).await;
            *failure = self.failure_after(Lost::Forgotten);
        }
        end
    }

    async fn supervise(&mut self, launch: &Launch, signals: &mut Signals) -> End {
        // Do not start the command if its stop signal is already due. This process may have been
        // paused since it acquired the lock.
        if self.job.deadlines.stop_at(self.valid_until) <= now() {
            return self.abort_launch();
        }

        // The watchdog may have been killed while `run` waited for the lock.
        self.handle_children();
        if self.restart_watchdog_at.is_some() {
            self.restart_watchdog();
        }
        launch.begin();

        let lost = self.lock.lost();
        let mut lost = pin!(lost);
        let mut loss_handled = false;
        loop {
            self.drain_if_due(signals);
            self.stop_leftovers_if_due();
            if self.has_exited() {
                return self.handle_exit();
            }

            let pause = self.next_deadline().saturating_sub(now());
            tokio::select! {
                biased;
                reason = &mut lost, if !loss_handled => {
                    loss_handled = true;
                    if let Some(end) = self.handle_loss(reason) {
                        return end;
                    }
                }
                () = tokio::time::sleep(pause) => if let Some(end) = self.handle_deadline() {
                    return end;
                },
                signal = signals.next() => self.handle_signal(signal),
            }
        }
    }

    /// Kills the launcher before it executes the command, because too little validity is left.
    fn abort_launch(&mut self) -> End {
        self.group.kill();
        if let Some(watchdog) = self.watchdog {
            watchdog.disarm();
        }
        let what = format!(
            "lock \"{}\" ended, or was about to, before the command could begin. The command did \
             not run",
            self.job.args.key
        );
        let failure = Failure::new(Kind::Lost, what)
            .next("run it again; find out who stopped this process, or suspended the machine");
        End::Stopped { failure, attempt: None }
    }

    /// Picks up any extension of the lock and moves the watchdog's deadline accordingly.
    ///
    /// The clock is read before the remaining validity. The opposite order would overestimate the
    /// expiry by the time between the two reads.
    fn refresh_validity(&mut self) {
        let before = now();
        let valid_until = before + self.lock.remaining();
        if valid_until > self.valid_until && valid_until > before {
            self.valid_until = valid_until;
            if let Some(watchdog) = self.watchdog {
                watchdog.set_deadline(self.job.deadlines.watchdog_deadline(valid_until));
            }
        }
    }

    fn next_deadline(&self) -> Moment {
        let stop_at = self.job.deadlines.stop_at(self.valid_until);
        let next = match &self.stopping {
            // Pick up extensions well before the watchdog's deadline.
            Some(stopping) if now() < stop_at => self.kill_at(stopping).min(stop_at),
            Some(stopping) => self.kill_at(stopping),
            None => stop_at.min(self.max_hold_at),
        };
        [self.restart_watchdog_at, self.next_leftover_deadline()]
            .into_iter()
            .flatten()
            .fold(next, Ord::min)
    }

    /// When SIGKILL is due. A grace period can outlast the validity only if the lock is renewed.
    fn kill_at(&self, stopping: &Stopping) -> Moment {
        stopping.kill_at.min(self.job.deadlines.latest_kill_at(self.valid_until))
    }

    fn handle_deadline(&mut self) -> Option<End> {
        // Check for a missed watchdog deadline first, because refreshing the validity would move
        // that deadline.
        if let Some(end) = self.kill_if_overdue() {
            return Some(end);
        }

        self.refresh_validity();
        let now = now();
        if self.restart_watchdog_at.is_some_and(|at| at <= now) {
            self.restart_watchdog();
        }
        if self.leftovers.announce_at.take_if(|at| *at <= now).is_some() {
            self.announce_draining();
        }

        if self.stopping.is_some() {
            return self.kill_if_due(now);
        }
        if self.job.deadlines.stop_at(self.valid_until) <= now {
            let reason = self.lock.with_cause("it cannot be extended");
            let next = outage_advice(self.lock.has_cause(CauseKind::Flush));
            self.request_stop(StopReason::Expiring { reason, next });
        } else if self.max_hold_at <= now && !self.has_exited() {
            self.note_cut_jobs();
            self.request_stop(StopReason::MaxHold);
        }
        None
    }

    /// Sends the changed target to the watchdog.
    fn update_watchdog(&mut self) {
        if let Some(watchdog) = self.watchdog {
            watchdog.set_target(&self.target);
        }
    }

    fn restart_watchdog(&mut self) {
        self.restart_watchdog_at = None;
        self.watchdog_started_at = now();
        let text = match Watchdog::start() {
            Ok(mut watchdog) => {
                watchdog.set_target(&self.target);
                watchdog.set_deadline(self.job.deadlines.watchdog_deadline(self.valid_until));
                self.group.set_watchdog(watchdog.pid());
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

    fn handle_loss(&mut self, reason: Lost) -> Option<End> {
        match reason {
            // The lock expired while this process or the machine was paused, so there is no time
            // for a graceful stop.
            Lost::Expired | Lost::MaxHoldReached => {
                self.stopping
                    .get_or_insert(Stopping { cause: StopReason::Paused, kill_at: Duration::ZERO });
                Some(self.kill())
            }
            _ => {
                if self.stopping.as_ref().is_none_or(|stopping| stopping.cause.keeps_lock()) {
                    let is_urgent =
                        reason == Lost::Forgotten && self.job.deadlines.is_default_grace;
                    self.request_stop_within(
                        StopReason::Lost(reason),
                        if is_urgent { GRACE_AFTER_DATA_LOSS } else { Duration::MAX },
                    );
                }
                None
            }
        }
    }

    fn explain(&self, loss: Lost) -> String {
        self.lock.with_cause(&loss.to_string())
    }

    fn advise(&self, loss: Lost) -> String {
        match loss {
            _ if self.lock.has_cause(CauseKind::Failover) => FAILOVER_ADVICE.to_owned(),
            _ if self.lock.has_cause(CauseKind::Eviction) => EVICTION_ADVICE.to_owned(),
            Lost::TakenOver => TAKEOVER_ADVICE.to_owned(),
            Lost::Forgotten => KEY_MISSING_ADVICE.to_owned(),
            _ => outage_advice(self.lock.has_cause(CauseKind::Flush)),
        }
    }

    /// Sends the stop signal and schedules SIGKILL.
    fn request_stop(&mut self, cause: StopReason) {
        self.request_stop_within(cause, Duration::MAX);
    }

    /// Like [`Self::request_stop`], with an upper limit for the grace period.
    fn request_stop_within(&mut self, cause: StopReason, limit: Duration) {
        let signal = self.job.signal;
        let now = now();
        let deadlines = &self.job.deadlines;
        let kill_at = match cause {
            StopReason::MaxHold => now.saturating_add(deadlines.max_hold_grace),
            StopReason::NoTerminal => now.saturating_add(deadlines.grace),
            _ => deadlines.kill_at(now, self.valid_until),
        };
        let kill_at = kill_at.min(now.saturating_add(limit));
        // A second request must not postpone a SIGKILL that is already scheduled.
        let kill_at =
            self.stopping.as_ref().map_or(kill_at, |stopping| stopping.kill_at.min(kill_at));

        let reason = match &cause {
            StopReason::Expiring { reason, .. } => format!("the lock is being lost: {reason}"),
            StopReason::Lost(loss) => format!("the lock is being lost: {}", self.explain(*loss)),
            StopReason::NoTerminal => NO_TERMINAL.to_owned(),
            _ => format!(
                "the command has run for {}, the most that --max-hold allows",
                self.max_hold_text()
            ),
        };
        let kill_in = kill_at.saturating_sub(now);
        let text = match kill_in.is_zero() {
            true => format!("{reason}. The command is killed"),
            false => {
                format!("{reason}. The command gets {signal}, and SIGKILL in {}", time(kill_in))
            }
        };
        let event = Event::Stopping {
            reason: cause.name(),
            signal: signal.as_str(),
            kill_in_ms: millis(kill_in),
            validity_ms: millis(self.valid_until.saturating_sub(now)),
        };
        self.job.event(event, &text);

        // The lock must outlast work in another session too, which the signal may orphan.
        if cause.keeps_lock() {
            self.claim_descendants(&self.group.processes(Role::is_in_session));
        }
        self.stopping = Some(Stopping { cause, kill_at });
        self.send_stop_signal();
    }

    fn max_hold_text(&self) -> String {
        self.job.args.max_hold.map_or_else(String::new, time)
    }

    /// Handles the command's exit. If this process was paused, the watchdog may have killed the
    /// command.
    fn handle_exit(&mut self) -> End {
        self.kill_if_overdue().unwrap_or_else(|| self.end())
    }

    /// Ends the run if this process was paused past the watchdog's deadline.
    ///
    /// The watchdog has then killed the command, though some descendants may have survived. An
    /// extension that is confirmed afterwards cannot undo that.
    fn kill_if_overdue(&mut self) -> Option<End> {
        if self.stopping.is_some() || now() < self.job.deadlines.watchdog_deadline(self.valid_until)
        {
            return None;
        }
        self.stopping = Some(Stopping { cause: StopReason::Paused, kill_at: Duration::ZERO });
        Some(self.kill())
    }

    /// Handles SIGCHLD, which may concern the command or the watchdog.
    fn handle_children(&mut self) {
        for change in self.group.reap() {
            match change {
                Change::Stopped(by) => self.handle_suspension(by),
                Change::Ended(ended) => self.handle_leader_exit(ended),
            }
        }
        let watchdog_is_ok = self.watchdog.is_none() || self.group.has_watchdog();
        // A watchdog that exited after killing the command needs no replacement.
        if !watchdog_is_ok
            && self.restart_watchdog_at.is_none()
            && now() < self.job.deadlines.watchdog_deadline(self.valid_until)
        {
            self.restart_watchdog_at = Some(self.watchdog_started_at + WATCHDOG_RESTART_DELAY);
        }
    }

    /// Handles the exit of the command's own process. The watchdog is told, because that PID may be
    /// reused.
    fn handle_leader_exit(&mut self, ended: Ended) {
        self.is_exit_demanded |= ended.signal().is_some_and(demands_exit);
        self.schedule_group_stop(ended);

        self.target.group = self.group.id().as_raw();
        self.target.leader = None;
        self.target.leader_start = None;
        self.target.signals_leader_only = false;
        self.update_watchdog();
        let had_terminal = self.terminal.as_ref().is_some_and(Terminal::is_lent);
        match ended.signal() {
            Some(signal) if had_terminal => ctrl_c::record_command_signal(signal),
            // Such a command starts without the terminal, so Ctrl-C has come through this process.
            Some(signal) if self.group.may_call_setsid => ctrl_c::record_interruption(signal),
            _ => {}
        }
        // Take the terminal back once the group is empty. Processes outside the group cannot read
        // from it anyway, and Ctrl-C must be able to interrupt the wait for them.
        if self.group.is_empty() {
            self.take_terminal_back();
        }
    }
}
