//! The queue for a key: which node keeps it, and how one waiter behaves in it.
//!
//! All of this is advice. Safety rests on the lease alone: a lock is held only by a quorum of claims under an owner that was
//! never released, whatever the queue's node says.
//!
//! | part | what it knows |
//! | --- | --- |
//! | [`rank`] | which nodes keep the queue for a key, the best first: the same for all clients |
//! | [`QueueNodes`] | what a lease has to know of the queue, to hand over when it ends |
//! | [`crate::protocol::wait_queue::waiter`] | one waiter: entering, being woken, claiming, leaving |

use std::time::Duration;

use crate::protocol::message::ClientId;
use crate::protocol::quorum::{MAX_NODES, NodeId, NodeSet, Quorum, majority};
use crate::protocol::validity::Ttl;

/// How long the queue's keys live after the last look of any waiter.
pub const QUEUE_LIFE: Duration = Duration::from_secs(60);

/// A client that has not looked for this time is skipped at a hand-over.
pub const SILENT_AFTER: Duration = Duration::from_secs(3);

/// Most waiters in the queue of one key. At 150 bytes each, a queue costs its node 15 MB at most.
pub const MOST_QUEUED: u64 = 100_000;

/// Most dead entries that one look or release skips. Each takes the server some 10 µs, up to 25 µs if its client looked a
/// moment ago, and all other commands wait meanwhile. The next look goes on.
pub const MOST_PASSED: u64 = 50;

/// The name of a node, the same for all clients, however they spell its address: a hash of its marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct NodeName(u64);

impl NodeName {
    /// The name of a node with this marker.
    pub fn of(marker: &[u8]) -> Self {
        Self(mix(fnv(marker)))
    }

    /// As one number, never zero.
    pub fn to_bits(self) -> u64 {
        self.0.max(1)
    }

    /// From [`NodeName::to_bits`].
    pub fn from_bits(bits: u64) -> Self {
        Self(bits)
    }
}

/// FNV-1a, 64 bits: it never changes, needs no dependency, and is fast for short names.
fn fnv(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The finaliser of SplitMix64: FNV alone leaves similar names with similar high bits.
fn mix(mut hash: u64) -> u64 {
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// The nodes that may keep the queue for `key`, the best first: those with the highest hash of key and name. This is
/// rendezvous hashing: if a node leaves or joins, the queues of other keys stay.
///
/// Only the N − Q + 1 best can be needed: if a quorum is up, one of them is. A node whose name is not known yet may be any
/// of them, and is added at the end.
///
/// Of two lists, the present one comes first: clients with only that list use the same queue. Clients with only the next list
/// use the best nodes of that, so a release has to hand over there, too.
pub fn rank(key: &[u8], names: &[Option<NodeName>], quorum: Quorum) -> Ranks {
    let key = fnv(key);
    let mut ranks = Ranks::default();
    let mut unknown = NodeSet::EMPTY;
    for list in quorum.lists() {
        let mut ranked = [(0, 0); MAX_NODES];
        let mut known = 0;
        for node in list {
            match names.get(node.index()).copied().flatten() {
                Some(name) => {
                    ranked[known] = (mix(key ^ name.0), node.index());
                    known += 1;
                }
                None => unknown.insert(node),
            }
        }
        // Equal hashes are decided by the configured order: both clients then most likely share that, too.
        ranked[..known].sort_unstable_by(|a, b| b.0.cmp(&a.0).then(a.1.cmp(&b.1)));
        if let Some((_, best)) = ranked[..known].first() {
            ranks.best.insert(NodeId::new(*best));
        }
        let most = list.len() - majority(list) + 1;
        ranked[..known.min(most)].iter().for_each(|(_, index)| ranks.push(NodeId::new(*index)));
    }
    unknown.for_each(|node| ranks.push(node));
    ranks
}

/// Nodes in order of rank.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ranks {
    nodes: [NodeId; MAX_NODES],
    count: u8,
    /// The best node of each list.
    best: NodeSet,
}

impl Default for Ranks {
    fn default() -> Self {
        Self { nodes: [NodeId::new(0); MAX_NODES], count: 0, best: NodeSet::EMPTY }
    }
}

impl Ranks {
    /// Adds a node behind the others, if it is not among them.
    fn push(&mut self, node: NodeId) {
        if self.as_slice().contains(&node) {
            return;
        }
        if let Some(place) = self.nodes.get_mut(usize::from(self.count)) {
            *place = node;
            self.count += 1;
        }
    }

    /// The same, with this node behind the others, if it is not among them.
    pub fn and(mut self, node: NodeId) -> Self {
        self.push(node);
        self
    }

    /// The nodes, the best first.
    pub fn as_slice(&self) -> &[NodeId] {
        &self.nodes[..usize::from(self.count)]
    }

    /// What a lease of `client` has to know of them.
    pub fn queues(&self, client: ClientId, quorum: Quorum) -> QueueNodes {
        let best = self.as_slice().first().copied().unwrap_or(NodeId::new(0));
        let mut first = NodeSet::EMPTY;
        first.insert(best);
        for node in self.as_slice().iter().copied().chain(quorum.all()) {
            if !quorum.is_reached_by(first) {
                first.insert(node);
            }
        }
        let mut early = first;
        early.remove(best);
        let mut asked = self.best;
        asked.insert(best);
        QueueNodes { client, nodes: self.set(), best, asked, early }
    }

    /// The nodes as a set.
    pub fn set(&self) -> NodeSet {
        self.as_slice().iter().copied().collect()
    }
}

/// What a lease has to know of the queue for its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueNodes {
    /// Whose lease it is.
    pub client: ClientId,
    /// The nodes that may keep a queue for the key: there, a release hands over.
    pub nodes: NodeSet,
    /// The best of them.
    pub best: NodeId,
    /// The best of each list: waiters stand there while it is well.
    pub asked: NodeSet,
    /// Together with the best node a quorum. They get the release before it, so that the waiter it wakes finds them free.
    pub early: NodeSet,
}

