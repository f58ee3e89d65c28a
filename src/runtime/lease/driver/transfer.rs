//! Ending a lease without a release, so that another process can resume it.

use std::future::poll_fn;

use super::Driver;
use crate::node::State;
use crate::protocol::lock::lease::{Connections, TransferHealing};
use crate::protocol::lock::message::{Auxiliary, Reply};
use crate::protocol::primitives::nodes_where;
use crate::registry::Scripts;
use crate::runtime::epoch::Epoch;
use crate::runtime::query::broadcast::Broadcast;

impl Driver {
    /// Heals the lease, and tries to make it
    /// [portable](crate::protocol::lock::lease::Lease::is_portable): removes its queue entries, and
    /// waits for the replies to its writes. A holder that has waited on several nodes may still be
    /// in one node's queue, and that node could write its key again as a reservation.
    ///
    /// # Cancellation safety
    ///
    /// As with [`Driver::event`].
    pub(crate) async fn prepare_transfer(&mut self) {
        let healing = self.heal_for_transfer().await;
        let epoch = self.epoch.clone();
        let timeout = epoch.timeouts().reply;
        let deadline = healing.writes_due(timeout);
        self.lease.stop_healing();
        self.withdraw_name().await;

        let nodes = self.lease.queue_entries();
        if !nodes.is_empty() {
            let request =
                Auxiliary::LeaveQueue { owner: self.lease.owner(), client: epoch.wakeups.client() };
            let leaving = Broadcast::send(&epoch, nodes, self.lease.key(), request);
            tokio::select! {
                biased;
                replies = leaving.all() => self.lease.handle_left_queues(nodes_where(&replies, Reply::is_granted)),
                // The script's first use on a server takes a second round trip.
                () = epoch.clock.sleep_until(epoch.clock.now().after(timeout.saturating_mul(2))) => {}
            }
        }

        let mailbox = self.mailbox();
        self.take_answers();
        while !self.lease.is_answered() {
            tokio::select! {
                biased;
                () = poll_fn(|cx| mailbox.poll_any(cx)) => self.take_answers(),
                () = epoch.clock.sleep_until(deadline) => return,
            }
        }
    }

    async fn heal_for_transfer(&mut self) -> TransferHealing {
        let epoch = self.epoch.clone();
        let mut now = epoch.clock.now();
        let mut healing = TransferHealing::new(&self.lease, now);
        loop {
            self.take_answers();
            // For the metrics, the log and the holder record.
            self.poll_event();

            now = now.max(epoch.clock.now());
            let connections = connections(&epoch);
            let timeout = epoch.timeouts().reply;
            let Some(due) =
                self.mutate(|lease, _| healing.advance(lease, connections, timeout, now))
            else {
                return healing;
            };

            tokio::select! {
                biased;
                () = poll_fn(|cx| self.poll_replies(cx)) => {}
                () = epoch.first_connections(), if !connections.connecting.is_empty() => {}
                // A pause also ends on a manual clock that nobody advances.
                () = epoch.clock.pause(due.since(now)) => {
                    now = due;
                    // If this process was paused, replies may be waiting in the sockets.
                    epoch.clock.yield_to_io().await;
                }
            }
        }
    }

    /// Ends the lease as a crash would: its keys stay until they expire.
    pub(super) fn leave_to_expire(&mut self) {
        self.epoch.open_work.note_cut_off(self.watched.last_deadline());
        self.transfer();
    }

    /// Ends the lease without a command.
    pub(crate) fn transfer(&mut self) {
        self.mutate(|lease, _| lease.transfer());
    }
}

/// A node's task publishes these facts in the opposite order. So a node that connects meanwhile is
/// not missed, and is not taken for one with scripts.
fn connections(epoch: &Epoch) -> Connections {
    let mut connections = Connections::default();
    for id in epoch.quorum.all() {
        let Some(node) = epoch.nodes.get(id.index()) else { continue };
        if *node.state().borrow() == State::Connecting {
            connections.connecting.insert(id);
            if epoch.node_table.server_info(id).is_checking_address {
                connections.checking_address.insert(id);
            }
        }
        if node.is_usable() {
            connections.usable.insert(id);
        }
        if epoch
            .node_table
            .server_info(id)
            .scripts
            .is_some_and(|scripts| scripts != Scripts::Allowed)
        {
            connections.without_scripts.insert(id);
        }
    }
    connections
}
