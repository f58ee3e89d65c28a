//! Checks that examine one node at a time.

use std::time::Duration;

use redquorum::{Denial, Health, NodeFault, NodeVote, Scripts, ServerMessage};

use super::fault_advice::{STALLED, advice_on_connection, advice_on_refusal};
use super::model::{Finding, Fix, Survey};
use super::probe::{
    Administrator, ProbeError, ServerInfo, is_denial, is_unknown, rejects_connections, stops_writes,
};
use crate::config::endpoint::Endpoint;
use crate::output::advice::{CHANGE_NODES, RAISE_TTL, RESTART};
use crate::output::format::{count, shell_quote, time};

/// The commands without which no lock can be acquired or released.
const LOCK_COMMANDS: [&str; 7] = ["SET", "GET", "DEL", "PEXPIRE", "PTTL", "EVAL", "EVALSHA"];

/// Those of [`LOCK_COMMANDS`] that are needed only by scripts.
const SCRIPT_COMMANDS: [&str; 6] = ["GET", "DEL", "PEXPIRE", "PTTL", "EVAL", "EVALSHA"];

/// The library's default probe interval, and therefore the longest time that a connection stays
/// idle.
const PROBE_INTERVAL_SECS: u64 = 5;

/// It offers no way to skip the delay, because a node that has lost a held lock looks exactly like
/// a new one.
pub const WAIT_FOR_RESTART_DELAY: &str = "wait until any forgotten lock has expired. If a node \
                                          was neither just set up nor restarted, find out why it \
                                          lost its data";

/// Runs `check` on each distinct reachable node.
fn each(
    survey: &Survey,
    check: impl Fn(&Endpoint, &ServerInfo) -> Option<(String, Fix)>,
) -> Vec<Finding> {
    let found = survey.distinct().filter_map(|(index, endpoint, server)| {
        let (what, fix) = check(endpoint, server)?;
        Some(Finding { node: Some(index), what, fix })
    });
    found.collect()
}

/// Like [`each`], but also checks a group's replicas, since any of them may be promoted.
fn each_server(
    survey: &Survey,
    check: impl Fn(&Endpoint, &ServerInfo) -> Option<(String, Fix)>,
) -> Vec<Finding> {
    each_with_index(survey, |_, endpoint, server| check(endpoint, server))
}

/// Like [`each_server`], but also passes the node's index to `check`.
fn each_with_index(
    survey: &Survey,
    check: impl Fn(usize, &Endpoint, &ServerInfo) -> Option<(String, Fix)>,
) -> Vec<Finding> {
    let of_primaries = survey.distinct().filter_map(|(index, endpoint, server)| {
        let (what, fix) = check(index, endpoint, server)?;
        Some(Finding { node: Some(index), what, fix })
    });
    of_primaries.chain(each_replica(survey, &check)).collect()
}

/// Checks each replica that could be examined. `check` also gets the index of its node.
pub fn each_replica(
    survey: &Survey,
    check: impl Fn(usize, &Endpoint, &ServerInfo) -> Option<(String, Fix)>,
) -> Vec<Finding> {
    let nodes = survey.distinct().map(|(index, ..)| index);
    let replicas =
        nodes.flat_map(|index| survey.replicas_of(index).map(move |replica| (index, replica)));
    let found = replicas.filter_map(|(index, (endpoint, server))| {
        let (what, fix) = check(index, endpoint, server)?;
        Some(Finding {
            node: Some(index),
            what: format!("has a replica, {}, that {what}", endpoint.name),
            fix,
        })
    });
    found.collect()
}

/// Like [`each`], but skips nodes that are replicated groups or should be configured as one.
fn each_plain(
    survey: &Survey,
    check: impl Fn(&Endpoint, &ServerInfo) -> Option<(String, Fix)>,
) -> Vec<Finding> {
    unless(each(survey, check), |index| {
        survey.group(index).is_some() || survey.topology_error.is_some()
    })
}

fn unless(mut findings: Vec<Finding>, is_exempt: impl Fn(usize) -> bool) -> Vec<Finding> {
    findings.retain(|finding| !finding.node.is_some_and(&is_exempt));
    findings
}

