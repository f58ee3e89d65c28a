//! Using the terminal from the background.

use nix::sys::signal::{SigSet, SigmaskHow, Signal};

/// Runs `act` with SIGTTOU blocked, so that it may change the terminal from the background, or
/// write to it under `stty tostop`. Otherwise the process would be suspended or, with a handler for
/// the signal, repeat the call for ever.
pub fn blocked<T>(act: impl FnOnce() -> T) -> T {
    let before = SigSet::from(Signal::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let result = act();
    if let Ok(before) = before {
        let _ = before.thread_set_mask();
    }
    result
}
