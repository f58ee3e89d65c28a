//! Which nodes keep a key's queue, and the verdicts on their delays which decide that.

use smallvec::SmallVec;

use super::Epoch;
use super::verdicts::Verdicts;
use crate::protocol::load::delay::Delay;
use crate::protocol::lock::NodeId;
use crate::protocol::lock::lease::QueueNodes;
use crate::protocol::lock::message::Key;
use crate::protocol::nodes::rank::{self, Ranks};
use crate::protocol::request::NodeStates;
use crate::protocol::waiting::avoided_nodes;

impl Epoch {
    /// The nodes that may keep the queue of a key, if the client uses queues.
    pub(crate) fn ranks(&self, key: &Key) -> Option<Ranks> {
        self.config.in_queue.then(|| {
            let mut names = SmallVec::<_, 8>::new();
            self.nodes.iter().for_each(|node| names.push(node.name()));
            let ranks = rank::rank(key.as_bytes(), &names, self.lists_in_use.for_queues());
            match self.waiter_hints.avoidance() {
                Some(mut avoided_nodes) => {
                    ranks.avoiding(avoided_nodes.avoided(key, self.clock.now()))
                }
                None => ranks,
            }
        })
    }

    /// Finds the nodes that are distant or erratic, for [`Epoch::ranks`].
    pub(crate) fn update_avoided_nodes(&self, quorum_delay: impl Fn() -> Option<Delay>) {
        let earlier = self.waiter_hints.avoided_nodes();
        let is_distant = |node: &NodeId| {
            self.delay(*node)
                .is_some_and(|it| it.is_distant(earlier.contains(*node), &quorum_delay))
        };
        let distant = self.quorum.all().filter(|node| is_distant(node) && self.is_usable(*node));
        // An erratic node is often suspect or reconnecting. It counts meanwhile, or the clients'
        // tags would keep changing.
        let erratic = self.quorum.all().filter(|node| self.node_table.is_erratic(*node));
        let avoided = avoided_nodes::choose(distant.collect(), erratic.collect());
        self.waiter_hints.set_avoided_nodes(avoided, |node| self.nodes.get(node.index())?.name());
    }

    /// Updates the avoided nodes, and returns the quorum's delay.
    pub(crate) fn judge_nodes(&self) -> Option<Delay> {
        let now = self.clock.now();
        let latest = *self.verdicts.lock();
        if latest.are_fresh(now) {
            return latest.quorum_delay;
        }

        let quorum_delay = self.quorum_delay();
        self.update_avoided_nodes(|| quorum_delay);
        *self.verdicts.lock() = Verdicts::new(quorum_delay, now);
        quorum_delay
    }

    /// The queue nodes that a lease's release must notify.
    pub(crate) fn queues(&self, ranks: &Ranks) -> QueueNodes {
        ranks.queues(self.wakeups.client(), self.quorum)
    }
}
