//! `doctor` reports each kind of fault injected into real servers, and nothing else.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::doctor_fixes::pasted;
use crate::support::*;
use harness::{Mode, Quirk, Server, ServerSet, StandIn};

fn good_set() -> ServerSet {
    ServerSet::start_with(3, |_| good())
}

/// Asserts the findings and the exit code.
#[track_caller]
fn assert_found(urls: &[String], args: &[&str], code: i32, faults: &[&str]) {
    let (ended, found, value) = diagnose(urls, args);
    let expected: BTreeSet<_> = faults.iter().map(|fault| (*fault).to_owned()).collect();
    assert_eq!((ended, found), (code, expected), "{value:#}");
}

/// Healthy nodes cause no findings, whether unused, used, or past their restart delay.
#[test]
fn healthy_nodes_have_no_findings() {
    let cluster = good_set();
    assert_found(&cluster.urls(), &[], 0, &[]);
    assert_eq!(code(&run_to_end(cli(&cluster, &["run", "--fenced", "job", "--", "true"]))), 0);
    assert_found(&cluster.urls(), &["--ttl", "5s"], 0, &[]);
    eventually("the guard is over", || diagnose(&cluster.urls(), &["--ttl", "2s"]).0 == 0);
    for server in cluster.iter() {
        assert!(server.keys().iter().all(|key| !key.contains("doctor")), "{:?}", server.keys());
    }
}

/// The ACL permissions that docs/acl.md gives a client with the prefix `app:`.
fn permissions() -> Vec<&'static str> {
    let page = include_str!("../../../docs/acl.md").replace("locks:billing:", "app:").leak();
    let line = page.lines().find_map(|line| line.strip_prefix("user app on >secret "));
    line.expect("the rights").split(' ').collect()
}

/// A server's address for a user with these ACL permissions.
fn as_app(server: &Server, permissions: &[&str]) -> String {
    server.command(&[&["ACL", "SETUSER", "app", "reset", "on", ">secret"], permissions].concat());
    server.url_with(Some("app"), Some("secret"), 0)
}

#[test]
fn the_documented_permissions_are_enough() {
    let cluster = good_set();
    let urls: Vec<_> = cluster.iter().map(|server| as_app(server, &permissions())).collect();
    assert_found(&urls, &["--prefix", "app:"], 0, &["limited-access"]);
}

/// Removing any documented permission causes a finding, except for a few optional ones.
#[test]
#[ignore = "takes a minute; part of make soak"]
fn each_missing_permission_is_reported() {
    let cluster = good_set();
    if !cluster[1].version().at_least((7, 0), (0, 0)) {
        return harness::skip_version("this server has no rights for parts of commands");
    }
    let all = permissions();
    for right in all.iter().filter(|right| right.starts_with('+')) {
        let rest: Vec<_> = all.iter().copied().filter(|other| other != right).collect();
        let urls = [cluster[0].url(), as_app(&cluster[1], &rest), cluster[2].url()];
        let (code, found, value) = diagnose(&urls, &["--prefix", "app:"]);
        let is_missed = !["+select", "+subscribe", "+config|get", "+client|list"].contains(right);
        assert_eq!(code > 0, is_missed, "{right}: {found:?} {value:#}");
    }
}

/// Invariant: twenty healthy setups cause no findings. They cover each installed server version,
/// alone and mixed. Some use a configuration file, other users, a prefix, or Unix sockets.
#[test]
#[ignore = "takes a minute; part of make soak"]
fn twenty_healthy_setups_have_no_findings() {
    let list = std::fs::read_to_string(harness::top().join("target/servers/matrix.txt"))
        .unwrap_or_default();
    let mut programs: Vec<_> = list.lines().filter_map(|line| line.split_once(' ')).collect();
    programs.retain(|(_, program)| std::path::Path::new(program).is_file());
    assert!(programs.len() > 1, "scripts/servers.sh matrix gets different servers");
    for set in 0..harness::soak_size::<usize>(20).max(2) {
        let is_mixed = set % 2 == 1;
        let program =
            |node: usize| programs[(set / 2 + if is_mixed { node } else { 0 }) % programs.len()];
        let cluster = ServerSet::start_with(if set % 3 == 0 { 5 } else { 3 }, |node| {
            let server = good().binary(program(node).1);
            if set % 4 < 2 { server.config_file() } else { server }
        });
        let (urls, prefix): (Vec<_>, &[&str]) = match set % 5 {
            0 => (
                cluster.iter().map(|server| as_app(server, &permissions())).collect(),
                &["--prefix", "app:"],
            ),
            1 => (cluster.iter().map(Server::unix_url).collect(), &[]),
            2 => (cluster.urls(), &["--prefix", "it's *:"]),
            _ => (cluster.urls(), &[]),
        };
        let mut used = cli_without_nodes(&[]);
        used.args(prefix)
            .args(["run", "--fenced", "job", "--", "true"])
            .env("REDQUORUM_NODES", urls.join(","));
        assert_eq!(code(&run_to_end(used)), 0);
        let (code, found, value) = diagnose(&urls, prefix);
        let names: BTreeSet<_> = (0..cluster.len()).map(|node| program(node).0).collect();
        println!("set {set}: {} of {names:?} {prefix:?}: {found:?}", cluster.len());
        // That is true, and no reproach.
        assert!(
            code == 0
                && found.iter().all(|fault| (is_mixed && fault == "versions-differ")
                    || (set % 5 == 0 && fault == "limited-access")),
            "{value:#}"
        );
    }
}