fn each_error(
    survey: &Survey,
    check: impl Fn(&Endpoint, &ProbeError) -> Option<(String, Fix)>,
) -> Vec<Finding> {
    let all = survey.endpoints.iter().zip(&survey.servers).enumerate();
    let found = all.filter_map(|(index, (endpoint, server))| {
        let (what, fix) = check(endpoint, server.error.as_ref()?)?;
        Some(Finding { node: Some(index), what, fix })
    });
    found.collect()
}

/// The `redis-cli` command line that connects to the server as a user who may change its settings.
fn admin(endpoint: &Endpoint, server: &ServerInfo) -> String {
    match server.administrator {
        Administrator::Client => endpoint.cli(),
        Administrator::Default { has_password } => endpoint.cli_as(None, has_password),
    }
}

/// Advises an edit of the server's own configuration, to make a command last.
///
/// No hint offers `CONFIG REWRITE`. It fails on a mounted file, and a flag overrides its result. It
/// also copies `--loadmodule` flags into the file, so that Redis 8's official image no longer
/// starts (redis/redis#14178).
fn persist(edit: &str) -> String {
    format!(
        "also {edit} the server's configuration file or flags, or the next restart undoes this. \
         Avoid CONFIG REWRITE, after which a server with modules may not start"
    )
}

/// Suggests how to apply `settings` now, and keep them across restarts.
fn configure(endpoint: &Endpoint, server: &ServerInfo, settings: &[(&str, &str)]) -> Fix {
    let lines = || {
        settings
            .iter()
            .map(|(name, value)| format!("{name} {value}"))
            .collect::<Vec<_>>()
            .join("\", \"")
    };

    if server.refused.iter().any(|(name, why)| *name == "CONFIG GET" && is_unknown(why)) {
        // A server that restarts with `appendonly` newly enabled loads the empty AOF instead of its
        // snapshot.
        let (first, then) = match settings.iter().any(|(name, _)| *name == "appendonly") {
            true => (
                "change its parameters at your provider, or replace it by a new, empty server with",
                "in its configuration: without CONFIG, a restart with these settings would lose \
                 all data",
            ),
            false => (
                "put",
                "into your provider's parameters, or into the server's configuration and restart \
                 it: it has no CONFIG",
            ),
        };
        return Fix::advice(format!("{first} \"{}\" {then}", lines())).and(RESTART);
    }

    let cli = admin(endpoint, server);
    let commands = settings
        .iter()
        .map(|(name, value)| format!("{cli} CONFIG SET {name} {}", shell_quote(value)));
    Fix::command(commands.collect::<Vec<_>>().join(" && "))
        .and(&persist(&format!("put \"{}\" into", lines())))
}

/// Suggests how to grant ACL permissions, and keep them across restarts.
fn allow(endpoint: &Endpoint, server: &ServerInfo, permissions: &[String]) -> Fix {
    let cli = admin(endpoint, server);
    let quoted: Vec<_> = permissions.iter().map(|permission| shell_quote(permission)).collect();
    let command =
        format!("{cli} ACL SETUSER {} {}", shell_quote(endpoint.user()), quoted.join(" "));
    let edit = format!("add \"{}\" to this user's rule in", permissions.join(" "));
    match setting(server, "aclfile") {
        Some(file) if !file.is_empty() => Fix::command(format!("{command} && {cli} ACL SAVE"))
            .and(&format!("if the ACL file is read-only or generated, {edit} its source")),
        _ => Fix::command(command).and(&persist(&edit)),
    }
}

fn info<'a>(server: &'a ServerInfo, name: &str) -> Option<&'a str> {
    server.info.get(name).map(String::as_str)
}

fn info_number(server: &ServerInfo, name: &str) -> Option<u64> {
    info(server, name)?.parse().ok()
}

/// Looks up a setting in the `CONFIG GET` results, falling back to `INFO`.
pub fn setting<'a>(server: &'a ServerInfo, name: &str) -> Option<&'a str> {
    server.settings.get(name).map(String::as_str).or_else(|| info(server, &name.replace('-', "_")))
}

