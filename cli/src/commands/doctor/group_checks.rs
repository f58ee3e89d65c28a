//! Checks for replicated groups, and for nodes that should be configured as one.

use redquorum::{GroupStatus, Health};

use super::fault_advice::{advice_on_connection, advice_on_refusal};
use super::model::{Finding, Fix, Survey};
use super::node_checks::each_replica;
use super::probe::{ProbeError, rejects_connections};
use crate::output::format::strip_errno;

/// Checks each connected node whose address names a group. `check` also gets the node's index.
pub fn each_group(
    survey: &Survey,
    check: impl Fn(usize, &GroupStatus) -> Option<(String, Fix)>,
) -> Vec<Finding> {
    let connected =
        survey.probes.iter().enumerate().filter(|(_, node)| node.status.health == Health::Up);
    let found = connected.filter_map(|(index, _)| {
        let (what, fix) = check(index, survey.group(index)?)?;
        Some(Finding { node: Some(index), what, fix })
    });
    found.collect()
}

pub fn wrong_address(survey: &Survey) -> Vec<Finding> {
    let of_nodes =
        survey.servers.iter().enumerate().filter_map(|(index, server)| match &server.error {
            Some(ProbeError::NoPrimary(why)) => Some(Finding {
                node: Some(index),
                what: format!("has no usable primary: {why}"),
                fix: Fix::advice(
                    match survey.probes.get(index).and_then(|node| node.status.fault) {
                        Some(fault) if rejects_connections(fault) || fault.stops_all_writes() => {
                            advice_on_refusal(fault)
                        }
                        fault => fault.and_then(advice_on_connection).unwrap_or(
                            "correct the address or the permissions, or start the servers that it \
                             names",
                        ),
                    },
                ),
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
    each_group(survey, |_, group| {
        let why = group.unconfirmed.as_ref()?;
        Some(("does not vote: its primary is not confirmed".to_owned(), Fix::advice(&**why)))
    })
}

pub fn no_spare_replica(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |_, group| {
        let confirm = usize::from(
            group.confirm.filter(|confirm| *confirm > 0 && group.unconfirmed.is_none())?,
        );
        let in_sync = group.replicas.iter().filter(|replica| replica.in_sync).count();
        (in_sync <= confirm).then(|| {
            let fix = format!(
                "run {} servers in the group, and restore any that is down",
                2 * confirm + 1
            );
            (
                format!("needs all of its replicas in sync ({in_sync}) for confirm={confirm}"),
                Fix::advice(fix),
            )
        })
    })
}

pub fn layout(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |_, group| {
        let fix = Fix::advice("nothing, if every client of these locks has the same confirm");
        group.unconfirmed.is_none().then(|| (format!("is a replicated group: {group}"), fix))
    })
}

pub fn seeds_disagree(survey: &Survey) -> Vec<Finding> {
    let found = survey.members.iter().enumerate().filter_map(|(index, members)| {
        let named: Vec<_> = members
            .seeds
            .iter()
            .filter_map(|seed| Some((&seed.seed, seed.primary.as_ref().ok()?)))
            .collect();
        let (_, first) = named.first()?;
        named.iter().find(|(_, primary)| primary != first)?;
        let named: Vec<_> =
            named.iter().map(|(seed, primary)| format!("{seed} names {primary}")).collect();
        let fix = "unless a failover is in progress, repair each seed that is out of date or \
                   belongs to another group, or remove it from the address";
        Some(Finding {
            node: Some(index),
            what: format!("has seeds that disagree: {}", named.join(", ")),
            fix: Fix::advice(fix),
        })
    });
    found.collect()
}

/// Reports seeds that failed while the group is still reachable. If the whole node is down,
/// [`wrong_address`] lists its seeds instead.
pub fn seed_failed(survey: &Survey) -> Vec<Finding> {
    let nodes = survey.members.iter().enumerate();
    let working =
        nodes.filter(|(_, members)| members.seeds.iter().any(|seed| seed.primary.is_ok()));
    let seeds =
        working.flat_map(|(index, members)| members.seeds.iter().map(move |seed| (index, seed)));
    let found = seeds.filter_map(|(index, seed)| {
        let why = strip_errno(seed.primary.as_ref().err()?);
        Some(Finding {
            node: Some(index),
            what: format!("has a seed, {}, that names no primary: {why}", seed.seed),
            fix: Fix::advice(
                seed.fault
                    .and_then(advice_on_connection)
                    .unwrap_or("correct the address or the seed's settings, or start it"),
            ),
        })
    });
    found.collect()
}

/// Reports replicas that could not be examined. `is_discovered` selects the nodes with a Sentinel
/// or cluster address, as opposed to a plain one.
fn unexamined_replicas(survey: &Survey, is_discovered: bool, advice: &str) -> Vec<Finding> {
    let nodes = survey
        .members
        .iter()
        .enumerate()
        .filter(|(_, members)| members.seeds.is_empty() != is_discovered);
    let replicas = nodes
        .flat_map(|(index, members)| members.replicas.iter().map(move |replica| (index, replica)));

    let found = replicas.filter_map(|(index, (endpoint, server))| {
        let (ProbeError::Unreachable(why)
        | ProbeError::Rejected(why, _)
        | ProbeError::Stalled(why)
        | ProbeError::Denied(why)
        | ProbeError::NoPrimary(why)) = server.error.as_ref()?;
        Some(Finding {
            node: Some(index),
            what: format!(
                "has a replica, {}, that could not be checked: {}",
                endpoint.name,
                strip_errno(why)
            ),
            fix: Fix::advice(advice),
        })
    });
    found.collect()
}

pub fn replica_unchecked(survey: &Survey) -> Vec<Finding> {
    let advice = "give it the primary's users and certificates, and let it announce an address \
                  that clients can reach";
    unexamined_replicas(survey, true, advice)
}

pub fn hidden_replica(survey: &Survey) -> Vec<Finding> {
    let advice =
        "check that it has the primary's users and maxmemory-policy, and no replica of its own";
    unexamined_replicas(survey, false, advice)
}

/// The `confirm` option of the node's address, if it is at least 1.
fn required_acks(survey: &Survey, index: usize) -> Option<usize> {
    survey.confirm(index).filter(|confirm| *confirm > 0).map(usize::from)
}

pub fn too_many_replicas(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |index, _| {
        let confirm = required_acks(survey, index)?;
        let replicas = survey.servers.get(index)?.replicas().len();
        (replicas > 2 * confirm).then(|| {
            let fix = format!(
                "if a server is being replaced or a shard removed, keep confirm={confirm} and \
                 shut the surplus down. Only if the group is to stay this large, set confirm={} \
                 in every client",
                replicas.div_ceil(2)
            );
            let what = format!(
                "has {replicas} replicas, but confirm={confirm} is safe for at most {}",
                2 * confirm
            );
            (what, Fix::advice(fix))
        })
    })
}

pub fn chained_replica(survey: &Survey) -> Vec<Finding> {
    each_replica(survey, |index, endpoint, server| {
        let most = 2 * required_acks(survey, index)? + 1;
        let chained: Vec<_> = server
            .replicas()
            .into_iter()
            .map(|(host, port)| endpoint.at(host, port).name)
            .collect();
        let fix = format!(
            "shut the latter down, or let it follow the primary if the group then has at most \
             {most} servers"
        );
        (!chained.is_empty()).then(|| {
            (
                format!("has a replica of its own: {}", endpoint.sanitize(&chained.join(", "))),
                Fix::advice(fix),
            )
        })
    })
}

pub fn no_restart_delay(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |index, _| {
        let confirm = required_acks(survey, index).filter(|_| survey.delay_is_off)?;
        let what = format!("has confirm={confirm}, but the restart delay is off");
        Some((
            what,
            Fix::advice("remove --no-restart-delay from the flags, the environment and the file"),
        ))
    })
}

