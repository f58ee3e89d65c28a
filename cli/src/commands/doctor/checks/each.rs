//! Runs a check on each node, server or group, and records to which its findings belong.

use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::ServerInfo;
use crate::commands::doctor::survey::{Group, Survey};
use crate::config::endpoint::Endpoint;

/// Checks each distinct reachable node. For a group, that is its primary.
pub fn each_node(
    survey: &Survey,
    check: impl Fn(usize, &Endpoint, &ServerInfo) -> Option<Finding>,
) -> Vec<Finding> {
    let found = survey
        .distinct()
        .filter_map(|(index, endpoint, server)| Some(check(index, endpoint, server)?.on(index)));
    found.collect()
}

/// Checks each replica that could be examined. `check` gets the index of its node.
pub fn each_replica(
    survey: &Survey,
    check: impl Fn(usize, &Endpoint, &ServerInfo) -> Option<Finding>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, ..) in survey.distinct() {
        for (endpoint, server) in survey.replicas_of(index) {
            if let Some(finding) = check(index, endpoint, server) {
                findings.push(finding.on(index).of_member("replica", &endpoint.name));
            }
        }
    }
    findings
}

/// Like [`each_node`], but also checks a group's replicas, since any of them may be promoted.
pub fn each_server(
    survey: &Survey,
    check: impl Fn(usize, &Endpoint, &ServerInfo) -> Option<Finding>,
) -> Vec<Finding> {
    [each_node(survey, &check), each_replica(survey, &check)].concat()
}

/// Like [`each_node`], but skips nodes that are replicated groups or should be configured as one.
pub fn each_plain(
    survey: &Survey,
    check: impl Fn(&Endpoint, &ServerInfo) -> Option<Finding>,
) -> Vec<Finding> {
    each_node(survey, |index, endpoint, server| {
        if survey.group(index).is_some() || survey.topology_error.is_some() {
            return None;
        }
        check(endpoint, server)
    })
}

/// Checks each connected node whose address names a group.
pub fn each_group(
    survey: &Survey,
    check: impl Fn(usize, &Group) -> Option<Finding>,
) -> Vec<Finding> {
    let connected = survey.probes.iter().enumerate().filter(|(_, node)| node.is_up);
    connected.filter_map(|(index, _)| Some(check(index, survey.group(index)?)?.on(index))).collect()
}