pub fn setting_number(server: &ServerInfo, name: &str) -> Option<u64> {
    setting(server, name)?.parse().ok()
}

pub fn unreachable(survey: &Survey) -> Vec<Finding> {
    let found = survey.servers.iter().enumerate().filter_map(|(index, server)| {
        let error = server.error.as_ref()?;
        let (mut why, mut fault) = match error {
            ProbeError::Unreachable(why) => (why, NodeFault::Other),
            ProbeError::Rejected(why, fault) => (why, *fault),
            ProbeError::Stalled(what) => {
                return Some(Finding {
                    node: Some(index),
                    what: what.clone(),
                    fix: Fix::advice(STALLED),
                });
            }
            ProbeError::Denied(_) | ProbeError::NoPrimary(_) => return None,
        };

        let has_replied = matches!(error, ProbeError::Rejected(..));
        // Without a reply, prefer the library's error, which is more specific for some failures
        // such as TLS.
        if !has_replied
            && let Some(node) = survey.probes.get(index)
            && let Health::Down(trouble) = &node.status.health
        {
            why = trouble;
            fault = node.status.fault.unwrap_or(fault);
        }

        if has_replied || rejects_connections(fault) {
            let fix = Fix::advice(advice_on_refusal(fault));
            return Some(Finding {
                node: Some(index),
                what: format!("rejects connections: {why}"),
                fix,
            });
        }

        let fix = Fix::advice(
            advice_on_connection(fault)
                .unwrap_or("start the server, or check the firewall and the route"),
        );
        Some(Finding { node: Some(index), what: format!("cannot be reached: {why}"), fix })
    });
    found.collect()
}

pub fn denied(survey: &Survey) -> Vec<Finding> {
    each_error(survey, |endpoint, error| match error {
        ProbeError::Denied(why) => Some((
            format!("refuses \"{}\": {why}", endpoint.user()),
            Fix::advice(
                "correct the user and the password in the address: redis://user:password@host",
            ),
        )),
        _ => None,
    })
}

pub fn replica(survey: &Survey) -> Vec<Finding> {
    // If the configured nodes are members of one replicated group, `REPLICAOF NO ONE` would be the
    // wrong advice. Another check suggests the group's address.
    if survey.topology_error.is_some() {
        return Vec::new();
    }
    each(survey, |endpoint, server| {
        let primary = is_replica(server).then(|| info(server, "master_host").unwrap_or("?"))?;
        let port = info(server, "master_port").unwrap_or("?");
        let cli = admin(endpoint, server);
        let caution = "do not run this if any client takes these locks on the primary instead, as \
                       after a failover: a lock could then have two holders. In that case, name \
                       the primary in this node's place";
        // A replica is read-only, so its marker can be deleted only after promotion.
        let marker = endpoint.delete(format!("{}redquorum:node", survey.prefix).as_bytes());
        Some((
            format!("is a replica of {primary}, port {port}"),
            Fix::command(format!("{cli} REPLICAOF NO ONE && {marker}")).and(&format!(
                "{caution}. If you run it, {}",
                persist("remove any replicaof from")
            )),
        ))
    })
}

pub fn is_replica(server: &ServerInfo) -> bool {
    info(server, "role") == Some("slave")
}

pub fn several_servers(survey: &Survey) -> Vec<Finding> {
    each(survey, |endpoint, server| {
        (server.is_one_of_several == Some(true)).then(|| {
            (
                "leads to several servers".to_owned(),
                Fix::advice(format!(
                    "name each server by an address of its own in place of {}; {CHANGE_NODES}",
                    endpoint.name
                )),
            )
        })
    })
}

/// A non-zero secondary replication ID shows that this primary was once a replica.
pub fn promoted(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |_, server| {
        let former =
            info(server, "master_replid2").filter(|id| id.bytes().any(|byte| byte != b'0'))?;
        (info(server, "role") == Some("master") && !former.is_empty()).then(|| {
            let fix =
                "nothing is to be done once it has been a primary for longer than the longest TTL";
            ("was a replica and has been promoted".to_owned(), Fix::advice(fix))
        })
    })
}

