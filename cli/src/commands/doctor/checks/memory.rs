//! Checks of a server's memory limit and eviction policy.
//!
//! A server that evicts is usually some application's cache. `noeviction` would break that
//! application, so these checks first advise other cures.

use redquorum::protocol::nodes::ledger::{CacheTraits, EvictionRisk};
use redquorum::{can_evict, is_needed_by_ledger, with_hash_tag};

use super::each::{each_node, each_server};
use super::jobs;
use crate::commands::doctor::change::Setting;
use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::server::{ServerInfo, stops_writes};
use crate::commands::doctor::survey::Survey;
use crate::config::endpoint::Endpoint;
use crate::output::format::count;

const MEGABYTE: u64 = 1024 * 1024;

/// The server's policy, if it would evict under this `maxmemory`. `None` stands for any limit, or a
/// hidden one.
fn evicting_policy(server: &ServerInfo, limit: Option<u64>) -> Option<&str> {
    server.setting("maxmemory-policy").filter(|policy| can_evict(Some(policy), limit))
}

/// The policy by which the server can evict keys at present.
pub(super) fn active_eviction(server: &ServerInfo) -> Option<&str> {
    evicting_policy(server, server.setting_number("maxmemory"))
}

/// Why the ledger cannot keep the locks on a server that evicts by this policy, if it cannot.
fn eviction_risk(server: &ServerInfo, policy: &str) -> Option<EvictionRisk> {
    let forbids_command = server
        .refused
        .iter()
        .any(|(command, why)| is_needed_by_ledger(command) && !stops_writes(why));
    let cache = CacheTraits {
        policy,
        shows_evictions: server.field("evicted_keys").is_some(),
        refuses_script: forbids_command || server.prefix_spans_slots || server.has_foreign_ledger,
    };
    cache.risk()
}

/// What eviction does to locks if the address has `eviction=allow`.
const WHY_IF_ALLOWED: &str = "with eviction=allow, a lock that it evicts can get a second holder. \
                              It can also evict a job's records, so scheduled jobs are refused if \
                              most nodes can evict";

const FIX_IF_ALLOWED: &str = "remove eviction=allow from every client, cron jobs included. While \
                              one has it, any evicted lock can get a second holder. Clients go \
                              on locking without it";

/// The finding, with the explanation and the fix that fit the node's address.
fn explained(mut finding: Finding, endpoint: &Endpoint) -> Finding {
    if !endpoint.node.allows_eviction() {
        return finding;
    }
    finding.fix = Fix::advise(FIX_IF_ALLOWED);
    finding.because(WHY_IF_ALLOWED)
}

/// Says how much of its `maxmemory` the server uses, if that is 90 % or more.
fn high_usage(server: &ServerInfo) -> Option<String> {
    let used = server.field_number("used_memory")?;
    let limit = server.setting_number("maxmemory")?;
    if limit == 0 || used * 10 < limit * 9 {
        return None;
    }
    let megabytes = limit as f64 / MEGABYTE as f64;
    Some(format!("uses {} % of its maxmemory ({megabytes:.1} MiB)", used * 100 / limit))
}

/// It has no command, because `noeviction` would make writes fail at once, and a cache grows to any
/// `maxmemory`.
fn full_cache_fix() -> Fix {
    Fix::advise(
        "move the locks to a server of their own, with maxmemory-policy noeviction. Do \
         not set that here while this server is so full: the writes of every application on it \
         would fail",
    )
    .changes_nodes()
}

fn describe_cache(server: &ServerInfo, policy: &str) -> String {
    match high_usage(server) {
        Some(usage) => format!("has maxmemory-policy {policy}, and {usage}"),
        None => format!("has maxmemory-policy {policy}"),
    }
}

pub fn eviction(survey: &Survey) -> Vec<Finding> {
    let findings = each_server(survey, |_, endpoint, server| {
        let policy = active_eviction(server)?;
        let what = describe_cache(server, policy);
        if endpoint.node.allows_eviction() {
            return Some(Finding::new(what, Fix::advise(FIX_IF_ALLOWED)).because(WHY_IF_ALLOWED));
        }

        let risk = eviction_risk(server, policy)?;
        let fix = Fix::advise(risk.cure()).changes_nodes();
        Some(Finding::new(what, fix).because(risk.consequence()))
    });
    jobs::note_refusal(survey, findings, |node| node.can_evict)
}

