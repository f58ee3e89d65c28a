//! Carries out the signal [`policy`] while `run` holds the lock.

use std::time::Duration;

use nix::sys::signal::Signal;

use super::{StopReason, Supervisor};
use crate::commands::run::process::deadlines::{Moment, now};
use crate::commands::run::process::policy::{
    self, Action, Reaction, Recipients, Stage, demands_exit,
};
use crate::commands::run::process::terminal::{Terminal, resume_peers, setting, suspend_self};
use crate::signals::startup::TERMINATION_SIGNALS;

/// If the command is suspended by a signal this soon after `run` has forwarded it, that is taken to
/// be the cause.
const SUSPEND_WINDOW: Duration = Duration::from_secs(1);

/// What the supervisor remembers of job control.
#[derive(Default)]
pub(super) struct JobControl {
    /// The last forwarded signal that can suspend the command.
    forwarded: Option<(Signal, Moment)>,
    /// Whether the next SIGCONT is `run`'s own, or has already been passed on.
    skips_sigcont: bool,
}

impl Supervisor<'_> {
    pub(super) fn handle_signal(&mut self, signal: Signal) {
        if signal == Signal::SIGCHLD {
            return self.handle_children();
        }
        if signal == Signal::SIGCONT && std::mem::take(&mut self.job_control.skips_sigcont) {
            return;
        }
        match policy::on_signal(signal, self.stage(), setting(self.terminal.as_ref())) {
            Action::Forward(recipients) => self.forward(signal, recipients),
            Action::StopRemaining => self.stop_all(Signal::SIGTERM),
            Action::ShareTerminal => {
                if let Some(terminal) = self.terminal {
                    terminal.share();
                }
                self.job_control.skips_sigcont |= resume_peers();
            }
            Action::Ignore | Action::Exit | Action::Suspend => {}
        }
    }

    /// Sends `--signal`, and SIGCONT so that suspended processes can follow it.
    pub(super) fn send_stop_signal(&mut self) {
        if self.stage() == Stage::Running(Recipients::Main) {
            self.group.signal_leader(self.job.signal);
            self.group.signal(Signal::SIGCONT);
        } else {
            self.stop_all(self.job.signal);
        }
    }

    fn stage(&self) -> Stage {
        if self.leftovers.drain.is_some() {
            Stage::Draining
        } else if self.group.ended.is_some() {
            Stage::Outlived
        } else {
            Stage::Running(self.recipients())
        }
    }

    /// Who gets signals while the command's own process runs.
    pub(super) fn recipients(&self) -> Recipients {
        if self.job.args.signal_main_only { Recipients::Main } else { Recipients::Group }
    }

    fn forward(&mut self, signal: Signal, recipients: Recipients) {
        if signal == Signal::SIGTSTP || policy::asks_for_terminal(signal) {
            self.job_control.forwarded = Some((signal, now()));
        }
        self.is_exit_demanded |= demands_exit(signal);
        if recipients == Recipients::Main {
            return self.group.signal_leader(signal);
        }
        if policy::ends_by_default(signal) {
            self.claim_members_descendants();
        }
        self.group.signal(signal);
        // With `--wait-for-all`, a termination signal must also reach the daemons that are being
        // waited for.
        if self.job.args.wait_for_all && TERMINATION_SIGNALS.contains(&signal) {
            self.group.signal_daemons(signal);
        }
    }

    /// Ends the command's use of the terminal. A pager may have been suspended for using it a
    /// moment ago.
    pub(super) fn take_terminal_back(&mut self) {
        if self.terminal.as_mut().is_some_and(Terminal::take_back) {
            self.job_control.skips_sigcont |= resume_peers();
        }
    }

    /// Handles a command that was suspended. The lock's deadlines still apply to it.
    pub(super) fn handle_suspension(&mut self, mut by: Signal) {
        let recent =
            self.job_control.forwarded.take().filter(|(_, at)| now() <= *at + SUSPEND_WINDOW);
        let forwarded = recent.map(|(signal, _)| signal);
        let setting = setting(self.terminal.as_ref());
        let has_terminal =
            self.terminal.as_ref().and_then(Terminal::foreground) == Some(self.group.id());

        let may_follow_job_control = || {
            forwarded.is_some()
                || (has_terminal && self.group.handles_ctrl_z())
                || self.group.has_pending_terminal_request()
                || self.group.has_suspended_job()
        };
        if by == Signal::SIGSTOP && may_follow_job_control() {
            by = policy::nested_suspension(forwarded, setting.place, has_terminal);
        }

        match policy::on_suspension(by, forwarded == Some(by), setting) {
            Reaction::Wait => {}
            Reaction::Resume => self.resume_command(),
            Reaction::LendTerminal => {
                if self.lend_terminal() {
                    self.group.signal(Signal::SIGCONT);
                }
            }
            Reaction::SuspendSelf => self.pause(false),
            Reaction::SuspendJob => self.pause(true),
            Reaction::Stop => {
                if self.stopping.is_none() {
                    self.request_stop(StopReason::NoTerminal);
                }
            }
        }
    }

    /// Suspends this process along with the command, so that the shell regains the terminal. The
    /// lock is not renewed meanwhile, and the watchdog kills the command before the lock expires.
    fn pause(&mut self, whole_job: bool) {
        let had_terminal = self.terminal.as_mut().is_some_and(Terminal::take_back);
        suspend_self(whole_job);
        self.job_control.skips_sigcont = true;
        if had_terminal {
            self.lend_terminal();
        }
        self.resume_command();
    }

    fn lend_terminal(&mut self) -> bool {
        self.terminal.as_mut().is_some_and(|terminal| terminal.lend(self.group.id()))
    }

    fn resume_command(&self) {
        if self.lock.is_valid() {
            self.group.signal(Signal::SIGCONT);
        }
    }
}
