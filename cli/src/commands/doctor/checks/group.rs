//! Checks for replicated groups, and for nodes that should be configured as one.

use redquorum::cure_for;
use redquorum::protocol::lock::message::Announcement;
use redquorum::protocol::nodes::replicas::safe_confirm;

use super::connection::advice_on_refusal;
use super::each::{each_group, each_replica};
use super::replication::advised_confirm;
use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::{ProbeError, rejects_connections};
use crate::commands::doctor::survey::Survey;
use crate::output::format::{count, strip_errno};

const NO_PRIMARY: &str = "if a failover is under way, wait for it. Otherwise start the servers \
                          that the error names, or correct the address or the user's permissions";

/// What the servers in a node's address are called.
fn seed_role(survey: &Survey, index: usize) -> &'static str {
    let url = survey.endpoints[index].node.redacted_url();
    let is_sentinel = url.split_once("://").is_some_and(|(scheme, _)| scheme.ends_with("sentinel"));
    if is_sentinel { "Sentinel" } else { "cluster node" }
}

pub fn wrong_address(survey: &Survey) -> Vec<Finding> {
    if let Some(error) = &survey.topology_error {
        let advice = error.cure().unwrap_or_else(|| "correct the addresses in every client".into());
        let why = "a primary with its replicas and Sentinels is one node, with one address";
        return vec![Finding::new(error.observed(), Fix::advise(advice)).because(why)];
    }

    let found = survey.servers.iter().enumerate().filter_map(|(index, server)| {
        let Some(ProbeError::NoPrimary(why)) = &server.error else { return None };
        // The library's advice on a primary that was named but not reached goes into the fix.
        let default_advice =
            why.explanation().cure().as_deref().map_or(NO_PRIMARY.to_owned(), uncapitalise);
        let advice = match survey.probes.get(index).and_then(|node| node.fault) {
            Some(fault) if rejects_connections(fault) || fault.stops_all_writes() => {
                advice_on_refusal(fault)
            }
            fault => fault.and_then(cure_for).unwrap_or(default_advice),
        };

        let fix = Fix::advise(advice);
        let Some(Announcement { primary, seed, error }) = why.announcement() else {
            let what = format!("has no usable primary: {}", why.explanation().observed());
            return Some(Finding::new(what, fix).on(index));
        };
        let role = seed_role(survey, index);
        let what =
            format!("is not usable: {} (address announced by {role} {seed})", strip_errno(error));
        Some(Finding::new(what, fix).on(index).of_member("primary", primary))
    });
    found.collect()
}

fn uncapitalise(sentence: &str) -> String {
    let mut characters = sentence.chars();
    characters.next().into_iter().flat_map(char::to_lowercase).chain(characters).collect()
}

pub fn unconfirmed(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |_, group| {
        let why = group.unconfirmed.as_ref()?;
        let advice = why.cure().unwrap_or_else(|| {
            "check the replicas and their links to this primary, and run doctor again".into()
        });

        let fix = if !group.replicas.is_empty() {
            Fix::advise(advice)
        } else if group.primary.is_some() {
            Fix::advise("no replica is connected to this primary: start one, or repair its link")
        } else {
            Fix::advise(
                "no replica is connected to this primary: start one, or repair its link. Only if \
                 this server never has replicas, remove confirm from its address",
            )
        };
        Some(Finding::new(format!("grants no locks: {}", why.observed()), fix))
    })
}

pub fn no_spare_replica(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |index, group| {
        let confirm = required_acks(survey, index)?;
        let in_sync = group.replicas.iter().filter(|replica| replica.in_sync).count();
        if group.unconfirmed.is_some() || in_sync > confirm {
            return None;
        }

        let what = format!(
            "has no spare replica: it has {in_sync} in sync, and confirm={confirm} needs {confirm}"
        );
        let advice = format!(
            "restart any replica that is down. If none is, add replicas until this primary has {}",
            2 * confirm
        );
        Some(Finding::new(what, Fix::advise(advice)))
    })
}

pub fn layout(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |_, group| {
        if group.unconfirmed.is_some() {
            return None;
        }
        let replicas = group.replicas.iter().map(|replica| {
            format!("{}{}", replica.address, if replica.in_sync { "" } else { " not in sync" })
        });
        let replicas: Vec<_> = replicas.collect();
        let mut what = format!("is a primary with {}", count(replicas.len(), "connected replica"));
        if !replicas.is_empty() {
            what += &format!(" ({})", replicas.join(", "));
        }

        let advice = match group.confirm {
            Some(confirm @ 1..) => {
                format!("every client of these locks must use confirm={confirm}, as doctor did")
            }
            Some(0) | None => format!(
                "without confirm={} or more in every client's address, a failover can give a lock \
                 two holders",
                advised_confirm(replicas.len())
            ),
        };
        Some(Finding::new(what, Fix::advise(advice)))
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

        let role = seed_role(survey, index);
        let what = format!("has {role}s that name different primaries: {}", named.join(", "));
        let advice = format!(
            "if a failover is under way, run doctor again after it. Otherwise repair the {role} \
             that is wrong, or remove it from the address"
        );
        Some(Finding::new(what, Fix::advise(advice)).on(index))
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
        let advice = seed.fault.and_then(cure_for).unwrap_or_else(|| {
            "start it, or correct its settings or its entry in the address".into()
        });
        let finding = Finding::new(format!("did not name the primary: {why}"), Fix::advise(advice));
        Some(finding.on(index).of_member(seed_role(survey, index), &seed.seed))
    });
    found.collect()
}

