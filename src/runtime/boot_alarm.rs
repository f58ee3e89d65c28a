//! The waiters of one client's alarm, and the thread that wakes them when the kernel's timer says so.
//!
//! Knows moments of the machine's boot clock, and nothing of leases. `tests/loom` tries every order of its steps.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, PoisonError};

use crate::clock::Clock;
use crate::protocol::time::Instant;
use crate::runtime::boot_timer::BootTimer;
use crate::sync::{Mutex, MutexGuard, OnceLock, oneshot, thread};

/// One kernel timer on the machine's boot clock, and a thread that waits for it. A thread, because handing the timer to
/// tokio needs unsafe code. It sleeps in the kernel, and starts with the first watcher of a lease.
#[derive(Debug, Default)]
pub(crate) struct BootAlarm {
    shared: OnceLock<Option<Arc<Waiting>>>,
}

#[derive(Debug)]
struct Waiting {
    timer: BootTimer,
    clock: Clock,
    waiters: Mutex<Waiters>,
}

#[derive(Debug, Default)]
struct Waiters {
    by_deadline: BTreeMap<(Instant, u64), oneshot::Sender<()>>,
    next: u64,
    /// The thread ends, or has ended.
    over: bool,
}

impl BootAlarm {
    /// Waits until `at`; false if there is no such timer.
    pub(crate) async fn wait(&self, at: Instant, clock: &Clock) -> bool {
        let Some(waiting) = self.shared.get_or_init(|| Waiting::start(clock.clone())) else {
            return false;
        };
        let (waiter, woken) = oneshot::channel();
        let id = {
            let mut waiters = waiting.lock();
            if waiters.over {
                return false;
            }
            let id = waiters.next;
            waiters.next += 1;
            waiters.by_deadline.insert((at, id), waiter);
            waiting.arm(&waiters);
            id
        };
        let _forgotten = Forgotten { waiting, at, id };
        woken.await.is_ok()
    }
}

impl Drop for BootAlarm {
    fn drop(&mut self) {
        if let Some(Some(waiting)) = self.shared.get() {
            waiting.lock().over = true;
            // A moment in the past: the timer fires at once, and the thread ends.
            waiting.timer.set(Instant::from_nanos(1));
        }
    }
}

/// Removes a wait when its future is dropped. After a wait that ended, it does nothing.
struct Forgotten<'a> {
    waiting: &'a Waiting,
    at: Instant,
    id: u64,
}

impl Drop for Forgotten<'_> {
    fn drop(&mut self) {
        self.waiting.lock().by_deadline.remove(&(self.at, self.id));
    }
}

impl Waiting {
    fn start(clock: Clock) -> Option<Arc<Self>> {
        let timer = BootTimer::new()?;
        let waiting = Arc::new(Self { timer, clock, waiters: Mutex::default() });
        let thread = thread::Builder::new().name("redquorum-alarm".into());
        let serving = waiting.clone();
        thread.spawn(move || serving.serve()).ok()?;
        Some(waiting)
    }

    fn serve(&self) {
        while self.timer.wait() {
            let due = {
                let mut waiters = self.lock();
                if waiters.over {
                    return;
                }
                let now = self.clock.to_machine(self.clock.now());
                let later = waiters.by_deadline.split_off(&(now, u64::MAX));
                let due = std::mem::replace(&mut waiters.by_deadline, later);
                self.arm(&waiters);
                due
            };
            for waiter in due.into_values() {
                // Not under the lock, since an executor's waker may drop another wait. One that panics must not stop the others.
                let _ = catch_unwind(AssertUnwindSafe(|| waiter.send(())));
            }
        }
        // Without the timer no task would be woken, so waiting tasks use tokio's timer.
        let left = {
            let mut waiters = self.lock();
            waiters.over = true;
            std::mem::take(&mut waiters.by_deadline)
        };
        for waiter in left.into_values() {
            let _ = catch_unwind(AssertUnwindSafe(|| drop(waiter)));
        }
    }

    /// Sets the timer to the earliest deadline.
    fn arm(&self, waiters: &Waiters) {
        if let Some((first, _)) = waiters.by_deadline.keys().next() {
            self.timer.set(*first);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
