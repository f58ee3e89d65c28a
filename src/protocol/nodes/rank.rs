//! Ranks the nodes that may keep a key's queue, in an order on which all clients agree.

use std::cmp::Reverse;

use crate::protocol::lock::lease::QueueNodes;
use crate::protocol::lock::message::ClientId;
use crate::protocol::lock::per_node::PerNode;
use crate::protocol::lock::{MAX_NODES, NodeId, NodeSet, Quorum, majority};

/// A hash of a node's marker. It identifies the node to all clients, however they spell its
/// address.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct NodeName(u64);

impl NodeName {
    /// Hashes a node's marker to get the node's name.
    pub fn of(marker: &[u8]) -> Self {
        Self(mix(fnv(marker)))
    }

    /// The name as a number. It is never zero, which callers use for "unknown".
    pub fn to_bits(self) -> u64 {
        self.0.max(1)
    }

    /// The inverse of [`NodeName::to_bits`].
    pub fn from_bits(bits: u64) -> Self {
        Self(bits)
    }
}

/// FNV-1a, 64 bits: it never changes, needs no dependency, and is fast for short names.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The finaliser of SplitMix64: FNV alone leaves similar names with similar high bits.
fn mix(mut hash: u64) -> u64 {
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// Ranks the nodes for `key` by the hash of key and node name (rendezvous hashing), so that a
/// change of nodes moves few queues.
///
/// Only the top N − Q + 1 of the N nodes are returned, where Q is the quorum size. Whenever a
/// quorum is up, at least one of these nodes is up. Nodes whose name is unknown are appended, since
/// they could rank among the top nodes.
///
/// During a change of nodes, `quorum` has two node lists. The first list's nodes rank first, so
/// that clients with only that list use the same queue. The other list's top nodes follow, because
/// a release must hand over there too.
pub fn rank(key: &[u8], names: &[Option<NodeName>], quorum: Quorum) -> Ranks {
    let mut ranks = Ranks::default();
    if let [Some(_)] = names {
        ranks.best.insert(NodeId::new(0));
        return ranks.and(NodeId::new(0));
    }

    let key = fnv(key);
    let mut unknown = NodeSet::EMPTY;
    for list in quorum.lists() {
        // Of equal nodes, the first in the configured order wins, which clients most likely share.
        let mut weights = PerNode::<(Reverse<u64>, usize)>::new(list.len());
        let mut known = 0;
        for node in list {
            if let Some(Some(name)) = names.get(node.index()) {
                weights[known] = (Reverse(mix(key ^ name.0)), node.index());
                known += 1;
            } else {
                unknown.insert(node);
            }
        }
        weights[..known].sort_unstable();

        let top = &weights[..known.min(list.len() - majority(list) + 1)];
        if let Some((_, best)) = top.first() {
            ranks.best.insert(NodeId::new(*best));
        }
        top.iter().for_each(|(_, index)| ranks.push(NodeId::new(*index)));
    }

    unknown.for_each(|node| ranks.push(node));
    ranks
}

/// Nodes in order of rank.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Ranks {
    nodes: [NodeId; MAX_NODES],
    count: u8,
    /// The same nodes, without their order.
    set: NodeSet,
    /// The top-ranked node of each node list.
    best: NodeSet,
}

impl Default for Ranks {
    fn default() -> Self {
        Self {
            nodes: [NodeId::new(0); MAX_NODES],
            count: 0,
            set: NodeSet::EMPTY,
            best: NodeSet::EMPTY,
        }
    }
}

impl Ranks {
    /// Appends a node, unless it is already ranked.
    fn push(&mut self, node: NodeId) {
        if self.set.contains(node) {
            return;
        }
        if let Some(place) = self.nodes.get_mut(usize::from(self.count)) {
            *place = node;
            self.count += 1;
            self.set.insert(node);
        }
    }

    /// Returns the ranking with this node appended, unless it is already ranked.
    pub fn and(mut self, node: NodeId) -> Self {
        self.push(node);
        self
    }

    /// Returns the ranking with the `avoided` nodes last. They stay in it, because other clients
    /// may queue there.
    pub fn avoiding(mut self, avoided: NodeSet) -> Self {
        if !avoided.is_empty() {
            self.nodes[..usize::from(self.count)].sort_by_key(|node| avoided.contains(*node));
        }
        self
    }

    /// The nodes, the best first.
    pub fn as_slice(&self) -> &[NodeId] {
        &self.nodes[..usize::from(self.count)]
    }

    /// The nodes on which a release by `client` must look for waiters, and the order in which to
    /// send the release.
    pub fn queues(&self, client: ClientId, quorum: Quorum) -> QueueNodes {
        let best = self.as_slice().first().copied().unwrap_or(NodeId::new(0));
        let mut first = NodeSet::EMPTY;
        first.insert(best);
        for node in self.as_slice().iter().copied().chain(quorum.all()) {
            first.insert(node);
            if quorum.is_reached_by(first) {
                break;
            }
        }
        let mut early = first;
        early.remove(best);
        let mut asked = self.best;
        asked.insert(best);
        QueueNodes { client, nodes: self.set(), best, asked, early }
    }