/// Settings of a running node that endanger locks, or cost votes.
#[test]
fn unsafe_settings_are_reported() {
    let cluster = good_set();
    let urls = cluster.urls();
    let used: u64 = cluster[1]
        .info("memory", "used_memory")
        .and_then(|used| used.parse().ok())
        .expect("a number");
    let nearly = (used + used / 20).to_string();
    for (settings, code, fault) in [
        (&[("maxmemory-policy", "allkeys-lru", "noeviction")][..], exit::WARNING, "eviction-armed"),
        (
            &[("maxmemory", "100mb", "0"), ("maxmemory-policy", "allkeys-lfu", "noeviction")],
            exit::WARNING,
            "eviction",
        ),
        (
            &[("maxmemory", "100mb", "0"), ("maxmemory-policy", "volatile-ttl", "noeviction")],
            0,
            "safe-cache",
        ),
        (&[("maxmemory", &nearly, "0")], exit::DANGER, "memory-full"),
        (&[("min-replicas-to-write", "1", "0")], exit::DANGER, "needs-replicas"),
        (&[("appendfsync", "everysec", "always")], 0, "fsync"),
        (&[("no-appendfsync-on-rewrite", "yes", "no")], exit::WARNING, "fsync-on-rewrite"),
        (&[("aof-load-truncated", "yes", "no")], exit::WARNING, "aof-load-truncated"),
        (&[("timeout", "2", "0")], exit::WARNING, "idle-timeout"),
    ] {
        for (name, wrong, _) in settings {
            cluster[1].command(&["CONFIG", "SET", name, wrong]);
        }
        assert_found(&urls, &[], code, &[fault]);
        for (name, _, right) in settings {
            cluster[1].command(&["CONFIG", "SET", name, right]);
        }
    }
    assert_found(&urls, &[], 0, &[]);
}

/// Invariant: an implausible or malformed fencing counter is reported, whatever its name, and the
/// suggested commands fix it.
#[test]
fn forged_fencing_counters_are_reported() {
    let cluster = good_set();
    let names = [
        "locks:{locks:plain}:redquorum:fence",
        "locks:{locks:it's $(odd)}:redquorum:fence",
        "locks:{locks:new\nline}:redquorum:fence",
    ];
    for name in names {
        cluster[1].command(&["ZADD", name, "8999999999999996", "n"]);
        cluster[0].command(&["ZADD", name, "1700000000000000", "n"]);
    }
    cluster[0].command(&["SET", "locks:{locks:legacy}:redquorum:fence", "1700000000000000 AB"]);
    cluster[1].command(&["SET", "locks:{locks:legacy}:redquorum:fence", "8999999999999996 AB"]);
    cluster[1].command(&["SET", "locks:{locks:text}:redquorum:fence", "17"]);
    cluster[1].command(&["RPUSH", "locks:{locks:list}:redquorum:fence", "17"]);
    let (code, _, value) = diagnose(&cluster.urls(), &[]);
    assert_eq!(code, exit::WARNING, "{value}");
    let findings = value["findings"].as_array().expect("findings");
    assert_eq!(findings.len(), 6, "{value}");
    for finding in findings {
        assert_eq!(
            (&finding["fault"], &finding["node"]),
            (&"fencing-counter".into(), &"n2".into()),
            "{finding}"
        );
        pasted("sh", finding);
    }
    assert_found(&cluster.urls(), &[], 0, &[]);

    let name = names[0];
    for node in 1..cluster.len() {
        cluster[node].command(&["ZADD", name, "8999999999999996", "n"]);
    }
    let (_, _, value) = diagnose(&cluster.urls(), &[]);
    let fix = value["findings"][0]["mend"].as_str().expect("words");
    assert!(fix.contains("delete the counter on all nodes"), "{fix}");
}

/// Nodes that are down, reject the login, or are too few.
#[test]
fn unreachable_nodes_and_rejected_logins_are_reported() {
    let cluster = good_set();
    let locked = good().args(["--requirepass", "s3cret"]).start();
    let mut admin =
        redis::Client::open(locked.url_with(None, Some("s3cret"), 0)).expect("an address");
    redis::cmd("ACL")
        .arg(&["SETUSER", "app", "on", ">0ther", "~*", "&*", "+@all"])
        .exec(&mut admin)
        .expect("a user");
    let with = |url: String| vec![cluster[0].url(), cluster[1].url(), url];
    assert_found(&with(locked.url()), &[], exit::DANGER, &["denied"]);
    assert_found(&with(locked.url_with(None, Some("wrong"), 0)), &[], exit::DANGER, &["denied"]);
    assert_found(&with(locked.url_with(None, Some("s3cret"), 0)), &[], 0, &[]);
    // Another user may read the settings, with the password of the default user.
    assert_found(
        &with(locked.url_with(Some("app"), Some("0ther"), 0)),
        &[],
        exit::WARNING,
        &["tells-password"],
    );

    cluster[2].kill9();
    assert_found(&cluster.urls(), &[], exit::DANGER, &["unreachable"]);
    cluster[1].kill9();
    assert_found(&cluster.urls(), &[], exit::DANGER, &["unreachable", "no-majority"]);
}

/// An address of `server` through which no client rewrites the marker. One connection in 1,024
/// does, and so suspends for a moment the vote of another address of the same server.
fn without_rewrites(server: &Server) -> String {
    harness::command_proxy(server, |mut words| {
        if words[0] == b"EVAL" && words.len() == 4 && words[3] == b"locks:redquorum:node" {
            words[3] = b"locks:redquorum:none".to_vec();
        }
        words
    })
}

