//! Drives a request: waits for the next reply, signal or timeout, and passes it on.

use std::future::poll_fn;
use std::sync::Arc;

use tokio::task::coop::consume_budget;

use super::host::{Leases, NotAcquired};
use super::places::SharedPlaces;
use super::running::Running;
use crate::protocol::request::Outcome;
use crate::runtime::epoch::Epoch;

/// Acquires the leases of a request.
///
/// # Cancellation safety
///
/// Dropping the future at any point undoes its attempts and leaves the queue.
pub(crate) async fn acquire(
    mut running: Box<Running>,
    epoch: &Arc<Epoch>,
    places: &SharedPlaces,
    metadata: Option<&str>,
) -> Result<Leases, NotAcquired> {
    // Without a connected node a request fails immediately. Yield, so that a retry loop cannot
    // starve the tasks that reconnect.
    consume_budget().await;

    let mut comes_from_places = false;
    loop {
        running.host.check()?;
        if must_share_place(&running, places, epoch, comes_from_places) {
            // Boxed, so that a free lock does not pay for its size.
            running = Box::pin(places.wait(running, epoch, metadata)).await;
            comes_from_places = true;
            continue;
        }
        comes_from_places = false;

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
            () = epoch.waits_must_end(), if request.is_waiting() => host.interrupt(),
            () = poll_fn(|cx| host.poll_input(request, cx)) => {}
            () = timer.wait(&epoch.clock) => host.handle_timeouts(request),
        }
    }
}

/// Whether the request must join this client's other callers for the same lock, so that they get it
/// in their order.
///
/// One that has queued shares its place with them. One that has won first offers its lock to those
/// that began earlier, unless it just comes from there, and so has made that offer.
fn must_share_place(
    running: &Running,
    places: &SharedPlaces,
    epoch: &Epoch,
    comes_from_places: bool,
) -> bool {
    let request = &running.request;
    let may_wait = || epoch.clock.now() < request.wait_end() && !epoch.stop_waiting.is_cancelled();
    if request.has_won() {
        return !comes_from_places && places.has_callers_like(running) && may_wait();
    }
    request.has_place() && may_wait()
}
