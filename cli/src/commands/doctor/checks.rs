//! The table of all checks: name, severity, effect on availability, required information,
//! implementation and explanation.

use super::model::{Availability, Check, Finding, Level, Needs, Survey};
use super::{client_checks, failover_checks, group_checks, node_checks, quorum_checks};

macro_rules! check {
    ($name:literal, $level:ident, $availability:ident, $needs:expr, $find:path, $why:literal) => {
        Check {
            name: $name,
            level: Level::$level,
            availability: Availability::$availability,
            why: $why,
            needs: $needs,
            find: $find,
        }
    };
}

/// All checks, in the order in which their findings should be fixed.
pub const CHECKS: &[Check] = &[
    check!(
        "unreachable",
        Danger,
        Cause,
        Needs::Nothing,
        node_checks::unreachable,
        "a node without a working connection has no vote"
    ),
    check!(
        "denied",
        Danger,
        Cause,
        Needs::Connection,
        node_checks::denied,
        "a node that refuses the client has no vote"
    ),
    check!(
        "no-primary",
        Danger,
        Cause,
        Needs::Nothing,
        group_checks::wrong_address,
        "only a primary stores locks; a replicated group is one node, with one address"
    ),
    check!(
        "unconfirmed",
        Danger,
        Cause,
        Needs::Nothing,
        group_checks::unconfirmed,
        "a primary that no majority of its group follows may have been replaced, so its grants do \
         not count"
    ),
    check!(
        "seeds-disagree",
        Danger,
        Unaffected,
        Needs::Nothing,
        group_checks::seeds_disagree,
        "a client that reaches only some of the seeds may use another group, where the same lock \
         is free"
    ),
    check!(
        "too-many-replicas",
        Danger,
        Unaffected,
        Needs::Nothing,
        group_checks::too_many_replicas,
        "a partition could leave two primaries that are both confirmed"
    ),
    check!(
        "chained-replica",
        Danger,
        Unaffected,
        Needs::Nothing,
        group_checks::chained_replica,
        "the primary does not see such a server, which could confirm a second primary after a \
         failover"
    ),
    check!(
        "no-restart-delay",
        Danger,
        Unaffected,
        Needs::Nothing,
        group_checks::no_restart_delay,
        "without the delay, a new primary grants locks that are still held"
    ),
    check!(
        "same-server",
        Danger,
        Cause,
        Needs::Info("run_id"),
        quorum_checks::same_server,
        "one server under two addresses would vote twice, so that a minority could grant a lock"
    ),
    check!(
        "copied-data",
        Danger,
        Cause,
        Needs::Connection,
        quorum_checks::copied_data,
        "a node that was started from another's data carries its marker: the two count as one, \
         with one vote"
    ),
    check!(
        "several-servers",
        Danger,
        Cause,
        Needs::Samples,
        node_checks::several_servers,
        "servers at one address may not know of each other's locks, so each can grant the same one"
    ),
    check!(
        "sharded-cluster",
        Danger,
        Cause,
        Needs::Connection,
        node_checks::sharded_cluster,
        "a shard serves only some keys and redirects the others, so it cannot vote on every lock"
    ),
    check!(
        "replica",
        Danger,
        Cause,
        Needs::Info("role"),
        node_checks::replica,
        "a replica may not have heard of a lock that its primary granted, and does not vote"
    ),
    check!(
        "eviction",
        Danger,
        Unaffected,
        Needs::Info("maxmemory-policy"),
        node_checks::eviction,
        "eviction may delete a held lock or a job's record; another client then gets the lock, or \
         the job runs again"
    ),
    check!(
        "memory-full",
        Danger,
        Cause,
        Needs::Info("maxmemory"),
        node_checks::memory_full,
        "a full node refuses new locks: it stops voting"
    ),
    check!(
        "write-stopped",
        Danger,
        Cause,
        Needs::Connection,
        node_checks::write_stopped,
        "a node that cannot write to its disk refuses every write"
    ),
    check!(
        "needs-replicas",
        Danger,
        PossibleCause,
        Needs::Setting("min-replicas-to-write"),
        node_checks::needs_replicas,
        "a node that wants replicas before it writes refuses every lock while it has too few"
    ),
    check!(
        "lock-command-refused",
        Danger,
        PossibleCause,
        Needs::Connection,
        node_checks::lock_command_refused,
        "no lock can be taken or released without this command"
    ),
    check!(
        "reply-timeout",
        Danger,
        Cause,
        Needs::Connection,
        node_checks::reply_timeout,
        "a node that replies after the reply timeout cannot vote"
    ),
    check!(
        "clock-rate",
        Danger,
        Unaffected,
        Needs::ClockRate,
        quorum_checks::clock_rate,
        "clocks that run at different rates use up the allowance for drift (1 %): a key may end \
         before its holder expects it"
    ),
    check!(
        "fencing-clocks",
        Danger,
        Unaffected,
        Needs::Time,
        quorum_checks::fencing_clocks,
        "clients that know only nodes with such clocks draw smaller fencing tokens; if nodes lose \
         counters, a token may be smaller than the last"
    ),
    check!(
        "refuses-locks",
        Danger,
        Unexplained,
        Needs::Nothing,
        unexplained_refusals,
        "a node that takes no lock has no vote"
    ),
    check!(
        "no-majority",
        Danger,
        NoQuorum,
        Needs::Nothing,
        quorum_checks::no_majority,
        "fewer nodes than a quorum are fit to vote: a client that starts now gets no lock"
    ),
    check!(
        "step-skipped",
        Danger,
        Unaffected,
        Needs::ClientList,
        client_checks::step_skipped,
        "in a change of nodes, clients that have no list in common may hold the same lock"
    ),
    check!(
        "old-version",
        Warning,
        Unaffected,
        Needs::Info("redis_version"),
        node_checks::old_version,
        "versions before Redis 6.2, Valkey 8.0 and Kvrocks 2.14 are not tested"
    ),
    check!(
        "clock-offset",
        Warning,
        Unaffected,
        Needs::Time,
        quorum_checks::clock_offset,
        "such a clock will be corrected some day; keys then end early or late, and the node does \
         not vote for a time"
    ),
    check!(
        "client-clock",
        Warning,
        Unaffected,
        Needs::Time,
        quorum_checks::client_clock,
        "fencing tokens follow the clock of the client: a clock that is behind costs a second \
         round trip, one that is far ahead is held back"
    ),
    check!(
        "slow",
        Warning,
        Unaffected,
        Needs::Connection,
        quorum_checks::slow,
        "each round trip is taken from the validity of a lock; a TTL should be at least ten of \
         them"
    ),
    check!(
        "no-append-only-file",
        Warning,
        Unaffected,
        Needs::Info("aof_enabled"),
        node_checks::no_append_only_file,
        "a node that forgets its keys does not vote after a restart, for the longest TTL; if a \
         majority restarts, no lock is granted"
    ),
    check!(
        "fsync",
        Warning,
        Unaffected,
        Needs::Setting("appendfsync"),
        node_checks::fsync,
        "a crash forgets what was not yet on disk, so that the node does not vote after a restart"
    ),
    check!(
        "fsync-on-rewrite",
        Warning,
        Unaffected,
        Needs::Setting("appendfsync"),
        node_checks::fsync_on_rewrite,
        "while the file is rewritten nothing is written to disk, and a crash then forgets locks"
    ),
    check!(
        "aof-load-truncated",
        Warning,
        Unaffected,
        Needs::Setting("appendfsync"),
        node_checks::aof_load_truncated,
        "a file that was cut is loaded without its end: the node forgets what it confirmed, and \
         votes as if it had not"
    ),
    check!(
        "failed-replay",
        Warning,
        Unaffected,
        Needs::Info("aof_enabled"),
        node_checks::failed_replay,
        "the node may have lost locks, fencing counters and job records, so each restart costs a \
         restart delay"
    ),
    check!(
        "io-threads",
        Warning,
        Unaffected,
        Needs::Setting("appendfsync"),
        node_checks::io_threads,
        "Redis 8 with several I/O threads may forget what it confirmed if it crashes, and votes \
         as if it had not"
    ),
    check!(
        "eviction-armed",
        Warning,
        Unaffected,
        Needs::Info("maxmemory-policy"),
        node_checks::eviction_armed,
        "once this node gets a memory limit, it may delete the keys of held locks"
    ),
    check!(
        "has-replicas",
        Warning,
        Unaffected,
        Needs::Info("role"),
        node_checks::has_replicas,
        "after a failover the old primary may go on renewing a lock that its successor grants \
         again"
    ),
    check!(
        "no-failover",
        Warning,
        Unaffected,
        Needs::Nothing,
        failover_checks::no_failover,
        "if the primary fails, there are no locks until it is back"
    ),
    check!(
        "no-spare-replica",
        Warning,
        Unaffected,
        Needs::Nothing,
        group_checks::no_spare_replica,
        "if one more server of this group fails, it grants no locks until that server is back"
    ),
    check!(
        "seed-failed",
        Warning,
        Unaffected,
        Needs::Nothing,
        group_checks::seed_failed,
        "clients need the seeds to follow a failover, and a majority of them to outvote one that \
         is out of date"
    ),
    check!(
        "replica-unchecked",
        Warning,
        Unaffected,
        Needs::Nothing,
        group_checks::replica_unchecked,
        "after a failover, clients must be able to use this server"
    ),
    check!(
        "cluster",
        Warning,
        Unaffected,
        Needs::Info("redis_version"),
        node_checks::cluster,
        "a node in cluster mode fails over to replicas, and serves only a part of the keys"
    ),
    check!(
        "line-command-refused",
        Warning,
        Unaffected,
        Needs::Connection,
        node_checks::queue_command_refused,
        "locks work without this command, but lack their queue, wake-ups, fencing tokens or \
         detection of data loss"
    ),
    check!(
        "no-scripts",
        Warning,
        Unaffected,
        Needs::Connection,
        node_checks::no_scripts,
        "without scripts waiters have no order, and fenced locks get no vote of this node"
    ),
    check!(
        "no-tracking",
        Warning,
        Unaffected,
        Needs::Connection,
        node_checks::no_tracking,
        "a node that cannot report a flush is checked every five seconds; until then it may grant \
         a held lock"
    ),
    check!(
        "no-wake-up",
        Warning,
        Unaffected,
        Needs::Connection,
        node_checks::no_wake_up,
        "without RESP3 no waiter can be woken: they poll instead"
    ),
    check!(
        "tells-password",
        Warning,
        Unaffected,
        Needs::Setting("appendfsync"),
        node_checks::reveals_password,
        "a user that may read the settings reads the password of the default user, who may do \
         everything"
    ),
    check!(
        "fencing-counter",
        Warning,
        Unaffected,
        Needs::Scan,
        quorum_checks::fencing_counter,
        "no correct client writes such a value; on a majority of the nodes it uses up the tokens"
    ),
    check!(
        "few-clients-left",
        Warning,
        Unaffected,
        Needs::Info("maxclients"),
        node_checks::few_clients_left,
        "once the connections are used up, no further client can lock"
    ),
    check!(
        "idle-timeout",
        Warning,
        Unaffected,
        Needs::Setting("timeout"),
        node_checks::idle_timeout,
        "a node that closes idle connections forces clients to reconnect"
    ),
    check!(
        "too-young",
        Warning,
        Delayed,
        Needs::Connection,
        node_checks::too_young,
        "the node may have forgotten a lock that is still held, and does not vote yet"
    ),
    check!(
        "step-open",
        Warning,
        Unaffected,
        Needs::ClientList,
        client_checks::step_open,
        "in a change of nodes, no step may begin before all clients have taken the one before"
    ),
    check!(
        "other-prefix",
        Warning,
        Unaffected,
        Needs::ClientList,
        client_checks::other_prefix,
        "a change of nodes concerns each prefix on them, but step-open and step-skipped see only \
         this command's"
    ),
    check!(
        "even",
        Warning,
        Unaffected,
        Needs::Nothing,
        quorum_checks::even,
        "an even number of nodes survives no more losses than one node less, and has one more to \
         lose"
    ),
    check!(
        "one-node",
        Warning,
        Unaffected,
        Needs::Nothing,
        quorum_checks::one_node,
        "the loss of this one node is the loss of all locks"
    ),
    check!(
        "other-lists",
        Note,
        Unaffected,
        Needs::ClientList,
        client_checks::other_lists,
        "two clients exclude each other only if they have a list of nodes in common"
    ),
    check!(
        "unused-prefix",
        Note,
        Unaffected,
        Needs::ClientList,
        client_checks::unused_prefix,
        "clients with different prefixes do not exclude each other, even if a lock has the same \
         name"
    ),
    check!(
        "group",
        Note,
        Unaffected,
        Needs::Nothing,
        group_checks::layout,
        "a group is one node; after a failover, new locks wait for the restart delay"
    ),
    check!(
        "failover-ttl",
        Note,
        Unaffected,
        Needs::Nothing,
        failover_checks::failover_ttl,
        "a held lock cannot be renewed until the failure is detected, a successor is elected and \
         a replica confirms it"
    ),
    check!(
        "full-coverage",
        Note,
        Unaffected,
        Needs::Nothing,
        failover_checks::full_coverage,
        "with this setting, a cluster refuses every command while some slot has no primary"
    ),
    check!(
        "min-replicas",
        Note,
        Unaffected,
        Needs::Nothing,
        failover_checks::min_replicas,
        "a primary refuses every lock while it has fewer replicas than this, as after a failover"
    ),
    check!(
        "hidden-replica",
        Note,
        Unaffected,
        Needs::Nothing,
        group_checks::hidden_replica,
        "a replica's settings apply once it is the primary; hosted services keep their replicas \
         private"
    ),
    check!(
        "group-permission",
        Note,
        Unaffected,
        Needs::Nothing,
        group_checks::optional_permissions,
        "locks work without these permissions, but cope less well with changes in the group"
    ),
    check!(
        "promoted",
        Note,
        Unaffected,
        Needs::Info("role"),
        node_checks::promoted,
        "a promoted replica may not know a lock that its primary granted; clients let it vote \
         again after the restart delay"
    ),
    check!(
        "versions-differ",
        Note,
        Unaffected,
        Needs::Info("redis_version"),
        quorum_checks::versions_differ,
        "nodes of different versions are correct, but behave a little differently; an upgrade may \
         have been forgotten"
    ),
];

