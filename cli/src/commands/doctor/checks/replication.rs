//! Checks of servers that replicate, or belong to a cluster, although their address does not say
//! so.

use redquorum::protocol::nodes::replicas::safe_confirm;

use super::each::{each_node, each_plain};
use crate::commands::doctor::change::{Change, Setting};
use crate::commands::doctor::fix::{Fix, Note};
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::ServerInfo;
use crate::commands::doctor::survey::Survey;
use crate::config::endpoint::{Endpoint, host_and_port};
use crate::output::format::count;

/// Follows advice to use `confirm=1` on a primary whose replicas `doctor` has not counted.
const MORE_REPLICAS: &str =
    "if the primary has more than two replicas, set confirm to half their number, rounded up";

/// The `confirm` for a primary that has so many replicas, and is meant to have at least one.
pub fn advised_confirm(replicas: usize) -> usize {
    safe_confirm(replicas.max(1))
}

/// The `host:port` of a replica's primary.
fn primary_of(replica: &ServerInfo) -> Option<String> {
    Some(host_and_port(replica.field("master_host")?, replica.field("master_port")?.parse().ok()?))
}

/// Whether `replica` replicates `server`. One that has not synchronised yet has a different
/// replication ID, so the address is compared too.
fn follows(replica: &ServerInfo, endpoint: &Endpoint, server: &ServerInfo) -> bool {
    replica.as_read_by_clients().is_replica()
        && (replica.field("master_replid") == server.field("master_replid")
            || primary_of(replica).as_ref() == Some(&endpoint.name))
}

pub fn replica(survey: &Survey) -> Vec<Finding> {
    // If the configured nodes are members of one replicated group, `no-primary` suggests the
    // group's address.
    if survey.topology_error.is_some() {
        return Vec::new();
    }

    each_node(survey, |index, endpoint, server| {
        if !server.as_read_by_clients().is_replica() {
            return None;
        }
        let primary = primary_of(server);
        let what = format!("is a replica of {}", primary.as_deref().unwrap_or("another server"));

        let listed_primary = survey.distinct().find(|(_, endpoint, other)| {
            !other.as_read_by_clients().is_replica() && follows(server, endpoint, other)
        });
        if let Some((listed, ..)) = listed_primary {
            // A replica is read-only, so its marker can be deleted only after promotion.
            let changes = [Change::Detach, Change::DeleteMarker(survey.marker_key())];
            let advice = format!(
                "its primary is already your node n{}, so list an independent server in this \
                 one's place. Only if this server became a replica by mistake, detach it",
                listed + 1
            );
            let fix = Fix::advise(advice).run(endpoint, server, &changes);
            return Some(Finding::new(what, fix.note(Note::Persist).changes_nodes()));
        }

        let primary = primary.as_deref().unwrap_or("HOST:PORT");
        let database = match endpoint.info.redis_settings().db() {
            0 => String::new(),
            database => format!("/{database}"),
        };
        let confirm = survey.confirm(index).unwrap_or(1).max(1);
        let mut fix = Fix::advise(format!(
            "use the primary's address instead: {primary}{database}?confirm={confirm}, with the \
             same scheme and login, and any other options"
        ));
        if survey.confirm(index).is_some() {
            fix = fix.and("if this address follows failovers by itself, wait until it has");
        } else {
            fix = fix.and(MORE_REPLICAS);
        }
        if survey.endpoints.len() > 1 {
            fix = fix.changes_nodes();
        }
        Some(Finding::new(what, fix))
    })
}

/// A non-zero secondary replication ID shows that this primary was once a replica.
pub fn promoted(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |endpoint, server| {
        let former_id = server.field("master_replid2")?;
        if server.field("role") != Some("master") || former_id.bytes().all(|byte| byte == b'0') {
            return None;
        }
        let advice = format!(
            "if that was a failover, and can happen again, {} in every client. Otherwise there is \
             nothing to do",
            endpoint.set_confirm(advised_confirm(server.replicas().len()))
        );
        Some(Finding::new("is a primary that was once a replica", Fix::advise(advice)))
    })
}

