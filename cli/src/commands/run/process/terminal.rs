//! Foreground process group handling.
//!
//! The command runs in its own process group, and only the foreground group can read from the terminal and
//! receive Ctrl-C. The command is put in the foreground at once if `run` is the terminal's only user. In a
//! pipeline that would take the terminal from the other programs, so it is delayed until the command uses the
//! terminal. The terminal's settings are restored afterwards.

use std::fs::File;
use std::io::{self, IsTerminal};

use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::{Pid, getpgid, getpgrp, getsid};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

/// The controlling terminal.
pub struct Terminal {
    tty: File,
    saved_settings: Option<Termios>,
    own_group: rustix::process::Pid,
    lent: bool,
}

impl Terminal {
    /// Returns `None` if this process has no controlling terminal.
    pub fn open() -> Option<Self> {
        let tty = File::options().read(true).write(true).open("/dev/tty").ok()?;
        Some(Self { tty, saved_settings: None, own_group: rustix::process::getpgrp(), lent: false })
    }

    /// Puts `group` in the foreground if both stdin and stdout are terminals, that is, outside a pipeline.
    pub fn lend_unless_piped(&mut self, group: Pid) {
        if io::stdin().is_terminal() && io::stdout().is_terminal() {
            self.lend(group);
        }
    }

    /// Puts `group` in the foreground. Returns false if that was already done, or if `run` is itself in the
    /// background.
    pub fn lend(&mut self, group: Pid) -> bool {
        if self.lent || tcgetpgrp(&self.tty).ok() != Some(self.own_group) {
            return false;
        }
        let Some(group) = rustix::process::Pid::from_raw(group.as_raw()) else { return false };
        self.saved_settings = tcgetattr(&self.tty).ok();
        self.lent = self.set_foreground(group);
        self.lent
    }

    /// Makes `run` the foreground process group again and restores the terminal's settings, if the command had been put
    /// in the foreground.
    pub fn take_back(&mut self) {
        if !std::mem::take(&mut self.lent) {
            return;
        }
        self.set_foreground(self.own_group);
        if let Some(saved_settings) = &self.saved_settings {
            with_sigttou_blocked(|| tcsetattr(&self.tty, OptionalActions::Drain, saved_settings).is_ok());
        }
    }

    pub fn is_lent(&self) -> bool {
        self.lent
    }

    /// Puts `group` in the foreground if possible, and returns whether it is there now.
    pub fn ensure_foreground(&mut self, group: Pid) -> bool {
        let foreground = tcgetpgrp(&self.tty).ok().map(|pid| pid.as_raw_nonzero().get());
        (self.lent && foreground == Some(group.as_raw())) || self.lend(group)
    }

    fn set_foreground(&self, group: rustix::process::Pid) -> bool {
        with_sigttou_blocked(|| tcsetpgrp(&self.tty, group).is_ok())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}

/// Runs `act` with SIGTTOU blocked, which would otherwise suspend a background process that changes the
/// terminal.
fn with_sigttou_blocked(act: impl FnOnce() -> bool) -> bool {
    let mut mask = SigSet::empty();
    mask.add(Signal::SIGTTOU);
    let Ok(before) = mask.thread_swap_mask(nix::sys::signal::SigmaskHow::SIG_BLOCK) else { return false };
    let done = act();
    let _ = before.thread_set_mask();
    done
}

/// Suspends this process, or its whole process group if `whole_job` is set, as Ctrl-Z would. Returns true
/// once resumed.
///
/// Returns false at once if no shell could resume it, that is, if the nearest ancestor outside the group is
/// in another session.
pub fn suspend_self(whole_job: bool) -> bool {
    let own_group = getpgrp();
    let session = session_of(Pid::this());
    let mut ancestor = crate::commands::run::process::group::parent(Pid::this());
    while let Some(pid) = ancestor
        && getpgid(Some(pid)) == Ok(own_group)
    {
        ancestor = crate::commands::run::process::group::parent(pid);
    }
    let target = if whole_job { Pid::from_raw(0) } else { Pid::this() };
    ancestor.is_some_and(|pid| session_of(pid) == session) && kill(target, Signal::SIGSTOP).is_ok()
}

fn session_of(pid: Pid) -> Option<Pid> {
    getsid(Some(pid)).ok()
}
