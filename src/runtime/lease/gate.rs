//! The gate of a read-write lock: a second lock, which a writer holds to keep new readers out.

use std::sync::Arc;

use tokio::runtime::Handle;

use super::handle::LeaseHandle;
use crate::runtime::epoch::watched::Lost;
use crate::sync::Mutex;

/// A writer's hold on the gate. The gate is renewed until this value is dropped or the writer's
/// lock ends. So a writer that hangs with an expired or revoked guard blocks nobody.
pub(crate) struct Gate(Arc<Mutex<Option<LeaseHandle>>>);

impl Gate {
    pub(crate) fn new(
        handle: LeaseHandle,
        lock_ended: impl Future<Output = Lost> + Send + 'static,
        runtime: &Handle,
    ) -> Self {
        let slot = Arc::new(Mutex::new(Some(handle)));
        let watched = Arc::downgrade(&slot);
        crate::task::spawn(
            runtime,
            Box::pin(async move {
                // After a release, leave the gate to the guard, so that both releases are sent
                // before its drop returns.
                if lock_ended.await != Lost::Released {
                    drop(watched.upgrade().map(Self));
                }
            }),
        );
        Self(slot)
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        // Unlock before releasing: the release wakes the next waiter, which may drop the writer's
        // guard at once.
        let handle = self.0.lock().take();
        if let Some(handle) = handle {
            handle.release_now();
        }
    }
}
