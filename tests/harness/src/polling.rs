//! Waiting for a condition by checking it repeatedly.

use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

/// Paces the checks of one wait, on tokio's clock. For waits that [`eventually`] cannot express.
///
/// The pauses grow, so that a short wait ends promptly and a long one leaves the processors to
/// other tests. The last check comes after the deadline, so a pause of the machine does not fail a
/// condition that became true meanwhile.
pub struct Poller {
    started: Instant,
    within: Duration,
    is_last_check: bool,
}

impl Poller {
    /// Starts a wait of at most `within`.
    pub fn new(within: Duration) -> Self {
        Self { started: Instant::now(), within, is_last_check: false }
    }

    /// The time since the wait began.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Sleeps until the next check. Returns false if the time is over.
    #[must_use]
    pub async fn again(&mut self) -> bool {
        if self.is_last_check {
            return false;
        }
        tokio::time::sleep(self.pause()).await;
        self.is_last_check = self.elapsed() >= self.within;
        true
    }

    /// Blocks the thread until `condition` is true. Returns false if the time is over first.
    #[must_use]
    pub fn block_until(mut self, mut condition: impl FnMut() -> bool) -> bool {
        while !condition() {
            if self.is_last_check {
                return false;
            }
            thread::sleep(self.pause());
            self.is_last_check = self.elapsed() >= self.within;
        }
        true
    }

    fn pause(&self) -> Duration {
        let pause =
            (self.elapsed() / 20).clamp(Duration::from_millis(4), Duration::from_millis(40));
        pause.min(self.within.saturating_sub(self.elapsed()))
    }
}

/// Waits until `condition` is true. Panics with `what` if that takes longer than `within`.
pub async fn eventually(within: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let mut poller = Poller::new(within);
    while !condition() {
        assert!(poller.again().await, "not within {within:?}: {what}");
    }
}

/// [`eventually`] for synchronous code.
#[track_caller]
pub fn eventually_blocking(within: Duration, what: &str, condition: impl FnMut() -> bool) {
    assert!(Poller::new(within).block_until(condition), "not within {within:?}: {what}");
}

/// Runs `work` in a thread of its own. Panics with `what` if it panics, or does not end within
/// 20 s.
#[track_caller]
pub fn ends(what: &str, work: impl FnOnce() + Send + 'static) {
    let thread = thread::spawn(work);
    eventually_blocking(Duration::from_secs(20), what, || thread.is_finished());
    assert!(thread.join().is_ok(), "{what}: panicked");
}

/// Calls `step` again and again on another thread, until `work` has returned or panicked.
///
/// A flag that `work` sets at its end would stay unset after a failed assertion. The test would
/// then wait for that thread for ever, without showing its message.
pub fn while_repeating<T>(mut step: impl FnMut() + Send, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        // Unwinding drops the sender too.
        let (_working, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.try_recv() == Err(TryRecvError::Empty) {
                step();
            }
        });
        work()
    })
}
