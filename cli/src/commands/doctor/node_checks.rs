//! Faults of single nodes.

use std::time::Duration;

use redquorum::{Health, NodeVote, Scripts};

use super::model::{Finding, Fix, Survey};
use super::probe::{Administrator, ProbeError, ServerInfo, is_denial};
use crate::config::endpoint::Endpoint;
use crate::output::format::{shell_quote, time};

/// Without these, no lock.
const FOR_LOCKS: [&str; 8] = ["SET", "GET", "DEL", "PEXPIRE", "PTTL", "EVAL", "EVALSHA", "TIME"];

/// Of these, the ones that scripts are made of.
const SCRIPTED: [&str; 6] = ["GET", "DEL", "PEXPIRE", "PTTL", "EVAL", "EVALSHA"];

/// The library looks at each node so often, which keeps a connection from being quiet.
const PROBE_INTERVAL_SECS: u64 = 5;

/// Looks at each node that could be asked.
fn each(survey: &Survey, check: impl Fn(&Endpoint, &ServerInfo) -> Option<(String, Fix)>) -> Vec<Finding> {
    let found = survey.distinct().filter_map(|(index, endpoint, server)| {
        let (what, fix) = check(endpoint, server)?;
        Some(Finding { node: Some(index), what, fix })
    });
    found.collect()
}

/// Like [`each`], and also for a group's replicas: any of them may be the primary next.
fn each_server(
    survey: &Survey,
    check: impl Fn(&Endpoint, &ServerInfo) -> Option<(String, Fix)>,
) -> Vec<Finding> {
    each_with_index(survey, |_, endpoint, server| check(endpoint, server))
}

/// The same for a check that needs the index of the node.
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
    let replicas = nodes.flat_map(|index| survey.replicas_of(index).map(move |replica| (index, replica)));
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

/// Like [`each`], for faults that do not apply to a node that is a group, or should be given as one.
fn each_plain(
    survey: &Survey,
    check: impl Fn(&Endpoint, &ServerInfo) -> Option<(String, Fix)>,
) -> Vec<Finding> {
    unless(each(survey, check), |index| survey.group(index).is_some() || survey.topology_error.is_some())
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

/// The beginning of a command line of a user that may change settings.
fn admin(endpoint: &Endpoint, server: &ServerInfo) -> String {
    match server.administrator {
        Administrator::Client => endpoint.cli(),
        Administrator::Default { has_password } => endpoint.cli_as(None, has_password),
    }
}

/// Settings changed for now and for the next start, as far as the server can keep them.
fn configure(endpoint: &Endpoint, server: &ServerInfo, settings: &[(&str, &str)]) -> Fix {
    let lines =
        || settings.iter().map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join("\", \"");
    if server.refused.iter().any(|(name, why)| *name == "CONFIG GET" && is_unknown(why)) {
        // A server that starts with `appendonly` for the first time reads the empty file, and not its snapshot.
        let (first, then) = match settings.iter().any(|(name, _)| *name == "appendonly") {
            true => (
                "change its parameters at your provider, or replace it by a new, empty server with",
                "in its configuration: without CONFIG, a restart with these settings would lose all data",
            ),
            false => (
                "put",
                "into your provider's parameters, or into the server's configuration and restart it: it has no CONFIG",
            ),
        };
        return Fix::advice(format!("{first} \"{}\" {then}", lines()));
    }
    let cli = admin(endpoint, server);
    let commands =
        settings.iter().map(|(name, value)| format!("{cli} CONFIG SET {name} {}", shell_quote(value)));
    let command = commands.collect::<Vec<_>>().join(" && ");
    match has_file(server) {
        true => Fix::command(format!("{command} && {cli} CONFIG REWRITE")),
        false => Fix::command(command).and(&format!(
            "the server has no configuration file: start it with \"{}\" too, or the next restart undoes this",
            lines()
        )),
    }
}

/// Rights changed for now and for the next start.
fn allow(endpoint: &Endpoint, server: &ServerInfo, permissions: &[String]) -> Fix {
    let cli = admin(endpoint, server);
    let permissions: Vec<_> = permissions.iter().map(|permission| shell_quote(permission)).collect();
    let command = format!("{cli} ACL SETUSER {} {}", shell_quote(endpoint.user()), permissions.join(" "));
    match setting(server, "aclfile") {
        Some(file) if !file.is_empty() => Fix::command(format!("{command} && {cli} ACL SAVE")),
        _ if has_file(server) => Fix::command(format!("{command} && {cli} CONFIG REWRITE")),
        _ => Fix::command(command)
            .and("the server has no file for its users: the next restart undoes this, unless it is started with them"),
    }
}

fn has_file(server: &ServerInfo) -> bool {
    info(server, "config_file").is_some_and(|file| !file.is_empty())
}

/// Whether a command does not exist, as when it was renamed.
fn is_unknown(why: &str) -> bool {
    why.to_lowercase().contains("unknown command")
}

fn info<'a>(server: &'a ServerInfo, name: &str) -> Option<&'a str> {
    server.info.get(name).map(String::as_str)
}

