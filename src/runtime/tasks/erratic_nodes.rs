//! The task that keeps the verdict on [erratic](crate::protocol::load::delay::erratic) nodes up to
//! date, and reports it.
//!
//! Requests only read the verdict. If they made it, an idle client would never report a recovery.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::metrics;
use crate::node::Node;
use crate::protocol::lock::{Instant, NodeId};
use crate::registry::NodeTable;

/// Counts a node in the gauge until it is dropped, so that a client which has ended leaves no alert
/// behind.
struct Reported(Arc<str>);

impl Reported {
    fn new(address: &Arc<str>) -> Self {
        metrics::node_erratic(address, true);
        Self(address.clone())
    }
}

impl Drop for Reported {
    fn drop(&mut self) {
        metrics::node_erratic(&self.0, false);
    }
}

/// Runs until the epoch has no more use for queues.
pub(crate) async fn run(
    nodes: Arc<[Node]>,
    node_table: Arc<NodeTable>,
    clock: Clock,
    stop_waiting: CancellationToken,
) {
    let mut reported: Vec<Option<Reported>> = nodes.iter().map(|_| None).collect();
    let mut review: Option<Instant> = None;
    loop {
        tokio::select! {
            biased;
            () = stop_waiting.cancelled() => return,
            () = node_table.stall_noted() => {}
            () = clock.doze_until(review.unwrap_or_default()), if review.is_some() => {}
        }

        let usable = node_table.quorum().all().filter(|node| nodes[node.index()].is_usable());
        review = node_table.judge_stalls(usable.collect(), clock.now());

        for (index, report) in reported.iter_mut().enumerate() {
            let node = NodeId::new(index);
            let address = nodes[index].address();
            let is_erratic = node_table.is_erratic(node);
            if is_erratic && report.is_none() {
                *report = Some(Reported::new(address));
                tracing::warn!(
                    %node, %address,
                    "node is erratic: it keeps stalling, which can delay waiters; check its \
                     network, CPU and disk"
                );
            } else if !is_erratic && report.is_some() {
                *report = None;
                tracing::info!(%node, %address, "node is no longer erratic");
            }
        }
    }
}