/// Nodes that are not what a lock needs: the same one twice, a copy, a replica, in cluster mode,
/// too few, an even number.
#[test]
fn invalid_node_lists_are_reported() {
    let cluster = good_set();
    let (first, second) = (cluster[0].url(), cluster[1].url());
    let twice = without_rewrites(&cluster[0]);
    for again in [twice.replace("127.0.0.1", "localhost"), format!("{twice}/3")] {
        assert_found(&[twice.clone(), second.clone(), again], &[], exit::DANGER, &["same-server"]);
    }
    assert_found(std::slice::from_ref(&first), &[], 0, &["one-node"]);
    let fourth = good().start();
    assert_found(&[cluster.urls(), vec![fourth.url()]].concat(), &[], exit::WARNING, &["even"]);

    let marker = cluster[0].get("locks:redquorum:node").expect("a marker");
    let own = cluster[2].get("locks:redquorum:node").expect("a marker");
    cluster[2].command(&["SET", "locks:redquorum:node", &marker]);
    assert_found(&cluster.urls(), &[], exit::DANGER, &["copied-data"]);
    cluster[2].command(&["SET", "locks:redquorum:node", &own]);

    let clustered = good().args(["--cluster-enabled", "yes"]).start();
    let (_, found, value) = diagnose(&[first, second, clustered.url()], &[]);
    assert!(found.contains("cluster"), "{value:#}");

    let port = cluster[0].port().to_string();
    cluster[2].command(&["REPLICAOF", "127.0.0.1", &port]);
    eventually("it has a replica", || {
        cluster[0].info("replication", "connected_slaves").as_deref() == Some("1")
    });
    eventually("it is in step", || {
        cluster[2].info("replication", "master_link_status").as_deref() == Some("up")
    });
    // Clients refuse the primary too, so that no quorum is left.
    assert_found(&cluster.urls(), &[], exit::DANGER, &["no-primary", "no-majority"]);
    // It is a copy, and its primary has a replica: that is one fault, not three.
    let urls = [format!("{}?confirm=0", cluster[0].url()), cluster[1].url(), cluster[2].url()];
    assert_found(&urls, &[], exit::DANGER, &["replica"]);
    let (_, _, value) = diagnose(&urls, &[]);
    assert!(
        value["findings"][0]["what"].as_str().is_some_and(|what| what.ends_with(&port)),
        "{value:#}"
    );
}

/// A total outage is a danger, whatever its cause. A node that can never vote is not reported as
/// voting soon.
#[test]
fn total_outages_are_reported_as_a_danger() {
    let clustered = ServerSet::start_with(3, |_| good().args(["--cluster-enabled", "yes"]));
    for args in [&[][..], &[]] {
        let (code, found, value) = diagnose(&clustered.urls(), args);
        assert!(
            code == exit::DANGER && found.contains("no-majority") && found.contains("cluster"),
            "{value:#}"
        );
        let what = finding(&value, "no-majority")["what"].as_str().expect("text");
        assert!(what.contains("0 of 3 nodes can be used"), "{what}");
    }

    let cluster = good_set();
    if cluster[0].version().at_least((7, 0), (0, 0)) {
        let rules =
            ["ACL", "SETUSER", "app", "reset", "on", ">s3cret", "~*", "&*", "+@all", "-set"];
        let url = |server: &Server| {
            server.command(&rules);
            server.url_with(Some("app"), Some("s3cret"), 0)
        };
        let urls = [url(&cluster[0]), url(&cluster[1]), cluster[2].url()];
        let (code, found, value) = diagnose(&urls, &[]);
        assert!(code == exit::DANGER && found.contains("lock-command-refused"), "{value:#}");
        let what = finding(&value, "no-majority")["what"].as_str().expect("text");
        assert!(what.contains("1 of 3 nodes can be used"), "{what}");
    }
}

/// `doctor` gives the same cause for a down node as `nodes`, including hints about TLS.
#[test]
fn doctor_and_the_nodes_subcommand_give_the_same_cause_for_an_outage() {
    if !cfg!(feature = "tls") || !Server::supports_tls() {
        return harness::skip("no TLS here");
    }
    let (plain, encrypted) = (good_set(), good().tls().start());
    let wrongly = [
        plain[0].url(),
        plain[1].url().replace("redis://", "rediss://"),
        encrypted.url().replace("rediss://", "redis://"),
    ];
    let (_, _, value) = diagnose(&wrongly, &[]);
    let mut command = cli_without_nodes(&["--json", "nodes"]);
    command.env("REDQUORUM_NODES", wrongly.join(","));
    let nodes: Value = serde_json::from_str(&out(&run_to_end(command))).expect("JSON");
    for node in [1, 2] {
        let trouble = nodes["nodes"][node]["trouble"].as_str().expect("a trouble");
        let name = format!("n{}", node + 1);
        let mut findings = value["findings"].as_array().expect("findings").iter();
        let finding = findings.find(|finding| finding["node"] == name.as_str()).expect("a finding");
        let [what, mend] = ["what", "mend"].map(|field| finding[field].as_str().expect("text"));
        let said = format!("{what} ({mend})");
        assert!(trouble.contains("TLS") && said.contains(trouble), "{trouble:?} {finding:#}");
    }
}

