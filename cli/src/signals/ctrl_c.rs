//! Ctrl-C and Ctrl-\, as the shell around the tool should see them.
//!
//! If a program ends with an exit code after Ctrl-C, a shell takes the code for an answer, and goes on with its script. So the
//! tool ends by the signal itself, once all else is done.

use std::fs::File;
use std::sync::OnceLock;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;

use crate::exit::SIGNALLED;

/// The signal that ended the work, and whether the tool's own group has yet to get it.
static ENDED_BY: OnceLock<(Signal, bool)> = OnceLock::new();

/// The tool's work was ended by this signal. From a terminal, the whole group has got it.
pub fn ended_work(signal: Signal) {
    let foreground = File::open("/dev/tty").and_then(|tty| Ok(tcgetpgrp(&tty)?));
    if foreground.is_ok_and(|group| group == getpgrp()) {
        let _ = ENDED_BY.set((signal, false));
    }
}

/// A command that had the terminal for itself was ended by this signal. Without the tool, the tool's group would have got it.
pub fn ended_command(signal: Signal) {
    let _ = ENDED_BY.set((signal, true));
}

/// Ends this process by the signal, if its exit code would tell of that signal. Call it last.
pub fn reraise(code: u8) {
    let Some((signal, is_news)) = ENDED_BY.get() else { return };
    let is_typed = matches!(signal, Signal::SIGINT | Signal::SIGQUIT);
    // No signal ends the first process of a container.
    if !is_typed || code != SIGNALLED + *signal as u8 || Pid::this().as_raw() == 1 {
        return;
    }
    if *is_news {
        let _ = kill(Pid::from_raw(0), *signal);
    }
    let _ = signal_hook::low_level::emulate_default_handler(*signal as i32);
}