fn unexplained_refusals(survey: &Survey) -> Vec<Finding> {
    if survey.topology_error.is_some() {
        return Vec::new();
    }
    let others = CHECKS.iter().filter(|check| check.availability.explains_an_outage());
    let named: Vec<_> =
        others.flat_map(|fault| (fault.find)(survey)).filter_map(|finding| finding.node).collect();
    quorum_checks::refuses_locks(survey, &named)
}

/// Pseudo-checks under which [`super::diagnosis`] reports the checks that could not be completed.
pub const UNCHECKED: Check = Check {
    name: "unchecked",
    level: Level::Warning,
    why: "a check that you asked for, or that safety depends on, could not be made",
    needs: Needs::Nothing,
    availability: Availability::Unaffected,
    find: |_| Vec::new(),
};
pub const LIMITED_ACCESS: Check = Check {
    name: "limited-access",
    level: Level::Note,
    why: "hosted servers and restricted users hide some information; locks work without it",
    ..UNCHECKED
};

/// All checks, including the pseudo-checks.
pub fn all_checks() -> impl Iterator<Item = &'static Check> {
    CHECKS.iter().chain([&UNCHECKED, &LIMITED_ACCESS])
}
#[cfg(test)]
mod tests {
    use super::super::probe::{Clock, ServerInfo};
    use super::*;
    use crate::config::TTL;
    use crate::config::endpoint::Endpoint;
    use std::time::Duration;