/// Whether the server's settings promise to keep every write across a crash.
fn syncs_every_write(server: &ServerInfo) -> bool {
    info(server, "aof_enabled") == Some("1")
        && setting(server, "appendfsync") == Some("always")
        && setting(server, "no-appendfsync-on-rewrite") != Some("yes")
}

/// With I/O threads, Redis 8 (8.2.3 to 8.8.0) replies before the write is in the AOF. Older
/// versions and Valkey do not.
pub fn io_threads(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, server| {
        let threads = setting_number(server, "io-threads").filter(|threads| *threads > 1)?;
        let (_, version) = server.product().filter(|(name, _)| *name == "Redis")?;
        let major = version.split('.').next()?.parse::<u32>().ok()?;
        (syncs_every_write(server) && major >= 8).then(|| {
            let fix = "put \"io-threads 1\" into the server's configuration and restart it";
            (
                format!("answers on {threads} threads, perhaps before a change is on disk"),
                Fix::advice(fix).and(RESTART),
            )
        })
    })
}

pub fn aof_load_truncated(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        (syncs_every_write(server) && setting(server, "aof-load-truncated") == Some("yes")).then(
            || {
                let what = "starts with an append-only file whose end is missing".to_owned();
                (what, configure(endpoint, server, &[("aof-load-truncated", "no")]))
            },
        )
    })
}

/// Redis 7 and Valkey replay their file with the default user's permissions, and skip what that
/// user may not write.
pub fn failed_replay(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, server| {
        let errors =
            info_number(server, "unexpected_error_replies").filter(|errors| *errors > 0)?;
        (info(server, "aof_enabled") == Some("1")).then(|| {
            let what =
                format!("has failed to replay some writes (unexpected_error_replies:{errors})");
            let fix = "if its default user is off, that user must keep its permissions: configure \
                       \"user default off ~* &* +@all\" and restart the server. Otherwise, see \
                       the errors in its log";
            (what, Fix::advice(fix).and(RESTART))
        })
    })
}

/// Whether the client uses native commands instead of scripts on this node.
fn uses_native_commands(survey: &Survey, index: usize) -> bool {
    survey.probes.get(index).is_some_and(|node| node.status.scripts == Some(Scripts::Replaced))
}

pub fn no_scripts(survey: &Survey) -> Vec<Finding> {
    let without = survey.distinct().filter(|(index, ..)| uses_native_commands(survey, *index));
    let finding = |(index, endpoint, server): (usize, &Endpoint, &ServerInfo)| {
        let scripted: Vec<_> = refused(server)
            .into_iter()
            .filter(|(name, _)| SCRIPT_COMMANDS.contains(name))
            .collect();
        let (what, fix) =
            refusals(&survey.prefix, endpoint, &scripted, server).unwrap_or_else(|| {
                let fix = format!(
                    "let {} run EVALSHA and EVAL for \"{}\"",
                    endpoint.name,
                    endpoint.user()
                );
                ("does not run scripts".to_owned(), Fix::advice(fix))
            });
        Finding { node: Some(index), what, fix }
    };
    without.map(finding).collect()
}

/// Skips RESP2-only servers, which [`no_wake_up`] reports.
pub fn no_tracking(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let why = server.tracking_error.as_ref().filter(|_| server.speaks_resp3)?;
        if let Some(("Kvrocks", _)) = server.product() {
            let fix =
                Fix::advice("never flush it while locks are held, and pass --ignore no-tracking");
            return Some((
                "does not report a flush: Kvrocks lacks CLIENT TRACKING".to_owned(),
                fix,
            ));
        }
        let fix = match is_unknown(why) {
            true => Fix::advice(
                "take CLIENT out of the renamed commands of the server's configuration, and \
                 restart it",
            )
            .and(RESTART),
            false => {
                allow(endpoint, server, &["+client|tracking", "+client|caching"].map(str::to_owned))
            }
        };
        Some((format!("does not report a flush: {why}"), fix))
    })
}

