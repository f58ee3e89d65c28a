//! Makes Ctrl-C and Ctrl-\ visible to the calling shell.
//!
//! If a program exits normally after Ctrl-C, a shell assumes that it handled the signal and
//! continues its script. So after cleaning up, the CLI terminates itself with the same signal.

use std::fs::File;
use std::sync::OnceLock;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;

use crate::exit::SIGNALLED;

/// The signal that interrupted the work, and whether it must also be sent to the rest of this
/// process group.
static ENDED_BY: OnceLock<(Signal, bool)> = OnceLock::new();

/// Records a signal that interrupted the CLI itself, so that [`reraise`] can repeat it. This
/// applies only in the foreground, where the terminal has already sent it to the whole process
/// group.
pub fn record_interruption(signal: Signal) {
    let foreground = File::open("/dev/tty").and_then(|tty| Ok(tcgetpgrp(&tty)?));
    if foreground.is_ok_and(|group| group == getpgrp()) {
        let _ = ENDED_BY.set((signal, false));
    }
}

/// Records a signal that killed the command while it was in the foreground. The CLI's own group
/// missed that signal, but would have received it had the command been run directly.
pub fn record_command_signal(signal: Signal) {
    let _ = ENDED_BY.set((signal, true));
}

/// Terminates this process with the recorded SIGINT or SIGQUIT if `code` stands for that signal.
/// Call it last.
pub fn reraise(code: u8) {
    let Some((signal, must_forward)) = ENDED_BY.get() else { return };
    let is_from_keyboard = matches!(signal, Signal::SIGINT | Signal::SIGQUIT);
    // PID 1 of a container cannot be terminated by a signal's default action.
    if !is_from_keyboard || code != SIGNALLED + *signal as u8 || Pid::this().as_raw() == 1 {
        return;
    }
    if *must_forward {
        let _ = kill(Pid::from_raw(0), *signal);
    }
    let _ = signal_hook::low_level::emulate_default_handler(*signal as i32);
}
