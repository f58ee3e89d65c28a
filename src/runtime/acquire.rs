//! Carries out what an [`Acquisition`] says: it makes attempts, stays in the queue, and sleeps.

use std::sync::Arc;

use rand::random;

use super::attempt::{NotAcquired, Request, Role, attempt, no_use};
use super::driver::Driver;
use super::retries::Retries;
use super::waiting;
use crate::node::State;
use crate::protocol::acquire::{Acquisition, Availability, Failed, Rules, Step};
use crate::protocol::backoff::Backoff;
use crate::protocol::quorum::NodeId;
use crate::protocol::time::Instant;
use crate::runtime::shared::{Counted, Shared};

/// Acquires the lock, for a request that began at `started`. Each attempt has its own owner (rule 2). A failed attempt
/// is undone before the next begins, on the same ordered connections.
///
/// # Cancellation safety
///
/// Dropping the future undoes the attempt and leaves the queue, at any point: the driver and the waiter do that.
pub(crate) async fn acquire(
    shared: &Arc<Shared>,
    request: &Request,
    started: Instant,
) -> Result<(Driver, Counted), NotAcquired> {
    let ranks = shared.ranks(&request.key);
    let queues = ranks.map(|ranks| shared.queues(&ranks));
    let (least, most) = shared.config.retry;
    let rules = Rules {
        quorum: shared.quorum,
        wait: request.wait,
        backoff: Backoff::new(least, most),
        // A queue's vote is exclusive, so readers wait at the gate instead.
        queues: ranks.is_some() && !matches!(request.role, Role::Reader { .. }),
        contended: request.is_contended(shared) || shared.contended_keys.is_crowded(&request.key),
    };
    let mut acquisition = Acquisition::new(rules, started);
    let mut retries = Retries::default();
    loop {
        match (acquisition.step(), &ranks) {
            (Step::Attempt(asking), _) => {
                // Boxed, so that a waiter's future has no room for a failed attempt.
                let failure = match attempt(shared, request, queues, asking).await? {
                    Ok(held) => return Ok(held),
                    Err(failure) => Box::pin(handle_failure(shared, failure, &mut retries, &mut acquisition)),
                };
                failure.await;
            }
            (Step::Queue { .. }, Some(ranks)) => {
                // Boxed: thousands may wait, and most acquires never do.
                let stay = Box::pin(waiting::wait(shared, request, ranks, &mut acquisition));
                if let Some(held) = stay.await? {
                    return Ok(*held);
                }
            }
            (Step::Sleep(until), _) => {
                tokio::select! {
                    biased;
                    why = no_use(shared) => return Err(why),
                    () = shared.clock.sleep_until(until) => acquisition.handle_timeout(shared.clock.now()),
                }
            }
            (Step::CheckAvailability, _) => {
                let now = shared.clock.now();
                let availability = availability(shared, now);
                shared.tell_of_young_nodes(availability, now);
                acquisition.handle_availability(availability, random(), now);
            }
            // Without ranks there is no queue, so the acquisition fails.
            (Step::Fail | Step::Queue { .. }, _) => return Err(NotAcquired::Failed(acquisition.into_end())),
        }
    }
}

async fn handle_failure(
    shared: &Shared,
    (failed, mut driver): (Failed, Driver),
    retries: &mut Retries,
    acquisition: &mut Acquisition,
) {
    if !retries.allow(shared, &failed.round).await {
        acquisition.handle_failure(failed, random(), shared.clock.now());
    }
    if acquisition.awaits_undo() {
        driver.undone().await;
    }
}

/// When a quorum of nodes votes, as far as is known at `now`.
fn availability(shared: &Shared, now: Instant) -> Availability {
    let connected = shared.nodes.iter().enumerate().filter(|(_, node)| {
        let state = node.state();
        matches!(*state.borrow(), State::Up | State::Suspect)
    });
    let eligibilities = connected.map(|(index, _)| {
        let node = NodeId::new(index);
        (node, shared.node_table.last_eligibility(node))
    });
    Availability::of(shared.quorum, eligibilities, now)
}
