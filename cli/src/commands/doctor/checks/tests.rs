//! The checks, on fabricated surveys.

use std::time::Duration;

use super::*;
use crate::commands::doctor::server::{Clock, ServerInfo};
use crate::config::TTL;
use crate::config::endpoint::Endpoint;

fn survey(server: Vec<ServerInfo>) -> Survey {
    let endpoint = |index| Endpoint::of(format!("redis://node{index}")).expect("an address");
    Survey {
        endpoints: (0..server.len()).map(endpoint).collect(),
        servers: server,
        members: Vec::new(),
        topology_error: None,
        conflicting_list: None,
        stray_prefix: None,
        allows_volatile_records: false,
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

fn with_settings(server: ServerInfo, settings: &[(&str, &str)]) -> ServerInfo {
    ServerInfo { settings: with_info(settings).info, ..server }
}

fn names(survey: &Survey) -> Vec<&'static str> {
    CHECKS.iter().filter(|fault| !(fault.find)(survey).is_empty()).map(|fault| fault.name).collect()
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

    let open = clients::step_open(&with(joint, &["a@aa+bb", "b@aa"]));
    assert_eq!(open[0].what, "1 client uses only the old list of nodes (b at 10.0.0.7)");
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

/// A `confirm` below half the replicas lets a partition give a lock two holders.
#[test]
fn every_advised_confirm_is_safe_for_the_primarys_replicas() {
    let primary = |connected: usize, required: &str| {
        let mut server = with_info(&[("role", "master"), ("master_replid2", "5c")]);
        for number in 0..connected {
            server.info.insert(format!("slave{number}"), "ip=10.0.0.7,port=6379".to_owned());
        }
        server.settings.insert("min-replicas-to-write".to_owned(), required.to_owned());
        survey(vec![server])
    };

    for (findings, confirm) in [
        (replication::promoted(&primary(0, "0")), 1),
        (replication::promoted(&primary(2, "0")), 1),
        (replication::promoted(&primary(3, "0")), 2),
        (replication::needs_replicas(&primary(2, "1")), 1),
        (replication::needs_replicas(&primary(3, "1")), 2),
        (replication::needs_replicas(&primary(1, "3")), 2),
    ] {
        assert!(findings[0].fix.advice().contains(&format!("?confirm={confirm} ")), "{findings:?}");
    }
}

/// Invariant: no advice exposes the default user's password, or allows more memory than the machine
/// has.
#[test]
fn suggested_commands_are_safe() {
    let refuses = |why: &str| {
        let (code, detail) = why.split_once(' ').expect("an error reply");
        let fault = redquorum::NodeFault::of_reply(code, detail);
        let refused = vec![("CONFIG GET", redquorum::ServerMessage::new(fault, why))];
        survey(vec![ServerInfo { refused, ..with_info(&[("aof_enabled", "0")]) }])
    };
    let fix = |findings: Vec<Finding>| findings.into_iter().next().expect("a fault").fix;
    let forbidden = refuses("NOPERM User app has no permissions to run the 'config|get' command");
    assert_eq!(permissions::queue_command_refused(&forbidden), []);

    let full = |machine: &str| {
        let info = [
            ("used_memory", "3000000000"),
            ("maxmemory", "3000000000"),
            ("total_system_memory", machine),
        ];
        fix(memory::memory_full(&survey(vec![with_info(&info)])))
    };
    assert_eq!((full("4000000000").commands().len(), full("16000000000").commands().len()), (0, 1));
}

#[test]
fn every_valkey_is_new_enough() {
    let valkey = || with_info(&[("valkey_version", "7.2.5"), ("redis_version", "7.2.4")]);
    assert_eq!(names(&survey(vec![valkey(), valkey(), valkey()])), [""; 0]);

    let kvrocks = with_info(&[("kvrocks_version", "2.13.0"), ("redis_version", "4.0.0")]);
    assert_eq!(versions::old_version(&survey(vec![kvrocks])).len(), 1);
}

#[test]
fn an_acl_rule_opens_only_the_keys_and_channels_under_the_prefix() {
    let denied = |what| redquorum::ServerMessage::new(redquorum::NodeFault::Denied(what), "NOPERM");
    let refused = vec![
        ("SET", denied(redquorum::Denial::Key)),
        ("PUBLISH", denied(redquorum::Denial::Channel)),
    ];
    let server = ServerInfo { refused, ..with_info(&[]) };
    let survey = Survey { prefix: "a*[1]:".to_owned(), ..survey(vec![server]) };

    let findings = permissions::lock_command_refused(&survey);

    let advice = findings[0].fix.advice();
    assert!(advice.contains(r"add ~a\*\[1\]:* &a\*\[1\]:redquorum:wake:* to"), "{advice}");
}

#[test]
fn a_refused_command_is_explained_by_all_that_needs_it() {
    let fault = redquorum::NodeFault::Denied(redquorum::Denial::Command);
    let refused = vec![("ZREM", redquorum::ServerMessage::new(fault, "NOPERM"))];
    let server = ServerInfo { refused, ..with_info(&[]) };

    let why = permissions::queue_command_refused(&survey(vec![server])).remove(0).why;

    assert!(
        why.as_ref().is_some_and(|why| why.contains("queue") && why.contains("ledger")),
        "{why:?}"
    );
}

#[test]
fn io_threads_are_reported_only_for_durable_redis_8_and_valkey() {
    let found = |version: (&str, &str), fsync: &str, threads: &str| {
        let settings =
            [("appendfsync", fsync), ("no-appendfsync-on-rewrite", "no"), ("io-threads", threads)];
        let server = with_info(&[("redis_version", "8.0.0"), version, ("aof_enabled", "1")]);
        !persistence::io_threads(&survey(vec![with_settings(server, &settings)])).is_empty()
    };
    let redis = ("redis_version", "8.2.3");
    assert!(found(redis, "always", "2"));
    assert!(!found(redis, "always", "1") && !found(redis, "everysec", "4"));
    assert!(!found(("redis_version", "7.0.15"), "always", "4"));
    assert!(found(("valkey_version", "9.1.0"), "always", "4"));
    assert!(!found(("valkey_version", "7.2.8"), "always", "4"));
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
    assert_eq!(names(&survey(vec![accurate(), accurate(), clock(2e6, 0.02, 2e6, 0.02)])), [""; 0]);

    // Fencing tokens are at risk if a quorum of the nodes' clocks is behind another node's. If
    // all are equally far behind the client's, only the client is reported.
    let behind = |uncertainty| clock(-11e6, 0.0, uncertainty, 0.001);
    let found = names(&survey(vec![accurate(), behind(100.0), behind(100.0)]));
    assert_eq!(found, ["fencing-clocks", "clock-offset", "client-clock"]);
    assert!(
        !names(&survey(vec![accurate(), behind(100.0), behind(2e6)])).contains(&"fencing-clocks")
    );
    assert!(
        !names(&survey(vec![accurate(), accurate(), behind(100.0)])).contains(&"fencing-clocks")
    );
    assert_eq!(names(&survey(vec![behind(100.0), behind(100.0), behind(100.0)])), ["client-clock"]);
}

/// A lock in another database is another lock.
#[test]
fn the_address_proposed_for_a_replica_keeps_the_database() {
    let replica = with_info(&[("role", "slave"), ("master_host", "main"), ("master_port", "7000")]);
    let endpoints = vec![Endpoint::of("redis://replica/3").expect("an address")];

    let findings = replication::replica(&Survey { endpoints, ..survey(vec![replica]) });

    assert!(findings[0].fix.advice().contains("main:7000/3?confirm=1"), "{findings:?}");
}

/// Invariant: a finding about persistence or an ACL has no command, and names a section that the
/// manual has.
#[test]
fn persistence_and_acls_are_left_to_the_manual() {
    const PAGES: [(&str, &str); 2] = [
        ("docs/operations.md", include_str!("../../../../../docs/operations.md")),
        ("docs/acl.md", include_str!("../../../../../docs/acl.md")),
    ];
    let denied = || {
        let fault = redquorum::NodeFault::Denied(redquorum::Denial::Command);
        redquorum::ServerMessage::new(fault, "NOPERM")
    };
    let with_file = |name, value| {
        let settings =
            [("appendfsync", "always"), ("no-appendfsync-on-rewrite", "no"), (name, value)];
        with_settings(with_info(&[("aof_enabled", "1")]), &settings)
    };
    let refusing = |command| ServerInfo { refused: vec![(command, denied())], ..with_info(&[]) };

    for (name, server) in [
        ("no-append-only-file", with_info(&[("aof_enabled", "0")])),
        ("fsync", with_file("appendfsync", "everysec")),
        ("fsync-on-rewrite", with_file("no-appendfsync-on-rewrite", "yes")),
        ("aof-load-truncated", with_file("aof-load-truncated", "yes")),
        ("failed-replay", with_info(&[("aof_enabled", "1"), ("unexpected_error_replies", "1")])),
        ("lock-command-refused", refusing("SET")),
        ("line-command-refused", refusing("ZRANK")),
        ("no-tracking", ServerInfo { tracking_error: Some(denied()), ..with_info(&[]) }),
        ("tells-password", ServerInfo { reveals_password: true, ..with_info(&[]) }),
    ] {
        let endpoints = vec![Endpoint::of("redis://app:secret@node").expect("an address")];
        let check = CHECKS.iter().find(|check| check.name == name).expect("a check");
        let fix = (check.find)(&Survey { endpoints, ..survey(vec![server]) }).remove(0).fix;

        let names_section = |(path, page): &(&str, &str)| {
            let mut headings = page.lines().filter_map(|line| line.split_once("## "));
            headings.any(|(_, title)| fix.advice().contains(&format!("\"{title}\" in {path}")))
        };
        assert!(fix.commands().is_empty() && PAGES.iter().any(names_section), "{name}: {fix:?}");
    }
}

/// Nothing can replace such a primary, so no TTL helps.
#[test]
fn a_cluster_primary_without_replicas_gets_no_failover_time() {
    let mut survey = crate::commands::doctor::tests::survey("cluster");
    let group = survey.probes[0].group.as_mut().expect("a group");
    (group.replicas, group.confirm) = (Vec::new(), None);

    assert_eq!(failover::failover_ttl(&survey), []);
    assert!(failover::no_failover(&survey)[0].what.contains("no replica"));
}

#[test]
fn the_ttl_for_a_hosted_primary_is_the_manuals() {
    let mut survey = crate::commands::doctor::tests::survey("sentinel");
    survey.members.iter_mut().for_each(|members| *members = Default::default());
    survey.servers[0].settings.clear();

    let advice = failover::failover_ttl(&survey).remove(0).fix.full_text();

    assert!(advice.contains("30 s if T is 5 s"), "{advice}");
}

#[test]
fn advice_to_use_other_servers_says_how_to_change_the_nodes() {
    let cache = |limit| {
        with_info(&[
            ("maxmemory_policy", "allkeys-lru"),
            ("used_memory", "99"),
            ("maxmemory", limit),
        ])
    };
    let small_machine =
        with_info(&[("used_memory", "99"), ("maxmemory", "100"), ("total_system_memory", "200")]);
    let far = ServerInfo { round_trip: Some(TTL), ..with_info(&[]) };

    for (name, server) in [
        ("eviction", cache("100")),
        ("eviction", cache("1000")),
        ("eviction-armed", cache("0")),
        ("memory-full", small_machine),
        ("has-replicas", with_info(&[("role", "master")])),
        ("has-replicas", with_info(&[("role", "master"), ("connected_slaves", "1")])),
        ("reply-timeout", far.clone()),
        ("slow", far),
    ] {
        let check = CHECKS.iter().find(|check| check.name == name).expect("a check");
        let text = (check.find)(&survey(vec![server]))[0].fix.full_text();
        assert!(text.contains("--next-nodes"), "{name}: {text}");
    }
}

/// Redis 8 with I/O threads syncs too late, whatever its other settings.
#[test]
fn advice_on_durability_names_io_threads() {
    for (name, has_file) in
        [("no-append-only-file", "0"), ("fsync", "1"), ("fsync-on-rewrite", "1")]
    {
        let fix = |threads| {
            let server = with_info(&[
                ("redis_version", "8.2.3"),
                ("aof_enabled", has_file),
                ("appendfsync", "everysec"),
                ("no_appendfsync_on_rewrite", "yes"),
            ]);
            let server = with_settings(server, &[("io-threads", threads)]);
            let check = CHECKS.iter().find(|check| check.name == name).expect("a check");
            (check.find)(&survey(vec![server])).remove(0).fix
        };

        assert!(!fix("1").advice().contains("io-threads"), "{name}");
        assert!(fix("2").advice().contains("io-threads 1"), "{name}");
    }
}