/// Each cause is reported once, even if its server is listed under two addresses. Ignored findings
/// do not affect the exit code.
#[test]
fn findings_are_deduplicated_and_can_be_ignored() {
    let cluster = good_set();
    cluster[0].command(&["CONFIG", "SET", "appendfsync", "everysec"]);
    cluster[0].command(&["CONFIG", "SET", "timeout", "2"]);
    let again = format!("redis://localhost:{}", cluster[0].port());
    let (_, _, value) = diagnose(&[cluster.urls(), vec![again]].concat(), &[]);
    let count = |fault: &str| {
        let findings = value["findings"].as_array().expect("findings");
        findings.iter().filter(|finding| finding["fault"] == fault).count()
    };
    assert_eq!(
        (count("fsync"), count("idle-timeout"), count("same-server")),
        (1, 1, 1),
        "{value:#}"
    );

    let urls = cluster.urls();
    assert_found(&urls, &["--only", "fsync"], exit::WARNING, &["fsync"]);
    assert_found(&urls, &["--only", "eviction,even"], 0, &[]);
    assert_found(&urls, &["--ignore", "fsync"], exit::WARNING, &["idle-timeout"]);
    let (code, _, value) = diagnose(&urls, &["--ignore", "fsync,idle-timeout"]);
    assert_eq!((code, &value["ignored"]), (0, &2.into()), "{value:#}");
    let mut unknown = cli_without_nodes(&["doctor", "--ignore", "fsink"]);
    unknown.env("REDQUORUM_NODES", urls.join(","));
    let unknown = run_to_end(unknown);
    assert!(err(&unknown).contains("'fsync'"), "{unknown:?}");
}

/// A node without persistence, and one that has just lost its data.
#[test]
fn missing_persistence_and_recent_data_loss_are_reported() {
    let cluster = ServerSet::start(3);
    assert_found(&cluster.urls(), &[], 0, &["no-append-only-file"]);
    cluster.iter().for_each(Server::restart);
    assert_found(
        &cluster.urls(),
        &[],
        exit::DANGER,
        &["no-append-only-file", "too-young", "no-majority"],
    );
}

#[test]
fn equal_findings_are_merged_in_the_text_but_not_in_json() {
    // The old nodes are a quorum, so the young ones get a finding of their own.
    let server =
        |index| if index >= 2 { Server::builder() } else { Server::builder().just_started() };
    let cluster = ServerSet::start_with(5, server);
    let text = out(&run_to_end(cli(&cluster, &["doctor", "--ttl", "100s"])));
    let (_, _, value) = diagnose(&cluster.urls(), &["--ttl", "100s"]);

    for merged in ["n2 grants no locks", "n2, n3, n4, n5 has appendonly no"] {
        assert_eq!(text.matches(&format!("each of n1, {merged}")).count(), 1, "{text}");
    }
    assert!(cluster.iter().all(|server| text.contains(&format!(":{}", server.port()))), "{text}");
    assert_eq!(value["findings"].as_array().map(Vec::len), Some(7), "{value:#}");
}

#[test]
fn availability_depends_only_on_whether_nodes_grant() {
    let only = ["--only", "availability"];
    let group = harness::Group::stable(2, 0);
    group[0].command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    let accepted = format!("{}?confirm=0", group[0].url());
    assert_found(&[accepted], &[&only[..], &["--no-restart-delay"]].concat(), 0, &[]);

    // Neither hidden settings nor another danger hide an outage, or count as one.
    let server =
        Server::builder().args(["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]).start();
    server.command(&["ACL", "SETUSER", "default", "-config"]);
    assert_found(&[server.url()], &only, 0, &[]);
    server.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    assert_found(&[server.url()], &only, exit::DANGER, &["refuses-locks", "no-majority"]);
}

/// The finding with this name.
#[track_caller]
fn finding<'a>(value: &'a Value, fault: &str) -> &'a Value {
    let findings = value["findings"].as_array().expect("findings");
    findings.iter().find(|finding| finding["fault"] == fault).unwrap_or_else(|| panic!("{value:#}"))
}

/// Nodes in their restart delay form no quorum. `doctor` reports when they will, and does not claim
/// that they lost data.
#[test]
fn nodes_in_their_restart_delay_form_no_quorum() {
    let cluster = ServerSet::start_with(3, |_| good().just_started());
    let (code, found, value) = diagnose(&cluster.urls(), &[]);
    assert_eq!(code, exit::DANGER, "{value:#}");
    assert_eq!(found, BTreeSet::from(["too-young", "no-majority"].map(str::to_owned)), "{value:#}");
    let majority = finding(&value, "no-majority");
    let what = majority["what"].as_str().expect("text");
    assert!(what.contains("no lock for another") && what.contains("n1, n2, n3"), "{what}");
    for fix in [majority, finding(&value, "too-young")]
        .map(|finding| finding["mend"].as_str().expect("text"))
    {
        assert!(
            fix.contains("FLUSHALL")
                && fix.starts_with("wait")
                && !fix.contains("--no-restart-delay"),
            "{fix}"
        );
    }
}

/// One server has one vote, under however many addresses: what is left may be no majority.
#[test]
fn a_duplicate_server_does_not_count_towards_the_quorum() {
    let cluster = good_set();
    let first = without_rewrites(&cluster[0]);
    let again = first.replace("127.0.0.1", "localhost");
    assert_found(
        &[first.clone(), again.clone(), format!("{first}/3")],
        &[],
        exit::DANGER,
        &["same-server", "no-majority"],
    );
    assert_found(&[first, again], &[], exit::DANGER, &["same-server", "no-majority", "even"]);
}

