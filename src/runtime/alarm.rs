//! Wakes tasks at the end of a lease's validity.
//!
//! Rule 8 requires that the holder learns of expiry in time. Tokio's timers fire 1 to 4 ms late and stop during
//! suspend, so on Linux one `timerfd` on the boot clock serves all leases of a client. Elsewhere a Tokio timer rereads
//! the clock at least every 250 ms.

use std::time::Duration;

use crate::clock::Clock;
use crate::protocol::time::Instant;
#[cfg(any(target_os = "linux", target_os = "android"))]
use crate::runtime::boot_alarm::BootAlarm;

/// How long before the deadline the holder is woken. Waking a thousand tasks on a busy machine takes milliseconds; with
/// 2 ms, 1 % of them were late.
pub(crate) const LOSS_LEAD_TIME: Duration = Duration::from_millis(4);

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

    /// Waits until [`LOSS_LEAD_TIME`] before `deadline`.
    pub(crate) async fn wait(&self, deadline: Instant) {
        let aim = deadline.before(LOSS_LEAD_TIME);
        #[cfg(any(target_os = "linux", target_os = "android"))]
        if let Some(mut corrections) = self.clock.corrections() {
            loop {
                corrections.borrow_and_update();
                let woken = tokio::select! {
                    biased;
                    woken = self.boot.wait(self.clock.to_machine(aim), &self.clock) => woken,
                    // The client's clock was corrected forward, so recompute the deadline on the machine's clock. The
                    // sender lives in `self`, so this cannot fail.
                    _ = corrections.changed() => continue,
                };
                if woken {
                    return;
                }
                // No kernel timer is available (no file descriptors left), so fall back to the less precise sleep.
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

    /// Holders are woken by the kernel timer, and a dropped wait leaves no entry behind, however distant its deadline.
    #[tokio::test]
    async fn a_dropped_wait_leaves_nothing() {
        let alarm = Alarm::new(Clock::system(Handle::current()));
        let now = alarm.clock.now();
        assert!(alarm.boot.wait(now, &alarm.clock).await, "there is such a timer");

        assert_eq!(alarm.wait(now.after(Duration::from_secs(3_600))).now_or_never(), None);

        let left = format!("{:?}", alarm.boot);
        assert!(left.contains("by_deadline: {}"), "{left}");
    }

    /// A waker that panics or drops another wait does not keep the other holders from being woken.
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
