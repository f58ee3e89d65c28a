//! Detects nodes that are the same server, or that inherited another node's marker through
//! replication.
//!
//! Equal run IDs prove that two addresses lead to one server. Equal markers only suggest that,
//! because a replica has its primary's marker and keeps it after promotion. Markers are therefore
//! compared only between primaries. If one of two such primaries is a promoted replica, that one
//! loses its vote until it has a marker of its own.

use super::{Id, Role};

/// The identifiers that a node reported. A field is `None` if it was not reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Identity {
    pub run: Option<Id>,
    pub role: Option<Role>,
    pub marker: Option<Id>,
    pub replication: Option<Id>,
    /// The node's previous replication ID, which a promoted replica reports.
    pub former: Option<Id>,
    /// The node's marker at the time when it was last seen as a replica. If it still has that
    /// marker as a primary, the marker is a copy.
    pub marker_as_replica: Option<Id>,
}

/// How a node duplicates another. A duplicate does not vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Double {
    /// The node is the same server as the earlier node at this index, or cannot be distinguished
    /// from it.
    SameAs(usize),
    /// The node is a different server, but it copied the marker of the node at this index while it
    /// was a replica.
    CopyOf(usize),
}

impl Double {
    /// The index of the node that keeps its vote.
    pub fn other(self) -> usize {
        match self {
            Self::SameAs(other) | Self::CopyOf(other) => other,
        }
    }
}

impl Identity {
    fn has_same_run(&self, other: &Self) -> bool {
        self.run.is_some() && self.run == other.run
    }

    fn has_same_marker(&self, other: &Self) -> bool {
        let may_own_it = |node: &Self| node.role != Some(Role::Replica);
        self.marker.is_some()
            && self.marker == other.marker
            && may_own_it(self)
            && may_own_it(other)
    }

    /// Whether this node got its marker from `other` by replication. Call it only if both have the
    /// same marker.
    fn inherited_marker_from(&self, other: &Self) -> bool {
        let promoted = self.former.is_some() && self.former == other.replication;
        promoted || self.marker_as_replica == self.marker
    }
}

/// Whether the node at this index duplicates another. Of two duplicates, one always keeps its vote.
pub fn double(nodes: &[Identity], node: usize) -> Option<Double> {
    let this = nodes.get(node)?;
    let others = nodes.iter().enumerate().filter(|(number, _)| *number != node);
    let mut duplicates = others.filter_map(|(number, other)| {
        if this.has_same_run(other) {
            return (number < node).then_some(Double::SameAs(number));
        }
        if !this.has_same_marker(other) {
            return None;
        }
        match (this.inherited_marker_from(other), other.inherited_marker_from(this)) {
            (true, false) => Some(Double::CopyOf(number)),
            (false, true) => None,
            (true, true) | (false, false) => (number < node).then_some(Double::SameAs(number)),
        }
    });
    duplicates.next()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> Option<Id> {
        Some(Id::of(name.as_bytes()))
    }

    fn primary(run: &str, marker: &str) -> Identity {
        let (run, marker, replication) = (id(run), id(marker), id(&format!("history of {run}")));
        Identity { run, marker, replication, role: Some(Role::Primary), ..Identity::default() }
    }

    fn doubles(nodes: &[Identity]) -> Vec<Option<Double>> {
        (0..nodes.len()).map(|node| double(nodes, node)).collect()
    }

    /// Of two nodes with the same run ID or marker, the later one loses its vote.
    #[test]
    fn the_second_node_with_the_same_run_id_or_marker_has_no_vote() {
        let nodes = [primary("a", "x"), primary("b", "y"), primary("a", "z"), primary("c", "y")];
        assert_eq!(doubles(&nodes), [None, None, Some(Double::SameAs(0)), Some(Double::SameAs(1))]);
        let replica = |run, marker| Identity { role: Some(Role::Replica), ..primary(run, marker) };
        assert_eq!(
            doubles(&[replica("a", "x"), replica("a", "x")]),
            [None, Some(Double::SameAs(0))]
        );
        // If the run ID cannot be read, only the marker identifies the server.
        let unknown = Identity { marker: id("x"), ..Identity::default() };
        assert_eq!(doubles(&[unknown, unknown]), [None, Some(Double::SameAs(0))]);
        assert_eq!(doubles(&[Identity::default(), Identity::default()]), [None, None]);
    }

    /// Missing replication IDs are no evidence of a promotion.
    #[test]
    fn missing_replication_ids_show_no_promotion() {
        let silent = Identity { replication: None, ..primary("a", "x") };
        assert_eq!(doubles(&[silent, primary("b", "x")]), [None, Some(Double::SameAs(0))]);
        assert_eq!([Double::SameAs(2), Double::CopyOf(3)].map(Double::other), [2, 3]);
    }

    /// A replica that has its primary's marker is not a duplicate, whichever of the two comes first
    /// in the list.
    #[test]
    fn a_replica_never_takes_the_vote_from_its_primary() {
        let replica = Identity { role: Some(Role::Replica), ..primary("a", "x") };
        assert_eq!(doubles(&[replica, primary("b", "x")]), [None, None]);
        assert_eq!(doubles(&[primary("b", "x"), replica]), [None, None]);
    }

    /// A promoted replica with its former primary's marker loses its vote, and the former primary
    /// keeps its own. The replica is recognised by its previous replication ID, or because the
    /// client saw it as a replica.
    #[test]
    fn a_promoted_replica_with_its_primarys_marker_loses_its_vote() {
        let primary_of_it = primary("b", "x");
        let by_history = Identity { former: primary_of_it.replication, ..primary("a", "x") };
        let seen_as_replica = Identity { marker_as_replica: id("x"), ..primary("a", "x") };
        for promoted in [by_history, seen_as_replica] {
            assert_eq!(doubles(&[promoted, primary_of_it]), [Some(Double::CopyOf(1)), None]);
            assert_eq!(doubles(&[primary_of_it, promoted]), [None, Some(Double::CopyOf(0))]);
            // Once the promoted replica has a marker of its own, it votes like any other node.
            let renewed = Identity { marker: id("new"), ..promoted };
            assert_eq!(doubles(&[renewed, primary_of_it]), [None, None]);
        }
        // If each node has been the other's replica, one of them still keeps its vote.
        let both = [seen_as_replica, Identity { marker_as_replica: id("x"), ..primary_of_it }];
        assert_eq!(doubles(&both), [None, Some(Double::SameAs(0))]);
    }

    /// Whatever two nodes report, one of them keeps its vote.
    #[test]
    fn one_of_two_duplicate_nodes_always_keeps_its_vote() {
        let roles = [None, Some(Role::Primary), Some(Role::Replica)];
        let ids = [None, id("p"), id("x")];
        let mut each = Vec::new();
        for (run, role, former) in ids
            .iter()
            .flat_map(|run| roles.iter().map(move |role| (run, role)))
            .flat_map(|(run, role)| ids.map(|former| (*run, *role, former)))
        {
            let marker = id("x");
            let replication = id("p");
            let marker_as_replica = former;
            each.push(Identity { run, role, marker, replication, former, marker_as_replica });
        }
        for one in &each {
            for other in &each {
                let found = doubles(&[*one, *other]);
                assert!(found.iter().any(Option::is_none), "{one:?} {other:?}: {found:?}");
            }
        }
    }
}
