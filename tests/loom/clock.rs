//! The shipped timer, on a clock that stands still until the alarm waits.

#[path = "../../src/clock/timer.rs"]
pub(crate) mod timer;

use std::cell::Cell;

use crate::protocol::lock::Instant;

/// When each test begins.
pub(crate) const BEGIN: Instant = Instant::from_nanos(1_000_000_000);

thread_local! {
    // Loom runs all threads of a test on one.
    pub(crate) static NOW: Cell<Instant> = const { Cell::new(BEGIN) };
}

fn system_now() -> Instant {
    NOW.get()
}

#[derive(Clone, Copy)]
pub(crate) enum Process {
    MayHaveForked,
}

/// A clock on which a deadline may pass at any moment.
#[derive(Clone, Debug)]
pub(crate) struct Clock;

impl Clock {
    pub(crate) fn now(&self) -> Instant {
        system_now()
    }

    pub(crate) async fn wake_at(&self, _: Instant, _: Process) {}
}

pub(crate) mod alarm {
    use super::NOW;
    use crate::protocol::lock::Instant;
    use crate::sync::{Condvar, Mutex};

    #[derive(Debug, Default)]
    pub(crate) struct Alarm {
        at: Mutex<Option<Instant>>,
        changed: Condvar,
    }

    impl Alarm {
        pub(crate) fn new() -> Self {
            Self::default()
        }

        pub(crate) fn wait(&self) {
            let mut at = self.at.lock();
            loop {
                if let Some(at) = at.take() {
                    return NOW.set(at.max(NOW.get()));
                }
                at = self.changed.wait(at, None);
            }
        }

        pub(crate) fn set(&self, at: Instant) {
            *self.at.lock() = Some(at);
            self.changed.notify_one();
        }
    }
}