fn info_number(server: &ServerInfo, name: &str) -> Option<u64> {
    info(server, name)?.parse().ok()
}

/// A setting, as `INFO` or as `CONFIG GET` tells it.
pub fn setting<'a>(server: &'a ServerInfo, name: &str) -> Option<&'a str> {
    server.settings.get(name).map(String::as_str).or_else(|| info(server, &name.replace('-', "_")))
}

pub fn setting_number(server: &ServerInfo, name: &str) -> Option<u64> {
    setting(server, name)?.parse().ok()
}

pub fn unreachable(survey: &Survey) -> Vec<Finding> {
    let mut found = each_error(survey, |_, error| match error {
        ProbeError::Unreachable(why) => Some((
            format!("cannot be reached: {why}"),
            Fix::advice("start the server, or check the firewall and the route"),
        )),
        ProbeError::Denied(_) | ProbeError::NoPrimary(_) => None,
    });
    for finding in &mut found {
        // The library knows more of some troubles, of TLS for instance.
        let probes = finding.node.and_then(|index| survey.probes.get(index)).map(|node| &node.status.health);
        if let Some(Health::Down(why)) = probes {
            finding.what = format!("cannot be reached: {why}");
            if finding.what.contains("speak TLS?") {
                finding.fix = Fix::advice(
                    "begin the address with rediss:// for a port with TLS, with redis:// for one without; if that is \
                     right, start the server, or check the firewall and the route",
                );
            }
        }
    }
    found
}

pub fn denied(survey: &Survey) -> Vec<Finding> {
    each_error(survey, |endpoint, error| match error {
        ProbeError::Denied(why) => Some((
            format!("refuses \"{}\": {why}", endpoint.user()),
            Fix::advice("correct the user and the password in the address: redis://user:password@host"),
        )),
        ProbeError::Unreachable(_) | ProbeError::NoPrimary(_) => None,
    })
}

pub fn replica(survey: &Survey) -> Vec<Finding> {
    // The list is one group then, and its replication must not be ended.
    if survey.topology_error.is_some() {
        return Vec::new();
    }
    each(survey, |endpoint, server| {
        let primary = is_replica(server).then(|| info(server, "master_host").unwrap_or("?"))?;
        let port = info(server, "master_port").unwrap_or("?");
        let cli = admin(endpoint, server);
        let keep = if has_file(server) { format!(" && {cli} CONFIG REWRITE") } else { String::new() };
        // It refuses to delete anything before it is a primary.
        let marker = endpoint.delete(format!("{}redquorum:node", survey.prefix).as_bytes());
        Some((
            format!("is a replica of {primary}, port {port}"),
            Fix::command(format!("{cli} REPLICAOF NO ONE && {marker}{keep}"))
                .and("or name a server that is no replica in its place"),
        ))
    })
}

pub fn is_replica(server: &ServerInfo) -> bool {
    info(server, "role") == Some("slave")
}

