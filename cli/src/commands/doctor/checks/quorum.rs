//! Checks of the list of nodes, and of whether a majority of them grants locks.

use std::time::Duration;

use redquorum::NodeFault;

use super::connection::advice_on_refusal;
use super::restart_delay;
use crate::client::nodes::{ListRole, lists, node_names};
use crate::client::quorum::majority;
use crate::commands::doctor::change::Change;
use crate::commands::doctor::fix::{Fix, Note};
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::survey::{Delay, NodeView, Survey};
use crate::output::format::{count, time};

pub fn same_server(survey: &Survey) -> Vec<Finding> {
    let duplicates = survey.reachable().filter_map(|(index, ..)| {
        let first = survey.duplicate_of(index)?;
        let fix = Fix::advise("replace this address by an independent server's, or remove it");
        let what = format!("is the same server as n{}", first + 1);
        Some(Finding::new(what, fix.changes_nodes()).on(index))
    });
    duplicates.collect()
}

/// Reports primaries that have the same marker key, which indicates copied data. A replica also has
/// its primary's marker, but is reported by the `replica` check.
pub fn copied_data(survey: &Survey) -> Vec<Finding> {
    let marked: Vec<_> = survey
        .distinct()
        .filter(|(.., server)| !server.as_read_by_clients().is_replica() && server.marker.is_some())
        .collect();

    let copies = marked.iter().filter_map(|(index, endpoint, server)| {
        let (first, ..) = marked
            .iter()
            .find(|(earlier, _, other)| earlier < index && other.marker == server.marker)?;
        let key = survey.marker_key();
        let what = format!("has the same ID as n{} in its key {key}", first + 1);
        let fix = Fix::advise(
            "if the two servers share a data directory, first give each its own. Then delete this \
             key, so that clients store a new ID",
        )
        .run(endpoint, server, &[Change::DeleteMarker(key)]);
        Some(Finding::new(what, fix.note(Note::Restart)).on(*index))
    });
    copies.collect()
}

pub fn slow(survey: &Survey) -> Vec<Finding> {
    let mut took: Vec<_> = survey.distinct().filter_map(|(.., server)| server.round_trip).collect();
    took.sort();
    // The latency of a quorum is that of its slowest member.
    let Some(quorum_latency) = took.get(survey.endpoints.len() / 2).copied() else {
        return Vec::new();
    };
    if quorum_latency * 10 <= survey.ttl {
        return Vec::new();
    }

    let what = format!(
        "a majority of the nodes replies after {}, which is slow for a TTL of {:?}",
        time(quorum_latency),
        survey.ttl
    );
    let advice = format!(
        "use nearer nodes, or a TTL of {:?} or more",
        quorum_latency.max(Duration::from_millis(1)) * 10
    );
    vec![Finding::new(what, Fix::advise(advice).changes_nodes().raises_ttl())]
}

/// Reports nodes that refuse locks, except those in `named`, for which another check gives the
/// reason.
pub fn refuses_locks(survey: &Survey, named: &[usize]) -> Vec<Finding> {
    let refusing = survey.probes.iter().enumerate().filter(|(index, _)| !named.contains(index));
    let findings = refusing.filter_map(|(index, node)| {
        let why = node.outage.as_ref()?;
        if survey.servers.get(index).is_some_and(|server| server.stalls_on_writes) {
            let advice = "the cause is not known. The server may have paused writes, which CLIENT \
                          UNPAUSE or FAILOVER ABORT ends; do not run those during a failover or \
                          shutdown. Or its disk may stall, or the network may drop large packets";
            let what = "grants no locks: it has replied to reads, but not to a batch of writes";
            return Some(Finding::new(what, Fix::advise(advice)).on(index));
        }

        // The client's refusal has its own cure.
        if node.is_refused() {
            let what = format!("is refused by clients: {}", why.observed());
            let fix = Fix::advise(why.cure().as_deref().unwrap_or("correct that"));
            return Some(Finding::new(what, fix).on(index));
        }

        let fix = match node.fault.unwrap_or(NodeFault::Other) {
            NodeFault::Timeout | NodeFault::TlsTimeout | NodeFault::HandshakeTimeout => {
                Fix::advise("set a longer --connect-timeout, or use a nearer node").changes_nodes()
            }
            fault => Fix::advise(advice_on_refusal(fault)),
        };
        Some(Finding::new(format!("grants no locks: {why}"), fix).on(index))
    });
    findings.collect()
}

