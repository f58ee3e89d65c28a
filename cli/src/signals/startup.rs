//! Signals that come before the tool listens.
//!
//! The first process of a container gets no signal that it does not listen to: the system drops it. A blocked one is kept. So
//! those that ask to end are blocked before anything else, and let through once they are listened to.

use std::future::Future;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::{Failure, SIGNALLED};
use crate::signals::ctrl_c;

/// What asks a process to end.
pub const ENDING: [Signal; 4] = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];

/// How long locks of a command that was ended may take to be released.
const TAKEN_BACK_WITHIN: Duration = Duration::from_millis(100);

/// What was blocked when the tool was started. What it starts should find the same.
static BEFORE: OnceLock<SigSet> = OnceLock::new();

/// Keeps them back. To be called first, while there is one thread.
pub fn block() {
    let set: SigSet = ENDING.into_iter().collect();
    if let Ok(before) = set.thread_swap_mask(SigmaskHow::SIG_BLOCK) {
        let _ = BEFORE.set(before);
    }
}

/// Lets them through: what came meanwhile comes now.
pub fn unblock() {
    if let Some(before) = BEFORE.get() {
        let _ = before.thread_set_mask();
    }
}

/// Lets a write fail that goes past `ulimit -f`. The system would end the process. What the process starts finds the signal as
/// it was.
pub fn catch_sigxfsz(ignored: &SigSet) -> io::Result<()> {
    let excess = Signal::SIGXFSZ;
    if !ignored.contains(excess) {
        let _ = signal(SignalKind::from_raw(excess as i32))?;
    }
    Ok(())
}

/// Whether the work is to be carried to its end.
static IGNORES_TERMINATION: AtomicBool = AtomicBool::new(false);

/// From now on no signal ends the work: what it does could not be taken back.
pub fn ignore_termination() {
    IGNORES_TERMINATION.store(true, Ordering::Relaxed);
}

/// The flag that asks the work to finish early, if it has one.
static WIND_DOWN: OnceLock<&AtomicBool> = OnceLock::new();

/// From now on a signal sets `flag` and waits for the work, which must then end soon. The exit code is still the signal's.
pub fn wind_down_on_termination(flag: &'static AtomicBool) {
    let _ = WIND_DOWN.set(flag);
}

/// Does a command's work unless a signal asks to end before it is done: then its code is that of the signal, as a shell counts
/// it. Signals that were ignored when the tool was started stay ignored.
pub async fn until_terminated(work: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    let ignored = ignored();
    catch_sigxfsz(&ignored)?;
    let mut listening = Vec::new();
    for kind in ENDING.into_iter().filter(|kind| !ignored.contains(*kind)) {
        let mut stream = signal(SignalKind::from_raw(kind as i32))?;
        listening.push(Box::pin(async move {
            match stream.recv().await {
                Some(()) => kind,
                None => std::future::pending().await,
            }
        }));
    }
    unblock();
    // A list of none cannot be waited for.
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
    ctrl_c::ended_work(signal);
    // What it held or had asked for is taken back in the background.
    tokio::time::sleep(TAKEN_BACK_WITHIN).await;
    Ok(SIGNALLED.saturating_add(signal as u8))
}

/// The ignored signals; none if the system does not tell.
pub fn ignored() -> SigSet {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    Signal::iterator().filter(|signal| mask & (1 << (*signal as u32 - 1)) != 0).collect()
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::raise;

    use super::*;

    /// Invariant: a signal ends a command's work, but not once the work has to be carried to its end.
    #[test]
    fn a_signal_may_come_too_late() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let code = |is_late: bool| {
            let work = async move {
                if is_late {
                    ignore_termination();
                }
                raise(Signal::SIGTERM).expect("a signal");
                tokio::time::sleep(Duration::from_millis(200)).await;
                Ok(7)
            };
            runtime.block_on(until_terminated(work)).expect("a code")
        };
        assert_eq!((code(false), code(true)), (143, 7));
    }
}
