//! The refusal of a job whose records the nodes can lose, and its cures.

use super::AcquireError;
use crate::client::error::NodeTroubles;
use crate::config::BuilderOption::AllowVolatileRecords;
use crate::protocol::lock::message::Key;
use crate::protocol::lock::{NodeId, NodeSet};
use crate::protocol::nodes::replicas::safe_confirm;
use crate::protocol::primitives::once::VolatileNodes;
use crate::runtime::epoch::Epoch;
use crate::runtime::query::job::is_replicated;

const WITHOUT_EVICTION: &str = "Jobs need a server of their own, with maxmemory-policy noeviction";

const IN_GROUP: &str = "A job with one attempt cannot rely on replicas, since they copy a primary \
                        that has restarted empty";

const WITH_FILE: &str = "To get appendonly yes, follow \"Change persistence\" in \
                         docs/operations.md: a server that is only restarted with that setting \
                         loses all its data";

impl AcquireError {
    /// The refusal of a job, with the settings of each of these `nodes`, and the cures.
    pub(crate) fn volatile_records(key: Key, nodes: VolatileNodes, epoch: &Epoch) -> Self {
        let described: Vec<_> =
            nodes.all().filter_map(|node| describe(node, nodes, epoch)).collect();
        let mut sentences = vec![described.join("; ")];

        if !nodes.by_eviction.is_empty() {
            sentences.push(WITHOUT_EVICTION.to_owned());
        }
        if !nodes.by_restart.is_empty() {
            let single: NodeSet =
                nodes.by_restart.filter(|node| !is_replicated(epoch, *node)).collect();
            if single != nodes.by_restart {
                sentences.push(IN_GROUP.to_owned());
            }
            sentences.push(WITH_FILE.to_owned());
            if !single.is_empty() {
                sentences.push(without_file(single, epoch));
            }
        }
        sentences.push(format!(
            "Or accept with {AllowVolatileRecords} that a finished job can run again"
        ));
        sentences.extend(epoch.test_mode_advice());

        Self::VolatileRecords {
            key,
            can_evict: !nodes.by_eviction.is_empty(),
            lacks_append_only_file: !nodes.by_restart.is_empty(),
            nodes: NodeTroubles::new(sentences.join(". ")),
        }
    }
}

/// The node with the settings that make it lose records.
fn describe(node: NodeId, nodes: VolatileNodes, epoch: &Epoch) -> Option<String> {
    let policy = epoch.node_table.server_info(node).active_eviction();
    let mut settings = Vec::from_iter(policy.map(|it| format!("maxmemory-policy {it}")));
    if nodes.by_restart.contains(node) {
        settings.push("appendonly no".to_owned());
    }
    let address = epoch.nodes.get(node.index())?.address();
    Some(format!("{node} {address} has {}", settings.join(" and ")))
}

/// The cure for hosted `nodes` that offer no append-only file.
///
/// `confirm` also needs `WAIT`. The client does not try that on a server without replicas, where
/// the documented ACL forbids it, and each connection would leave an entry in `ACL LOG`.
fn without_file(nodes: NodeSet, epoch: &Epoch) -> String {
    let table = &epoch.node_table;
    if !{ nodes }.all(|node| table.server_info(node).has_confirm_fields) {
        return "If your provider lacks that setting, use another server for jobs".to_owned();
    }

    let servers = |node| table.group(node).replicas.iter().filter(|it| !it.is_tool()).count();
    let replicas = nodes.map(servers).max().unwrap_or_default();
    let (add, confirm) = match replicas {
        0 => ("add a replica, then ", 1),
        _ => ("", safe_confirm(replicas)),
    };
    format!(
        "If your provider lacks that setting, {add}set confirm={confirm} in the address, and use \
         noeviction. That needs WAIT; without it, use another server for jobs"
    )
}
