//! A client's node list or, during a reconfiguration, its current and next lists.

use std::fmt;

use super::address::NodeAddress;
use crate::client::error::BuildError;
use crate::config::InvalidRequest;
use crate::node::Address;
use crate::node::topology::Topology;
use crate::protocol::lock::message::has_tag;
use crate::protocol::lock::{MAX_NODES, NodeId, NodeSet, Quorum};
use crate::protocol::nodes::rank::NodeName;

/// The distinct nodes of all lists, and the quorum over them.
#[derive(Clone, Debug)]
pub(crate) struct Lists {
    pub(crate) addresses: Vec<Address>,
    pub(crate) quorum: Quorum,
}

impl Lists {
    /// Checks that the prefix keeps all keys in one slot, if a node is a cluster.
    pub(crate) fn check_prefix(&self, prefix: &[u8]) -> Result<(), InvalidRequest> {
        let has_cluster =
            self.addresses.iter().filter_map(Address::topology).any(Topology::is_cluster);
        if has_cluster && !has_tag(prefix) {
            Err(InvalidRequest::PrefixWithoutHashTag)
        } else {
            Ok(())
        }
    }

    /// Digests of each list and of the prefix, by which operators compare clients. They ignore the
    /// order of the addresses, but depend on their spelling.
    pub(super) fn short_names(&self, prefix: &[u8]) -> String {
        // 32 bits suffice to tell the configurations of one fleet apart.
        let short = |text: &[u8]| format!("{:08x}", NodeName::of(text).to_bits() as u32);
        let name = |list: NodeSet| {
            let mut names: Vec<_> = list
                .filter_map(|node| self.addresses.get(node.index()))
                .map(|address| address.name().to_ascii_lowercase())
                .collect();
            names.sort();
            short(names.join(" ").as_bytes())
        };
        let lists = self.quorum.lists().map(name).collect::<Vec<_>>().join("+");
        if prefix.is_empty() { lists } else { format!("{lists}/{}", short(prefix)) }
    }

    /// Whether switching to `other` would change nothing.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let mut nodes = self.addresses.iter().zip(&other.addresses);
        self.quorum == other.quorum
            && self.addresses.len() == other.addresses.len()
            && nodes.all(|(mine, theirs)| mine.is_same(theirs))
    }

    /// Each node's index in `other`, if it is there.
    pub(super) fn indices_in(&self, other: &Self) -> Vec<Option<NodeId>> {
        let place = |address: &Address| {
            other.addresses.iter().position(|known| known.has_same_keys(address))
        };
        self.addresses.iter().map(|address| place(address).map(NodeId::new)).collect()
    }

    /// Whether both configurations share a list, so that their clients exclude each other.
    pub(super) fn has_a_list_of(&self, other: &Self) -> bool {
        let is_in = |address: &Address, mut list: NodeSet| {
            list.any(|node| {
                other.addresses.get(node.index()).is_some_and(|known| known.has_same_keys(address))
            })
        };
        let is_same = |mut mine: NodeSet, theirs: NodeSet| {
            mine.len() == theirs.len()
                && mine.all(|node| {
                    self.addresses.get(node.index()).is_some_and(|address| is_in(address, theirs))
                })
        };
        self.quorum.lists().any(|mine| other.quorum.lists().any(|theirs| is_same(mine, theirs)))
    }

    /// Fails if only one of the two configurations has `mode=test`. A client in that mode collects
    /// no evidence of lost data, which it would need afterwards.
    pub(super) fn check_mode(&self, next: &Self) -> Result<(), BuildError> {
        refuse_mixed_modes(self.addresses.iter().chain(&next.addresses))
    }

    /// Fails if `next` gives one of these nodes another TLS name.
    pub(super) fn check_tls_names(&self, next: &Self) -> Result<(), BuildError> {
        next.addresses
            .iter()
            .try_for_each(|address| refuse_other_tls_name(&self.addresses, address))
    }

    /// Numbers the nodes of `present` first, then those that are only in `next`. An empty `next`
    /// means a single list.
    pub(crate) fn new(
        present: Vec<NodeAddress>,
        next: Vec<NodeAddress>,
    ) -> Result<Self, BuildError> {
        if present.is_empty() {
            return Err(BuildError::NoNodes);
        }
        // First, because the other checks compare all pairs.
        let longest = present.len().max(next.len());
        if longest > MAX_NODES {
            return Err(BuildError::TooManyNodes { given: longest, maximum: MAX_NODES });
        }
        refuse_duplicates(&present)?;
        refuse_duplicates(&next)?;
        refuse_mixed_modes(present.iter().chain(&next).map(NodeAddress::address))?;

        let of_present = NodeSet::first(present.len());
        let mut addresses: Vec<Address> =
            present.into_iter().map(NodeAddress::into_address).collect();
        let mut of_next = NodeSet::EMPTY;
        for address in next.into_iter().map(NodeAddress::into_address) {
            refuse_other_tls_name(&addresses, &address)?;
            let known = addresses.iter().position(|known| known.is_same_server(&address));
            if let Some(known) = known.and_then(|known| addresses.get(known))
                && !known.has_same_keys(&address)
            {
                let present = known.name().to_string();
                let next = address.name().to_string();
                return Err(BuildError::OtherDatabase { present, next });
            }

            of_next.insert(NodeId::new(known.unwrap_or(addresses.len())));
            if known.is_none() {
                addresses.push(address);
            }
        }

        let quorum = if of_next.is_empty() {
            Quorum::of_list(of_present)
        } else {
            Quorum::joint(of_present, of_next)
        };
        match quorum {
            Some(quorum) if addresses.len() <= MAX_NODES => Ok(Self { addresses, quorum }),
            _ => Err(BuildError::TooManyNodes { given: addresses.len(), maximum: MAX_NODES }),
        }
    }
}