pub fn safe_cache(survey: &Survey) -> Vec<Finding> {
    let findings = each_server(survey, |_, endpoint, server| {
        let policy = active_eviction(server)?;
        if endpoint.node.allows_eviction() || eviction_risk(server, policy).is_some() {
            return None;
        }
        let advice = "keep scheduled jobs, and locks that other libraries share, on a server with \
                      maxmemory-policy noeviction. Do not set that on a cache: once it is full, \
                      all writes would fail";
        Some(Finding::new(describe_cache(server, policy), Fix::advise(advice)))
    });
    jobs::note_refusal(survey, findings, |node| node.can_evict)
}

pub fn eviction_armed(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, endpoint, server| {
        let policy = evicting_policy(server, None).filter(|_| active_eviction(server).is_none())?;
        let fix = Fix::advise(
            "if this server is to become a cache, move the locks to a server of their own. \
             Otherwise turn eviction off",
        )
        .configure(endpoint, server, Setting::NoEviction)
        .changes_nodes();
        Some(Finding::new(format!("has maxmemory-policy {policy}, but no maxmemory"), fix))
    })
}

pub fn no_hash_tag(survey: &Survey) -> Vec<Finding> {
    each_node(survey, |_, _, server| {
        // A server that hides its policy may evict too.
        if !server.prefix_spans_slots || server.setting("maxmemory-policy") == Some("noeviction") {
            return None;
        }
        let what = "has shards and may evict keys, but the prefix has no hash tag (CROSSSLOT)";
        let advice = format!(
            "use the prefix \"{}\" instead. \"Change a prefix\" in docs/operations.md has the \
             steps",
            with_hash_tag(&survey.prefix)
        );
        Some(Finding::new(what, Fix::advise(advice)))
    })
}

pub fn foreign_ledger(survey: &Survey) -> Vec<Finding> {
    each_node(survey, |_, _, server| {
        if !server.has_foreign_ledger {
            return None;
        }
        let what = format!("has the key {}redquorum:ledger, which is no sorted set", survey.prefix);
        let advice = "find out which program has written that key, and move it away with RENAME";
        Some(Finding::new(what, Fix::advise(advice)))
    })
}

pub fn memory_full(survey: &Survey) -> Vec<Finding> {
    let findings = each_server(survey, |index, endpoint, server| {
        let usage = high_usage(server)?;
        if let Some(policy) = active_eviction(server) {
            // A cache is normally full, and its ledger keeps the locks safe.
            let has_outage = survey.probes.get(index).is_some_and(|node| node.outage.is_some());
            if !has_outage && !endpoint.node.allows_eviction() {
                return None;
            }
            let what = format!("has maxmemory-policy {policy}, and {usage}");
            let finding = Finding::new(what, with_counters(full_cache_fix(), server))
                .because("it refuses new locks whenever it finds no key that it may evict");
            return Some(explained(finding, endpoint));
        }

        // Leave half of the machine's memory to other processes and to the fork that rewrites the
        // AOF.
        let room = server.field_number("total_system_memory").map_or(u64::MAX, |all| all / 2);
        let wanted = server.field_number("used_memory")? * 2;
        let fix = if wanted <= room {
            let megabytes = wanted.div_ceil(MEGABYTE);
            Fix::advise("delete data that you do not need, or raise maxmemory").configure(
                endpoint,
                server,
                Setting::MaxMemory { megabytes },
            )
        } else {
            Fix::advise("delete data that you do not need, or use a machine with more memory")
                .changes_nodes()
        };
        Some(Finding::new(usage, with_counters(fix, server)))
    });
    jobs::note_refusal(survey, findings, |node| node.can_evict)
}

/// Adds advice on the fencing counters, of which each fenced name leaves one, unless the server is
/// known to have none.
fn with_counters(fix: Fix, server: &ServerInfo) -> Fix {
    let found = match (server.counters.len(), server.has_all_counters) {
        (0, true) => return fix,
        (0, false) => "it may hold fencing counters".to_owned(),
        (number, true) => format!("it holds {}", count(number, "fencing counter")),
        (number, false) => format!("it holds at least {}", count(number, "fencing counter")),
    };
    fix.and(&format!(
        "{found} (*:redquorum:fence). Each takes about 200 bytes for 7 days, unless its client \
         sets a shorter fencing_retention"
    ))
}
