//! The signals that the tool gets, one after the other.
//!
//! Signals that were ignored when the tool was started (`nohup`, a background job) stay ignored.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use nix::sys::signal::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::exit::Failure;
use crate::signals::startup;

/// What is passed on to the command.
const PASSED_ON: [Signal; 9] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGTSTP,
    Signal::SIGCONT,
    Signal::SIGWINCH,
];

/// The signals that come from now on.
pub struct Signals {
    incoming: mpsc::UnboundedReceiver<Signal>,
    /// The last stop signal. Its handler sets it, because `incoming` may deliver the end of the command first.
    stop: Arc<AtomicUsize>,
}

impl Signals {
    /// Listens. The kernel merges what is not fetched, so that nothing piles up.
    pub fn listen() -> Result<Self, Failure> {
        let (sender, incoming) = mpsc::unbounded_channel();
        let ignored = startup::ignored();
        startup::catch_sigxfsz(&ignored)?;
        let listened = PASSED_ON.into_iter().filter(|signal| !ignored.contains(*signal));
        let stop = Arc::<AtomicUsize>::default();
        for kind in listened.chain([Signal::SIGCHLD]) {
            if startup::ENDING.contains(&kind) {
                signal_hook::flag::register_usize(kind as i32, stop.clone(), kind as usize)?;
            }
            let mut stream = signal(SignalKind::from_raw(kind as i32))?;
            let sender = sender.clone();
            tokio::spawn(async move { while stream.recv().await.is_some() && sender.send(kind).is_ok() {} });
        }
        startup::unblock();
        Ok(Self { incoming, stop })
    }

    /// The last signal that asked this process to end, whether or not it has been fetched.
    pub fn stop_requested(&self) -> Option<Signal> {
        Signal::try_from(i32::try_from(self.stop.load(Ordering::SeqCst)).ok()?).ok()
    }

    /// The next one: SIGCHLD, or what is passed on.
    ///
    /// # Cancellation safety
    ///
    /// Dropping the future loses none.
    pub async fn next(&mut self) -> Signal {
        match self.incoming.recv().await {
            Some(signal) => signal,
            // The streams live as long as the runtime.
            None => std::future::pending().await,
        }
    }

    /// The next one that asks to end. The others are dropped: there is no command yet to pass them on to.
    pub async fn next_end(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            if startup::ENDING.contains(&signal) {
                return signal;
            }
            if signal == Signal::SIGTSTP {
                super::terminal::suspend_self(false);
            }
        }
    }
}

/// Reads a signal: `TERM`, `SIGTERM` or `15`.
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

    /// A signal has a short name, a long one and a number.
    #[test]
    fn signals_are_read() {
        for text in ["TERM", "term", "SIGTERM", "15"] {
            assert_eq!(parse(text).unwrap(), Signal::SIGTERM);
        }
        assert!(parse("TERMINATE").is_err() && parse("0").is_err() && parse("").is_err());
    }
}
