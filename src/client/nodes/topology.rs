//! Recognises node lists that cannot work because of how the servers are related, and says which
//! address to use instead.

use crate::client::error::BuildError;
use crate::node::State;
use crate::node::redis::address::Address;
use crate::protocol::lock::message::Explanation;
use crate::protocol::lock::{NodeId, NodeSet};
use crate::protocol::nodes::replicas::safe_confirm;
use crate::protocol::nodes::restart::Role;
use crate::runtime::epoch::Epoch;

/// The error for a list that has no quorum without these replicas and misconfigured nodes.
pub(super) fn error(epoch: &Epoch, replicas: NodeSet, misconfigured: NodeSet) -> BuildError {
    let mut reasons: Vec<_> =
        [sentinels(epoch), one_group(epoch, replicas)].into_iter().flatten().collect();
    for node in misconfigured.filter(|node| epoch.node_table.group(*node).monitored.is_none()) {
        let state = epoch.nodes.get(node.index()).map(|node| node.state().borrow().clone());
        if let Some(State::Down(why)) = state {
            reasons.push(why.explanation().after(format_args!("{node} {}: ", name(epoch, node))));
        }
    }
    let explanation = Explanation::join(&reasons);
    BuildError::Topology { reason: explanation.to_string(), explanation }
}

/// The replicas that share their replication ID with another node. A lone replica is not among
/// them: it may be a hosted primary in the middle of a failover.
pub(super) fn replicas_of_listed_servers(epoch: &Epoch) -> NodeSet {
    let is_replica =
        |node: &NodeId| epoch.node_table.server_info(*node).role == Some(Role::Replica);
    epoch
        .quorum
        .all()
        .filter(is_replica)
        .filter(|node| same_history(epoch, *node).len() > 1)
        .collect()
}

fn same_history(epoch: &Epoch, node: NodeId) -> NodeSet {
    let history = |node| epoch.node_table.server_info(node).replication;
    let own = history(node);
    epoch.quorum.all().filter(|other| own.is_some() && history(*other) == own).collect()
}

fn one_group(epoch: &Epoch, mut replicas: NodeSet) -> Option<Explanation> {
    let replica = replicas.next()?;
    let members = same_history(epoch, replica);
    let primary =
        { members }.find(|node| epoch.node_table.server_info(*node).role == Some(Role::Primary));
    let replica_count = match primary {
        Some(primary) => epoch.node_table.group(primary).replicas.len().max(members.len() - 1),
        None => members.len(),
    };
    let confirm = safe_confirm(replica_count);

    let address = server_address(epoch, primary.unwrap_or(replica))?;
    let url = match primary {
        Some(_) => address.with_confirm(confirm).redacted_url(),
        None => {
            format!("{}://PRIMARY{}?confirm={confirm}", address.scheme(), address.database_path())
        }
    };

    let observed = format!("{} replicate the same data, and replicas do not vote", list(members));
    let mut cure = format!(
        "Give the whole group as one node: {url}, or a redis+sentinel:// or redis+cluster:// \
         address, which follows a failover"
    );
    if address.database() != 0 {
        cure += ". Keep the database number";
    }
    if primary.is_none() {
        cure +=
            ". If the primary has further replicas, set confirm to half their total, rounded up";
    }
    Some(Explanation::sentences(observed, cure))
}

fn sentinels(epoch: &Epoch) -> Option<Explanation> {
    let nodes: NodeSet = epoch
        .quorum
        .all()
        .filter(|node| epoch.node_table.group(*node).monitored.is_some())
        .collect();
    let first = server_address(epoch, { nodes }.next()?)?;
    let (scheme, database) = (first.scheme(), first.database_path());
    let seed = first.endpoint().map_or("HOST:PORT".to_owned(), |seed| seed.to_string());
    let others = nodes.skip(1).filter_map(|node| server_address(epoch, node)?.endpoint());
    let others: Vec<_> = others.map(|seed| format!("addr={seed}")).collect();
    let query = if others.is_empty() { String::new() } else { format!("?{}", others.join("&")) };

    let groups = epoch.node_table.group({ nodes }.next()?).monitored?;
    let (group, choices) = match groups.as_slice() {
        [group] => (&**group, String::new()),
        [] => ("NAME", String::new()),
        groups => ("NAME", format!(", where NAME is one of {}", groups.join(", "))),
    };

    let are = if nodes.len() == 1 { "is a Sentinel" } else { "are Sentinels" };
    Some(Explanation::sentences(
        format!("{} {are} and cannot store locks", list(nodes)),
        format_args!(
            "Use the one address {scheme}+sentinel://{seed}/{group}{database}{query}{choices} \
             (with more than two replicas, add the option confirm: half their number, rounded up)"
        ),
    ))
}

pub(super) fn name(epoch: &Epoch, node: NodeId) -> String {
    epoch.nodes.get(node.index()).map(|node| node.address().to_string()).unwrap_or_default()
}

fn server_address(epoch: &Epoch, node: NodeId) -> Option<&Address> {
    epoch.addresses.get(node.index())?.as_redis()
}

fn list(nodes: NodeSet) -> String {
    nodes.map(|node| node.to_string()).collect::<Vec<_>>().join(", ")
}