pub fn several_servers(survey: &Survey) -> Vec<Finding> {
    each(survey, |endpoint, server| {
        (server.runs.len() > 1).then(|| {
            let what = format!("leads to {} servers in turn", server.runs.len());
            (
                what,
                Fix::advice(format!(
                    "name each server by an address of its own in place of {}",
                    endpoint.name
                )),
            )
        })
    })
}

/// A history that follows on another is that of a promoted replica, or of a primary that was one.
pub fn promoted(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |_, server| {
        let former = info(server, "master_replid2").filter(|id| id.bytes().any(|byte| byte != b'0'))?;
        (info(server, "role") == Some("master") && !former.is_empty()).then(|| {
            let fix = "nothing is to be done once it has been a primary for longer than the longest TTL";
            ("was a replica and has been promoted".to_owned(), Fix::advice(fix))
        })
    })
}

/// Whether clients take a node for one that keeps everything.
fn is_durable(server: &ServerInfo) -> bool {
    info(server, "aof_enabled") == Some("1")
        && setting(server, "appendfsync") == Some("always")
        && setting(server, "no-appendfsync-on-rewrite") != Some("yes")
}

/// Redis 8 (8.2.3 to 8.8.0) answers on these threads before the change is in its file. Older versions and Valkey do not.
pub fn io_threads(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, server| {
        let threads = setting_number(server, "io-threads").filter(|threads| *threads > 1)?;
        let (_, version) = server.product().filter(|(name, _)| *name == "Redis")?;
        let major = version.split('.').next()?.parse::<u32>().ok()?;
        (is_durable(server) && major >= 8).then(|| {
            let fix = "put \"io-threads 1\" into the server's configuration and restart it";
            (format!("answers on {threads} threads, perhaps before a change is on disk"), Fix::advice(fix))
        })
    })
}

pub fn aof_load_truncated(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        (is_durable(server) && setting(server, "aof-load-truncated") == Some("yes")).then(|| {
            let what = "starts with an append-only file whose end is missing".to_owned();
            (what, configure(endpoint, server, &[("aof-load-truncated", "no")]))
        })
    })
}

/// Whether a client does without scripts on a node.
fn does_without_scripts(survey: &Survey, index: usize) -> bool {
    survey.probes.get(index).is_some_and(|node| node.status.scripts == Some(Scripts::Replaced))
}

pub fn no_scripts(survey: &Survey) -> Vec<Finding> {
    let without = survey.distinct().filter(|(index, ..)| does_without_scripts(survey, *index));
    let finding = |(index, endpoint, server): (usize, &Endpoint, &ServerInfo)| {
        let scripted: Vec<_> =
            refused(server).into_iter().filter(|(name, _)| SCRIPTED.contains(name)).collect();
        let (what, fix) = refusals(&survey.prefix, endpoint, &scripted, server).unwrap_or_else(|| {
            let fix = format!("let {} run EVALSHA and EVAL for \"{}\"", endpoint.name, endpoint.user());
            ("does not run scripts".to_owned(), Fix::advice(fix))
        });
        Finding { node: Some(index), what, fix }
    };
    without.map(finding).collect()
}

/// Not of a node that speaks RESP2 only, which is another fault.
pub fn no_tracking(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let why = server.untracked.as_ref().filter(|_| server.speaks_resp3)?;
        if let Some(("Kvrocks", _)) = server.product() {
            let fix = Fix::advice("never flush it while locks are held, and pass --ignore no-tracking");
            return Some(("does not report a flush: Kvrocks lacks CLIENT TRACKING".to_owned(), fix));
        }
        let fix = match is_unknown(why) {
            true => Fix::advice(
                "take CLIENT out of the renamed commands of the server's configuration, and restart it",
            ),
            false => allow(endpoint, server, &["+client|tracking", "+client|caching"].map(str::to_owned)),
        };
        Some((format!("does not report a flush: {why}"), fix))
    })
}

