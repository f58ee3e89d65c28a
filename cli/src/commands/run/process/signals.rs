//! The signals that `run` receives, merged into one stream.
//!
//! Signals that were ignored at startup (`nohup`, a background job) stay ignored.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use nix::sys::signal::{SigSet, Signal};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use super::policy::{self, Action, Place, Stage};
use super::terminal::{Terminal, standby_setting, suspend_self};
use crate::exit::Failure;
use crate::signals::startup;

/// The signals on which the [`policy`] decides. Any other has its default effect on `run`.
pub const HANDLED: [Signal; 11] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGTSTP,
    Signal::SIGTTIN,
    Signal::SIGTTOU,
    Signal::SIGCONT,
    Signal::SIGWINCH,
];

/// A stream of SIGCHLD and the handled signals.
pub struct Signals {
    incoming: mpsc::UnboundedReceiver<Signal>,
    /// The number of the last termination signal. The signal handler stores it directly, because
    /// the stream of signals may deliver the command's SIGCHLD first.
    stop: Arc<AtomicUsize>,
}

impl Signals {
    /// Installs the signal handlers. Repeats of a signal that is still pending are coalesced.
    pub fn listen() -> Result<Self, Failure> {
        let (sender, incoming) = mpsc::unbounded_channel();
        let ignored = startup::ignored();
        startup::catch_sigxfsz(&ignored)?;
        let_command_ask_for_terminal(&ignored)?;
        let handled = HANDLED.into_iter().filter(|signal| !ignored.contains(*signal));
        let stop = Arc::<AtomicUsize>::default();
        for kind in handled.chain([Signal::SIGCHLD]) {
            if startup::TERMINATION_SIGNALS.contains(&kind) {
                signal_hook::flag::register_usize(kind as i32, stop.clone(), kind as usize)?;
            }
            let mut stream = signal(SignalKind::from_raw(kind as i32))?;
            let sender = sender.clone();
            tokio::spawn(async move {
                while stream.recv().await.is_some() && sender.send(kind).is_ok() {}
            });
        }
        startup::unblock();
        Ok(Self { incoming, stop })
    }

    /// The last termination signal received, even if [`Self::next`] has not returned it yet.
    pub fn stop_requested(&self) -> Option<Signal> {
        Signal::try_from(i32::try_from(self.stop.load(Ordering::SeqCst)).ok()?).ok()
    }

    /// Waits for the next signal.
    ///
    /// # Cancellation safety
    ///
    /// No signal is lost if the future is dropped.
    pub async fn next(&mut self) -> Signal {
        match self.incoming.recv().await {
            Some(signal) => signal,
            // The signal streams never end while the runtime is running.
            None => std::future::pending().await,
        }
    }

    /// Waits for a termination signal while no command is running. Job control may suspend this
    /// process meanwhile.
    pub async fn next_termination(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            match policy::on_signal(
                signal,
                Stage::Standby,
                standby_setting(Terminal::open().as_ref()),
            ) {
                Action::Exit => return signal,
                Action::Suspend => suspend_self(false),
                _ => {}
            }
        }
    }
}

/// Keeps the command from inheriting an ignored SIGTTIN in the foreground, as inside `$(…)`. It
/// would not be suspended for reading from the terminal, which is how `run` learns of that, and its
/// reads would fail. Lending the terminal in advance would instead take it from the rest of a
/// pipeline, which cannot ask for it back. For the same reason SIGTTOU stays ignored: the command
/// can then write and change settings without the terminal being lent.
///
/// `exec` resets a handler to the default action. This handler does nothing, so `run` still ignores
/// the signal.
fn let_command_ask_for_terminal(ignored: &SigSet) -> std::io::Result<()> {
    if ignored.contains(Signal::SIGTTIN)
        && Terminal::open().is_some_and(|terminal| terminal.place() == Place::Foreground)
    {
        let _ = signal(SignalKind::from_raw(Signal::SIGTTIN as i32))?;
    }
    Ok(())
}

/// Parses a signal name or number: `TERM`, `SIGTERM` or `15`.
pub fn parse(text: &str) -> Result<Signal, Failure> {
    let upper = text.to_uppercase();
    let name = if upper.starts_with("SIG") { upper } else { format!("SIG{upper}") };
    let signal = text.parse().ok().and_then(|number: i32| Signal::try_from(number).ok());
    let signal = signal.or_else(|| name.parse().ok());
    signal.ok_or_else(|| {
        Failure::usage(format!("\"{text}\" is not a signal"))
            .next("use a name such as TERM, INT or HUP, or a number")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_signal_names_and_numbers() {
        for text in ["TERM", "term", "SIGTERM", "15"] {
            assert_eq!(parse(text).unwrap(), Signal::SIGTERM);
        }
        assert!(parse("TERMINATE").is_err() && parse("0").is_err() && parse("").is_err());
    }
}
