//! Blocks the timer thread until a time on the machine's clock.
//!
//! On Linux it is a `timerfd` on the boot clock, which rings at once after a suspend. Elsewhere, or
//! if the process has no file descriptor left, it is a condition variable whose wait ends often
//! enough to notice one.

use super::{RECHECK_INTERVAL, system_now};
use crate::protocol::lock::Instant;
use crate::sync::{Condvar, Mutex};

/// One alarm, for one waiting thread.
#[derive(Debug, Default)]
pub(crate) struct Alarm {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    kernel: Option<std::os::fd::OwnedFd>,
    at: Mutex<Option<Instant>>,
    changed: Condvar,
}

impl Alarm {
    pub(crate) fn new() -> Self {
        Self {
            #[cfg(any(target_os = "linux", target_os = "android"))]
            kernel: {
                use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
                timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC).ok()
            },
            ..Self::default()
        }
    }

    /// Replaces the time at which it rings. A time in the past rings at once.
    pub(crate) fn set(&self, at: Instant) {
        *self.at.lock() = Some(at);
        self.changed.notify_one();
        #[cfg(any(target_os = "linux", target_os = "android"))]
        if let Some(kernel) = &self.kernel {
            use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
            // Zero would disarm the timer.
            let nanos = at.as_nanos().clamp(1, i64::MAX as u64);
            let it_value = Timespec {
                tv_sec: (nanos / 1_000_000_000) as i64,
                tv_nsec: (nanos % 1_000_000_000) as _,
            };
            let setting = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value };
            // The arguments are always valid.
            let _ = timerfd_settime(kernel, TimerfdTimerFlags::ABSTIME, &setting);
        }
    }

    /// Blocks until it rings.
    pub(crate) fn wait(&self) {
        #[cfg(any(target_os = "linux", target_os = "android"))]
        if let Some(kernel) = &self.kernel
            && rustix::io::retry_on_intr(|| rustix::io::read(kernel, &mut [0; 8])).is_ok()
        {
            return;
        }
        let mut at = self.at.lock();
        while at.take_if(|at| *at <= system_now()).is_none() {
            let left = at.map(|at| at.since(system_now()).min(RECHECK_INTERVAL));
            at = self.changed.wait(at, left);
        }
    }
}
