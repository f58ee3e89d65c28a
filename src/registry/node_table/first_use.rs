//! Shares the protocol's [`FirstUse`](crate::protocol::nodes::restart::FirstUse) among the node
//! tasks.

use std::time::Duration;

use super::NodeTable;
use crate::clock::Clock;
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::judge::Peers;
use crate::protocol::nodes::restart::{Adoption, MarkerSeen};

struct PeersOf<'a> {
    table: &'a NodeTable,
    node: NodeId,
}

impl Peers for PeersOf<'_> {
    fn shares_server(&self) -> bool {
        self.table.shares_server(self.node)
    }

    fn adoption(&mut self, now: Instant) -> Adoption {
        self.table.adopt(self.node, false, now)
    }
}

impl NodeTable {
    /// What the other nodes show about this one, for its judge.
    pub(crate) fn peers_of(&self, node: NodeId) -> impl Peers {
        PeersOf { table: self, node }
    }

    pub(crate) fn saw_marker(&self, node: NodeId, marker: MarkerSeen, has_canary: bool) {
        self.first_use.send_modify(|first_use| first_use.handle_probe(node, marker, has_canary));
    }

    /// Decides which age to give the new marker of a node that has none: the server's uptime, or
    /// zero.
    pub(crate) fn adopt(&self, node: NodeId, can_wait: bool, now: Instant) -> Adoption {
        let mut adoption = Adoption::Undecided;
        self.first_use.send_if_modified(|first_use| {
            adoption = first_use.decide(node, can_wait, now);
            false
        });
        adoption
    }

    /// Like [`adopt`](Self::adopt), but waits up to `limit` for all nodes to be probed.
    pub(crate) async fn adopt_within(
        &self,
        node: NodeId,
        limit: Duration,
        clock: &Clock,
    ) -> Adoption {
        let mut changes = self.first_use.subscribe();
        let decided = tokio::time::timeout(limit, async {
            loop {
                match self.adopt(node, true, clock.now()) {
                    // The sender is in `self`, so waiting cannot fail.
                    Adoption::Undecided => drop(changes.changed().await),
                    decided => return decided,
                }
            }
        });
        decided.await.unwrap_or_else(|_| self.adopt(node, false, clock.now()))
    }
}
