//! How the command's own process has ended.

use nix::sys::signal::Signal;

use crate::signals::startup::TERMINATION_SIGNALS;

/// The command's exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    Code(i32),
    /// Terminated by the signal with this number.
    Signal(i32),
}

impl Ended {
    /// The terminating signal, unless it is a real-time signal, which [`Signal`] cannot represent.
    pub fn signal(self) -> Option<Signal> {
        match self {
            Self::Code(_) => None,
            Self::Signal(signal) => Signal::try_from(signal).ok(),
        }
    }

    /// Whether the command has died of a signal that was no request to stop. A shell that ran it
    /// shows that only in its exit code. Programs choose some of those codes themselves, so only
    /// those of a kill or a fault count.
    pub fn is_crash(self) -> bool {
        use Signal::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGKILL, SIGSEGV};
        match self {
            Self::Code(_) => [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGKILL, SIGSEGV]
                .iter()
                .any(|signal| Self::Signal(*signal as i32).code() == self.code()),
            Self::Signal(_) => {
                !self.signal().is_some_and(|signal| TERMINATION_SIGNALS.contains(&signal))
            }
        }
    }

    /// The exit code as a shell reports it: 128 + n for signal n.
    pub fn code(self) -> u8 {
        let code = match self {
            Self::Code(code) => code & 0xff,
            Self::Signal(signal) => signal + i32::from(crate::exit::SIGNALLED),
        };
        u8::try_from(code).unwrap_or(u8::MAX)
    }
}
