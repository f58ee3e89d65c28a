//! A node that its clients refuse, and the check that a waiter does not count on it.

use redquorum::protocol::lock::{NodeId, NodeSet};
use redquorum::protocol::nodes::judge::Observation;
use redquorum::protocol::nodes::restart::Role;

use crate::simulation::engine::world::World;

impl World {
    /// Adds the reading of `INFO replication` on a node that hides its replicas.
    pub fn show_replicas(&self, node: usize, seen: &mut Observation) {
        if self.probes.refused_node == Some(node) {
            seen.reading.role = Some(Role::Primary);
            seen.replicas.are_hidden = !self.healed;
        }
    }

    pub fn is_refused(&self, client: usize, node: usize) -> bool {
        self.last_verdict(client, node).refusal.is_some()
    }

    /// Whether only the end of a restart delay can give this client a quorum, although its refused
    /// node would complete one now.
    pub fn needs_young_node(&self, client: usize) -> bool {
        let Some(refused) = self.probes.refused_node else { return false };
        let (quorum, now) = (self.plan.quorums[client], self.client_now(client));
        let counts_from = |node: NodeId| {
            self.links[self.link_of(client, node.index())].connection?;
            self.last_verdict(client, node.index()).eligibility.counts_from()
        };

        let connected: NodeSet = quorum.all().filter(|node| counts_from(*node).is_some()).collect();
        let old: NodeSet = connected.filter(|node| counts_from(*node) <= Some(now)).collect();
        let without = |nodes: NodeSet| nodes.filter(|node| node.index() != refused).collect();
        self.is_refused(client, refused)
            && quorum.is_reached_by(old)
            && quorum.is_reached_by(without(connected))
            && !quorum.is_reached_by(without(old))
    }
}