pub fn no_majority(survey: &Survey) -> Vec<Finding> {
    let lists = lists(survey.probes.iter().enumerate(), |(_, node)| node.list);
    lists.into_iter().filter_map(|(role, list)| no_majority_of(survey, role, &list)).collect()
}

fn no_majority_of(survey: &Survey, role: ListRole, list: &[(usize, &NodeView)]) -> Option<Finding> {
    // `list` is empty if the library rejected it because of a duplicate. Count the distinct
    // reachable servers in that case.
    let (nodes, voting) = if list.is_empty() {
        let primaries =
            survey.distinct().filter(|(.., server)| !server.as_read_by_clients().is_replica());
        (survey.endpoints.len(), primaries.count())
    } else {
        (list.len(), list.iter().filter(|(_, node)| node.votes).count())
    };
    let needed = majority(nodes);
    if voting >= needed {
        return None;
    }

    // The nodes that lack nothing but time, in the order in which they will vote.
    let mut delayed: Vec<_> = list
        .iter()
        .filter(|(_, node)| node.outage.is_none())
        .filter_map(|(index, node)| Some((node.delay?, *index)))
        .collect();
    delayed.sort();
    let Some((delay, _)) = delayed.get(needed - voting - 1) else {
        let usable = voting + delayed.len();
        let cause = if nodes == 1 && role == ListRole::Only {
            "it cannot use its only node".to_owned()
        } else {
            format!("{usable} of {nodes} {role} can be used, and it needs {needed}")
        };
        let what = format!("a client with doctor's settings gets no lock: {cause}");
        let advice = "repair the nodes. Without --only and --ignore, doctor names each one's fault";
        return Some(Finding::new(what, Fix::advise(advice)));
    };

    let mut indexes: Vec<_> = delayed.iter().map(|(_, index)| *index).collect();
    indexes.sort_unstable();
    let hides_age = indexes.iter().any(|index| survey.servers[*index].hides_age());
    let names = node_names(indexes.iter().copied());
    Some(match *delay {
        Delay::EndsIn(left) if hides_age => Finding::new(
            format!("new clients get no lock for their first {} (waiting for {names})", time(left)),
            Fix::advise("allow INFO and TIME (ACL +info +time), if your service lets you"),
        )
        .because(
            "some nodes report no uptime or no time, so each new client waits as if they had just \
             restarted. Clients that are already running can get locks",
        ),
        Delay::EndsIn(left) => {
            let what =
                format!("new clients get no lock for another {} (waiting for {names})", time(left));
            restart_delay::waiting(survey, &indexes, what, left)
        }
        Delay::NotBegun => restart_delay::without_marker(
            survey,
            &indexes,
            &format!("new clients get no lock from {names}"),
        ),
    })
}

pub fn even(survey: &Survey) -> Vec<Finding> {
    // During a reconfiguration, check the next list.
    let nodes = match lists(survey.probes.iter(), |node| node.list).pop() {
        Some((ListRole::Next, list)) => list.len(),
        _ => survey.endpoints.len(),
    };
    if nodes % 2 == 1 || nodes == 0 {
        return Vec::new();
    }

    let what = format!("there are {nodes} nodes, and a lock needs {} of them", majority(nodes));
    let fix = Fix::advise(format!("use {} nodes, or {}", nodes + 1, count(nodes - 1, "node")));
    vec![Finding::new(what, fix.changes_nodes())]
}

pub fn one_node(survey: &Survey) -> Vec<Finding> {
    if !matches!(&survey.endpoints[..], [only] if !only.node.is_group())
        || survey.topology_error.is_some()
    {
        return Vec::new();
    }
    let fix = Fix::advise("if locks must go on meanwhile, use three or five independent servers");
    vec![Finding::new("there is only one node", fix.changes_nodes())]
}
