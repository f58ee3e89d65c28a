//! Carries out the steps of a [`Job`] that talk to the nodes.

use std::time::Duration;

use futures::future::join_all;

use super::admission::{admitted_by, unasked};
use super::broadcast::Broadcast;
use crate::protocol::lock::message::Reply;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::primitives::once::{Batch, Context, Job, Step, Until, is_recorded};
use crate::runtime::epoch::Epoch;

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

/// Whether a node is known to lose a job's records when it restarts.
pub(crate) fn has_volatile_records(epoch: &Epoch) -> bool {
    let is_volatile = |node| epoch.node_table.server_info(node).append_only == Some(false);
    epoch.quorum.all().any(|node| is_volatile(node) && !is_replicated(epoch, node))
}

/// Carries out [`Step::Connect`], and the read that may save the job its lock. The job does without
/// that read if it gets no admission by `deadline`, or the client is overloaded with attempts.
pub(crate) async fn begin(epoch: &Epoch, job: &mut Job, deadline: Instant) -> Step {
    epoch.stop_waiting.run_until_cancelled(epoch.first_connections()).await;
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