pub fn old_version(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, server| {
        let (name, version) = server.product()?;
        let least = match name {
            "Valkey" => (8, 0),
            "Kvrocks" => (2, 14),
            _ => (6, 2),
        };
        let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
        let found = (parts.next().unwrap_or(0), parts.next().unwrap_or(0));
        (found < least).then(|| {
            let upgrade = format!("upgrade it to {name} {}.{} or newer", least.0, least.1);
            (format!("runs {name} {version}"), Fix::advice(upgrade))
        })
    })
}

/// Whether keys may be evicted, and whether a limit is set that would bring it about.
fn evicts(server: &ServerInfo) -> Option<(&str, bool)> {
    let policy = setting(server, "maxmemory-policy").filter(|policy| *policy != "noeviction")?;
    Some((policy, setting_number(server, "maxmemory").is_some_and(|limit| limit > 0)))
}

pub fn eviction(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let (policy, _) = evicts(server).filter(|(_, limited)| *limited)?;
        Some((
            format!("evicts keys when its memory is full ({policy})"),
            configure(endpoint, server, &[("maxmemory-policy", "noeviction")]),
        ))
    })
}

pub fn eviction_armed(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let (policy, _) = evicts(server).filter(|(_, limited)| !limited)?;
        Some((
            format!("would evict keys ({policy}) if it had a memory limit"),
            configure(endpoint, server, &[("maxmemory-policy", "noeviction")]),
        ))
    })
}

pub fn memory_full(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let (used, limit) = (info_number(server, "used_memory")?, setting_number(server, "maxmemory")?);
        (limit > 0 && used * 10 >= limit * 9).then(|| {
            let what = format!("has used {} % of its memory", used * 100 / limit);
            // Half of the machine is left to others, and to the copy that a rewrite of the file needs.
            let room = info_number(server, "total_system_memory").map_or(u64::MAX, |all| all / 2);
            let wanted = format!("{}mb", (used * 2).div_ceil(1024 * 1024));
            let fix = match used * 2 <= room {
                true => configure(endpoint, server, &[("maxmemory", &wanted)]),
                false => Fix::advice("give the server a machine with more memory"),
            };
            (what, fix.and("find out what fills it, if that is not to be expected"))
        })
    })
}

pub fn write_stopped(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let failed = |name| info(server, name).is_some_and(|status| status != "ok");
        let misconf = server.refused.iter().any(|(_, why)| why.contains("MISCONF"));
        let what = match (failed("aof_last_write_status"), misconf) {
            (true, _) => "cannot write its append-only file",
            (false, true) => "refuses writes, because its last snapshot failed",
            (false, false) => return None,
        };
        let dir = setting(server, "dir").unwrap_or("its directory");
        Some((
            what.to_owned(),
            Fix::advice(format!("make room in {dir} on {}, or let the server write there", endpoint.name)),
        ))
    })
}

pub fn needs_replicas(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |endpoint, server| {
        let wanted = setting_number(server, "min-replicas-to-write").filter(|wanted| *wanted > 0)?;
        Some((
            format!("wants {wanted} replicas before it writes"),
            configure(endpoint, server, &[("min-replicas-to-write", "0")]),
        ))
    })
}

/// Commands that were refused for want of rights, or do not exist.
fn refusals(
    prefix: &str,
    endpoint: &Endpoint,
    refused: &[&(&str, String)],
    server: &ServerInfo,
) -> Option<(String, Fix)> {
    let (_, why) = refused.first()?;
    let names: Vec<_> = refused.iter().map(|(name, _)| *name).collect();
    let fix = if is_unknown(why) {
        Fix::advice(
            "take the rename-command lines for these out of the server's configuration, and restart it",
        )
    } else {
        // A user that must not touch the keys or channels may well run the command.
        let (patterns, commands): (Vec<_>, Vec<_>) =
            refused.iter().copied().partition(|(_, why)| why.contains("access"));

        let mut permissions: Vec<_> =
            commands.iter().map(|(name, _)| format!("+{}", name.to_lowercase().replace(' ', "|"))).collect();
        if patterns.iter().any(|(_, why)| why.contains("key")) {
            permissions.push(format!("~{prefix}*"));
        }
        if patterns.iter().any(|(_, why)| why.contains("channel")) {
            permissions.push(format!("&{prefix}redquorum:wake:*"));
        }
        allow(endpoint, server, &permissions)
    };
    Some((format!("refuses {} to \"{}\": {why}", names.join(", "), endpoint.user()), fix))
}

