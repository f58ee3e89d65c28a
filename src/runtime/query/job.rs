//! Carries out the steps of a [`Job`] that talk to the nodes.

use std::time::Duration;

use futures::future::join_all;

use super::admission::{admitted_by, unasked};
use super::broadcast::Broadcast;
use crate::protocol::lock::message::Reply;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::primitives::once::{Batch, Context, Job, Step, Until, is_recorded};
use crate::runtime::epoch::Shared;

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

/// Carries out [`Step::Connect`], and the read that may save the job its lock. The job does without that read if it gets
/// no admission by `deadline`, or the client is overloaded with attempts.
pub(crate) async fn begin(shared: &Shared, job: &mut Job, deadline: Instant) -> Step {
    shared.stop_waiting.run_until_cancelled(shared.first_connections()).await;
    let step = job.handle_connected(context(shared, Duration::ZERO));
    let Step::Send(batch) = step else { return step };
    let calls = batch.calls.len();
    // Reads for jobs that then get no lock would take the capacity from those that do.
    let read = if shared.backlog.change(None, |attempts| attempts.is_overloaded(shared.clock.now())) {
        Err(unasked(shared))
    } else {
        admitted_by(shared, deadline, calls as u32, || exchange(shared, batch)).await
    };
    let replies = read.unwrap_or_else(|unasked| vec![unasked; calls]);
    job.handle_replies(&replies, context(shared, Duration::ZERO))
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
