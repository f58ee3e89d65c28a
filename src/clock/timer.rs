//! The timer thread of the process, which wakes futures in any executor.
//!
//! Tokio's timers fire 1 to 4 ms late and stop during suspend, which is too imprecise for reporting
//! the end of a lock (rule 8). They also panic outside a running runtime, where a caller may poll
//! its future. Both cases use this timer, whose thread starts with the first wait. It is a thread
//! because registering a `timerfd` with Tokio needs unsafe code.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};
use std::{process, thread};

use slab::Slab;

use super::alarm::Alarm;
use super::system_now;
use crate::protocol::lock::Instant;
use crate::sync::Mutex;

/// The sleeping futures, by their deadlines on the machine's clock.
#[derive(Debug)]
pub(crate) struct Timer {
    alarm: Alarm,
    sleepers: Mutex<Sleepers>,
}

/// A sleep's deadline and ID.
type Entry = (Instant, u64);

/// Where [`Sleepers`] has a sleep: in this slot of `recent`, or else in `by_deadline`.
#[derive(Debug)]
struct Registration {
    entry: Entry,
    slot: usize,
}

#[derive(Debug, Default)]
struct Sleepers {
    by_deadline: BTreeMap<Entry, Waker>,
    /// The sleeps that began after the last ring. Most end before the next, and are never sorted.
    recent: Slab<(Entry, Waker)>,
    last_id: u64,
    /// When the alarm rings. It is not reset when a sleep is dropped.
    armed: Option<Instant>,
}

impl Sleepers {
    fn insert(&mut self, deadline: Instant, waker: Waker) -> Registration {
        self.last_id += 1;
        let entry = (deadline, self.last_id);
        Registration { entry, slot: self.recent.insert((entry, waker)) }
    }

    fn remove(&mut self, Registration { entry, slot }: Registration) -> Option<Waker> {
        if self.recent.get(slot).is_some_and(|(recent, _)| *recent == entry) {
            Some(self.recent.remove(slot).1)
        } else {
            self.by_deadline.remove(&entry)
        }
    }

    fn sorted(&mut self) -> &mut BTreeMap<Entry, Waker> {
        let recent = std::mem::take(&mut self.recent);
        self.by_deadline.extend(recent.into_iter().map(|(_, sleeper)| sleeper));
        &mut self.by_deadline
    }
}

/// A future that is ready at its deadline.
#[derive(Debug)]
pub(crate) struct Sleep<'a> {
    timer: &'a Timer,
    deadline: Instant,
    registration: Option<Registration>,
    /// A copy of the registered waker. Work under a lock polls this future often, and should not
    /// take the mutex each time.
    waker: Option<Waker>,
}

/// A timer and the process whose thread serves it.
struct Running {
    process: u32,
    timer: Option<&'static Timer>,
    /// A forked child has a copy of the timer but not its thread, so it starts another.
    forked: OnceLock<Box<Running>>,
}

impl Timer {
    pub(crate) fn new(alarm: Alarm) -> Self {
        Self { alarm, sleepers: Mutex::default() }
    }

    /// The timer of this process; `None` if the operating system refused its thread.
    pub(super) fn current() -> Option<&'static Self> {
        Self::of(process::id())
    }

    pub(super) fn of(process: u32) -> Option<&'static Self> {
        static FIRST: OnceLock<Box<Running>> = OnceLock::new();
        let start = || {
            let timer: &Self = Box::leak(Box::new(Self::new(Alarm::new())));
            let thread = thread::Builder::new().name("redquorum-timer".into()).spawn(|| {
                loop {
                    timer.turn();
                }
            });
            Box::new(Running {
                process,
                timer: thread.ok().map(|_| timer),
                forked: OnceLock::new(),
            })
        };
        let mut running = FIRST.get_or_init(start);
        while running.process != process {
            running = running.forked.get_or_init(start);
        }
        running.timer
    }

    pub(crate) fn sleep_until(&self, deadline: Instant) -> Sleep<'_> {
        Sleep { timer: self, deadline, registration: None, waker: None }
    }

    /// Blocks until the alarm rings, and wakes the futures that are due.
    pub(crate) fn turn(&self) {
        self.alarm.wait();
        let due = {
            let mut sleepers = self.sleepers.lock();
            let later = sleepers.sorted().split_off(&(system_now(), u64::MAX));
            sleepers.armed =
                later.keys().next().map(|(first, _)| *first).inspect(|at| self.alarm.set(*at));
            std::mem::replace(&mut sleepers.by_deadline, later)
        };
        due.into_values().for_each(wake);
    }

    /// Wakes the task of every sleep, and ends none of them.
    pub(super) fn wake_all(&self) {
        let wakers: Vec<_> = self.sleepers.lock().sorted().values().cloned().collect();
        wakers.into_iter().for_each(wake);
    }
}

/// An executor's waker that panics must not stop the others.
fn wake(waker: Waker) {
    let _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
}

impl Future for Sleep<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let timer = self.timer;
        let deadline = self.deadline;
        if system_now() >= deadline {
            return Poll::Ready(());
        }
        if self.waker.as_ref().is_some_and(|registered| registered.will_wake(cx.waker())) {
            return Poll::Pending;
        }

        let waker = cx.waker().clone();
        self.waker = Some(waker.clone());
        let mut sleepers = timer.sleepers.lock();
        let earlier = self.registration.take().and_then(|earlier| sleepers.remove(earlier));
        self.registration = Some(sleepers.insert(deadline, waker));
        if sleepers.armed.is_none_or(|armed| deadline < armed) {
            sleepers.armed = Some(deadline);
            timer.alarm.set(deadline);
        }

        drop(sleepers);
        drop(earlier);
        Poll::Pending
    }
}

impl Drop for Sleep<'_> {
    fn drop(&mut self) {
        let waker = self.registration.take().map(|it| self.timer.sleepers.lock().remove(it));
        drop(waker);
    }
}