/// What a node refuses for another reason than its present state. Locks work without CONFIG.
fn refused(server: &ServerInfo) -> Vec<&(&'static str, String)> {
    let state = ["misconf", "noreplicas", "oom"];
    let is_state = |why: &str| state.iter().any(|word| why.to_lowercase().contains(word));
    server.refused.iter().filter(|(name, why)| *name != "CONFIG GET" && !is_state(why)).collect()
}

/// Whether no lock can be had without one of these commands. If the server has commands in place of scripts, those that
/// scripts are made of are not needed.
fn refuses_locks(survey: &Survey, index: usize, server: &ServerInfo) -> bool {
    let replaced = does_without_scripts(survey, index);
    let needed = |name: &str| FOR_LOCKS.contains(&name) && !(replaced && SCRIPTED.contains(&name));
    refused(server).iter().any(|(name, _)| needed(name))
}

/// All that is refused is told at once: one right may be behind it.
pub fn lock_command_refused(survey: &Survey) -> Vec<Finding> {
    let check = |index: usize, endpoint: &Endpoint, server: &ServerInfo| {
        // Every replica refuses `WAIT`, but it checks the permission first.
        let wait = server.wait_error.clone().filter(|why| is_denial(why) && survey.confirm(index) > Some(0));
        let wait = wait.map(|why| ("WAIT", why));
        let mut all = if refuses_locks(survey, index, server) { refused(server) } else { Vec::new() };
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
            refused(server).into_iter().filter(|(name, _)| !FOR_LOCKS.contains(name)).collect();
        refusals(&survey.prefix, endpoint, &others, server)
    })
}

pub fn reply_timeout(survey: &Survey) -> Vec<Finding> {
    each(survey, |_, server| {
        let took = server.round_trip.filter(|took| *took > survey.reply_timeout)?;
        let what = format!(
            "answers after {}, but requests time out after {}",
            time(took),
            time(survey.reply_timeout)
        );
        let wanted =
            Duration::from_millis(u64::try_from(took.as_millis()).unwrap_or(u64::MAX).saturating_mul(3) + 1);
        let fix = format!(
            "set the reply timeout to {wanted:?}, and the TTL to {:?} or more; or use a nearer node",
            wanted * 10
        );
        Some((what, Fix::advice(fix)))
    })
}

pub fn reveals_password(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        // The default user has just logged in with it.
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
            let wanted = [("appendonly", "yes"), ("appendfsync", "always"), ("aof-load-truncated", "no")];
            (what, configure(endpoint, server, &wanted))
        })
    })
}

