//! Recognises node lists that cannot work because of how the servers are related, and says which
//! address to use instead.

use crate::client::error::BuildError;
use crate::node::State;
use crate::protocol::lock::{NodeId, NodeSet};
use crate::protocol::nodes::restart::Role;
use crate::runtime::epoch::Epoch;

/// The error for a list that has no quorum without these replicas and misconfigured nodes.
pub(super) fn error(epoch: &Epoch, replicas: NodeSet, misconfigured: NodeSet) -> BuildError {
    let mut reasons: Vec<_> =
        [sentinels(epoch), one_group(epoch, replicas)].into_iter().flatten().collect();
    for node in misconfigured.filter(|node| epoch.node_table.group(*node).monitored.is_none()) {
        let state = epoch.nodes.get(node.index()).map(|node| node.state().borrow().clone());
        if let Some(State::Down(why)) = state {
            reasons.push(format!("{node} {}: {why}", name(epoch, node)));
        }
    }
    BuildError::Topology { reason: reasons.join("; ") }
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

fn one_group(epoch: &Epoch, mut replicas: NodeSet) -> Option<String> {
    let replica = replicas.next()?;
    let members = same_history(epoch, replica);
    let primary =
        { members }.find(|node| epoch.node_table.server_info(*node).role == Some(Role::Primary));
    let replica_count = match primary {
        Some(primary) => epoch.node_table.group(primary).replicas.len().max(members.len() - 1),
        None => members.len(),
    };
    let confirm = replica_count.div_ceil(2);

    let known_name = name(epoch, primary.unwrap_or(replica));
    let (server, database) = split_database(&known_name);
    let url = match primary {
        Some(_) => url(&known_name, ""),
        None if server.starts_with("tls://") => format!("rediss://PRIMARY{database}"),
        None => format!("redis://PRIMARY{database}"),
    };

    let mut text = format!(
        "{} replicate the same data, and replicas do not vote. Give the whole group as one node: \
         {url}?confirm={confirm}, or a redis+sentinel:// or redis+cluster:// address, which \
         follows a failover",
        list(members)
    );
    if !database.is_empty() {
        text += ". Keep the database number";
    }
    if primary.is_none() {
        text +=
            ". If the primary has further replicas, set confirm to half their total, rounded up";
    }
    Some(text)
}

fn sentinels(epoch: &Epoch) -> Option<String> {
    let nodes: NodeSet = epoch
        .quorum
        .all()
        .filter(|node| epoch.node_table.group(*node).monitored.is_some())
        .collect();
    let names: Vec<_> = nodes.map(|node| name(epoch, node)).collect();
    let (first, database) = split_database(names.first()?);
    let first = url(first, "+sentinel");
    let others = names[1..].iter().map(|name| split_database(name).0.trim_start_matches("tls://"));
    let others: Vec<_> = others.map(|seed| format!("addr={seed}")).collect();
    let query = if others.is_empty() { String::new() } else { format!("?{}", others.join("&")) };

    let groups = epoch.node_table.group({ nodes }.next()?).monitored?;
    let (group, choices) = match groups.as_slice() {
        [group] => (&**group, String::new()),
        [] => ("NAME", String::new()),
        groups => ("NAME", format!(", where NAME is one of {}", groups.join(", "))),
    };

    let are = if nodes.len() == 1 { "is a Sentinel" } else { "are Sentinels" };
    Some(format!(
        "{} {are} and cannot store locks. Use the one address \
         {first}/{group}{database}{query}{choices} (with more than two replicas, add the option \
         confirm: half their number, rounded up)",
        list(nodes)
    ))
}

pub(super) fn name(epoch: &Epoch, node: NodeId) -> String {
    epoch.nodes.get(node.index()).map(|node| node.address().to_string()).unwrap_or_default()
}

/// Splits a node's name before the `/` of its database, if it has one.
fn split_database(name: &str) -> (&str, &str) {
    let is_database = |slash: &usize| name[slash + 1..].parse::<u32>().is_ok();
    name.split_at(name.rfind('/').filter(is_database).unwrap_or(name.len()))
}

/// The URL of a node's name, with a suffix for its scheme.
fn url(name: &str, suffix: &str) -> String {
    match (name.strip_prefix("tls://"), name.strip_prefix("unix:")) {
        (Some(server), _) => format!("rediss{suffix}://{server}"),
        (_, Some(path)) => format!("unix://{path}"),
        _ => format!("redis{suffix}://{name}"),
    }
}

fn list(nodes: NodeSet) -> String {
    nodes.map(|node| node.to_string()).collect::<Vec<_>>().join(", ")
}
