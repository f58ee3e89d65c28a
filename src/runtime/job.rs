//! Carries out the steps of a [`Job`](crate::protocol::primitives::once::Job) that talk to the nodes.

use std::time::Duration;

use futures::future::join_all;

use super::broadcast::Broadcast;
use super::shared::Shared;
use crate::node::State;
use crate::protocol::message::Reply;
use crate::protocol::primitives::once::{Batch, Context, Until, is_recorded};
use crate::protocol::quorum::NodeId;

/// The current time and quorum, for a job whose lock has this `validity` left.
pub(crate) fn context(shared: &Shared, validity: Duration) -> Context {
    Context {
        quorum: shared.quorum,
        groups: shared.quorum.all().filter(|node| is_replicated(shared, *node)).collect(),
        now: shared.clock.now(),
        wall: shared.clock.wall_micros() / 1_000,
        validity,
    }
}

fn is_replicated(shared: &Shared, node: NodeId) -> bool {
    shared.node_table.group(node).confirm.is_some_and(|confirm| confirm > 0)
}

/// Whether a node is known to lose a job's records when it restarts.
pub(crate) fn has_volatile_records(shared: &Shared) -> bool {
    let is_volatile = |node| shared.node_table.server_info(node).append_only == Some(false);
    shared.quorum.all().any(|node| is_volatile(node) && !is_replicated(shared, node))
}

/// Waits until each node's first connection attempt has ended. Each attempt has its own timeout.
pub(crate) async fn first_connections(shared: &Shared) {
    let attempts = shared.nodes.iter().map(async |node| {
        let _ = node.state().wait_for(|state| *state != State::Connecting).await;
    });
    shared.stop_waiting.run_until_cancelled(join_all(attempts)).await;
}

/// Sends a batch, and returns the replies to each of its calls.
pub(crate) async fn exchange(shared: &Shared, Batch { delay, calls, until }: Batch) -> Vec<Vec<Reply>> {
    if !delay.is_zero() {
        shared.clock.pause(delay).await;
    }
    let mut pending = Vec::with_capacity(calls.len());
    for call in calls {
        let sent = Broadcast::send(shared, call.nodes, &call.key, call.request);
        let sent = if until == Until::Exhaustive { sent.exhaustive() } else { sent };
        pending.push(sent.until(move |replies| match until {
            Until::Sent => true,
            Until::Confirmed => is_recorded(shared.quorum, replies),
            Until::Replied | Until::Exhaustive => false,
        }));
    }
    join_all(pending).await
}
