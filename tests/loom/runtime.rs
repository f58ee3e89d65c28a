//! How long a holder may act, and the thread that wakes it at the end, as they are.

#[path = "../../src/runtime/boot_alarm.rs"]
pub(crate) mod boot_alarm;

#[path = "../../src/runtime/loss.rs"]
pub(crate) mod loss;

/// In place of the kernel's timer. While it waits, nothing else takes time: so time goes on to the moment at which it
/// rings.
pub(crate) mod boot_timer {
    use std::sync::PoisonError;

    use crate::clock::Clock;
    use crate::protocol::time::Instant;
    use crate::sync::{Condvar, Mutex};

    #[derive(Debug, Default)]
    pub(crate) struct BootTimer {
        rings: Mutex<Option<Instant>>,
        set: Condvar,
    }

    impl BootTimer {
        pub(crate) fn new() -> Option<Self> {
            Some(Self::default())
        }

        pub(crate) fn wait(&self) -> bool {
            let mut rings = self.rings.lock().unwrap_or_else(PoisonError::into_inner);
            loop {
                if let Some(at) = rings.take() {
                    Clock.set(at.max(Clock.now()));
                    return true;
                }
                rings = self.set.wait(rings).unwrap_or_else(PoisonError::into_inner);
            }
        }

        pub(crate) fn set(&self, at: Instant) {
            *self.rings.lock().unwrap_or_else(PoisonError::into_inner) = Some(at);
            self.set.notify_one();
        }
    }
}

/// Rings at once: a deadline may pass at any moment.
pub(crate) mod alarm {
    use crate::protocol::time::Instant;

    #[derive(Debug)]
    pub(crate) struct Alarm;

    impl Alarm {
        pub(crate) async fn wait(&self, _: Instant) {}
    }
}
