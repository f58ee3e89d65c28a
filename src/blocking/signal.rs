//! How a future wakes the thread that waits for it.

use std::sync::Arc;
use std::task::Wake;

use crate::sync::{Condvar, Mutex};

/// Wakes the thread that waits for a future. Not `thread::park`: each thread has one token, and the
/// caller may use it for something else.
#[derive(Default)]
pub(crate) struct Signal {
    woken: Mutex<bool>,
    changed: Condvar,
}

impl Signal {
    /// Waits until the future is to be polled again.
    pub(crate) fn wait(&self) {
        let mut woken = self.woken.lock();
        while !*woken {
            woken = self.changed.wait(woken, None);
        }
        *woken = false;
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        *self.woken.lock() = true;
        self.changed.notify_one();
    }
}