pub fn old_version(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, server| {
        let (name, version) = server.product()?;
        let minimum = match name {
            "Valkey" => (8, 0),
            "Kvrocks" => (2, 14),
            _ => (6, 2),
        };
        let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
        let found = (parts.next().unwrap_or(0), parts.next().unwrap_or(0));
        (found < minimum).then(|| {
            let upgrade = format!("upgrade it to {name} {}.{} or newer", minimum.0, minimum.1);
            (format!("runs {name} {version}"), Fix::advice(upgrade).and(RESTART))
        })
    })
}

/// Returns the eviction policy, unless it is `noeviction`, and whether the memory may be limited. A
/// hosted service can hide its limit.
fn eviction_policy(server: &ServerInfo) -> Option<(&str, bool)> {
    let policy = setting(server, "maxmemory-policy").filter(|policy| *policy != "noeviction")?;
    Some((policy, setting_number(server, "maxmemory") != Some(0)))
}

pub fn eviction(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let (policy, _) = eviction_policy(server).filter(|(_, limited)| *limited)?;
        Some((
            format!("evicts keys when its memory is full ({policy})"),
            configure(endpoint, server, &[("maxmemory-policy", "noeviction")]),
        ))
    })
}

pub fn eviction_armed(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let (policy, _) = eviction_policy(server).filter(|(_, limited)| !limited)?;
        Some((
            format!("would evict keys ({policy}) if it had a memory limit"),
            configure(endpoint, server, &[("maxmemory-policy", "noeviction")]),
        ))
    })
}

pub fn memory_full(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let used = info_number(server, "used_memory")?;
        let limit = setting_number(server, "maxmemory")?;
        (limit > 0 && used * 10 >= limit * 9).then(|| {
            let what = format!("has used {} % of its memory", used * 100 / limit);
            // Leave half of the machine's memory to other processes and to the fork that rewrites
            // the AOF.
            let room = info_number(server, "total_system_memory").map_or(u64::MAX, |all| all / 2);
            let wanted = format!("{}mb", (used * 2).div_ceil(1024 * 1024));
            let fix = match used * 2 <= room {
                true => configure(endpoint, server, &[("maxmemory", &wanted)]),
                false => Fix::advice("give the server a machine with more memory"),
            };
            (
                what,
                fix.and("find out what fills it, if that is not to be expected")
                    .and(&fencing_counters(server)),
            )
        })
    })
}

/// Advice on the fencing counters, of which each fenced name leaves one. Empty if the server is
/// known to have none.
fn fencing_counters(server: &ServerInfo) -> String {
    let found = match (server.counters.len(), server.has_all_counters) {
        (0, true) => return String::new(),
        (0, false) => "it may have fencing counters".to_owned(),
        (number, true) => format!("it has {}", count(number, "fencing counter")),
        (number, false) => format!("it has at least {}", count(number, "fencing counter")),
    };
    format!(
        "{found} (*:redquorum:fence): each fenced name keeps one of about 200 bytes for 7 days, \
         unless its client sets a shorter fencing_retention"
    )
}

pub fn write_stopped(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let failed = |name| info(server, name).is_some_and(|status| status != "ok");
        let misconf = server.refused.iter().any(|(_, why)| why.fault() == NodeFault::DiskFailure);
        let what = match (failed("aof_last_write_status"), misconf) {
            (true, _) => "cannot write its append-only file",
            (false, true) => "refuses writes, because its last snapshot failed",
            (false, false) => return None,
        };
        // The path is empty if the directory has been deleted.
        let dir = setting(server, "dir").filter(|dir| !dir.is_empty()).unwrap_or("its directory");
        Some((
            what.to_owned(),
            Fix::advice(format!(
                "make room in {dir} on {}, or let the server write there",
                endpoint.name
            )),
        ))
    })
}

pub fn needs_replicas(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |endpoint, server| {
        let wanted =
            setting_number(server, "min-replicas-to-write").filter(|wanted| *wanted > 0)?;
        Some((
            format!("wants {wanted} replicas before it writes"),
            configure(endpoint, server, &[("min-replicas-to-write", "0")]).and(
                "if a failover can replace this server, add confirm to its address instead: \
                 without either, a primary that is cut off can give a lock two holders",
            ),
        ))
    })
}