#[test]
fn essential_and_optional_permissions_are_reported_separately() {
    let cluster = good_set();
    let as_user = |rules: &[&str]| {
        let command =
            [&["ACL", "SETUSER", "app", "reset", "on", ">s3cret", "~*", "&*", "+@all"], rules]
                .concat();
        cluster[1].command(&command);
        vec![
            cluster[0].url(),
            cluster[1].url_with(Some("app"), Some("s3cret"), 0),
            cluster[2].url(),
        ]
    };
    assert_found(&as_user(&[]), &[], 0, &[]);
    let able = cluster[1].version().locks_without_scripts();
    let (code, fault) =
        if able { (exit::WARNING, "no-scripts") } else { (exit::DANGER, "lock-command-refused") };
    assert_found(&as_user(&["-pexpire"]), &[], code, &[fault]);
    assert_found(&as_user(&["-eval", "-evalsha"]), &[], code, &[fault]);
    if cluster[1].version().at_least((7, 0), (0, 0)) {
        assert_found(&as_user(&["-client|tracking"]), &[], exit::WARNING, &["no-tracking"]);
    }
    assert_found(&as_user(&["-publish"]), &[], exit::WARNING, &["line-command-refused"]);
    assert_found(&as_user(&["resetchannels"]), &[], exit::WARNING, &["line-command-refused"]);
    assert_found(&as_user(&["resetkeys", "~other:*"]), &["--prefix", "other:"], 0, &[]);
    let (code, found, value) = diagnose(&as_user(&["resetkeys", "~other:*"]), &[]);
    assert!(code == exit::DANGER && found.contains("lock-command-refused"), "{value:#}");
}

#[test]
fn renamed_commands_are_reported() {
    let renamed = |name: &'static str| good().args(["--rename-command", name, ""]).start();
    let (cluster, hello, publish) = (good_set(), renamed("HELLO"), renamed("PUBLISH"));
    let with = |server: &Server| vec![cluster[0].url(), cluster[1].url(), server.url()];
    assert_found(&with(&hello), &[], exit::WARNING, &["no-wake-up"]);
    assert_found(&with(&publish), &[], exit::WARNING, &["line-command-refused"]);
}

/// A replica that was promoted, which is no danger by itself, and an address that leads to two
/// servers.
#[test]
fn promoted_replicas_and_load_balancers_are_reported() {
    let cluster = good_set();
    let fourth = good().start();
    cluster[2].command(&["REPLICAOF", "127.0.0.1", &fourth.port().to_string()]);
    eventually("it is in step", || {
        cluster[2].info("replication", "master_link_status").as_deref() == Some("up")
    });
    cluster[2].command(&["REPLICAOF", "NO", "ONE"]);
    assert_found(&cluster.urls(), &[], exit::WARNING, &["promoted", "too-young"]);

    let balancer = harness::Proxy::balancer(&[&cluster[1], &fourth]);
    let url = balancer.url();
    let (code, found, value) = diagnose(&[cluster[0].url(), url, cluster[2].url()], &[]);
    assert!(code == exit::DANGER && found.contains("several-servers"), "{value:#}");
}

#[test]
fn a_node_near_maxclients_is_reported() {
    let cluster = good_set();
    cluster[1].command(&["CONFIG", "SET", "maxclients", "12"]);
    let busy: Vec<_> = (0..8)
        .map(|_| TcpStream::connect(("127.0.0.1", cluster[1].port())).expect("connect"))
        .collect();
    eventually("all are accepted", || cluster[1].connected_clients() >= 8);
    assert_found(&cluster.urls(), &[], exit::WARNING, &["few-clients-left"]);
    drop(busy);
}

/// Slow replies from one node, and from the quorum.
#[test]
fn slow_replies_are_reported() {
    let cluster = good_set();
    let proxies = cluster.proxies();
    let urls: Vec<_> = proxies.iter().map(harness::Proxy::url).collect();
    proxies[2].replies(Mode::Delay(Duration::from_millis(300)));
    assert_found(
        &urls,
        &["--reply-timeout", "250ms", "--only", "reply-timeout"],
        exit::DANGER,
        &["reply-timeout"],
    );
    proxies[1].replies(Mode::Delay(Duration::from_millis(300)));
    assert_found(&urls, &["--ttl", "2500ms", "--only", "slow"], exit::WARNING, &["slow"]);
}

/// A clock that is off, one that runs at another rate, and this machine's own.
#[test]
fn clock_offset_and_drift_are_reported() {
    let cluster = good_set();
    // The markers are made by nodes whose clocks are right.
    assert_found(&cluster.urls(), &[], 0, &[]);
    let ahead =
        |index: usize, seconds: f64, rate: f64| shifted_clock(&cluster[index], seconds, rate);
    let with = |url: String| vec![cluster[0].url(), cluster[1].url(), url];
    assert_found(&with(ahead(2, 30.0, 0.0)), &[], exit::WARNING, &["clock-offset"]);
    assert_found(&with(ahead(2, -30.0, 0.0)), &[], exit::WARNING, &["clock-offset"]);
    // This clock also gains an offset, which depends on how long the check takes.
    let fast = with(ahead(2, 0.0, 0.2));
    assert_found(
        &fast,
        &["--clocks", "2s", "--only", "clock-rate", "--ignore", "unchecked"],
        exit::DANGER,
        &["clock-rate"],
    );
    let all: Vec<_> = (0..3).map(|index| ahead(index, -60.0, 0.0)).collect();
    assert_found(&all, &[], exit::WARNING, &["client-clock"]);
    let two = [cluster[0].url(), ahead(1, -60.0, 0.0), ahead(2, -60.0, 0.0)];
    assert_found(&two, &[], exit::DANGER, &["fencing-clocks", "clock-offset", "client-clock"]);
}