impl fmt::Display for Lists {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, list) in self.quorum.lists().enumerate() {
            let names: Vec<_> = list
                .filter_map(|node| self.addresses.get(node.index()))
                .map(Address::name)
                .collect();
            write!(f, "{}{}", if number == 0 { "" } else { " and next " }, names.join(" "))?;
        }
        Ok(())
    }
}

fn refuse_mixed_modes<'a>(
    mut addresses: impl Iterator<Item = &'a Address> + Clone,
) -> Result<(), BuildError> {
    let test = addresses.clone().find(|address| address.is_test());
    let Some((test, other)) = test.zip(addresses.find(|address| !address.is_test())) else {
        return Ok(());
    };
    Err(BuildError::malformed(format!(
        "only some addresses have mode=test, which can give a lock two holders: {} has it, and {} \
         does not. Remove it, or give it to all nodes of a new client",
        test.name(),
        other.name()
    )))
}

fn refuse_other_tls_name(present: &[Address], next: &Address) -> Result<(), BuildError> {
    if present.iter().any(|known| known.may_be_routed_apart(next)) {
        return Err(BuildError::OtherTlsName { address: next.name().to_string() });
    }
    Ok(())
}

fn refuse_duplicates(nodes: &[NodeAddress]) -> Result<(), BuildError> {
    for (second, node) in nodes.iter().enumerate() {
        let first = nodes[..second]
            .iter()
            .position(|earlier| earlier.address().is_same_server(node.address()));
        if let Some(first) = first {
            let address = node.address().name().to_string();
            return Err(BuildError::DuplicateNode {
                first: first + 1,
                second: second + 1,
                address,
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::nodes::address::IntoNode;

    fn lists(present: &[&str], next: &[&str]) -> Result<Lists, BuildError> {
        let nodes =
            |urls: &[&str]| urls.iter().map(|url| url.into_node()).collect::<Result<Vec<_>, _>>();
        Lists::new(nodes(present)?, nodes(next)?)
    }

    /// A node in both lists is asked once, and counts in each.
    #[test]
    fn a_node_in_both_lists_is_stored_once_and_counts_in_each() {
        let found =
            lists(&["redis://a", "redis://b", "redis://c"], &["redis://C:6379", "redis://d"])
                .unwrap();
        let names: Vec<_> =
            found.addresses.iter().map(|address| address.name().to_string()).collect();
        assert_eq!(names, ["a:6379", "b:6379", "c:6379", "d:6379"]);
        let next = [2, 3].map(NodeId::new).into_iter().collect();
        assert_eq!(found.quorum, Quorum::joint(NodeSet::first(3), next).unwrap());
    }

    /// Without a next list, or with the same one, there is one.
    #[test]
    fn an_empty_or_identical_next_list_gives_a_plain_quorum() {
        let nodes = ["redis://a", "redis://b", "redis://c"];
        for next in [&[][..], &nodes] {
            assert_eq!(lists(&nodes, next).unwrap().quorum, Quorum::of(3).unwrap());
        }
    }

    /// Two databases of one server have different keys: a lock in one is not seen in the other.
    #[test]
    fn one_server_with_different_databases_in_the_two_lists_is_refused() {
        let refused = lists(&["redis://a/1"], &["redis://a/2"]).unwrap_err();
        assert!(matches!(refused, BuildError::OtherDatabase { .. }), "{refused}");
        assert!(
            lists(&["redis://a/1"], &["redis://user:secret@a/1"]).is_ok(),
            "the user does not matter"
        );
    }

    /// Configurations are compatible if they share a list, in any order and with any credentials.
    #[test]
    fn configurations_are_compatible_if_they_share_a_node_list() {
        let [one, other] = [["redis://a", "redis://b"], ["redis://b", "redis://c"]];
        let [old, both, new] = [(&one[..], &[][..]), (&one, &other), (&other, &[])]
            .map(|(present, next)| lists(present, next).unwrap());
        for (mine, theirs, expected) in
            [(&old, &both, true), (&both, &new, true), (&both, &both, true), (&old, &new, false)]
        {
            assert_eq!(mine.has_a_list_of(theirs), expected, "{mine}, {theirs}");
            assert_eq!(theirs.has_a_list_of(mine), expected, "{theirs}, {mine}");
        }

        let again = lists(&["redis://B", "redis://user:secret@a:6379"], &[]).unwrap();
        assert!(again.has_a_list_of(&old) && old.has_a_list_of(&again));
        assert!(!again.is_same_as(&old) && old.is_same_as(&lists(&one, &one).unwrap()));
        let renewed = lists(&["redis://user:new@a", "redis://b"], &[]).unwrap();
        assert!(!renewed.is_same_as(&old), "another password needs other connections");

        let [short, of_both, of_new] = [&old, &both, &new].map(|lists| lists.short_names(b""));
        assert_eq!(of_both, format!("{short}+{of_new}"));
        let prefixed = both.short_names(b"app:");
        assert!(
            prefixed.starts_with(&format!("{of_both}/")) && prefixed != both.short_names(b"web:")
        );
        assert_eq!((again.short_names(b""), short.len()), (short, 8));
        assert_eq!(both.to_string(), "a:6379 b:6379 and next b:6379 c:6379");

        let more = lists(&["redis://a", "redis://b", "redis://c"], &[]).unwrap();
        assert!(
            !more.has_a_list_of(&old) && !old.has_a_list_of(&more),
            "a part of a list is another list"
        );
        let database = lists(&["redis://a/1", "redis://b"], &[]).unwrap();
        assert!(!database.has_a_list_of(&old), "other keys");
    }

    /// Both lists get the validation of a single list.
    #[test]
    fn both_node_lists_are_validated() {
        assert!(matches!(lists(&[], &["redis://a"]), Err(BuildError::NoNodes)));
        let twice = lists(&["redis://a"], &["redis://b", "redis://c", "redis://b"]);
        assert!(matches!(twice, Err(BuildError::DuplicateNode { first: 1, second: 3, .. })));
        let many: Vec<_> = (0..40).map(|port| format!("redis://a:{}", port + 1)).collect();
        let others: Vec<_> = (0..40).map(|port| format!("redis://b:{}", port + 1)).collect();
        let [many, others] =
            [&many, &others].map(|urls| urls.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(matches!(lists(&many, &others), Err(BuildError::TooManyNodes { given: 80, .. })));
    }

    /// The search for duplicates compares all pairs, which would take minutes for a huge list.
    #[test]
    fn an_overlong_list_is_refused_before_its_nodes_are_compared() {
        let many = ["redis://a"; MAX_NODES + 1];
        for (present, next) in [(&many[..], &[][..]), (&many[..1], &many[..])] {
            assert!(matches!(
                lists(present, next),
                Err(BuildError::TooManyNodes { given, .. }) if given == many.len()
            ));
        }
    }
}