/// Describes commands that are denied by an ACL or do not exist, and suggests a fix.
fn refusals(
    prefix: &str,
    endpoint: &Endpoint,
    refused: &[&(&str, ServerMessage)],
    server: &ServerInfo,
) -> Option<(String, Fix)> {
    let (_, why) = refused.first()?;
    let names: Vec<_> = refused.iter().map(|(name, _)| *name).collect();
    let fix = if is_unknown(why) {
        Fix::advice(
            "take the rename-command lines for these out of the server's configuration, and \
             restart it",
        )
        .and(RESTART)
    } else {
        // If the error is about a key or channel pattern, suggest allowing the pattern. The command
        // itself may already be permitted.
        let (patterns, commands): (Vec<_>, Vec<_>) =
            refused.iter().copied().partition(|(_, why)| {
                matches!(why.fault(), NodeFault::Denied(Denial::Key | Denial::Channel))
            });

        let mut permissions: Vec<_> = commands
            .iter()
            .map(|(name, _)| format!("+{}", name.to_lowercase().replace(' ', "|")))
            .collect();
        if patterns.iter().any(|(_, why)| why.fault() == NodeFault::Denied(Denial::Key)) {
            permissions.push(format!("~{prefix}*"));
        }
        if patterns.iter().any(|(_, why)| why.fault() == NodeFault::Denied(Denial::Channel)) {
            permissions.push(format!("&{prefix}redquorum:wake:*"));
        }
        allow(endpoint, server, &permissions)
    };
    Some((format!("refuses {} to \"{}\": {why}", names.join(", "), endpoint.user()), fix))
}

/// The rejected commands, except for transient errors and `CONFIG GET`, which locks do not need.
fn refused(server: &ServerInfo) -> Vec<&(&'static str, ServerMessage)> {
    server
        .refused
        .iter()
        .filter(|(name, why)| *name != "CONFIG GET" && !stops_writes(why))
        .collect()
}

/// Whether the server rejects a command that locks need. Commands used only by scripts do not count
/// if native commands replace the scripts.
fn refuses_locks(survey: &Survey, index: usize, server: &ServerInfo) -> bool {
    let replaced = uses_native_commands(survey, index);
    let needed = |name: &str| {
        LOCK_COMMANDS.contains(&name) && !(replaced && SCRIPT_COMMANDS.contains(&name))
    };
    refused(server).iter().any(|(name, _)| needed(name))
}

/// Reports all rejected commands in one finding, since a single missing permission may explain
/// them.
pub fn lock_command_refused(survey: &Survey) -> Vec<Finding> {
    let check = |index: usize, endpoint: &Endpoint, server: &ServerInfo| {
        // A replica always rejects `WAIT`, but checks the ACL permission first, so a permission
        // error is meaningful there too.
        let wait = server
            .wait_error
            .clone()
            .filter(|why| is_denial(why) && survey.confirm(index) > Some(0));
        let wait = wait.map(|why| ("WAIT", why));
        let mut all =
            if refuses_locks(survey, index, server) { refused(server) } else { Vec::new() };
        all.extend(&wait);
        refusals(&survey.prefix, endpoint, &all, server)
    };
    each_with_index(survey, check)
}

pub fn queue_command_refused(survey: &Survey) -> Vec<Finding> {
    each_with_index(survey, |index, endpoint, server| {
        if refuses_locks(survey, index, server) {
            return None;
        }
        let others: Vec<_> =
            refused(server).into_iter().filter(|(name, _)| !LOCK_COMMANDS.contains(name)).collect();
        refusals(&survey.prefix, endpoint, &others, server)
    })
}

pub fn reply_timeout(survey: &Survey) -> Vec<Finding> {
    each(survey, |_, server| {
        let took = server.round_trip.filter(|took| *took > survey.reply_timeout)?;
        let what = format!(
            "answers after {}, but these settings need an answer within {}",
            time(took),
            time(survey.reply_timeout)
        );
        let wanted = Duration::from_millis(
            u64::try_from(took.as_millis()).unwrap_or(u64::MAX).saturating_mul(3) + 1,
        );
        let fix = format!(
            "set the reply timeout to {wanted:?}, and the TTL to {:?} or more; or use a nearer \
             node",
            wanted * 10
        );
        Some((what, Fix::advice(fix).and(RAISE_TTL)))
    })
}