/// A single node always agrees with the nodes' median.
#[test]
fn the_clock_rate_of_a_single_node_is_compared_with_this_machine() {
    let cluster = ServerSet::start_with(1, |_| good());
    let fast = shifted_clock(&cluster[0], 0.0, 0.2);
    let reports = |url| {
        diagnose(&[url], &["--clocks", "1s", "--only", "clock-rate"]).1.contains("clock-rate")
    };
    assert!(!reports(cluster[0].url()));
    assert!(reports(fast));
}

#[test]
fn a_port_that_replies_with_a_tls_alert_gets_advice_on_the_scheme() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("redis://{}", listener.local_addr().expect("an address"));
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.write_all(b"\x15\x03\x01\x00\x02\x02\x46");
        }
    });

    let (.., value) = diagnose(&[url], &["--only", "unreachable"]);

    assert!(
        value["findings"][0]["mend"].as_str().is_some_and(|fix| fix.contains("rediss://")),
        "{value:#}"
    );
}

#[test]
fn a_failed_replay_is_reported_with_the_rule_that_prevents_it() {
    let Some(program) = harness::server_where(harness::Version::replays_as_default_user) else {
        return harness::skip("needs Redis 7, which scripts/servers.sh matrix installs");
    };
    let users = ["--user", "default", "off", "--user", "app", "on", ">secret", "~*", "&*", "+@all"];
    let server = good().binary(program).args(users).start();
    let urls = [server.url_with(Some("app"), Some("secret"), 0)];
    let diagnosis = || diagnose(&urls, &["--only", "failed-replay"]);
    server.command(&["EVAL", "redis.call('SET', 'a', 1) redis.call('SET', 'b', 1)", "0"]);
    assert_eq!(diagnosis().0, 0);

    server.restart();

    let (ended, names, value) = diagnosis();
    assert!(ended != 0 && names.contains("failed-replay") && !server.exists("a"), "{value}");
    assert!(value.to_string().contains("The default user"), "{value}");
    assert!(include_str!("../../../docs/acl.md").contains("user default off ~* &* +@all"));
}

#[test]
fn the_list_flag_shows_every_check() {
    let shown = out(&run_to_end(cli_without_nodes(&["doctor", "--list"])));
    let listed: Value =
        serde_json::from_str(&out(&run_to_end(cli_without_nodes(&["--json", "doctor", "--list"]))))
            .expect("JSON");
    let names: Vec<_> = listed
        .as_array()
        .expect("a list")
        .iter()
        .filter_map(|fault| fault["fault"].as_str())
        .collect();
    assert!(names.len() >= 15, "{names:?}");
    assert!(names.iter().all(|name| shown.contains(name)));
}

/// The url of a proxy whose `TIME` is `ahead` by so many seconds, and gains `rate` seconds a
/// second.
fn shifted_clock(server: &Server, ahead: f64, rate: f64) -> String {
    const SHIFTED_TIME: &str = "local time = redis.call('TIME') \
        local micros = time[2] + ARGV[1] \
        return { tostring(time[1] + math.floor(micros / 1e6)), tostring(micros % 1e6) }";

    let began = Instant::now();
    harness::command_proxy(server, move |words| {
        if !words[0].eq_ignore_ascii_case(b"TIME") {
            return words;
        }
        let micros = (ahead + began.elapsed().as_secs_f64() * rate) * 1e6;
        ["EVAL", SHIFTED_TIME, "0", &format!("{micros:.0}")].map(Vec::from).into()
    })
}

/// In a change of nodes, the doctor names the clients that have not taken its step.
#[test]
fn clients_at_other_reconfiguration_steps_are_reported() {
    let cluster = ServerSet::start_with(4, |_| good());
    let (old, new) = (cluster.urls()[..3].to_vec(), cluster.urls()[1..].to_vec());
    let held = |lists: [&[String]; 2]| {
        let mut command = cli_without_nodes(&[
            "--no-restart-delay",
            "run",
            &lists.concat().join(" "),
            "--",
            "sleep",
            "600",
        ]);
        command
            .env("REDQUORUM_NODES", lists[0].join(","))
            .env("REDQUORUM_NEXT_NODES", lists[1].join(","));
        spawn(command)
    };
    let next = new.join(",");
    let is = |code: i32, faults: &[&str]| {
        let (ended, found, _) = diagnose(&old, &["--next-nodes", &next]);
        (ended, found) == (code, faults.iter().map(|fault| (*fault).to_owned()).collect())
    };

    let (behind, _taken) = (held([&old, &[]]), held([&old, &new]));
    eventually("a client is behind", || is(exit::WARNING, &["step-open"]));
    let ahead = held([&new, &[]]);
    let seen = || diagnose(&new, &["--only", "other-lists"]);
    eventually("a client has none of its lists", || (seen().0, seen().1.len()) == (0, 1));
    eventually("two clients have no list in common", || {
        is(exit::DANGER, &["step-open", "step-skipped"])
    });
    drop((behind, ahead));
    eventually("all clients have both lists", || is(0, &[]));
    assert_eq!(
        diagnose(&old, &[]).1,
        BTreeSet::from(["step-open".to_owned()]),
        "the step before is not open to it"
    );
}

