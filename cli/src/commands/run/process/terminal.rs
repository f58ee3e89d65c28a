//! Foreground process group handling.
//!
//! The command runs in its own process group, and only the foreground group can read from the
//! terminal and receive Ctrl-C. The command is put in the foreground at once if `run` is the
//! terminal's only user. In a pipeline that would take the terminal from the other programs,
//! `run`'s *peers*, so there it goes to whichever group was last suspended for using it.

use std::fs::File;
use std::io::{self, IsTerminal};

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgid, getpgrp, getsid};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

use super::policy::{Place, Setting};
use super::procfs::{ancestors, group_members, name, parent};
use crate::signals::{sigttou, startup};

/// The controlling terminal.
pub struct Terminal {
    tty: File,
    /// The settings to restore when the command gives up the terminal.
    saved_settings: Option<Termios>,
    loan: Loan,
    /// Whether a peer and the command may both have changed the settings. They are then no longer
    /// saved for restoring.
    is_shared: bool,
}

/// Whether the command has been put in the foreground.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loan {
    Never,
    Open,
    Returned,
}

impl Terminal {
    /// Returns `None` if this process has no controlling terminal.
    pub fn open() -> Option<Self> {
        let tty = File::options().read(true).write(true).open("/dev/tty").ok()?;
        // A command that inherits this can turn the echo off before it asks for the terminal.
        let is_shared = startup::ignored().contains(Signal::SIGTTOU);
        Some(Self { tty, saved_settings: None, loan: Loan::Never, is_shared })
    }

    /// Puts `group` in the foreground if both stdin and stdout are terminals, that is, outside a
    /// pipeline.
    pub fn lend_unless_piped(&mut self, group: Pid) {
        if io::stdin().is_terminal() && io::stdout().is_terminal() {
            // The command has not started, so it cannot have changed the settings.
            self.saved_settings = tcgetattr(&self.tty).ok();
            self.lend(group);
        }
    }

    /// Puts `group` in the foreground, unless the job is in the background. Returns whether it is
    /// there now.
    pub fn lend(&mut self, group: Pid) -> bool {
        if self.place() == Place::Background {
            return false;
        }
        if self.loan != Loan::Open && !self.is_shared {
            self.saved_settings = tcgetattr(&self.tty).ok();
        }
        let is_lent = self.set_foreground(group);
        if is_lent {
            self.loan = Loan::Open;
        }
        is_lent
    }

    /// Makes `run`'s group the foreground again and restores the terminal's settings. Returns false
    /// if the command did not have the terminal.
    pub fn take_back(&mut self) -> bool {
        let was_lent = self.is_lent();
        if self.loan == Loan::Open {
            self.loan = Loan::Returned;
        }
        if was_lent {
            self.set_foreground(getpgrp());
            if let Some(settings) = &self.saved_settings {
                let _ = sigttou::blocked(|| tcsetattr(&self.tty, OptionalActions::Drain, settings));
            }
        }
        was_lent
    }

    /// Like [`Self::take_back`], but leaves the settings alone: the command may be reading a
    /// password without echo.
    pub fn share(&mut self) {
        self.is_shared = true;
        self.saved_settings = None;
        self.take_back();
    }

    /// Whether the command has the terminal. The shell takes it away if it finds the job suspended,
    /// or once the script that started `run` has ended.
    pub fn is_lent(&self) -> bool {
        self.loan == Loan::Open && !self.foreground().is_some_and(is_outside_job)
    }

    pub fn place(&self) -> Place {
        if self.foreground() == Some(getpgrp()) || self.is_lent() {
            Place::Foreground
        } else {
            Place::Background
        }
    }

    pub fn foreground(&self) -> Option<Pid> {
        tcgetpgrp(&self.tty).ok().map(|group| Pid::from_raw(group.as_raw_nonzero().get()))
    }