pub fn reveals_password(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        // It is harmless that the default user can read `requirepass`, since that is its own
        // password.
        (server.reveals_password && endpoint.user() != "default").then(|| {
            let what = format!(
                "tells \"{}\" the password of its default user: CONFIG GET requirepass",
                endpoint.user()
            );
            let fix = "give administrators users of the ACL, in place of requirepass";
            (what, Fix::advice(fix))
        })
    })
}

pub fn no_append_only_file(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |endpoint, server| {
        (info(server, "aof_enabled") == Some("0")).then(|| {
            let what = "keeps no append-only file: a restart forgets its keys".to_owned();
            let wanted =
                [("appendonly", "yes"), ("appendfsync", "always"), ("aof-load-truncated", "no")];
            (what, configure(endpoint, server, &wanted))
        })
    })
}

pub fn fsync(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |endpoint, server| {
        let enabled = info(server, "aof_enabled") == Some("1");
        let policy =
            setting(server, "appendfsync").filter(|policy| enabled && *policy != "always")?;
        let wanted = [("appendfsync", "always"), ("aof-load-truncated", "no")];
        Some((format!("writes to disk {policy}, not always"), configure(endpoint, server, &wanted)))
    })
}

pub fn fsync_on_rewrite(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let off = setting(server, "no-appendfsync-on-rewrite") == Some("yes")
            && info(server, "aof_enabled") == Some("1");
        off.then(|| {
            let what = "writes nothing to disk while it rewrites its file".to_owned();
            (
                what,
                configure(
                    endpoint,
                    server,
                    &[("no-appendfsync-on-rewrite", "no"), ("aof-load-truncated", "no")],
                ),
            )
        })
    })
}

/// Reports primaries that have or hide replicas, but no `confirm` option. Replicas that are
/// themselves configured as nodes are reported by [`replica`] instead.
pub fn has_replicas(survey: &Survey) -> Vec<Finding> {
    let found = each(survey, |endpoint, server| {
        let replication_id = info(server, "master_replid");
        // A replica that has not synchronised yet has a different replication ID, so also match by
        // address.
        let follows = |other: &ServerInfo| {
            let primary = info(other, "master_host").zip(info(other, "master_port"));
            let named = primary.map(|(host, port)| format!("{host}:{port}"));
            info(other, "master_replid") == replication_id
                || named.as_deref() == Some(&endpoint.name)
        };
        let listed = survey.distinct().filter(|(.., other)| is_replica(other) && follows(other));

        let Some(all) = info_number(server, "connected_slaves") else {
            let what = "may have replicas, which its INFO hides, and its address has no confirm"
                .to_owned();
            let fix = "ask your provider whether it can fail over. If so, use independent \
                       servers, or use fencing. Then confirm=0 in the query of this address \
                       accepts that a failover can give a lock two holders";
            let is_primary = info(server, "role") == Some("master");
            return (is_primary && !endpoint.node.has_confirm()).then(|| (what, Fix::advice(fix)));
        };

        let all = all.saturating_sub(server.backups());
        let count = all.saturating_sub(u64::try_from(listed.count()).unwrap_or(u64::MAX));
        let noun = if count == 1 { "replica" } else { "replicas" };
        let fix = if server.supports_confirm() {
            format!(
                "add confirm={} to the query of this address in every client, or use a \
                 redis+sentinel:// or redis+cluster:// address with it. Use confirm=0 only if no \
                 replica is ever promoted: a failover can then give a lock two holders. If \
                 nothing needs the replicas, shut them down",
                all.div_ceil(2)
            )
        } else {
            "this server lacks WAIT or the replication fields of INFO, so its primary cannot be \
             confirmed. Use independent servers, or use fencing. Then confirm=0 in the query of \
             this address accepts that a failover can give a lock two holders"
                .to_owned()
        };
        (count > 0).then(|| {
            (format!("has {count} {noun}, but its address has no confirm"), Fix::advice(fix))
        })
    });

    unless(found, |index| survey.confirm(index).is_some())
}

