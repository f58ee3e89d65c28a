//! Handling of termination signals, from the first moment of the process.
//!
//! The kernel discards a signal for PID 1 of a container if it has no handler, but keeps a blocked
//! one pending. So termination signals are blocked first of all, and unblocked once their handlers
//! are installed.

use std::fmt::Display;
use std::future::Future;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::{Failure, SIGNALLED};
use crate::signals::ctrl_c;

pub const TERMINATION_SIGNALS: [Signal; 4] =
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];

/// How long background releases get to finish after a signal has interrupted a subcommand.
const CLEANUP_DELAY: Duration = Duration::from_millis(100);

/// The signal mask at startup, which child processes must inherit.
static ORIGINAL_MASK: OnceLock<SigSet> = OnceLock::new();

/// Blocks the termination signals. Call it first, before any thread is spawned.
pub fn block() {
    let set: SigSet = TERMINATION_SIGNALS.into_iter().collect();
    if let Ok(before) = set.thread_swap_mask(SigmaskHow::SIG_BLOCK) {
        let _ = ORIGINAL_MASK.set(before);
    }
}

/// Restores the original signal mask, which delivers any pending signals.
pub fn unblock() {
    if let Some(before) = ORIGINAL_MASK.get() {
        let _ = before.thread_set_mask();
    }
}

/// Makes a write beyond `ulimit -f` return an error instead of killing the process. A handler is
/// used because, unlike an ignored signal, it is not inherited by the command.
pub fn catch_sigxfsz(ignored: &SigSet) -> io::Result<()> {
    let sigxfsz = Signal::SIGXFSZ;
    if !ignored.contains(sigxfsz) {
        let _ = signal(SignalKind::from_raw(sigxfsz as i32))?;
    }
    Ok(())
}

static IGNORES_TERMINATION: AtomicBool = AtomicBool::new(false);

/// Lets the work run to completion despite termination signals. Call it before a step that cannot
/// be undone.
pub fn ignore_termination() {
    IGNORES_TERMINATION.store(true, Ordering::Relaxed);
}

/// If set, a termination signal sets this flag and lets the work finish, instead of cancelling it.
static WIND_DOWN: OnceLock<&AtomicBool> = OnceLock::new();

/// Makes later termination signals set `flag` instead of cancelling the work. The work must then
/// end soon. The exit code still reports the signal.
pub fn wind_down_on_termination(flag: &'static AtomicBool) {
    let _ = WIND_DOWN.set(flag);
}

/// Runs `work` until it completes or a termination signal arrives. After signal n the exit code is
/// 128 + n. Signals that were ignored at startup stay ignored.
pub async fn until_terminated(
    work: impl Future<Output = Result<u8, Failure>>,
) -> Result<u8, Failure> {
    let ignored = ignored();
    catch_sigxfsz(&ignored)?;
    let mut listening = Vec::new();
    for kind in TERMINATION_SIGNALS.into_iter().filter(|kind| !ignored.contains(*kind)) {
        let mut stream = signal(SignalKind::from_raw(kind as i32))?;
        listening.push(Box::pin(async move {
            match stream.recv().await {
                Some(()) => kind,
                None => std::future::pending().await,
            }
        }));
    }
    unblock();

    // `select_all` panics on an empty list.
    let ended = async {
        match listening.is_empty() {
            true => std::future::pending().await,
            false => futures::future::select_all(listening).await.0,
        }
    };
    let mut work = Box::pin(work);
    let signal = tokio::select! {
        biased;
        signal = ended => signal,
        done = &mut work => return done,
    };

    if IGNORES_TERMINATION.load(Ordering::Relaxed) {
        return work.await;
    }
    if let Some(flag) = WIND_DOWN.get() {
        flag.store(true, Ordering::Relaxed);
        (&mut work).await?;
    }

    drop(work);
    ctrl_c::record_interruption(signal);
    // Dropping the work has started background releases of the locks that it held or was acquiring.
    tokio::time::sleep(CLEANUP_DELAY).await;
    Ok(SIGNALLED.saturating_add(signal as u8))
}

/// The signals that this process ignores. Empty on systems without `/proc`.
pub fn ignored() -> SigSet {
    signal_set("self", "SigIgn")
}

/// A set of signals from `/proc/<process>/status`. Empty if that cannot be read.
pub fn signal_set(process: impl Display, field: &str) -> SigSet {
    // The kernel may have cut the process's name within a character.
    let status = std::fs::read(format!("/proc/{process}/status")).unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    Signal::iterator().filter(|signal| mask & (1 << (*signal as u32 - 1)) != 0).collect()
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::raise;

    use super::*;

    /// Invariant: a termination signal interrupts the work, except after `ignore_termination`.
    #[test]
    fn sigterm_interrupts_the_work_unless_termination_is_ignored() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let code = |is_irreversible: bool| {
            let work = async move {
                if is_irreversible {
                    ignore_termination();
                }
                raise(Signal::SIGTERM).expect("a signal");
                tokio::time::sleep(Duration::from_millis(if is_irreversible {
                    200
                } else {
                    60_000
                }))
                .await;
                Ok(7)
            };
            runtime.block_on(until_terminated(work)).expect("a code")
        };
        assert_eq!((code(false), code(true)), (143, 7));
    }
}