/// Reports missing ACL permissions that a replicated group can work without, but that help it
/// through backups and topology changes.
pub fn optional_permissions(survey: &Survey) -> Vec<Finding> {
    let links = each_group(survey, |index, _| {
        required_acks(survey, index)?;
        let refusing =
            survey.servers_of(index).filter(|(_, server)| server.hides_replica_connections);
        let names: Vec<_> = refusing.map(|(endpoint, _)| &*endpoint.name).collect();
        let what = format!(
            "refuses CLIENT LIST on {}, so backups and reconnecting replicas can pause new locks",
            names.join(", ")
        );
        (!names.is_empty())
            .then(|| (what, Fix::advice("allow +client|list on every server of the group")))
    });

    let seeds = each_group(survey, |index, _| {
        let seeds = survey
            .members
            .get(index)?
            .seeds
            .iter()
            .filter(|seed| seed.primary.is_ok() && !seed.is_verifiable);
        let names: Vec<_> = seeds.map(|seed| &*seed.seed).collect();
        let what = format!("cannot tell whether these seeds are out of date: {}", names.join(", "));
        let fix =
            "allow +sentinel|master on Sentinels, or +cluster|myid and +cluster|nodes in a cluster";
        (!names.is_empty()).then(|| (what, Fix::advice(fix)))
    });

    [links, seeds].concat()
}
