//! Runs the selected checks, and reports those that could not be made.

use std::collections::BTreeMap;

use super::availability;
use super::checks::clocks::MAX_DRIFT;
use super::checks::{CHECKS, LIMITED_ACCESS, UNCHECKED};
use super::fix::Fix;
use super::model::{Check, Diagnosis, Finding, Level, Needs};
use super::server::ServerInfo;
use super::survey::Survey;
use crate::client::nodes::{lists, node_names};
use crate::output::format::count;

/// Whether `--only` names a check for a step of a change of nodes.
pub fn selects_a_step(only: &[String]) -> bool {
    only.iter().any(|name| name.starts_with("step-"))
}

pub fn diagnose(survey: &Survey, only: &[String], ignore: &[String]) -> Diagnosis {
    let is_named = |names: &[String], check: &Check| names.iter().any(|name| name == check.name);
    let mut findings = Vec::new();
    let mut not_checked = Vec::new();
    let mut completed = 0;
    let mut gaps: BTreeMap<_, Vec<_>> = BTreeMap::new();

    // A check of a step must not pass only because this command lacks the clients' prefix.
    let checks_a_step = selects_a_step(only);
    let is_selected = |check: &Check| {
        only.is_empty() || is_named(only, check) || (checks_a_step && check.name == "other-prefix")
    };
    let checks_availability = only.iter().any(|name| name == availability::NAME);

    for check in CHECKS.iter().filter(|check| {
        is_selected(check) || (checks_availability && availability::includes(check))
    }) {
        let mut found = (check.find)(survey);
        found.retain(|finding| {
            is_selected(check) || availability::is_affected(survey, check, finding)
        });
        if check.level == Level::Price && is_named(only, check) {
            found = found.into_iter().map(Finding::into_warning).collect();
        }
        findings.extend(found.into_iter().map(|finding| (check, finding)));

        if is_named(ignore, check) {
            continue;
        }

        let is_requested = is_named(only, check);
        let lacking = nodes_lacking(survey, check.needs, is_requested);
        if lacking.is_empty() {
            completed += 1;
            continue;
        }
        not_checked.push(check.name);

        // A trial lock shows whether a node is available, even if it hides its settings.
        if !is_selected(check) {
            continue;
        }
        let is_required = is_requested
            || match check.needs {
                Needs::ClientList => survey.lists.1.is_some(),
                Needs::Info("role") => check.level == Level::Danger,
                Needs::Info("maxmemory-policy") => check.name == "eviction",
                _ => false,
            };

        let is_reachable = survey.reachable().any(|(index, ..)| lacking.contains(&index));
        // Report the check as incomplete, unless only unreachable nodes lack the information. Those
        // are already reported by `unreachable` or `denied`, except under `--only`.
        if is_reachable || is_requested {
            let needs = if is_reachable { check.needs } else { Needs::Connection };
            let servers = lacking.iter().filter_map(|index| survey.servers.get(*index));
            let explanation = explain(needs, servers);
            gaps.entry((!is_required, explanation, lacking)).or_default().push(check.name);
        }
    }

    for ((is_optional, (missing, advice), nodes), checks) in gaps {
        let what = format!(
            "skipped {} on {}, because {missing} ({})",
            count(checks.len(), "check"),
            node_names(nodes),
            checks.join(", ")
        );
        let check = if is_optional { &LIMITED_ACCESS } else { &UNCHECKED };
        findings.push((check, Finding::new(what, Fix::advise(advice))));
    }

    let (ignored, findings): (Vec<_>, Vec<_>) =
        findings.into_iter().partition(|(check, _)| is_named(ignore, check));
    Diagnosis { findings, completed, not_checked, ignored: ignored.len() }
}

/// The nodes that did not provide the information that a check needs.
fn nodes_lacking(survey: &Survey, needs: Needs, is_requested: bool) -> Vec<usize> {
    let provides = |server: &ServerInfo| match needs {
        Needs::Nothing => true,
        Needs::Connection => server.error.is_none(),
        Needs::Info(name) | Needs::Setting(name) => server.setting(name).is_some(),
        // Require precise clock readings only if this check was selected with `--only`. Over a slow
        // link, getting them takes minutes.
        Needs::ClockRate if is_requested => {
            server.clock.is_some_and(|clock| clock.rate_uncertainty <= MAX_DRIFT / 2.0)
        }
        Needs::Time | Needs::ClockRate => server.clock.is_some(),
        Needs::ClientList => server.clients.is_some(),
        Needs::Samples => server.is_one_of_several.is_some(),
        Needs::Scan => server.has_all_counters,
    };

    let servers = survey.servers.iter().enumerate();
    // Clocks, clients and counters are checked on primaries only.
    let concerns_replicas = matches!(needs, Needs::Info(_) | Needs::Setting(_));
    let has_lacking_replica = |index| {
        concerns_replicas && survey.replicas_of(index).any(|(_, replica)| !provides(replica))
    };
    let lacking =
        servers.filter(|(index, server)| !provides(server) || has_lacking_replica(*index));
    let lacking: Vec<_> = lacking.map(|(index, _)| index).collect();

    // Every working client is connected to a majority of its nodes. So all clients are still seen
    // if only a minority denies `CLIENT LIST`.
    let is_minority =
        lists(survey.probes.iter().enumerate(), |(_, node)| node.list).iter().all(|(_, list)| {
            2 * list.iter().filter(|(index, _)| lacking.contains(index)).count() < list.len()
        });
    if needs == Needs::ClientList && is_minority { Vec::new() } else { lacking }
}

/// Says what kept a check from its information, and what to do instead.
fn explain<'a>(
    needs: Needs,
    mut servers: impl Iterator<Item = &'a ServerInfo>,
) -> (&'static str, &'static str) {
    const ASK_PROVIDER: &str = "look up these settings in the server's configuration, or at your \
                                provider. `redquorum doctor --list` explains each check";
    match needs {
        Needs::Nothing | Needs::Connection => {
            ("there is no connection", "run `redquorum doctor` without --only to see why")
        }
        Needs::Info(_) => ("INFO is refused or lacks some fields", ASK_PROVIDER),
        Needs::Setting(_) => ("CONFIG GET is refused or lacks some settings", ASK_PROVIDER),
        Needs::Time | Needs::ClockRate => (
            "TIME is refused, or its replies are too slow to compare the clocks",
            "allow TIME (ACL +time), or compare the clocks for longer with --clocks",
        ),
        Needs::ClientList if servers.any(|server| server.has_too_many_clients) => (
            "CLIENT LIST exceeds doctor's limit of 32 MiB",
            "check in your deployment that all clients have the same nodes and prefix",
        ),
        Needs::ClientList => (
            "CLIENT LIST is refused or shows no names",
            "to compare the connected clients' nodes and prefixes, run doctor as a user with \
             +client|list and +client|setname, or look them up in your deployment",
        ),
        Needs::Samples => (
            "doctor could not tell whether new connections reach the same server",
            "allow INFO (ACL +info), and check that the server is not at its maxclients",
        ),
        Needs::Scan => (
            "SCAN is refused, or there are too many keys to scan",
            "to check the fencing counters, and to find other programs' keys under the prefix, run \
             doctor as a user with +scan",
        ),
    }
}