/// Holds a lock on `urls` as a service that has not begun a change of nodes.
fn service_with_one_list(urls: &[String], prefix: &str, server: &Server) -> Running {
    let service = spawn(cli_with(urls, &["--prefix", prefix, "run", "job", "--", "sleep", "600"]));
    eventually("it holds its lock", || server.exists(&format!("{prefix}job")));
    service
}

/// The operator forgets the service's prefix. The next step would then give its locks two holders.
#[test]
fn a_reconfiguration_step_does_not_pass_beside_a_client_with_another_prefix() {
    let cluster = ServerSet::start(6);
    let (old, next) = (&cluster.urls()[..3], cluster.urls()[3..].join(","));
    let _service = service_with_one_list(old, "billing:", &cluster[0]);
    let step = |flags: &[&'static str]| {
        [&["--next-nodes", &next, "--only", "step-open,step-skipped"], flags].concat()
    };
    let shown = |flags| out(&run_to_end(cli_with(old, &[&["doctor"], &step(flags)[..]].concat())));

    let (code, found, value) = diagnose(old, &step(&[]));
    assert_eq!(
        (code, Vec::from_iter(found)),
        (exit::WARNING, vec!["other-prefix".to_owned()]),
        "{value:#}"
    );
    assert!(
        value["clients_checked"][0].is_null() && value["clients_skipped"][0].is_string(),
        "{value:#}"
    );
    assert!(shown(&[]).contains("skipped 1 client with another prefix"), "{}", shown(&[]));

    let (code, found, value) = diagnose(old, &step(&["--prefix", "billing:"]));
    assert_eq!(
        (code, Vec::from_iter(found)),
        (exit::WARNING, vec!["step-open".to_owned()]),
        "{value:#}"
    );
    assert!(
        value["clients_checked"][0].is_string() && value["clients_skipped"][0].is_null(),
        "{value:#}"
    );
    assert!(shown(&["--prefix", "billing:"]).contains("checked 1 client with this prefix"));

    assert_eq!(
        diagnose(old, &step(&["--ignore", "other-prefix"])).0,
        0,
        "that service may stay on its nodes"
    );
    assert_eq!(diagnose(old, &["--only", "step-open,step-skipped"]).0, 0, "no change is under way");
}

/// The operator would then stop a node that the service still needs.
#[test]
fn the_last_reconfiguration_step_does_not_pass_beside_a_client_with_only_the_old_list() {
    let cluster = ServerSet::start(4);
    let urls = cluster.urls();
    let _service = service_with_one_list(&urls[..3], "billing:", &cluster[0]);
    let step = ["--only", "step-open,step-skipped"];

    assert_found(&urls[1..], &step, exit::WARNING, &["other-prefix"]);
    assert_found(
        &urls[1..],
        &[&step[..], &["--prefix", "billing:"]].concat(),
        exit::WARNING,
        &["step-open"],
    );
}

/// A list's fingerprint depends on the spelling of its addresses.
#[test]
fn a_reconfiguration_step_does_not_pass_beside_a_client_that_spells_its_nodes_differently() {
    let cluster = ServerSet::start(4);
    let urls = cluster.urls();
    let by_name: Vec<_> =
        urls[..3].iter().map(|url| url.replace("127.0.0.1", "localhost")).collect();
    let _service = service_with_one_list(&by_name, PREFIX, &cluster[0]);

    let flags = ["--next-nodes", &urls[1..].join(","), "--only", "step-open,step-skipped"];
    assert_found(&urls[..3], &flags, exit::WARNING, &["step-open"]);
}

/// Invariant: the summary counts only the checks that ran.
#[test]
fn the_summary_counts_only_checks_that_were_completed() {
    let cluster = ServerSet::start(3);
    for (flags, expected) in [
        (&["--only", "versions-differ"][..], 1),
        (&["--only", "versions-differ,one-node"], 2),
        (&["--only", "one-node", "--ignore", "one-node"], 0),
    ] {
        let diagnose = |json: &[&str]| {
            run_to_end(cli(&cluster, &[json, &["doctor", "--clocks", "0"], flags].concat()))
        };
        let value: Value = serde_json::from_str(&out(&diagnose(&["--json"]))).expect("JSON");
        assert_eq!(value["looked_for"], expected, "{flags:?}: {value}");
        let message = out(&diagnose(&[]));
        assert!(message.contains(&format!(", {expected} check")), "{flags:?}: {message}");
    }
}

/// For TLS to a plain port, the advice is to change the URL scheme. Starting the server would not
/// help.
#[test]
fn tls_to_a_plain_port_gets_advice_to_change_the_scheme() {
    if !cfg!(feature = "tls") {
        return harness::skip("no TLS here");
    }
    let cluster = ServerSet::start(1);
    let urls = [cluster[0].url().replace("redis://", "rediss://")];
    let (_, _, value) = diagnose(&urls, &["--only", "unreachable"]);
    let finding = &value["findings"][0];
    assert!(finding["mend"].as_str().is_some_and(|fix| fix.contains("rediss://")), "{finding}");
}