impl QueueNodes {
    /// The same, with this node: waiters stand there, although it may be none of the best.
    pub fn and(mut self, node: NodeId) -> Self {
        self.nodes.insert(node);
        self.asked.insert(node);
        self
    }

    /// The same, with the nodes of an earlier ranking: waiters may still be there.
    pub fn and_earlier(mut self, earlier: QueueNodes) -> Self {
        (self.nodes, self.asked) = (self.nodes | earlier.nodes, self.asked | earlier.asked);
        self
    }

    /// The node of `unsent` that is next: a quorum that ends with the best node, and then the others. If the best node were
    /// last, the next holder would be woken later. If it were first, the next holder's claims would often come before the
    /// releases. Claims go in the same order.
    pub(crate) fn next(&self, unsent: NodeSet) -> Option<NodeId> {
        let early = unsent.filter(|node| self.early.contains(*node)).min();
        early.or_else(|| unsent.contains(self.best).then_some(self.best)).or_else(|| { unsent }.pop())
    }
}

/// The life of a vote that was handed over: clamp(4 × worst round trip + 200 ms, 500 ms, ttl / 2). Long enough for a busy
/// waiter to claim, short enough that a hung one does not keep the others waiting.
pub fn hand_over(worst_round_trip: Duration, ttl: Ttl) -> Ttl {
    let wanted = worst_round_trip.saturating_mul(4).saturating_add(Duration::from_millis(200));
    Ttl::unchecked(wanted.max(Duration::from_millis(500)).min(ttl.duration() / 2))
}

