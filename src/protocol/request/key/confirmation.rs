//! Confirms on a majority the holder that a queue node shows, before a request gives up on its
//! word.
//!
//! An attempt could do that too. But it costs each node a write and an undo, and can take the key
//! from a waiter.

use super::KeyRequest;
use crate::protocol::lock::NodeSet;
use crate::protocol::lock::message::{Data, Operation, Reply};
use crate::protocol::primitives::holder::value_in;
use crate::protocol::primitives::nodes_where;
use crate::protocol::primitives::revocation::may_be_owner;
use crate::protocol::request::Host;
use crate::protocol::request::spec::{Role, Spec};

impl KeyRequest {
    /// A waiter reads the other nodes again. A single attempt has left the queue, and reads them
    /// beside its next poll.
    pub(super) fn ask_again(&mut self, spec: &Spec, host: &mut impl Host) {
        self.has_asked_again = true;
        if let Some(queued) = &mut self.queued {
            queued.confirming_until = None;
            self.confirm_holder(spec, host);
        }
    }

    /// Reads the key on the nearest nodes that make a majority with the queue node. A request that
    /// asks again reads all nodes, since a holder may lack the nearest.
    pub(super) fn confirm_holder(&mut self, spec: &Spec, host: &mut impl Host) {
        let Some(queued) = self.queued.as_mut().filter(|queued| queued.confirming_until.is_none())
        else {
            return;
        };

        let quorum = spec.params.quorum;
        let queue_node: NodeSet = [queued.waiter.node()].into_iter().collect();
        let usable: NodeSet = quorum.all().filter(|node| host.is_usable(*node)).collect();
        let mut nodes = if self.has_asked_again { queue_node | usable } else { queue_node };
        while !quorum.is_reached_by(nodes) {
            let Some(nearest) =
                (usable - nodes).min_by_key(|node| host.delay(*node).map(|delay| delay.latest))
            else {
                return;
            };
            nodes.insert(nearest);
        }
        if nodes == queue_node {
            return self.strategy.handle_confirmation(host.now());
        }

        let operation = match spec.target.role(self.index) {
            Role::Permit(semaphore) => semaphore.probe(),
            role => Operation::Inspect { key: role.queue().clone() },
        };
        queued.confirming_until =
            Some(host.now().after(spec.params.timeouts.adapted(host.slowest()).reply));
        host.query(nodes - queue_node, operation);
    }

    pub(super) fn handle_confirmation(&mut self, replies: &[Reply], spec: &Spec, host: &impl Host) {
        let Some(queued) = &mut self.queued else { return };
        let mut taken = nodes_where(replies, |reply| match reply {
            Reply::Found(found) => found.holder.is_some(),
            Reply::Data(Data::Taken(slots)) => slots.iter().all(|is_taken| *is_taken),
            _ => false,
        });
        let mut with_data =
            nodes_where(replies, |reply| value_in(reply).is_some_and(|value| !may_be_owner(value)));
        taken.insert(queued.waiter.node());
        with_data.insert(queued.waiter.node());
        if queued.confirming_until.take().is_some() && spec.params.quorum.is_reached_by(taken) {
            self.strategy.handle_confirmation(host.now());
            self.strategy.handle_confirmed_values(spec.params.quorum.is_reached_by(with_data));
        }
    }
}