    fn survey(server: Vec<ServerInfo>) -> Survey {
        let endpoint = |index| Endpoint::of(format!("redis://node{index}")).expect("an address");
        Survey {
            endpoints: (0..server.len()).map(endpoint).collect(),
            servers: server,
            members: Vec::new(),
            topology_error: None,
            probes: Vec::new(),
            lists: Default::default(),
            is_changing_nodes: false,
            prefix_fingerprint: String::new(),
            prefix: String::new(),
            ttl: TTL,
            reply_timeout: Duration::from_millis(200),
            delay_is_off: false,
            ages: Default::default(),
        }
    }

    fn with_info(fields: &[(&str, &str)]) -> ServerInfo {
        let info =
            fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        ServerInfo { info, speaks_resp3: true, ..ServerInfo::default() }
    }

    fn names(survey: &Survey) -> Vec<&'static str> {
        CHECKS
            .iter()
            .filter(|fault| !(fault.find)(survey).is_empty())
            .map(|fault| fault.name)
            .collect()
    }

    /// The node-list fingerprints in a client's name show which step of a reconfiguration it is at.
    #[test]
    fn reports_clients_at_other_reconfiguration_steps() {
        let with = |next: Option<&str>, names: &[&str]| {
            let clients =
                names.iter().map(|name| ((*name).to_owned(), "10.0.0.7".to_owned())).collect();
            let server = vec![
                ServerInfo { clients: Some(clients), ..with_info(&[]) },
                with_info(&[]),
                with_info(&[]),
            ];
            let lists = ("aa".to_owned(), next.map(str::to_owned));
            Survey { lists, is_changing_nodes: next.is_some(), ..survey(server) }
        };

        let joint = Some("bb");
        for (next, clients, expected) in [
            (joint, &["a@aa+bb", "b@bb+aa"][..], &[][..]),
            (joint, &["a@aa+bb", "b@aa"], &["step-open"]),
            (joint, &["a@aa+bb", "b@bb"], &["step-open"]),
            (joint, &["a@aa+cc"], &["step-open"]),
            (joint, &["a@aa", "b@bb"], &["step-skipped", "step-open"]),
            (joint, &["a@aa/5c", "b@bb/5c", "c@cc/5c"], &["other-prefix", "unused-prefix"]),
            (joint, &["a@aa+bb/5c"], &["unused-prefix"]),
            (None, &["a@aa/5c", "c@cc/5c"], &["unused-prefix"]),
            (None, &["a@aa+bb/5c"], &["other-prefix", "unused-prefix"]),
            (joint, &["a@cc"], &["step-open", "other-lists"]),
            (None, &["a@aa", "b@bb"], &["other-lists"]),
            (None, &["a@aa", "b@bb+aa"], &["step-open"]),
        ] {
            assert_eq!(names(&with(next, clients)), expected, "{clients:?}");
        }

        let open = client_checks::step_open(&with(joint, &["a@aa+bb", "b@aa"]));
        assert_eq!(open[0].what, "1 client has the present list only (b at 10.0.0.7)");
    }

    /// Uses fabricated `INFO` fields, since no such old server is available to the tests.
    #[test]
    fn reports_old_and_mixed_versions() {
        let old = survey(vec![
            with_info(&[("redis_version", "6.0.16")]),
            with_info(&[("redis_version", "6.2.1")]),
            with_info(&[("valkey_version", "7.2.5"), ("redis_version", "7.2.4")]),
        ]);
        assert_eq!(names(&old), ["old-version", "versions-differ"]);
        let new = || with_info(&[("redis_version", "8.0.0")]);
        assert_eq!(names(&survey(vec![new(), new(), new()])), [""; 0]);
    }

    /// Invariant: no suggested command exposes the default user's password, allows more memory than
    /// the machine has, or makes a server restart without its data.
    #[test]
    fn suggested_commands_are_safe() {
        let refuses = |why: &str| {
            let (code, detail) = why.split_once(' ').expect("an error reply");
            let fault = redquorum::NodeFault::of_reply(code, detail);
            let refused = vec![("CONFIG GET", redquorum::ServerMessage::new(fault, why))];
            survey(vec![ServerInfo { refused, ..with_info(&[("aof_enabled", "0")]) }])
        };
        let fix = |findings: Vec<Finding>| findings.into_iter().next().expect("a fault").fix;
        let forbidden =
            refuses("NOPERM User app has no permissions to run the 'config|get' command");
        assert_eq!(node_checks::queue_command_refused(&forbidden), []);

        let renamed = refuses("ERR unknown command 'CONFIG'");
        let durable = fix(node_checks::no_append_only_file(&renamed));
        assert!(
            durable.commands.is_empty() && durable.advice.contains("new, empty server"),
            "{durable:?}"
        );

        let full = |machine: &str| {
            let info = [
                ("used_memory", "3000000000"),
                ("maxmemory", "3000000000"),
                ("total_system_memory", machine),
            ];
            fix(node_checks::memory_full(&survey(vec![with_info(&info)])))
        };
        assert_eq!((full("4000000000").commands.len(), full("16000000000").commands.len()), (0, 1));
    }

    #[test]
    fn io_threads_are_reported_only_for_durable_redis_8() {
        let found = |version: (&str, &str), fsync: &str, threads: &str| {
            let settings = [("appendfsync", fsync), ("io-threads", threads)];
            let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let server = with_info(&[("redis_version", "8.0.0"), version, ("aof_enabled", "1")]);
            !node_checks::io_threads(&survey(vec![ServerInfo { settings, ..server }])).is_empty()
        };
        let redis = ("redis_version", "8.2.3");
        assert!(found(redis, "always", "2"));
        assert!(!found(redis, "always", "1") && !found(redis, "everysec", "4"));
        assert!(!found(("redis_version", "7.0.15"), "always", "4"));
        assert!(!found(("valkey_version", "9.1.0"), "always", "4"));
    }

    /// A slow reply makes the reading uncertain, so the clock may be correct.
    #[test]
    fn clock_differences_within_measurement_error_are_ignored() {
        let clock = |offset, drift, uncertainty, rate_uncertainty| ServerInfo {
            clock: Some(Clock { offset, drift, uncertainty, rate_uncertainty }),
            ..with_info(&[])
        };
        let accurate = || clock(0.0, 0.0, 100.0, 0.001);

        assert_eq!(
            names(&survey(vec![accurate(), accurate(), clock(2e6, 0.02, 100.0, 0.001)])),
            ["clock-rate", "clock-offset"]
        );
        assert_eq!(
            names(&survey(vec![accurate(), accurate(), clock(2e6, 0.02, 2e6, 0.02)])),
            [""; 0]
        );

        // Fencing tokens are at risk if a quorum of the nodes' clocks is behind another node's. If
        // all are equally far behind the client's, only the client is reported.
        let behind = |uncertainty| clock(-11e6, 0.0, uncertainty, 0.001);
        let found = names(&survey(vec![accurate(), behind(100.0), behind(100.0)]));
        assert_eq!(found, ["fencing-clocks", "clock-offset", "client-clock"]);
        assert!(
            !names(&survey(vec![accurate(), behind(100.0), behind(2e6)]))
                .contains(&"fencing-clocks")
        );
        assert!(
            !names(&survey(vec![accurate(), accurate(), behind(100.0)]))
                .contains(&"fencing-clocks")
        );
        assert_eq!(
            names(&survey(vec![behind(100.0), behind(100.0), behind(100.0)])),
            ["client-clock"]
        );
    }
}