/// The check before the last step of a change of nodes must not pass on servers that hide their
/// clients.
#[test]
fn a_check_that_cannot_be_made_does_not_pass() {
    let gate = |cluster: &ServerSet| {
        let urls = cluster.urls();
        diagnose(
            &urls[..3],
            &["--next-nodes", &urls[1..].join(","), "--only", "step-open,step-skipped"],
        )
    };
    let (code, _, value) =
        gate(&ServerSet::start_with(4, |_| good().args(["--rename-command", "CLIENT", ""])));
    assert_eq!((code, &value["looked_for"]), (exit::WARNING, &0.into()), "{value:#}");
    assert!(finding(&value, "unchecked")["what"].to_string().contains("CLIENT LIST"), "{value:#}");

    let cluster = ServerSet::start(4);
    cluster[0].kill9();
    assert_eq!(gate(&cluster).0, 0, "a dead node can be replaced: a minority hides no client");
    assert_found(&cluster.urls(), &["--only", "eviction"], exit::WARNING, &["unchecked"]);
    cluster[1].kill9();
    assert_eq!(gate(&cluster).0, exit::WARNING);
}

#[test]
fn an_unavailable_config_command_is_only_a_note() {
    let cluster = ServerSet::start_with(3, |_| good().args(["--rename-command", "CONFIG", ""]));
    assert_found(&cluster.urls(), &[], 0, &["limited-access"]);
    assert_found(&cluster.urls(), &["--only", "fsync"], exit::WARNING, &["unchecked"]);
}

#[test]
fn a_sharded_cluster_is_reported() {
    let shards = ServerSet::start_with(2, |_| good().args(["--cluster-enabled", "yes"]));
    for (shard, slots) in shards.iter().zip([0..8_192, 8_192..16_384]) {
        let slots: Vec<_> = slots.map(|slot: u16| slot.to_string()).collect();
        shard.command(
            &["CLUSTER", "ADDSLOTS"]
                .into_iter()
                .chain(slots.iter().map(String::as_str))
                .collect::<Vec<_>>(),
        );
    }
    shards[0].command(&["CLUSTER", "MEET", "127.0.0.1", &shards[1].port().to_string()]);
    eventually("the cluster is up", || {
        shards.iter().all(|shard| {
            format!("{:?}", shard.command(&["CLUSTER", "INFO"])).contains("cluster_state:ok")
        })
    });
    for shard in shards.iter() {
        assert_found(
            &[shard.url()],
            &["--only", "sharded-cluster,refuses-locks"],
            exit::DANGER,
            &["sharded-cluster"],
        );
        let output =
            run_to_end(cli_with(&[shard.url()], &["run", "--nonblock", "job", "--", "true"]));
        assert!(code(&output) == exit::NO_QUORUM && err(&output).contains("Cluster"), "{output:?}");
    }
}

#[test]
fn servers_with_limited_info_are_checked_as_far_as_possible() {
    use harness::Quirk::{Lacks, Omits, Reports};

    let caches = [(); 3].map(|()| {
        harness::StandIn::start(&[
            Reports("run_id", "0"),
            Reports("redis_version", "6.0.14"),
            Omits("valkey_version"),
            Omits("server_name"),
            Omits("uptime"),
            Omits("maxmemory"),
            Lacks("CONFIG"),
        ])
    });
    let urls: Vec<_> = caches.iter().map(harness::StandIn::url).collect();
    assert_found(
        &urls,
        &["--no-restart-delay", "--ignore", "no-append-only-file"],
        exit::WARNING,
        &["old-version", "unchecked", "limited-access"],
    );

    let report = diagnose(&urls, &[]).2.to_string();
    let refusal = err(&run_to_end(cli_without_nodes(&[
        "-n",
        &urls.join(","),
        "run",
        "--wait=0",
        "job",
        "--",
        "true",
    ])));
    for text in [report, refusal] {
        assert!(text.contains("no uptime") && !text.contains("--no-restart-delay"), "{text}");
    }
}

#[test]
fn kvrocks_is_not_reported_as_an_outdated_redis() {
    let Some(server) = harness::Kvrocks::start() else {
        return harness::skip("needs Kvrocks (REDQUORUM_KVROCKS)");
    };
    let urls = [server.url()];
    let (_, names, report) = diagnose(&urls, &[]);
    assert!(names.contains("no-tracking") && !names.contains("old-version"), "{report:#}");
    assert!(!report.to_string().contains("ACL SETUSER"), "{report:#}");
    assert!(out(&run_to_end(cli_with(&urls, &["nodes"]))).contains("Kvrocks 2."));
}

/// Every new client waits for such a server, so the doctor's own restart delay says nothing of an
/// outage.
#[test]
fn a_server_that_hides_its_uptime_is_available() {
    let server = Server::start();
    server.command(&["ACL", "SETUSER", "default", "-info"]);
    let urls = [format!("{}?confirm=0", server.url())];

    assert_found(&urls, &["--only", "availability"], 0, &[]);
    assert_found(&urls, &["--only", "too-young", "--ttl", "1h"], exit::WARNING, &["too-young"]);
}

#[test]
fn a_proxy_that_withholds_commands_in_its_own_words_is_judged_as_clients_judge_it() {
    const ERROR: &str = "ERR not in your plan";
    for profile in [&[Quirk::Rejects(&["INFO"], ERROR)], &[Quirk::Rejects(&["TIME"], ERROR)]] {
        let hosted = StandIn::start(profile);
        let urls = [format!("{}?confirm=0", hosted.url())];

        let run = run_to_end(cli_with(&urls, &["run", "--ttl", "2s", "job", "--", "true"]));
        let (ended, _, value) = diagnose(&urls, &["--only", "availability"]);

        let expected = if code(&run) == exit::CONFIG { exit::DANGER } else { 0 };
        assert_eq!(ended, expected, "{run:?}: {value:#}");
    }
}
