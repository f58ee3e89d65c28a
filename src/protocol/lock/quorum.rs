//! Sets of nodes, and which of them form a quorum.
//!
//! A quorum is a majority of the *configured* nodes, never of the reachable ones, or two
//! partitioned clients could both win. During a reconfiguration it is a majority of each of two
//! lists, so [`Quorum`] tests sets instead of counts.

use std::fmt;
use std::ops::{BitAnd, BitOr, Sub};

/// The most nodes of a client, so that a [`NodeSet`] fits a machine word. This is far above any
/// sensible use.
pub const MAX_NODES: usize = 64;

/// A node's index in the configured list, from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(u8);

impl NodeId {
    /// Clamps `index` below [`MAX_NODES`], so that an invalid index cannot overflow a [`NodeSet`].
    pub const fn new(index: usize) -> Self {
        if index < MAX_NODES { Self(index as u8) } else { Self((MAX_NODES - 1) as u8) }
    }

    /// The index in the configured list.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// Shows the node's number for messages, where nodes are numbered from 1.
impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0 + 1)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct NodeSet(u64);

impl NodeSet {
    pub const EMPTY: NodeSet = NodeSet(0);

    pub const fn first(count: usize) -> Self {
        if count >= MAX_NODES { Self(u64::MAX) } else { Self((1 << count) - 1) }
    }

    pub fn insert(&mut self, node: NodeId) {
        self.0 |= 1 << node.0;
    }

    pub fn remove(&mut self, node: NodeId) {
        self.0 &= !(1 << node.0);
    }

    pub fn contains(self, node: NodeId) -> bool {
        self.0 & (1 << node.0) != 0
    }

    pub fn len(self) -> usize {
        // Without special compiler options, x86 takes fifteen instructions to count bits.
        const COUNTS: [u8; 256] = {
            let mut counts = [0; 256];
            let mut bits = 0;
            while bits < counts.len() {
                counts[bits] = bits.count_ones() as u8;
                bits += 1;
            }
            counts
        };
        if self.0 < 256 { COUNTS[self.0 as usize].into() } else { self.0.count_ones() as usize }
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether more than half of `list` is in the set.
    fn has_majority_of(self, list: NodeSet) -> bool {
        2 * (self & list).len() > list.len()
    }

    /// Removes and returns the node with the lowest index.
    pub fn pop(&mut self) -> Option<NodeId> {
        if self.0 == 0 {
            return None;
        }
        let lowest = self.0.trailing_zeros() as u8;
        self.0 &= self.0 - 1;
        Some(NodeId(lowest))
    }
}

impl Iterator for NodeSet {
    type Item = NodeId;

    fn next(&mut self) -> Option<NodeId> {
        self.pop()
    }
}

impl BitAnd for NodeSet {
    type Output = NodeSet;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for NodeSet {
    type Output = NodeSet;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Sub for NodeSet {
    type Output = NodeSet;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        let mut set = Self::EMPTY;
        nodes.into_iter().for_each(|node| set.insert(node));
        set
    }
}

impl fmt::Debug for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(*self).finish()
    }
}

/// The configured nodes and their quorum rule: a majority of one list, or of each of two.
///
/// Any two majorities of one list share a node, and on that node the key has one value. Mutual
/// exclusion rests on this.
///
/// A client with two lists therefore excludes every client that uses either list. Clients with
/// different single lists do not exclude each other, so a reconfiguration must pass through a phase
/// in which all clients have both lists.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Quorum {
    present: NodeSet,
    /// The list that will replace `present`; empty if there is none.
    next: NodeSet,
}

impl Quorum {
    /// The same quorum with its two lists in the opposite order.
    #[must_use]
    pub fn reversed(self) -> Self {
        Self::joint(self.next, self.present).unwrap_or(self)
    }

    /// The quorum of one list, the first `nodes` nodes. `None` for no node, or for more than
    /// [`MAX_NODES`].
    pub fn of(nodes: usize) -> Option<Self> {
        let list = (1..=MAX_NODES).contains(&nodes).then(|| NodeSet::first(nodes))?;
        Some(Self { present: list, next: NodeSet::EMPTY })
    }

    /// The quorum that needs a majority of the nodes in `list`. `None` if the list is empty.
    pub fn of_list(list: NodeSet) -> Option<Self> {
        (!list.is_empty()).then_some(Self { present: list, next: NodeSet::EMPTY })
    }

    /// The quorum of two lists, which may have nodes in common. `None` if one of them is empty. Two
    /// equal lists count as a single list.
    pub fn joint(present: NodeSet, next: NodeSet) -> Option<Self> {
        if present.is_empty() || next.is_empty() {
            return None;
        }
        Some(Self { present, next: if next == present { NodeSet::EMPTY } else { next } })
    }

