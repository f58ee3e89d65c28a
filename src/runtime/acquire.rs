//! Drives a [`Request`]: waits for the next reply, signal or timeout, and passes it to the request.

use std::future::poll_fn;
use std::sync::Arc;

use tokio::task::coop::consume_budget;

use super::host::{Leases, NotAcquired, RequestHost};
use super::shared::Shared;
use crate::metrics;
use crate::protocol::request::{Outcome, Request, Spec};
use crate::protocol::time::Instant;

/// Acquires the leases of a request whose wait began at `started`.
///
/// # Cancellation safety
///
/// Dropping the future at any point undoes its attempts and leaves the queue.
pub(crate) fn acquire(
    shared: &Arc<Shared>,
    spec: Spec,
    metadata: Option<&str>,
    metrics_kind: metrics::Kind,
    started: Instant,
) -> impl Future<Output = Result<Leases, NotAcquired>> {
    let mut host = RequestHost::new(shared, metrics_kind);
    let mut running = Running { request: Request::start(spec, started, &mut host), host };
    async move {
        // Without a connected node a request fails immediately. Yield, so that a retry loop cannot starve the tasks
        // that reconnect.
        consume_budget().await;
        loop {
            let Running { request, host } = &mut running;
            host.check()?;
            match request.poll_outcome() {
                Some(Outcome::Acquired) => return Ok(host.take_leases()),
                Some(Outcome::Failed { index, end }) => {
                    return Err(Box::pin(host.error(request.spec(), index, end)).await);
                }
                None => {}
            }
            if request.holds_early_keys() {
                host.describe_early_keys(metadata.unwrap_or_default());
            }
            let timer = host.timer(request);
            tokio::select! {
                biased;
                () = shared.stop_waiting.cancelled(), if request.is_waiting() => host.interrupt(),
                () = poll_fn(|cx| host.poll_input(request, cx)) => {}
                () = timer.wait(&shared.clock) => host.handle_timeouts(request),
            }
        }
    }
}

/// A request that is abandoned when it is dropped.
struct Running<'a> {
    request: Request,
    host: RequestHost<'a>,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.request.abandon(&mut self.host);
    }
}
