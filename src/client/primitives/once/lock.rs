//! The lock of a job until its work starts. A job may have to ask for it several times.

use std::sync::Arc;
use std::time::Duration;

use crate::client::error::AcquireError;
use crate::client::lock::target::Kind;
use crate::client::{LockGuard, LockRequest};
use crate::protocol::lock::wait::Wait;
use crate::runtime::epoch::Epoch;
use crate::runtime::query::job::{JobHost, LockFailure};

/// The request for a job's lock, and its guard while it is held.
pub(super) struct JobLock {
    request: LockRequest,
    client_epoch: Arc<Epoch>,
    guard: Option<LockGuard>,
}

impl JobLock {
    pub(super) fn new(request: LockRequest, client_epoch: Arc<Epoch>) -> Self {
        let mut request = request.keep_alive();
        if let Kind::Plain = request.target.kind {
            request.target.kind = Kind::Job;
        }
        // The CLI takes a job for dead if its lock names somebody else than the runner in its
        // history.
        request.target.options.omits_holder_name = true;
        Self { request, client_epoch, guard: None }
    }

    pub(super) async fn release(&mut self) {
        if let Some(guard) = self.guard.take() {
            // Nothing ran under the lock, so the outcome of its release does not matter.
            let _ = guard.release().await;
        }
    }

    pub(super) fn into_guard(self) -> Option<LockGuard> {
        self.guard
    }
}

impl JobHost for JobLock {
    type Error = AcquireError;

    fn epoch(&self) -> &Epoch {
        self.guard.as_ref().map_or(&*self.client_epoch, LockGuard::epoch)
    }

    fn owner(&self) -> Option<String> {
        self.guard.as_ref().map(|guard| guard.value().unwrap_or_default())
    }

    fn validity(&self) -> Duration {
        self.guard.as_ref().map(LockGuard::remaining).unwrap_or_default()
    }

    /// Outages and split votes are waited out, as in any acquire.
    async fn lock(&mut self, wait: Wait) -> Result<(), LockFailure<AcquireError>> {
        self.release().await;

        let LockRequest { redlock, target, .. } = &mut self.request;
        target.options.wait = Some(wait);
        let mut outage_began = None;
        match target.acquire(&redlock.epochs, |end| outage_began = end.outage_began()).await {
            Ok(acquired) => self.guard = Some(acquired.first),
            Err(error) if error.is_contention() => {}
            Err(error) => return Err(LockFailure { error, outage_began }),
        }

        // The nodes may have changed during the wait.
        self.client_epoch = redlock.epoch();
        Ok(())
    }
}