    /// Whether these nodes are a majority of each list.
    pub fn is_reached_by(self, nodes: NodeSet) -> bool {
        nodes.has_majority_of(self.present)
            && (self.next.is_empty() || nodes.has_majority_of(self.next))
    }

    /// Whether the configured nodes other than `nodes` form a quorum.
    pub fn is_reached_without(self, nodes: NodeSet) -> bool {
        self.is_reached_by(self.all() - nodes)
    }

    /// Returns the earliest time at which there is a quorum. The set starts as `nodes`, and each
    /// entry of `moments` adds one node at the given time.
    pub fn reached_at<T: Ord + Copy>(
        self,
        nodes: NodeSet,
        moments: impl IntoIterator<Item = (T, NodeId)>,
    ) -> Option<T> {
        self.reached_at_in_place(nodes, &mut moments.into_iter().collect::<Vec<_>>())
    }

    /// Like [`Quorum::reached_at`], but sorts `moments` instead of allocating.
    pub fn reached_at_in_place<T: Ord + Copy>(
        self,
        mut nodes: NodeSet,
        moments: &mut [(T, NodeId)],
    ) -> Option<T> {
        moments.sort();
        let moment = moments.iter().copied().find(|(_, node)| {
            nodes.insert(*node);
            self.is_reached_by(nodes)
        });
        moment.map(|(moment, _)| moment)
    }

    /// Whether these nodes are a majority of either list, which suffices for a client that knows
    /// only that list.
    pub fn may_hold(self, nodes: NodeSet) -> bool {
        self.lists().any(|list| nodes.has_majority_of(list))
    }

    /// All configured nodes.
    pub fn all(self) -> NodeSet {
        self.present | self.next
    }

    /// The present list, and the next one if there is one.
    pub fn lists(self) -> impl Iterator<Item = NodeSet> {
        [self.present, self.next].into_iter().filter(|list| !list.is_empty())
    }

    /// Whether a node is in the present list, and whether it is in the next one.
    pub fn lists_of(self, node: NodeId) -> (bool, bool) {
        (self.present.contains(node), self.next.contains(node))
    }

    /// Whether there are two lists.
    pub fn is_joint(self) -> bool {
        !self.next.is_empty()
    }

    /// The size of the smallest quorum: N/2 + 1 for one list. Use it only in messages: with two
    /// lists, not every set of this size is a quorum.
    pub fn fewest(self) -> usize {
        let present = majority(self.present);
        let next = majority(self.next);
        if self.next.is_empty() {
            return present;
        }
        // A node in both lists counts in each.
        present + next - (self.present & self.next).len().min(present).min(next)
    }

    /// The highest node index plus one, which is the length that an array with an element per node
    /// needs.
    pub fn node_count(self) -> usize {
        MAX_NODES - self.all().0.leading_zeros() as usize
    }
}

/// Describes the required number of nodes, for messages.
impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let present = self.present;
        let next = self.next;
        if next.is_empty() {
            return fmt::Display::fmt(&majority(present), f);
        }
        let [of_present, of_next] = [present, next].map(majority);
        write!(
            f,
            "{of_present} of the {} present and {of_next} of the {} next",
            present.len(),
            next.len()
        )
    }
}