    pub fn set(&self) -> NodeSet {
        self.set
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::protocol::lock::Ttl;
    use crate::protocol::lock::lease::reservation_ttl;

    fn names(count: usize) -> Vec<Option<NodeName>> {
        (0..count).map(|index| Some(NodeName::of(format!("marker-{index}").as_bytes()))).collect()
    }

    fn ranked(key: &[u8], names: &[Option<NodeName>]) -> Vec<usize> {
        let ranks = rank(key, names, Quorum::of(names.len()).unwrap());
        ranks.as_slice().iter().map(|node| node.index()).collect()
    }

    /// The hash is pinned, so that clients of all versions agree on the queue node.
    #[test]
    fn the_queue_node_ranking_is_stable_across_versions() {
        assert_eq!(fnv(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv(b"a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(mix(1), 0x5692_161d_100b_05e5);
        assert_eq!(ranked(b"invoice:4711", &names(5)), PINNED);
    }

    const PINNED: [usize; 3] = [2, 0, 3];

    /// The order in which a client lists the nodes does not matter.
    #[test]
    fn the_ranking_does_not_depend_on_the_order_of_the_node_list() {
        let forwards = names(5);
        let backwards: Vec<_> = forwards.iter().rev().copied().collect();
        for key in 0..100u32 {
            let key = key.to_le_bytes();
            let mirrored: Vec<_> = ranked(&key, &backwards).iter().map(|index| 4 - index).collect();
            assert_eq!(ranked(&key, &forwards), mirrored);
        }
    }

    /// The queues of different keys are spread evenly over the nodes. Each key has enough possible
    /// queue nodes that one is up whenever a quorum is up.
    #[test]
    fn queues_are_spread_evenly_and_survive_the_loss_of_a_minority() {
        let names = names(5);
        let mut kept = [0; 5];
        for key in 0..5_000u32 {
            let ranks = ranked(&key.to_le_bytes(), &names);
            assert_eq!(ranks.len(), 3, "two of five may be down");
            kept[ranks[0]] += 1;
        }
        assert!(kept.iter().all(|count| (800..1_200).contains(count)), "{kept:?}");
    }

    /// A node whose marker is unknown could be the top-ranked one for other clients, so a release
    /// checks it for waiters too.
    #[test]
    fn unidentified_nodes_are_appended_to_the_ranking() {
        let mut names = names(5);
        let best = ranked(b"k", &names)[0];
        names[best] = None;
        let ranks = ranked(b"k", &names);
        assert_eq!((ranks.len(), ranks[3]), (4, best));
    }

    /// For any number of nodes, a release is sent first to a quorum whose last member is the
    /// top-ranked queue node.
    #[test]
    fn a_release_is_sent_to_the_queue_node_last_among_the_first_quorum() {
        for nodes in 1..=7 {
            let quorum = Quorum::of(nodes).unwrap();
            let ranks = rank(b"k", &names(nodes), quorum);
            let queues = ranks.queues(ClientId::from_bytes([7; 16]), quorum);
            let mut unsent = quorum.all();
            let order: Vec<_> = std::iter::from_fn(|| {
                let node = queues.next(unsent)?;
                unsent.remove(node);
                Some(node)
            })
            .collect();
            assert_eq!(order.len(), nodes);
            assert_eq!(order[quorum.fewest() - 1], queues.best);
            assert!(
                ranks
                    .as_slice()
                    .iter()
                    .take(quorum.fewest())
                    .all(|node| order[..quorum.fewest()].contains(node))
            );
        }
    }

    /// With two lists, the queue is kept by the same nodes as with the present list alone. A
    /// release hands over on all nodes that may keep a queue for either list.
    #[test]
    fn adding_a_next_node_list_does_not_move_the_queue() {
        let names = names(7);
        let present = NodeSet::first(5);
        let next = NodeSet::first(7) - NodeSet::first(2);
        let ranks = |quorum: Option<Quorum>| rank(b"invoice:4711", &names, quorum.unwrap());
        let [before, joint, after] =
            [Quorum::of_list(present), Quorum::joint(present, next), Quorum::of_list(next)]
                .map(ranks);
        assert_eq!(joint.as_slice()[..3], *before.as_slice());
        assert_eq!(joint.set(), before.set() | after.set());
        let quorum = Quorum::joint(present, next).unwrap();
        let queues = joint.queues(ClientId::default(), quorum);
        assert!(quorum.is_reached_by(queues.early | NodeSet::from_iter([queues.best])));
        assert_eq!(queues.asked, NodeSet::from_iter([before.as_slice()[0], after.as_slice()[0]]));
    }

    #[test]
    fn a_reservations_ttl_follows_the_round_trip_within_its_bounds() {
        let ttl = |millis| Ttl::unchecked(Duration::from_millis(millis));
        let over = |trip, life| reservation_ttl(Duration::from_millis(trip), ttl(life)).as_millis();
        assert_eq!((over(1, 10_000), over(200, 10_000), over(9_000, 10_000)), (500, 1_000, 5_000));
        assert_eq!((over(1, 300), over(1, 1)), (150, 1));
    }

    #[test]
    fn a_node_name_round_trips_as_a_non_zero_number() {
        let name = NodeName::of(b"marker-1");
        assert_eq!(NodeName::from_bits(name.to_bits()), name);
        assert_eq!((name.to_bits(), NodeName::from_bits(0).to_bits()), (mix(fnv(b"marker-1")), 1));
    }

    #[test]
    fn only_the_top_ranked_nodes_may_host_a_queue() {
        let quorum = Quorum::of(5).unwrap();
        let ranks = rank(b"invoice:4711", &names(5), quorum);
        let queues = ranks.queues(ClientId::default(), quorum);
        let kept: Vec<_> =
            quorum.all().filter(|node| queues.nodes.contains(*node)).map(NodeId::index).collect();
        let mut best = PINNED.to_vec();
        best.sort_unstable();
        assert_eq!((kept, queues.best.index(), ranks.set()), (best, PINNED[0], queues.nodes));
    }
}
