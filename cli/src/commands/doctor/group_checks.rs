//! Faults of replicated groups, and of nodes that should be given as one.

use redquorum::{GroupStatus, Health};

use super::model::{Finding, Fix, Survey};
use super::probe::ProbeError;

/// Checks each connected node whose address names a group.
fn each(survey: &Survey, check: impl Fn(&GroupStatus) -> Option<(String, Fix)>) -> Vec<Finding> {
    let connected = survey.probes.iter().enumerate().filter(|(_, node)| node.status.health == Health::Up);
    let found = connected.filter_map(|(index, _)| {
        let (what, fix) = check(survey.group(index)?)?;
        Some(Finding { node: Some(index), what, fix })
    });
    found.collect()
}

pub fn wrong_address(survey: &Survey) -> Vec<Finding> {
    let of_nodes = survey.servers.iter().enumerate().filter_map(|(index, server)| match &server.error {
        Some(ProbeError::NoPrimary(why)) => Some(Finding {
            node: Some(index),
            what: format!("has no usable primary: {why}"),
            fix: Fix::advice("correct the address or the permissions, or start the servers that it names"),
        }),
        _ => None,
    });
    match &survey.topology_error {
        Some(error) => {
            let what = "the addresses do not fit the servers' replication".to_owned();
            vec![Finding { node: None, what, fix: Fix::advice(error) }]
        }
        None => of_nodes.collect(),
    }
}

pub fn unconfirmed(survey: &Survey) -> Vec<Finding> {
    each(survey, |group| {
        let why = group.unconfirmed.as_ref()?;
        Some(("does not vote: its primary is not confirmed".to_owned(), Fix::advice(&**why)))
    })
}

pub fn no_spare_replica(survey: &Survey) -> Vec<Finding> {
    each(survey, |group| {
        let confirm =
            usize::from(group.confirm.filter(|confirm| *confirm > 0 && group.unconfirmed.is_none())?);
        let in_sync = group.replicas.iter().filter(|replica| replica.in_sync).count();
        (in_sync <= confirm).then(|| {
            let fix = format!("run {} servers in the group, and restore any that is down", 2 * confirm + 1);
            (format!("needs all of its replicas in sync ({in_sync}) for confirm={confirm}"), Fix::advice(fix))
        })
    })
}

pub fn layout(survey: &Survey) -> Vec<Finding> {
    each(survey, |group| {
        let fix = Fix::advice("nothing, if every client of these locks has the same confirm");
        group.unconfirmed.is_none().then(|| (format!("is a replicated group: {group}"), fix))
    })
}