/// The size of the smallest majority of a list.
pub fn majority(list: NodeSet) -> usize {
    list.len() / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(nodes: &[usize]) -> NodeSet {
        nodes.iter().copied().map(NodeId::new).collect()
    }

    /// Any two quorums overlap, and no smaller size would guarantee that.
    #[test]
    fn the_quorum_is_the_smallest_majority() {
        for nodes in 1..=MAX_NODES {
            let quorum = Quorum::of(nodes).unwrap();
            let needed = quorum.fewest();

            assert!(2 * needed > nodes, "two quorums of {nodes} could be disjoint");
            assert!(2 * (needed - 1) <= nodes, "{needed} of {nodes} is more than a majority");
            assert!(quorum.is_reached_by(NodeSet::first(needed)));
            assert!(!quorum.is_reached_by(NodeSet::first(needed - 1)));
        }
        assert_eq!(
            [1, 2, 3, 4, 5, 6, 7].map(|n| Quorum::of(n).unwrap().fewest()),
            [1, 2, 2, 3, 3, 4, 4]
        );
    }

    #[test]
    fn lists_of_reports_which_node_lists_contain_a_node() {
        let quorum = Quorum::joint(set(&[0, 1, 2]), set(&[2, 3, 4])).unwrap();
        let lists = [0, 2, 4, 5].map(|node| quorum.lists_of(NodeId::new(node)));
        assert_eq!(lists, [(true, false), (true, true), (false, true), (false, false)]);
    }

    #[test]
    fn a_quorum_of_zero_or_too_many_nodes_is_refused() {
        assert_eq!((Quorum::of(0), Quorum::of(MAX_NODES + 1)), (None, None));
        assert_eq!(Quorum::of_list(NodeSet::EMPTY), None);
        assert_eq!(Quorum::joint(set(&[0]), NodeSet::EMPTY), None);
        assert_eq!(Quorum::joint(NodeSet::EMPTY, set(&[0])), None);
    }

    /// With two lists, a quorum needs a majority of each. A node that is in both lists counts in
    /// both.
    #[test]
    fn a_joint_quorum_needs_a_majority_of_each_list() {
        let joint = Quorum::joint(set(&[0, 1, 2]), set(&[2, 3, 4, 5, 6])).unwrap();
        for (nodes, reached) in [
            (&[0, 1][..], false),
            (&[2, 3, 4, 5, 6], false),
            (&[0, 1, 3, 4], false),
            (&[0, 2, 3, 4], true),
            (&[0, 1, 3, 4, 5], true),
        ] {
            assert_eq!(joint.is_reached_by(set(nodes)), reached, "{nodes:?}");
            assert_eq!(joint.is_reached_without(joint.all() - set(nodes)), reached, "{nodes:?}");
        }

        assert!(
            joint.may_hold(set(&[0, 1]))
                && joint.may_hold(set(&[2, 3, 4]))
                && !joint.may_hold(set(&[0, 3, 4]))
        );
        assert_eq!(
            (joint.all().len(), joint.node_count(), joint.fewest(), joint.is_joint()),
            (7, 7, 4, true)
        );
        assert_eq!(joint.lists().map(majority).collect::<Vec<_>>(), [2, 3]);
        assert_eq!(joint.to_string(), "2 of the 3 present and 3 of the 5 next");
        assert_eq!(Quorum::of(5).unwrap().to_string(), "3");
    }

    #[test]
    fn two_equal_lists_give_the_quorum_of_a_single_list() {
        let once = Quorum::of(3).unwrap();
        assert_eq!(Quorum::joint(set(&[0, 1, 2]), set(&[2, 1, 0])), Some(once));
        assert_eq!((Quorum::of_list(set(&[0, 1, 2])), once.is_joint()), (Some(once), false));
    }

    /// `reached_at` adds nodes in order of time, whatever their order in the list.
    #[test]
    fn reached_at_returns_the_time_of_the_node_that_completes_the_quorum() {
        let three = Quorum::of(3).unwrap();
        let moments = [(30, 0), (10, 1), (20, 2)].map(|(moment, node)| (moment, NodeId::new(node)));
        assert_eq!(three.reached_at(NodeSet::EMPTY, moments), Some(20));
        assert_eq!(three.reached_at(set(&[0]), moments[1..].iter().copied()), Some(10));
        assert_eq!(three.reached_at(NodeSet::EMPTY, moments[..1].iter().copied()), None);
        let joint = Quorum::joint(set(&[0, 1, 2]), set(&[0])).unwrap();
        assert_eq!(
            joint.reached_at(NodeSet::EMPTY, moments),
            Some(30),
            "a majority of one list is not enough"
        );
    }

    /// Tests all pairs of lists over four nodes. Two clients' quorums always overlap if the clients
    /// have a list in common. Without the step in which clients have both lists, one with the old
    /// list and one with the new list can both get a quorum.
    #[test]
    fn quorums_of_consecutive_reconfiguration_steps_overlap() {
        let sets = || (0..16_u64).map(NodeSet);
        let lists = || sets().filter(|list| !list.is_empty());
        let disjoint = |one: Quorum, other: Quorum| {
            sets().any(|won| one.is_reached_by(won) && other.is_reached_without(won))
        };
        let mut skipped = 0;
        for (old, new) in lists().flat_map(|old| lists().map(move |new| (old, new))) {
            let [before, joint, after] =
                [Quorum::of_list(old), Quorum::joint(old, new), Quorum::of_list(new)]
                    .map(Option::unwrap);
            for (one, other) in [(before, joint), (joint, joint), (joint, after)] {
                assert!(!disjoint(one, other) && !disjoint(other, one), "{one:?} {other:?}");
            }
            let fewest = sets().filter(|won| joint.is_reached_by(*won)).map(NodeSet::len).min();
            assert_eq!(fewest, Some(joint.fewest()), "{joint:?}");
            skipped += usize::from(disjoint(before, after));
        }
        assert!(skipped > 0, "a skipped step is dangerous");
    }

    #[test]
    fn node_sets_pop_in_order_and_fit_the_highest_node_id() {
        let mut set = NodeSet::first(MAX_NODES);
        assert_eq!(set.len(), MAX_NODES);
        assert_eq!(set.pop(), Some(NodeId::new(0)));
        assert!(set.contains(NodeId::new(MAX_NODES - 1)));

        let mut one = NodeSet::EMPTY;
        one.insert(NodeId::new(MAX_NODES - 1));
        assert_eq!(one.collect::<Vec<_>>(), [NodeId::new(63)]);
        assert!(!one.is_empty() && NodeSet::EMPTY.is_empty());
    }
}