/// The worst round trip of late, after one more. A bad one is forgotten after some twenty good ones.
pub fn worst_of_late(before: Duration, round_trip: Duration) -> Duration {
    round_trip.max(before - before / 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(count: usize) -> Vec<Option<NodeName>> {
        (0..count).map(|index| Some(NodeName::of(format!("marker-{index}").as_bytes()))).collect()
    }

    fn ranked(key: &[u8], names: &[Option<NodeName>]) -> Vec<usize> {
        let ranks = rank(key, names, Quorum::of(names.len()).unwrap());
        ranks.as_slice().iter().map(|node| node.index()).collect()
    }

    /// Clients of any version agree on the queue's node: the hash has not changed.
    #[test]
    fn ranking_is_stable_for_ever() {
        assert_eq!(fnv(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv(b"a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(mix(1), 0x5692_161d_100b_05e5);
        assert_eq!(ranked(b"invoice:4711", &names(5)), PINNED);
    }

    const PINNED: [usize; 3] = [2, 0, 3];

    /// A worse round trip counts at once. Each better one reduces it by an eighth.
    #[test]
    fn a_bad_round_trip_is_forgotten_slowly() {
        let millis = Duration::from_millis;
        assert_eq!(worst_of_late(millis(800), millis(900)), millis(900));
        assert_eq!(worst_of_late(millis(800), millis(1)), millis(700));
    }

    /// The order in which a client lists the nodes does not matter.
    #[test]
    fn ranking_follows_the_marker_not_the_place() {
        let forwards = names(5);
        let backwards: Vec<_> = forwards.iter().rev().copied().collect();
        for key in 0..100u32 {
            let key = key.to_le_bytes();
            let mirrored: Vec<_> = ranked(&key, &backwards).iter().map(|index| 4 - index).collect();
            assert_eq!(ranked(&key, &forwards), mirrored);
        }
    }

    /// The queues are spread over the nodes. If a quorum is up, a node that may keep the queue is up.
    #[test]
    fn queues_spread_and_one_is_always_up() {
        let names = names(5);
        let mut kept = [0; 5];
        for key in 0..5_000u32 {
            let ranks = ranked(&key.to_le_bytes(), &names);
            assert_eq!(ranks.len(), 3, "two of five may be down");
            kept[ranks[0]] += 1;
        }
        assert!(kept.iter().all(|count| (800..1_200).contains(count)), "{kept:?}");
    }

    /// A node not named yet may be any of the best: a release hands over there, too.
    #[test]
    fn unnamed_nodes_come_last_and_count_as_queues() {
        let mut names = names(5);
        let best = ranked(b"k", &names)[0];
        names[best] = None;
        let ranks = ranked(b"k", &names);
        assert_eq!((ranks.len(), ranks[3]), (4, best));
    }

    /// A quorum that ends with the best node comes first, for every N.
    #[test]
    fn a_quorum_that_ends_with_the_best_is_told_first() {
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

    /// With two lists, the queue is kept by the same nodes as with the present list alone. A release hands over on all nodes
    /// that may keep a queue for either list.
    #[test]
    fn two_lists_keep_the_queue_of_the_present_one() {
        let names = names(7);
        let (present, next) = (NodeSet::first(5), NodeSet::first(7) - NodeSet::first(2));
        let ranks = |quorum: Option<Quorum>| rank(b"invoice:4711", &names, quorum.unwrap());
        let [before, joint, after] =
            [Quorum::of_list(present), Quorum::joint(present, next), Quorum::of_list(next)].map(ranks);
        assert_eq!(joint.as_slice()[..3], *before.as_slice());
        assert_eq!(joint.set(), before.set() | after.set());
        let quorum = Quorum::joint(present, next).unwrap();
        let queues = joint.queues(ClientId::default(), quorum);
        assert!(quorum.is_reached_by(queues.early | NodeSet::from_iter([queues.best])));
        assert_eq!(queues.asked, NodeSet::from_iter([before.as_slice()[0], after.as_slice()[0]]));
    }

    #[test]
    fn hand_over_fits_the_ttl_and_the_distance() {
        let ttl = |millis| Ttl::unchecked(Duration::from_millis(millis));
        let over = |trip, life| hand_over(Duration::from_millis(trip), ttl(life)).as_millis();
        assert_eq!((over(1, 10_000), over(200, 10_000), over(9_000, 10_000)), (500, 1_000, 5_000));
        assert_eq!((over(1, 300), over(1, 1)), (150, 1));
    }

    /// A node's name as a number is never zero, which stands for none; it is the same name again.
    #[test]
    fn names_of_nodes_are_numbers() {
        let name = NodeName::of(b"marker-1");
        assert_eq!(NodeName::from_bits(name.to_bits()), name);
        assert_eq!((name.to_bits(), NodeName::from_bits(0).to_bits()), (mix(fnv(b"marker-1")), 1));
    }

    /// Only the best nodes may keep a queue.
    #[test]
    fn queues_are_kept_at_the_best() {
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
