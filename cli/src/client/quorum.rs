//! How many nodes decide. During a change of nodes, a quorum is a majority of each of two lists.

use redquorum::{NodeList, NodeStatus};

use super::nodes::lists;

/// The quorum of a single list.
pub fn majority(nodes: usize) -> usize {
    nodes / 2 + 1
}

/// The fewest of these nodes that can form a quorum.
pub fn needed<'a>(nodes: impl IntoIterator<Item = &'a NodeStatus>) -> usize {
    needed_of(&nodes.into_iter().map(|node| node.list).collect::<Vec<_>>())
}

fn needed_of(nodes: &[NodeList]) -> usize {
    let lists = lists(nodes.iter().copied(), |list| list);
    let majorities = || lists.iter().map(|(_, list)| majority(list.len()));

    // A node of both lists counts for both majorities.
    let shared = nodes.iter().filter(|list| **list == NodeList::Both).count();
    let counted_twice = majorities().fold(shared, usize::min);
    majorities().sum::<usize>() - counted_twice
}

/// Whether the nodes that `counts` accepts form a quorum. [`needed`] cannot tell that, since it
/// matters which lists they are in.
pub fn is_quorum(nodes: &[NodeStatus], counts: impl Fn(&NodeStatus) -> bool) -> bool {
    lists(nodes.iter(), |node| node.list)
        .iter()
        .all(|(_, list)| list.iter().filter(|node| counts(node)).count() >= majority(list.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_of_both_lists_counts_for_both() {
        for (present, both, next, expected) in [
            (1, 0, 0, 1),
            (4, 0, 0, 3),
            (5, 0, 0, 3),
            (1, 2, 1, 2),
            (2, 1, 2, 3),
            (3, 0, 3, 4),
            (0, 3, 2, 3),
            (0, 1, 2, 2),
            (2, 3, 0, 3),
        ] {
            let nodes = [
                [NodeList::Present].repeat(present),
                [NodeList::Both].repeat(both),
                [NodeList::Next].repeat(next),
            ];
            assert_eq!(needed_of(&nodes.concat()), expected, "{nodes:?}");
        }
    }
}
