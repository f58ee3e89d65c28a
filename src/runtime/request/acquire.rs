//! Drives a request: waits for the next reply, signal or timeout, and passes it on.

use std::future::poll_fn;
use std::sync::Arc;

use tokio::task::coop::consume_budget;

use super::host::{Leases, NotAcquired};
use super::places::SharedPlaces;
use super::running::Running;
use crate::metrics;
use crate::protocol::lock::Instant;
use crate::protocol::request::{AdmissionState, Outcome, Spec};
use crate::runtime::epoch::Epoch;

/// Acquires the leases of a request whose wait began at `started`.
///
/// # Cancellation safety
///
/// Dropping the future at any point undoes its attempts and leaves the queue.
pub(crate) fn acquire(
    epoch: &Arc<Epoch>,
    places: &SharedPlaces,
    admission: AdmissionState,
    spec: Spec,
    metadata: Option<&str>,
    metrics_kind: metrics::Kind,
    started: Instant,
) -> impl Future<Output = Result<Leases, NotAcquired>> {
    let mut running = Running::start(epoch, admission, spec, metrics_kind, started);
    async move {
        // Without a connected node a request fails immediately. Yield, so that a retry loop cannot starve the tasks
        // that reconnect.
        consume_budget().await;
        // A lock that comes from the shared places has been ceded to earlier callers already.
        let mut was_shared = false;
        loop {
            running.host.check()?;
            let request = &running.request;
            let shares = if request.has_won() {
                !was_shared && places.has_callers_like(&running)
            } else {
                request.has_place()
            };
            was_shared =
                shares && epoch.clock.now() < request.wait_end() && !epoch.stop_waiting.is_cancelled();
            if was_shared {
                // Boxed, because most requests never queue.
                running = Box::pin(places.wait(running, epoch, metadata)).await;
                continue;
            }
            let Running { request, host } = &mut *running;
            match request.poll_outcome() {
                Some(Outcome::Acquired) => return Ok(host.take_leases()),
                Some(Outcome::Failed { index, end }) => {
                    return Err(Box::pin(host.error(request.spec(), index, end)).await);
                }
                None => {}
            }
            let timer = running.prepare_to_wait(metadata);
            let Running { request, host } = &mut *running;
            tokio::select! {
                biased;
                () = epoch.stop_waiting.cancelled(), if request.is_waiting() => host.interrupt(),
                () = poll_fn(|cx| host.poll_input(request, cx)) => {}
                () = timer.wait(&epoch.clock) => host.handle_timeouts(request),
            }
        }
    }
}
