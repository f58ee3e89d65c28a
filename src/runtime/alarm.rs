//! Wakes tasks at the end of a lease's validity.
//!
//! Rule 8: the holder is told no later than the end of validity. Tokio's timers end 1 to 4 ms late and stand still in
//! suspend, so on Linux one timer on the boot clock (timerfd) serves all leases of a client. Elsewhere tokio's timer
//! looks at the clock at least every 250 ms. Both aim early.

use std::time::Duration;

use crate::clock::Clock;
use crate::protocol::time::Instant;
#[cfg(any(target_os = "linux", target_os = "android"))]
use crate::runtime::boot_alarm::BootAlarm;

/// How much before the end of validity the holder is told. Waking a thousand tasks on a busy machine takes some
/// milliseconds. With a lead of 2 ms, 1 % of 1000 holders were told too late.
pub(crate) const EARLY: Duration = Duration::from_millis(4);

/// Wakes tasks that wait for a deadline. It costs nothing before the first wait.
#[derive(Debug)]
pub(crate) struct Alarm {
    clock: Clock,
    #[cfg(any(target_os = "linux", target_os = "android"))]
    boot: BootAlarm,
}

impl Alarm {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            #[cfg(any(target_os = "linux", target_os = "android"))]
            boot: BootAlarm::default(),
        }
    }

    /// Waits until shortly before `deadline`: [`EARLY`] before it.
    pub(crate) async fn wait(&self, deadline: Instant) {
        let aim = deadline.before(EARLY);
        #[cfg(any(target_os = "linux", target_os = "android"))]
        if let Some(mut corrections) = self.clock.corrections() {
            loop {
                corrections.borrow_and_update();
                let woken = tokio::select! {
                    biased;
                    woken = self.boot.wait(self.clock.to_machine(aim), &self.clock) => woken,
                    // The clock was put forward, so the moment comes sooner on the machine's clock. The sender lives in
                    // `self`.
                    _ = corrections.changed() => continue,
                };
                if woken {
                    return;
                }
                // Without a kernel timer (no descriptors left) the general way still works, but less exactly.
                break;
            }
        }
        self.clock.sleep_until(aim).await;
    }
}

#[cfg(all(test, any(target_os = "linux", target_os = "android")))]
mod tests {
    use std::pin::Pin;
    use std::sync::{Arc, Mutex};
    use std::task::{Context, Wake, Waker};

    use futures::FutureExt as _;
    use tokio::runtime::Handle;

    use super::*;

    /// Invariant: holders are woken by the kernel's timer. A wait that is dropped leaves nothing behind, however far away its moment
    /// was.
    #[tokio::test]
    async fn a_dropped_wait_leaves_nothing() {
        let alarm = Alarm::new(Clock::system(Handle::current()));
        let now = alarm.clock.now();
        assert!(alarm.boot.wait(now, &alarm.clock).await, "there is such a timer");

        assert_eq!(alarm.wait(now.after(Duration::from_secs(3_600))).now_or_never(), None);

        let left = format!("{:?}", alarm.boot);
        assert!(left.contains("by_deadline: {}"), "{left}");
    }

    /// Invariant: an executor may do anything when a holder is woken, and the others are woken all the same.
    #[tokio::test]
    async fn foreign_wakers_do_not_stop_the_alarm() {
        type Watch = Pin<Box<dyn Future<Output = bool> + Send>>;
        struct Hostile(Mutex<Option<Watch>>);
        impl Wake for Hostile {
            fn wake(self: Arc<Self>) {
                drop(self.0.lock().unwrap().take());
                std::panic::resume_unwind(Box::new("an executor's fault"));
            }
        }
        let alarm = Arc::new(Alarm::new(Clock::system(Handle::current())));
        let soon = alarm.clock.now().after(Duration::from_millis(50));
        let watch = |at| -> Watch {
            let alarm = alarm.clone();
            Box::pin(async move { alarm.boot.wait(at, &alarm.clock).await })
        };
        let mut other = watch(soon.after(Duration::from_secs(3_600)));
        assert!(other.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        let waker = Waker::from(Arc::new(Hostile(Mutex::new(Some(other)))));
        let mut first = watch(soon);
        assert!(first.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

        let last =
            tokio::time::timeout(Duration::from_secs(20), watch(soon.after(Duration::from_millis(50)))).await;

        assert_eq!(last, Ok(true));
    }
}
