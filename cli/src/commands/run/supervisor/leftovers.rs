//! Stops and awaits the processes that the command has left behind, and says which they are.
//!
//! A script can lack `wait`, die of a signal or crash, while the programs that it started are still
//! at work. One of those may be a service that was meant to go on, so even `--quiet` shows a stop
//! or a long wait.

use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::Pid;

use super::Supervisor;
use crate::commands::run::job::Job;
use crate::commands::run::process::deadlines::{Moment, now};
use crate::commands::run::process::exit_status::Ended;
use crate::commands::run::process::group::ProcessGroup;
use crate::commands::run::process::policy::{Drain, MainExit, Recipients, Role, SETTLE_TIME};
use crate::commands::run::process::procfs;
use crate::commands::run::process::signals::Signals;
use crate::output::json::{Event, Process};

/// How long the processes may take to follow a stop signal before the wait for them is reported.
const ANNOUNCE_DRAINING_AFTER: Duration = Duration::from_secs(1);

/// How often the command's descendants are checked if their end may cause no SIGCHLD.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The same for a long wait, since a check may read all of `/proc`.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The most processes that a message names. Its JSON event has all of them.
const MAX_NAMED_PROCESSES: usize = 8;

pub(super) const USE_SETSID: &str = ". Start a service that needs no lock as `setsid -f SERVICE > \
                                     LOG 2>&1`, so that it keeps no filter such as tee waiting \
                                     either. If you cannot change the script, write `-- setsid \
                                     COMMAND`: all that it leaves behind, even work, then runs \
                                     without the lock";
const START_ELSEWHERE: &str = ". A service that must go on has to be started outside `run`";

/// What the supervisor remembers of the processes that outlive the command's own.
#[derive(Default)]
pub(super) struct Leftovers {
    /// `None` while the command's own process runs, and under `--wait-for-all`.
    pub drain: Option<Drain>,
    /// When to name those that still keep the lock held.
    pub announce_at: Option<Moment>,
    /// The signal that has interrupted the wait for a successful command's background jobs.
    pub interrupted_by: Option<Signal>,
    /// The list of those jobs, if `--max-hold` has ended that wait.
    pub cut_jobs: Option<String>,
    /// When to ask the group to stop, if that is still to come.
    stop_at: Option<Moment>,
    /// Whether that has happened, and the rest of the session must follow.
    stops_session: bool,
    /// Whether `run` has itself asked any of them to stop.
    were_signalled: bool,
}

