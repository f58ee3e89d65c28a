//! Carries out the steps of a [`Job`] that talk to the nodes.

use std::time::Duration;

use futures::future::join_all;

use super::admission::{admitted_by, unasked};
use super::broadcast::Broadcast;
use crate::protocol::lock::message::Reply;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::primitives::once::{
    Batch, Context, Job, Step, Storage, Until, VolatileNodes, is_recorded,
};
use crate::protocol::request::NodeStates;
use crate::runtime::epoch::Epoch;

/// How often a job that would be refused looks whether the nodes' settings have been read again.
const SETTINGS_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The current time and quorum, for a job whose lock has this `validity` left.
pub(crate) fn context(epoch: &Epoch, validity: Duration) -> Context {
    Context {
        quorum: epoch.quorum,
        groups: epoch.quorum.all().filter(|node| is_replicated(epoch, *node)).collect(),
        now: epoch.clock.now(),
        wall: epoch.clock.wall_micros() / 1_000,
        validity,
    }
}

fn is_replicated(epoch: &Epoch, node: NodeId) -> bool {
    epoch.node_table.group(node).confirm.is_some_and(|confirm| confirm > 0)
}

/// The nodes that are known to lose a job's records.
pub(crate) fn volatile_nodes(epoch: &Epoch) -> VolatileNodes {
    VolatileNodes::among(epoch.quorum, |node| {
        let server = epoch.node_table.server_info(node);
        Storage {
            can_evict: server.active_eviction().is_some(),
            lacks_append_only_file: server.append_only == Some(false),
            is_replicated: is_replicated(epoch, node),
        }
    })
}

/// The nodes that lose records, if the others are no quorum. Their settings are read again first,
/// so that a running service notices that a server has been corrected.
pub(crate) async fn refusing_nodes(epoch: &Epoch) -> Option<VolatileNodes> {
    let asked = epoch.clock.now();
    let deadline = asked.after(epoch.config.timeouts(epoch.config.ttl).longest());
    let is_awaited = |node| {
        epoch.is_usable(node) && epoch.node_table.server_info(node).settings_read <= Some(asked)
    };
    if !volatile_nodes(epoch).refuse_jobs(epoch.quorum) {
        return None;
    }

    epoch.node_table.request_probes();
    while volatile_nodes(epoch).all().any(is_awaited) && epoch.clock.now() < deadline {
        epoch.clock.pause(SETTINGS_POLL_INTERVAL).await;
    }
    Some(volatile_nodes(epoch)).filter(|nodes| nodes.refuse_jobs(epoch.quorum))
}

/// Carries out [`Step::Connect`].
pub(crate) async fn connect(epoch: &Epoch) {
    epoch.stop_waiting.run_until_cancelled(epoch.first_connections()).await;
}

/// Begins a connected job with the read that may save it its lock. The job does without that read
/// if it gets no admission by `deadline`, or the client is overloaded with attempts.
pub(crate) async fn begin(epoch: &Epoch, job: &mut Job, deadline: Instant) -> Step {
    let step = job.handle_connected(context(epoch, Duration::ZERO));
    let Step::Send(batch) = step else { return step };
    let calls = batch.calls.len();
    // Reads for jobs that then get no lock would take the capacity from those that do.
    let read = if epoch.backlog.change(None, |attempts| attempts.is_overloaded(epoch.clock.now())) {
        Err(unasked(epoch))
    } else {
        admitted_by(epoch, deadline, calls as u32, || exchange(epoch, batch)).await
    };
    let replies = read.unwrap_or_else(|unasked| vec![unasked; calls]);
    job.handle_replies(&replies, context(epoch, Duration::ZERO))
}

/// Sends a batch, and returns the replies to each of its calls.
pub(crate) async fn exchange(
    epoch: &Epoch,
    Batch { delay, calls, until }: Batch,
) -> Vec<Vec<Reply>> {
    if !delay.is_zero() {
        epoch.clock.pause(delay).await;
    }
    let mut pending = Vec::with_capacity(calls.len());
    for call in calls {
        let sent = Broadcast::send(epoch, call.nodes, &call.key, call.request);
        let sent = if until == Until::Exhaustive { sent.exhaustive() } else { sent };
        pending.push(sent.until(move |replies| match until {
            Until::Sent => true,
            Until::Confirmed => is_recorded(epoch.quorum, replies),
            Until::Replied | Until::Exhaustive => false,
        }));
    }
    join_all(pending).await
}