    fn set_foreground(&self, group: Pid) -> bool {
        let Some(group) = rustix::process::Pid::from_raw(group.as_raw()) else { return false };
        sigttou::blocked(|| tcsetpgrp(&self.tty, group).is_ok())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if self.take_back() {
            resume_peers();
        }
    }
}

/// The present surroundings of this process.
pub fn setting(terminal: Option<&Terminal>) -> Setting {
    let members = members();
    Setting {
        has_peers: has_peers(&members),
        is_orphaned: is_orphaned(&members) && !may_get_terminal_from_peer(&members),
        ..standby_setting(terminal)
    }
}

/// Like [`setting`], without what only a scan of all processes can show. No decision of a standby
/// depends on that.
pub fn standby_setting(terminal: Option<&Terminal>) -> Setting {
    let place = terminal.map_or(Place::NoTerminal, Terminal::place);
    let has_controller = controller().is_some_and(is_in_own_session);
    // Inside `$(…)`, the shell ignores SIGTSTP and is itself part of this process group.
    let is_in_substitution =
        place == Place::Foreground && startup::ignored().contains(Signal::SIGTSTP);
    Setting {
        place,
        can_be_resumed: has_controller && !is_in_substitution,
        has_peers: false,
        is_orphaned: false,
        has_lent_terminal: terminal.is_some_and(|terminal| terminal.loan != Loan::Never),
    }
}

/// Resumes any peer that was suspended for using the terminal while the command had it. Returns
/// whether SIGCONT was sent, which this process then receives too.
pub fn resume_peers() -> bool {
    has_peers(&members()) && killpg(getpgrp(), Signal::SIGCONT).is_ok()
}

/// Suspends this process, or its whole process group if `whole_job` is set, as Ctrl-Z would.
/// Returns once it is resumed.
pub fn suspend_self(whole_job: bool) {
    let target = if whole_job { Pid::from_raw(0) } else { Pid::this() };
    let _ = kill(target, Signal::SIGSTOP);
}

/// The members of this process group. Empty without `/proc`.
fn members() -> Vec<Pid> {
    group_members(getpgrp())
}

/// Whether this process group has other members. Without `/proc`, that must be assumed.
fn has_peers(members: &[Pid]) -> bool {
    members != [Pid::this()]
}

/// Whether this process group is known to be orphaned, as POSIX defines it: no member is the child
/// of a shell in its session.
fn is_orphaned(members: &[Pid]) -> bool {
    // A parent outside the PID namespace appears as 0.
    let may_be_shell =
        |pid: Pid| pid.as_raw() == 0 || is_in_own_session(pid) && !is_in_own_group(pid);
    !members.is_empty() && !members.iter().filter_map(|pid| parent(*pid)).any(may_be_shell)
}

/// Whether another `run` in this process group may have lent the terminal, and will take it back.
/// A session's first group, such as a script under `ssh -t`, has the terminal without any shell.
fn may_get_terminal_from_peer(members: &[Pid]) -> bool {
    let own_name = name(Pid::this());
    let is_other_run = |pid: &Pid| *pid != Pid::this() && name(*pid) == own_name;
    getsid(None) == Ok(getpgrp()) && members.iter().any(is_other_run)
}

/// Whether a process group is known to be the shell's, or that of another job.
fn is_outside_job(group: Pid) -> bool {
    if controller().is_some_and(|pid| getpgid(Some(pid)) == Ok(group)) {
        return true;
    }
    let has_leader = parent(group).is_some();
    has_leader && group != getpgrp() && !ancestors(group).any(|pid| pid == Pid::this())
}

fn is_in_own_group(pid: Pid) -> bool {
    getpgid(Some(pid)) == Ok(getpgrp())
}

fn is_in_own_session(pid: Pid) -> bool {
    getsid(Some(pid)).ok() == getsid(None).ok()
}

/// The shell or supervisor that started the job: the nearest ancestor outside this process group.
fn controller() -> Option<Pid> {
    ancestors(Pid::this()).find(|pid| !is_in_own_group(*pid))
}
