//! Waits for the next event of an [`Attempt`], for the drivers of a node and of a seed.

use std::future::pending;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::dns::{NO_SUCH_NAME, Resolver};
use crate::node::redis::sanitize::shown;
use crate::node::topology::Endpoint;
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::nodes::attempt::{Attempt, Event, Step};
use crate::protocol::nodes::reconnect::Failed;

/// Runs the attempt's `step` beside its timer and the lookup of `name`. A cancelled lookup goes on
/// in the `resolver`.
pub(crate) async fn next_event(
    attempt: &Attempt<'_>,
    started: Instant,
    resolver: &Resolver,
    name: Option<&Endpoint>,
    step: BoxFuture<'_, Event>,
) -> Event {
    let lookup = match name.filter(|_| attempt.awaits_resolver()) {
        Some(name) if attempt.step() == Step::LookUp => resolver.resolve(name).boxed(),
        // A failure is no reason to cancel the dial of a last address.
        Some(name) => resolver.until_answered(name).boxed(),
        None => pending().boxed(),
    };

    let error = tokio::select! {
        biased;
        found = lookup => match found {
            Ok(addresses) => return Event::Resolved(addresses),
            Err(error) => error,
        },
        event = step => return event,
        () = sleep(attempt.poll_timeout().saturating_sub(started.elapsed())) => return Event::Timeout,
    };

    let failed =
        Failed::refused(ServerMessage::new(NodeFault::Unresolved, shown(&error.to_string())));
    if error.kind() == NO_SUCH_NAME {
        Event::NoSuchName(failed)
    } else {
        Event::LookupFailed(failed)
    }
}