impl Supervisor<'_> {
    /// Whether the command has exited, along with the descendants that must be waited for.
    pub(super) fn has_exited(&self) -> bool {
        if self.group.ended.is_none() {
            return false;
        }
        if self.awaits_all() {
            return !self.group.has_survivors();
        }
        // `setsid` as the command asks for all of its leftovers to go on.
        self.group.has_own_session() || !self.group.has_work()
    }

    /// Whether the command has exited with 0 before any stop, and only its jobs are left.
    pub(super) fn awaits_jobs(&self) -> bool {
        self.leftovers.drain == Some(Drain::Jobs)
    }

    /// Notes the jobs that `--max-hold` is about to stop, unless a signal came first.
    pub(super) fn note_cut_jobs(&mut self) {
        if self.awaits_jobs() && self.leftovers.interrupted_by.is_none() {
            let jobs = self.group.processes(Role::is_in_session);
            self.leftovers.cut_jobs = Some(list(&identify(&jobs)));
        }
    }

    fn awaits_all(&self) -> bool {
        self.job.args.wait_for_all
            || self.stopping.is_some()
            || self.leftovers.drain == Some(Drain::All)
    }

    /// When the remaining processes next need attention.
    pub(super) fn next_leftover_deadline(&self) -> Option<Moment> {
        self.group.ended?;
        let Leftovers { announce_at, stop_at, .. } = self.leftovers;

        // The wait also ends if the last process leaves the session, or is the child of a daemon.
        let is_in_grace = self.stopping.is_some() && self.killing.is_none();
        let is_brief = announce_at.is_some() || is_in_grace || !self.group.is_subreaper;
        let poll_at = now() + if is_brief { POLL_INTERVAL } else { SLOW_POLL_INTERVAL };
        [announce_at, stop_at, Some(poll_at)].into_iter().flatten().min()
    }

    fn main_exit(&self, ended: Ended) -> MainExit {
        MainExit {
            ended,
            recipients: self.recipients(),
            is_demanded: self.is_exit_demanded,
            waits_for_all: self.job.args.wait_for_all,
        }
    }

    /// Begins to wait for unfinished work once the command has exited. Unless it has succeeded, a
    /// later stop signal extends that wait to the daemons.
    pub(super) fn drain_if_due(&mut self, signals: &Signals) {
        let Some(ended) = self.group.ended else { return };
        if self.awaits_jobs() {
            return self.note_interruption(signals);
        }
        let drain = match signals.stop_requested() {
            Some(_) => Drain::All,
            None => self.main_exit(ended).unfinished_work(),
        };
        if self.awaits_all() || self.leftovers.drain == Some(drain) {
            return;
        }

        if drain == Drain::Jobs {
            self.spare_detached();
        }
        self.leftovers.drain = Some(drain);
        let delay = if drain == Drain::Jobs { SETTLE_TIME } else { ANNOUNCE_DRAINING_AFTER };
        self.leftovers.announce_at = Some(self.leftovers.stop_at.unwrap_or_else(now) + delay);
        // The next Ctrl-C must reach this process.
        self.take_terminal_back();
    }

    fn note_interruption(&mut self, signals: &Signals) {
        if self.leftovers.interrupted_by.is_none() && signals.stop_requested().is_some() {
            self.leftovers.interrupted_by = signals.stop_requested();
            self.leftovers.announce_at = Some(now() + ANNOUNCE_DRAINING_AFTER);
        }
    }

    /// Keeps every later stop, even the watchdog's, from the services that the command has started.
    fn spare_detached(&mut self) {
        self.group.spares_detached = true;
        self.target.spares_detached = true;
        self.update_watchdog();
    }

    /// Keeps the descendants of `parents`, which are about to get a signal, from being spared.
    pub(super) fn claim_descendants(&mut self, parents: &[Pid]) {
        if self.group.claim_descendants(parents) {
            let sessions = self.group.claimed_sessions.iter();
            self.target.claimed_sessions = sessions.map(|session| session.as_raw()).collect();
            self.update_watchdog();
        }
    }

    /// The same for the group. While the command's own process runs, a stop spares nothing anyway,
    /// and a signal that it survives must leave its services alone.
    pub(super) fn claim_members_descendants(&mut self) {
        if self.group.ended.is_some() {
            self.claim_descendants(&self.group.members(Role::is_stoppable));
        }
    }

    /// Schedules a stop for the rest of the group after the command's exit, if it needs one.
    pub(super) fn schedule_group_stop(&mut self, ended: Ended) {
        if self.stopping.is_none() {
            self.leftovers.stop_at = self.main_exit(ended).stop_delay().map(|delay| now() + delay);
        }
    }

    /// Stops the group when that is due, and passes a stop on to those that missed it outside.
    pub(super) fn stop_leftovers_if_due(&mut self) {
        let advice = if self.leftovers.drain == Some(Drain::Session) { USE_SETSID } else { "" };
        if self.leftovers.stop_at.take_if(|at| *at <= now()).is_some() {
            self.stop_members(Signal::SIGTERM, advice);
            self.leftovers.stops_session = self.recipients() == Recipients::Group;
        }
        if self.group.ended.is_none() || self.leftovers.stop_at.is_some() || self.killing.is_some()
        {
            return;
        }

        // After a failure, the whole session is work. It does not wait for the group, where a
        // filter may in turn be waiting for the end of its output.
        if self.leftovers.stops_session {
            let due = self.group.not_stopping(self.group.daemons(Role::is_in_session));
            self.stop_daemons(&due, Signal::SIGTERM, advice);
        }

        // Services come last, because the group may need them to finish its work, as ssh needs its
        // agent. After a success they are spared, and the remaining daemons are work.
        let stops_services = self.stopping.is_some()
            || self.leftovers.drain == Some(Drain::All)
            || self.leftovers.interrupted_by.is_some()
            || self.is_exit_demanded;
        if stops_services && (self.awaits_jobs() || !self.group.has_member(Role::is_stoppable)) {
            let signal = if self.stopping.is_some() { self.job.signal } else { Signal::SIGTERM };
            let due = self.group.not_stopping(self.group.daemons(Role::is_stoppable));
            self.stop_daemons(&due, signal, self.daemon_advice());
        }
    }

    /// Asks the group and every daemon that is not spared to stop, even those that were asked
    /// before.
    pub(super) fn stop_all(&mut self, signal: Signal) {
        self.leftovers.stop_at = None;
        self.stop_members(signal, "");
        self.stop_daemons(&self.group.daemons(Role::is_stoppable), signal, self.daemon_advice());
    }

    fn daemon_advice(&self) -> &'static str {
        if self.awaits_jobs() { "" } else { START_ELSEWHERE }
    }

    fn stop_members(&mut self, signal: Signal, advice: &str) {
        if self.group.ended.is_some() && self.group.has_member(Role::is_stoppable) {
            self.report_stop(&self.group.members(Role::is_stoppable), signal, advice);
        }
        self.claim_members_descendants();
        self.group.stop_members(signal);
    }

    fn stop_daemons(&mut self, daemons: &[Pid], signal: Signal, advice: &str) {
        if !daemons.is_empty() {
            self.report_stop(daemons, signal, advice);
            self.claim_descendants(daemons);
            self.group.stop_daemons(daemons, signal);
        }
    }

    /// Call it before the signal is sent, while the processes still have names.
    fn report_stop(&mut self, pids: &[Pid], signal: Signal, advice: &str) {
        let processes = identify(pids);
        let names = list(&processes);
        // A cancelled timer leaves its `sleep` behind, which is no service.
        let is_timer = !processes.is_empty() && processes.iter().all(|it| it.name == "sleep");
        let advice = if is_timer { "" } else { advice };
        let text = format!("sending {signal} to what the command has left behind{names}{advice}");
        self.job.alert(Event::StoppingLeftovers { signal: signal.as_str(), processes }, &text);

        self.leftovers.were_signalled = true;
        // A command that is being stopped is killed after its grace period, so that wait is short.
        if self.stopping.is_none() {
            self.leftovers.announce_at.get_or_insert(now() + ANNOUNCE_DRAINING_AFTER);
        }
    }

    pub(super) fn announce_draining(&self) {
        if self.has_exited() {
            return;
        }
        let is_awaited = if self.awaits_all() { Role::is_stoppable } else { Role::is_in_session };
        let processes = identify(&self.group.processes(is_awaited));

        let last_resort = match std::process::id() {
            // Process 1 ignores a SIGKILL from inside its container.
            1 => "killing the container kills them".to_owned(),
            pid => format!("`kill -KILL {pid}` makes the watchdog kill them"),
        };
        let awaits_jobs = self.awaits_jobs();
        let advice = if awaits_jobs { USE_SETSID } else { "" };
        let text = format!(
            "keeping the lock until the command's remaining processes have ended{}; Ctrl-C or \
             SIGTERM sends them SIGTERM, and {last_resort}{advice}",
            list(&processes)
        );

        if self.leftovers.were_signalled || awaits_jobs {
            self.job.alert(Event::Draining { processes }, &text);
        } else {
            self.job.event(Event::Draining { processes }, &text);
        }
    }
}

/// Names the processes that go on after the lock's release.
pub fn report_survivors(job: &Job<'_>, group: &ProcessGroup) {
    let processes = identify(&group.processes(Role::is_active));
    if processes.is_empty() {
        return;
    }

    let text = format!(
        "the command has ended, but processes that it started continue without the lock{}. If one \
         needs the lock, add --wait-for-all",
        list(&processes)
    );
    job.event(Event::Left { processes }, &text);
}

pub(super) fn identify(pids: &[Pid]) -> Vec<Process> {
    let process = |pid: &Pid| Some(Process { pid: pid.as_raw(), name: procfs::name(*pid)? });
    pids.iter().filter_map(process).collect()
}

/// A colon and the names, to end a sentence. Empty if the system shows no processes.
pub(super) fn list(processes: &[Process]) -> String {
    let named = processes.iter().take(MAX_NAMED_PROCESSES);
    let mut names: Vec<_> =
        named.map(|Process { pid, name }| format!("{name} (pid {pid})")).collect();
    if processes.len() > names.len() {
        names.push(format!("and {} more", processes.len() - names.len()));
    }
    if names.is_empty() { String::new() } else { format!(": {}", names.join(", ")) }
}