pub fn fsync(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |endpoint, server| {
        let enabled = info(server, "aof_enabled") == Some("1");
        let policy = setting(server, "appendfsync").filter(|policy| enabled && *policy != "always")?;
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

/// Replicas that are nodes of the list themselves are told as such.
pub fn has_replicas(survey: &Survey) -> Vec<Finding> {
    let found = each(survey, |endpoint, server| {
        let history = info(server, "master_replid");
        // One that has not caught up yet has a history of its own.
        let follows = |other: &ServerInfo| {
            let primary = info(other, "master_host").zip(info(other, "master_port"));
            let named = primary.map(|(host, port)| format!("{host}:{port}"));
            info(other, "master_replid") == history || named.as_deref() == Some(&endpoint.name)
        };
        let listed = survey.distinct().filter(|(.., other)| is_replica(other) && follows(other));
        let all = info_number(server, "connected_slaves")?;
        let count = all.saturating_sub(u64::try_from(listed.count()).unwrap_or(u64::MAX));
        let noun = if count == 1 { "replica" } else { "replicas" };
        let fix = if server.supports_confirm() {
            format!(
                "add confirm={} to the query of this address in every client, or use a redis+sentinel:// or \
                 redis+cluster:// address with it. If no replica is ever promoted, confirm=0 accepts the risk. If nothing \
                 needs the replicas, REPLICAOF NO ONE on each ends the replication",
                all.div_ceil(2)
            )
        } else {
            "this server lacks WAIT or the replication fields of INFO, so its primary cannot be confirmed. Use \
             independent servers, or use fencing and accept the risk with confirm=0 in the query of this address"
                .to_owned()
        };
        (count > 0).then(|| (format!("has {count} {noun}, but its address has no confirm"), Fix::advice(fix)))
    });
    unless(found, |index| survey.confirm(index).is_some())
}

pub fn sharded_cluster(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |_, server| {
        let fix = Fix::advice(
            "give the cluster as one redis+cluster://host:port?confirm=1 node, with a prefix such as {locks}:",
        );
        server.is_shard.then(|| ("is one shard of a Redis Cluster".to_owned(), fix))
    })
}

pub fn cluster(survey: &Survey) -> Vec<Finding> {
    each_plain(survey, |_, server| {
        (info(server, "cluster_enabled") == Some("1") && !server.is_shard).then(|| {
            let fix = "use a redis+cluster:// address with a prefix such as {locks}:, or a server with cluster-enabled no";
            ("is in cluster mode".to_owned(), Fix::advice(fix))
        })
    })
}

pub fn no_wake_up(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |_, server| {
        (!server.speaks_resp3).then(|| {
            let fix = "take HELLO out of the renamed commands of the server's configuration, or connect without the proxy \
                        that does not know it";
            ("does not support HELLO, so clients use RESP2".to_owned(), Fix::advice(fix))
        })
    })
}

pub fn few_clients_left(survey: &Survey) -> Vec<Finding> {
    each_server(survey, |endpoint, server| {
        let (now, most) = (info_number(server, "connected_clients")?, setting_number(server, "maxclients")?);
        (now * 10 >= most * 8).then(|| {
            // Many more may be more than the system gives the server.
            let fix = configure(endpoint, server, &[("maxclients", &(most * 2).to_string())]);
            let limit =
                "if the server refuses, raise the limit of its open files (LimitNOFILE) and restart it";
            (format!("has {now} clients, {most} at most"), fix.and(limit))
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
    let skip = if survey.has_confirmed_group() {
        ""
    } else {
        "; with --no-restart-delay it votes at once, if it surely holds nothing"
    };
    let fix = format!(
        "wait, if it was just set up or restarted{skip}. If it was neither, find out why it lost its memory"
    );
    let young =
        survey.distinct().filter_map(|(index, _, server)| match survey.probes.get(index)?.status.vote {
            NodeVote::TooYoung { .. } if info(server, "uptime_in_seconds").is_none() => Some(Finding {
                node: Some(index),
                what: "reports no uptime, so every new connection waits out the restart delay".to_owned(),
                fix: Fix::advice(
                    "allow INFO (ACL +info); if the service has no uptime, use a --wait longer than the TTL",
                ),
            }),
            NodeVote::TooYoung { remaining } => {
                let left = remaining.map_or("until a client has written its marker".to_owned(), |left| {
                    format!("for another {}", time(left))
                });
                if survey.group(index).is_some() {
                    let what =
                        format!("does not vote {left}: the group is newly used, failed over or lost data");
                    return Some(Finding {
                        node: Some(index),
                        what,
                        fix: Fix::advice("wait; this ends by itself"),
                    });
                }
                let what = format!("does not vote {left}: it is new, restarted or lost data");
                Some(Finding { node: Some(index), what, fix: Fix::advice(&fix) })
            }
            _ => None,
        });
    young.collect()
}
