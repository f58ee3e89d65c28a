//! The task that watches the nodes for data loss, and tells the renewal task to check the held
//! leases.

use std::sync::Arc;

use futures::future::select_all;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::node::{Node, State};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::restart::LossWatch;
use crate::registry::NodeTable;
use crate::runtime::lease::renewal::Renewer;

/// Runs until the client shuts down.
pub(crate) async fn run(
    nodes: Arc<[Node]>,
    node_table: Arc<NodeTable>,
    renewer: Arc<Renewer>,
    clock: Clock,
    shutdown: CancellationToken,
) {
    let mut watched: Vec<_> =
        nodes.iter().map(|node| (node.state(), LossWatch::default())).collect();
    loop {
        let now = clock.now();
        let mut must_check = false;
        for (index, (state, watch)) in watched.iter_mut().enumerate() {
            let state = state.borrow_and_update();
            if state.has_changed() {
                watch.handle_interruption();
            }
            if *state == State::Up {
                must_check |= watch.handle_connected(nodes[index].has_missed_lock());
                let node = NodeId::new(index);
                let server = node_table.server_verdict(node, Instant::default()).eligibility;
                must_check |=
                    watch.handle_verdicts(node_table.last_verdict(node).eligibility, server, now);
            }
        }
        if must_check {
            renewer.check_all(clock.now());
        }

        let changes = watched.iter_mut().map(|(state, watch)| {
            Box::pin(async {
                // The sender is in `nodes`, so waiting cannot fail.
                let _ = state.changed().await;
                watch.handle_interruption();
            })
        });
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            _ = select_all(changes) => {}
            () = node_table.eligibility_changed() => {}
        }
    }
}
