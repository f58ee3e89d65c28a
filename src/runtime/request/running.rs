//! A [`Request`] together with its host.

use std::sync::Arc;

use super::host::RequestHost;
use crate::metrics;
use crate::protocol::lock::Instant;
use crate::protocol::request::{AdmissionState, Request, Spec};
use crate::runtime::epoch::Epoch;
use crate::runtime::epoch::timer::Timer;

/// A request that is abandoned when it is dropped. It holds no timer, so any caller's task can
/// drive it.
pub(crate) struct Running {
    pub(super) request: Request,
    pub(super) host: RequestHost,
}

impl Running {
    /// Starts a request whose wait began at `started`.
    pub(crate) fn start(
        epoch: &Arc<Epoch>,
        admission: AdmissionState,
        spec: Spec,
        metrics_kind: metrics::Kind,
        started: Instant,
    ) -> Box<Self> {
        let mut host = RequestHost::new(epoch, metrics_kind);
        Box::write(
            Box::new_uninit(),
            Self { request: Request::start(admission, spec, started, &mut host), host },
        )
    }

    /// Repeats the checks of a grant, for a request that may have won some time ago.
    pub(super) fn recheck_grant(&mut self, epoch: &Epoch) {
        if self.request.has_won() && epoch.closes() {
            self.host.interrupt();
        } else {
            self.request.recheck_validity(&mut self.host);
        }
    }

    /// Call it before each wait. Returns the timer for that wait.
    pub(super) fn prepare_to_wait(&mut self, metadata: Option<&str>) -> Timer {
        if self.request.holds_early_keys() {
            self.host.describe_early_keys(metadata);
        }
        self.host.timer(&self.request)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.request.abandon(&mut self.host);
    }
}