pub fn sharded_cluster(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |_, server| {
        let fix = Fix::advice(
            "give the cluster as one redis+cluster://host:port?confirm=1 node, with a prefix such \
             as {locks}:",
        );
        server.is_shard.then(|| ("is one shard of a Redis Cluster".to_owned(), fix))
    })
}

pub fn cluster(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |_, server| {
        (info(server, "cluster_enabled") == Some("1") && !server.is_shard).then(|| {
            let fix = "use a redis+cluster:// address with a prefix such as {locks}:, or a server \
                       with cluster-enabled no. Stop all clients first: those with different \
                       prefixes or servers can hold the same lock";
            ("is in cluster mode".to_owned(), Fix::advice(fix))
        })
    })
}

pub fn no_wake_up(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, server| {
        (!server.speaks_resp3).then(|| {
            let fix = "take HELLO out of the renamed commands of the server's configuration, or \
                       connect without the proxy that does not know it";
            (
                "does not support HELLO, so clients use RESP2".to_owned(),
                Fix::advice(fix).and(RESTART),
            )
        })
    })
}

pub fn few_clients_left(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let now = info_number(server, "connected_clients")?;
        let max_clients = setting_number(server, "maxclients")?;
        (now * 10 >= max_clients * 8).then(|| {
            // Only double the limit, since a larger one may exceed the server's open-file limit.
            let fix =
                configure(endpoint, server, &[("maxclients", &(max_clients * 2).to_string())]);
            let limit = "if the server refuses, raise the limit of its open files (LimitNOFILE) \
                         and restart it";
            (format!("has {now} clients, {max_clients} at most"), fix.and(limit).and(RESTART))
        })
    })
}

pub fn idle_timeout(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let seconds = setting_number(server, "timeout")
            .filter(|seconds| (1..=PROBE_INTERVAL_SECS).contains(seconds))?;
        let what = format!("closes connections that are idle for {seconds} s");
        Some((what, configure(endpoint, server, &[("timeout", "0")])))
    })
}

pub fn too_young(survey: &Survey) -> Vec<Finding> {
    restart_delays(survey, |left| format!("for another {}", time(left)))
}

/// Like [`too_young`], but with the longest delay for all nodes, so that their findings are equal.
pub fn too_young_alike(survey: &Survey) -> Vec<Finding> {
    let delays = survey.probes.iter().filter_map(|node| match node.status.vote {
        NodeVote::TooYoung { remaining } => remaining,
        _ => None,
    });
    let longest = delays.max().unwrap_or_default();
    restart_delays(survey, |_| format!("for up to {}", time(longest)))
}

fn restart_delays(survey: &Survey, how_long: impl Fn(Duration) -> String) -> Vec<Finding> {
    let young = survey.distinct().filter_map(|(index, _, server)| {
        match survey.probes.get(index)?.status.vote {
            NodeVote::TooYoung { .. } if server.hides_uptime() => Some(Finding {
                node: Some(index),
                what: "reports no uptime, so every new connection waits out the restart delay"
                    .to_owned(),
                fix: Fix::advice(
                    "allow INFO (ACL +info); if the service has no uptime, use a --wait longer \
                     than the TTL",
                ),
            }),
            NodeVote::TooYoung { .. } if server.refuses_time => Some(Finding {
                node: Some(index),
                what: "does not vote yet, and refuses TIME, so every new client may wait out the \
                       restart delay"
                    .to_owned(),
                fix: Fix::advice("allow TIME (ACL +time)"),
            }),
            NodeVote::TooYoung { remaining } => {
                let left =
                    remaining.map_or("until a client has written its marker".to_owned(), &how_long);
                if survey.group(index).is_some() {
                    let what = format!(
                        "does not vote {left}: the group is newly used, failed over or lost data"
                    );
                    return Some(Finding {
                        node: Some(index),
                        what,
                        fix: Fix::advice("wait; this ends by itself"),
                    });
                }

                let what = format!("does not vote {left}: it is new, restarted or lost data");
                Some(Finding { node: Some(index), what, fix: Fix::advice(WAIT_FOR_RESTART_DELAY) })
            }
            _ => None,
        }
    });
    young.collect()
}