pub fn needs_replicas(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |endpoint, server| {
        let wanted = server.setting_number("min-replicas-to-write").filter(|wanted| *wanted > 0)?;
        let connected = server.replicas().len();
        let mut what = format!("has min-replicas-to-write {wanted}");
        if server.field("connected_slaves").is_some() {
            what += &format!(", and {}", count(connected, "replica"));
        }

        let confirm = advised_confirm(connected.max(usize::try_from(wanted).ok()?));
        let fix = Fix::advise(format!(
            "if this server is meant to have replicas, keep them running, and {} in every client. \
             Only if it is meant to have none, remove the setting",
            endpoint.set_confirm(confirm)
        ))
        .configure(endpoint, server, Setting::NoMinReplicas);
        Some(Finding::new(what, fix))
    })
}

/// Reports primaries that clients refuse because they have or hide replicas, but no `confirm`
/// option. Replicas that are themselves configured as nodes are reported by [`replica`] instead.
pub fn has_replicas(survey: &Survey) -> Vec<Finding> {
    each_node(survey, |index, endpoint, server| {
        let is_accepted = survey.probes.get(index).is_some_and(|node| !node.is_refused());
        if is_accepted || endpoint.node.has_confirm() {
            return None;
        }
        let without_confirm = format!(
            "use independent servers instead. If you accept that a failover can give a lock two \
             holders, use fencing tokens, and {}",
            endpoint.set_confirm(0)
        );
        let info = server.as_read_by_clients();
        let count_shown = server.field_number("connected_slaves");
        let is_hidden = info.may_hide_replicas();
        let Some(all) = count_shown.filter(|_| !is_hidden) else {
            if server.field("role") != Some("master") {
                return None;
            }
            let fix = Fix::advise(format!(
                "ask your provider whether it can fail over. If not, {}. If so, {without_confirm}",
                endpoint.set_confirm(0)
            ));
            let what = "hides in INFO whether it has replicas";
            return Some(Finding::new(what, fix.changes_nodes()));
        };

        let tools = info.replicas().iter().filter(|it| it.is_tool()).count();
        let all = usize::try_from(all).unwrap_or(usize::MAX).saturating_sub(tools);
        let listed = survey.distinct().filter(|(.., other)| follows(other, endpoint, server));
        if all <= listed.count() {
            return None;
        }

        let confirm = advised_confirm(all);
        let fix = if server.supports_confirm() {
            Fix::advise(format!(
                "{} in every client. Locks are then granted only while at least {} can be \
                 reached. Only if nothing ever promotes a replica, or if you accept two holders \
                 after a failover, write confirm=0 instead",
                endpoint.set_confirm(confirm),
                count(confirm, "replica")
            ))
        } else {
            Fix::advise(format!(
                "the address option confirm would prevent that, but this server lacks WAIT or \
                 INFO's replication fields. So {without_confirm}"
            ))
            .changes_nodes()
        };
        let what = format!("has {}, and its address has no confirm", count(all, "replica"));
        Some(Finding::new(what, fix))
    })
}

pub fn sharded_cluster(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |_, server| {
        if !server.is_shard {
            return None;
        }
        let advice = "give the whole cluster as one node, redis+cluster://HOST:PORT?confirm=1, and \
                      use a prefix in braces, such as --prefix '{locks}:'. Stop all clients first: \
                      those with different prefixes or servers can hold the same lock";
        let fix = Fix::advise(advice).and(MORE_REPLICAS);
        Some(Finding::new("is one shard of a Redis Cluster", fix))
    })
}

pub fn cluster(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |_, server| {
        if server.field("cluster_enabled") != Some("1") || server.is_shard {
            return None;
        }
        let advice = "use a redis+cluster:// address with a prefix in braces, such as --prefix \
                      '{locks}:', or a server with cluster-enabled no. Stop all clients first: \
                      those with different prefixes or servers can hold the same lock";
        Some(Finding::new("has cluster-enabled yes, but a plain address", Fix::advise(advice)))
    })
}
