//! Everything that `doctor` has collected from the nodes, as plain data. The checks read only this,
//! so that they can be tested on recordings.

use std::time::Duration;

use redquorum::{Explanation, GroupStatus, Health, NodeFault, NodeList, NodeVote, Scripts};

use super::members::Members;
use super::server::ServerInfo;
use crate::client::data_ages::DataAges;
use crate::client::nodes::{NodeProbe, fault};
use crate::config::endpoint::Endpoint;

/// Everything collected from the nodes, as input for the checks.
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub struct Survey {
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub endpoints: Vec<Endpoint>,
    /// One entry per node. For a replicated group, it describes the primary.
    pub servers: Vec<ServerInfo>,
    pub members: Vec<Members>,
    /// Why a client refuses to start, if the nodes are Sentinels, replicas or a misconfigured
    /// group.
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub topology_error: Option<Explanation>,
    /// The nodes of the running clients, if a new client is refused because it has others.
    pub conflicting_list: Option<String>,
    /// What is wrong with the prefix, if a new client is refused for that.
    pub stray_prefix: Option<String>,
    #[cfg_attr(test, serde(default))]
    pub allows_volatile_records: bool,
    /// The library's view of each node. Empty if it rejected the list because of a duplicate.
    pub probes: Vec<NodeView>,
    /// Fingerprints of the current and the next node list, as they appear in client names.
    pub lists: (String, Option<String>),
    /// Whether a change of nodes is under way: this command has a next list, or selects the check
    /// of a step.
    pub is_changing_nodes: bool,
    /// Fingerprint of the key prefix. Clients with a different prefix share no locks with this one.
    pub prefix_fingerprint: String,
    pub prefix: String,
    pub ttl: Duration,
    pub reply_timeout: Duration,
    pub delay_is_off: bool,
    pub ages: DataAges,
}

impl Survey {
    /// The key by which clients recognise a server's data, and notice that it is lost.
    pub fn marker_key(&self) -> String {
        format!("{}redquorum:node", self.prefix)
    }

    pub fn is_in_test_mode(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.node.is_test())
    }

    /// The status of the node's replicated group, if its address uses discovery or a `confirm` of
    /// at least 1.
    pub fn group(&self, index: usize) -> Option<&Group> {
        let group = self.probes.get(index)?.group.as_ref()?;
        (group.primary.is_some() || group.confirm > Some(0)).then_some(group)
    }

    /// The `confirm` option of the node's address. `None` if it has no such option, or is not a
    /// replicated group.
    pub fn confirm(&self, index: usize) -> Option<u8> {
        self.probes.get(index)?.group.as_ref()?.confirm
    }

    /// The node's replicas that could be examined.
    pub fn replicas_of(&self, index: usize) -> impl Iterator<Item = (&Endpoint, &ServerInfo)> {
        self.members.get(index).into_iter().flat_map(Members::reachable)
    }

    /// The node's primary, followed by the replicas that could be examined.
    pub fn servers_of(&self, index: usize) -> impl Iterator<Item = (&Endpoint, &ServerInfo)> {
        self.endpoints
            .get(index)
            .zip(self.servers.get(index))
            .into_iter()
            .chain(self.replicas_of(index))
    }

    /// The reachable nodes without duplicates, so that each server's faults are reported once.
    pub fn distinct(&self) -> impl Iterator<Item = (usize, &Endpoint, &ServerInfo)> {
        self.reachable().filter(|(index, ..)| self.duplicate_of(*index).is_none())
    }

    /// The nodes that were probed without an error.
    pub fn reachable(&self) -> impl Iterator<Item = (usize, &Endpoint, &ServerInfo)> {
        let all = self.endpoints.iter().zip(&self.servers).enumerate();
        all.filter(|(_, (_, server))| server.error.is_none())
            .map(|(index, (endpoint, server))| (index, endpoint, server))
    }

    /// The first earlier node that is the same server as node `index`.
    pub fn duplicate_of(&self, index: usize) -> Option<usize> {
        let run = |index: usize| self.servers.get(index)?.info.get("run_id");
        let name = |index: usize| self.endpoints.get(index).map(|endpoint| &endpoint.name);
        // If `INFO` is denied there is no run ID, and only the addresses can be compared.
        let is_same = |other: &usize| {
            name(*other) == name(index) || (run(index).is_some() && run(*other) == run(index))
        };
        self.reachable().map(|(other, ..)| other).take_while(|other| *other < index).find(is_same)
    }
}

/// A node as a new client sees it.
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub struct NodeView {
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub list: NodeList,
    pub is_up: bool,
    /// Why the client could not connect.
    pub connect_error: Option<String>,
    /// Why the node is down or refuses writes.
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub fault: Option<NodeFault>,
    /// Why the node grants no locks, unless it is only in its restart delay.
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub outage: Option<Explanation>,
    /// Whether the node's grants count now.
    pub votes: bool,
    pub delay: Option<Delay>,
    /// Whether evictions have caused that delay.
    #[cfg_attr(test, serde(default))]
    pub is_delayed_by_eviction: bool,
    /// Whether the client uses native commands instead of scripts.
    pub uses_native_commands: bool,
    pub group: Option<Group>,
}

impl NodeView {
    pub fn of(node: &NodeProbe) -> Self {
        let status = &node.status;
        Self {
            list: status.list,
            is_up: status.health == Health::Up,
            connect_error: match &status.health {
                Health::Down(why) => Some(why.clone()),
                _ => None,
            },
            fault: fault(status),
            outage: node.outage(),
            votes: node.votes(),
            delay: match status.vote {
                NodeVote::TooYoung { remaining: Some(left) } => Some(Delay::EndsIn(left)),
                NodeVote::TooYoung { remaining: None } => Some(Delay::NotBegun),
                _ => None,
            },
            is_delayed_by_eviction: status.is_delayed_by_eviction,
            uses_native_commands: status.scripts == Some(Scripts::Replaced),
            group: status.group.as_ref().map(Group::of),
        }
    }

    /// Whether a new client refuses the node, because its set-up could give a lock two holders.
    pub fn is_refused(&self) -> bool {
        self.fault == Some(NodeFault::Unsafe)
    }
}

/// A node's restart delay. The one that ends later is the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub enum Delay {
    EndsIn(Duration),
    /// The delay begins once a client has stored the marker.
    NotBegun,
}

/// A primary and its replicas.
#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub struct Group {
    /// The address that Sentinel or the cluster named. `None` for a plain address.
    pub primary: Option<String>,
    pub replicas: Vec<Replica>,
    pub confirm: Option<u8>,
    /// Why the primary is not confirmed.
    #[cfg_attr(test, serde(with = "super::tests::recording"))]
    pub unconfirmed: Option<Explanation>,
}

#[cfg_attr(test, derive(serde::Serialize, serde::Deserialize))]
pub struct Replica {
    pub address: String,
    pub in_sync: bool,
}

impl Group {
    fn of(group: &GroupStatus) -> Self {
        let replicas = group.replicas.iter().map(|replica| Replica {
            address: replica.address.to_string(),
            in_sync: replica.in_sync,
        });
        Self {
            primary: group.primary.as_deref().map(str::to_owned),
            replicas: replicas.collect(),
            confirm: group.confirm,
            unconfirmed: group.error.as_ref().map(|why| why.explanation().clone()),
        }
    }
}
