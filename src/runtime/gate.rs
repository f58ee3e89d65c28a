//! The gate of a read-write lock: a second lock, which a writer holds to keep new readers out.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::runtime::Handle;

use crate::runtime::renewal::RenewalHandle;

/// A writer's hold on the gate. The gate is renewed until this value is dropped or the writer's lock ends. So a writer
/// that hangs with an expired or revoked guard blocks nobody.
pub(crate) struct Gate(Arc<Mutex<Option<RenewalHandle>>>);

impl Gate {
    pub(crate) fn new(
        handle: RenewalHandle,
        lock_ended: impl Future + Send + 'static,
        runtime: &Handle,
    ) -> Self {
        let slot = Arc::new(Mutex::new(Some(handle)));
        let watcher = Self(slot.clone());
        runtime.spawn(async move {
            lock_ended.await;
            drop(watcher);
        });
        Self(slot)
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        // The guard and the watcher task may drop their `Gate`s concurrently. Release while holding the mutex, so that
        // neither drop returns before the release is sent.
        let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        drop(slot.take().and_then(RenewalHandle::take_back));
    }
}