/// Reports Sentinels that take a working primary for a failed one.
pub fn flagged_down(survey: &Survey) -> Vec<Finding> {
    const WHAT: &str = "flags the primary as down (s_down), although it answers doctor";
    const ADVICE: &str = "run doctor again, since that also shows briefly after a stall. If it \
                          remains, give the Sentinel the servers' login, with auth-user and \
                          auth-pass. With TLS, Redis 8.12 or newer also checks a server's \
                          certificate against the address that the Sentinel dials: add that \
                          address to it, or set tls-expected-peer-name on the Sentinel";

    // If the Sentinels disagree, some speak of another server than the one that has answered.
    let disagreements = seeds_disagree(survey);
    let mut findings = Vec::new();
    for (index, ..) in survey.reachable() {
        if disagreements.iter().any(|finding| finding.node == Some(index)) {
            continue;
        }
        let seeds = survey.members.get(index).into_iter().flat_map(|members| &members.seeds);
        findings.extend(seeds.filter(|seed| seed.sees_primary_down).map(|seed| {
            Finding::new(WHAT, Fix::advise(ADVICE)).on(index).of_member("Sentinel", &seed.seed)
        }));
    }
    findings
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
        let why: &str = match server.error.as_ref()? {
            ProbeError::Unreachable(why)
            | ProbeError::Rejected(why, _)
            | ProbeError::Stalled(why)
            | ProbeError::Denied(why) => why,
            ProbeError::NoPrimary(why) => why,
        };
        let what = format!("could not be checked: {}", strip_errno(why));
        Some(Finding::new(what, Fix::advise(advice)).on(index).of_member("replica", &endpoint.name))
    });
    found.collect()
}

pub fn replica_unchecked(survey: &Survey) -> Vec<Finding> {
    let advice = "give it the primary's users and certificates, and let it announce an address \
                  that clients can reach";
    unexamined_replicas(survey, true, advice)
}

pub fn hidden_replica(survey: &Survey) -> Vec<Finding> {
    let advice = "check that it has the primary's users and maxmemory-policy, an append-only file, and no \
 replica of its own";
    unexamined_replicas(survey, false, advice)
}

/// The `confirm` option of the node's address, if it is at least 1.
fn required_acks(survey: &Survey, index: usize) -> Option<usize> {
    survey.confirm(index).filter(|confirm| *confirm > 0).map(usize::from)
}

pub fn too_many_replicas(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |index, _| {
        let confirm = required_acks(survey, index)?;
        // A backup in progress does not count. A migration tool does, since it raises the number of
        // acknowledgements that clients need.
        let server = survey.servers.get(index)?;
        let info = server.as_read_by_clients();
        let backups = info.replicas().iter().filter(|it| it.is_tool() && it.is_syncing).count();
        let listed = usize::try_from(server.field_number("connected_slaves")?).ok()?;
        let replicas = listed.saturating_sub(backups);
        if safe_confirm(replicas) <= confirm {
            return None;
        }

        let what = format!(
            "has {replicas} replicas, but confirm={confirm} is safe for at most {}",
            2 * confirm
        );
        let advice = format!(
            "if the group is to stay this large, set confirm={} in every client. If a server is \
             only being replaced, keep confirm={confirm}, and finish by shutting the old one down. \
             Until then, new clients refuse a Sentinel address in which that number is not written",
            safe_confirm(replicas)
        );
        Some(Finding::new(what, Fix::advise(advice)))
    })
}

pub fn chained_replica(survey: &Survey) -> Vec<Finding> {
    each_replica(survey, |index, endpoint, server| {
        let most = 2 * required_acks(survey, index)? + 1;
        let chained: Vec<_> = server
            .replicas()
            .into_iter()
            .map(|(host, port)| endpoint.at(&host, port).name)
            .collect();
        if chained.is_empty() {
            return None;
        }

        let chained = endpoint.sanitize(&chained.join(", "));
        let advice = format!(
            "let {chained} replicate from the primary instead, if the group then has at most \
             {most} servers. Otherwise shut {chained} down, once nothing reads from it"
        );
        Some(Finding::new(format!("has a replica of its own: {chained}"), Fix::advise(advice)))
    })
}

pub fn no_restart_delay(survey: &Survey) -> Vec<Finding> {
    each_group(survey, |index, _| {
        let confirm = required_acks(survey, index).filter(|_| survey.delay_is_off)?;
        let advice = "remove --no-restart-delay from the flags, the environment and the file";
        let what = format!("has confirm={confirm}, but the restart delay is turned off");
        Some(Finding::new(what, Fix::advise(advice)))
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
        if names.is_empty() {
            return None;
        }
        let advice = "allow +client|list on every server of the group. The user then sees the \
                      addresses and names of all connections";
        let finding = Finding::new(
            format!("refuses CLIENT LIST on {}", names.join(", ")),
            Fix::advise(advice),
        );
        Some(finding.because(
            "locks work without it, but a backup or a reconnecting replica can look like a \
             failover, and pause new locks",
        ))
    });

    let seeds = each_group(survey, |index, _| {
        let seeds = survey
            .members
            .get(index)?
            .seeds
            .iter()
            .filter(|seed| seed.primary.is_ok() && !seed.is_verifiable);
        let names: Vec<_> = seeds.map(|seed| &*seed.seed).collect();
        if names.is_empty() {
            return None;
        }

        let role = seed_role(survey, index);
        let (commands, rules) = match role {
            "Sentinel" => ("SENTINEL MASTER", "+sentinel|master"),
            _ => ("CLUSTER MYID and CLUSTER NODES", "+cluster|myid +cluster|nodes"),
        };
        let what = format!("has {role}s that refuse {commands}: {}", names.join(", "));
        Some(Finding::new(what, Fix::advise(format!("allow {rules} there"))).because(
            "locks work without that, but clients cannot recognise a server that has missed a \
             failover, and still names the old primary",
        ))
    });

    [links, seeds].concat()
}
