//! Ending a lease without a release, so that another process can resume it.

use std::future::poll_fn;

use super::Driver;
use crate::protocol::lock::message::{Auxiliary, Reply};
use crate::protocol::primitives::nodes_where;
use crate::runtime::query::broadcast::Broadcast;

impl Driver {
    /// Tries to make the lease [portable](crate::protocol::lock::lease::Lease::is_portable): removes its queue entries, and
    /// waits for the replies to its writes. A holder that has waited on several nodes may still be in one node's queue, and
    /// that node could write its key again as a reservation.
    ///
    /// # Cancellation safety
    ///
    /// As with [`Driver::event`].
    pub(crate) async fn prepare_transfer(&mut self) {
        let epoch = self.epoch.clone();
        let timeout = epoch.timeouts().reply;
        let deadline = epoch.clock.now().after(timeout);
        self.lease.stop_healing();
        let nodes = self.lease.queue_entries();
        if !nodes.is_empty() {
            let request = Auxiliary::LeaveQueue { owner: self.lease.owner(), client: epoch.wakeups.client() };
            let leaving = Broadcast::send(&epoch, nodes, self.lease.key(), request);
            tokio::select! {
                biased;
                replies = leaving.all() => self.lease.handle_left_queues(nodes_where(&replies, Reply::is_granted)),
                // The script's first use on a server takes a second round trip.
                () = epoch.clock.sleep_until(deadline.after(timeout)) => {}
            }
        }
        let mailbox = self.mailbox();
        self.take_answers();
        while !self.lease.is_answered() {
            tokio::select! {
                biased;
                mut answers = poll_fn(|cx| mailbox.poll_replies(cx, None)) => self.handle(&mut answers),
                () = epoch.clock.sleep_until(deadline) => return,
            }
        }
    }

    /// Ends the lease without a command.
    pub(crate) fn transfer(&mut self) {
        self.mutate(|lease, _| lease.transfer());
    }
}
