//! `doctor` examines every seed and server of a group, and the CLI advises only what works there.

use harness::{Group, Port, Quirk, Server, Sharded, StandIn};
use serde_json::Value;

use crate::support::*;

/// The findings of one check, each with its advice and commands as one text.
fn findings(urls: &[String], args: &[&str], check: &str) -> Vec<String> {
    let (.., diagnosis) = diagnose(urls, args);
    let all = diagnosis["findings"].as_array().expect("findings").iter();
    let text =
        |it: &Value| format!("{}: {} {} {}", it["level"], it["what"], it["mend"], it["commands"]);
    all.filter(|finding| finding["fault"] == check).map(text).collect()
}

/// Asserts that a check has one finding, with all of these parts.
#[track_caller]
fn assert_finds(url: &str, args: &[&str], check: &str, parts: &[&str]) {
    let found = findings(&[url.to_owned()], args, check);
    assert!(
        found.len() == 1 && parts.iter().all(|part| found[0].contains(part)),
        "{check}: {found:#?}"
    );
}

/// Standard output and error as one line, so that wrapping does not matter.
fn text(url: &str, args: &[&str]) -> String {
    let output = run_to_end(cli_with(&[url.to_owned()], args));
    [out(&output), err(&output)].join(" ").split_whitespace().collect::<Vec<_>>().join(" ")
}

fn endpoint(server: &Server) -> String {
    format!("127.0.0.1:{}", server.port())
}

#[test]
fn doctor_queries_every_seed() {
    let (group, other) = (Group::stable(2, 2), Server::start());
    let dead = Port::reserve().expect("a port");
    let mistyped = format!("127.0.0.1:{}", dead.number());
    assert_finds(
        &format!("{}&addr={mistyped}", group.url()),
        &[],
        "seed-failed",
        &["warning", &mistyped],
    );

    let down = [format!("redis+sentinel://{mistyped}/locks")];
    assert_eq!(findings(&down, &[], "one-node"), [""; 0], "a group that is down is still a group");

    let stale = Server::builder().sentinel().start();
    stale.command(&[
        "SENTINEL",
        "MONITOR",
        Group::NAME,
        "127.0.0.1",
        &other.port().to_string(),
        "9",
    ]);
    let named = format!("{} names {}", endpoint(&stale), endpoint(&other));
    assert_finds(
        &format!("{}&addr={}", group.url(), endpoint(&stale)),
        &[],
        "seeds-disagree",
        &["danger", &named],
    );
}

#[test]
fn every_replica_is_examined_and_gets_its_fix() {
    let group = Group::stable(3, 1);
    for server in group.iter() {
        server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    }
    let found = findings(&[group.url()], &[], "eviction-armed");
    assert_eq!(found.len(), 3, "{found:#?}");
    for server in group.iter() {
        let fix = format!("-p {} CONFIG SET maxmemory-policy noeviction", server.port());
        assert!(found.iter().any(|finding| finding.contains(&fix)), "{found:#?}");
    }

    group[1].command(&["ACL", "SETUSER", "default", "-wait"]);
    assert_finds(&group.url(), &[], "lock-command-refused", &[&endpoint(&group[1]), "+wait"]);

    group[2].command(&["ACL", "SETUSER", "default", ">other"]);
    assert_finds(&group.url(), &[], "replica-unchecked", &["warning", &endpoint(&group[2])]);
    // The replicas of a hosted primary are not meant to be reached.
    let plain = format!("{}?confirm=1", group[0].url());
    assert_finds(&plain, &[], "hidden-replica", &["note", &endpoint(&group[2])]);
}

#[test]
fn too_many_or_chained_replicas_are_a_danger() {
    let (group, extra) = (Group::start(3, 0), Server::builder().just_started().start());
    let url = format!("{}?confirm=1", group[0].url());
    let until_listed = |primary: &Server, count: &str| {
        while primary.info("replication", "connected_slaves").as_deref() != Some(count) {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    };

    extra.follow(&group[1]);
    until_listed(&group[1], "1");
    assert_finds(
        &url,
        &[],
        "chained-replica",
        &["danger", &endpoint(&group[1]), &endpoint(&extra)],
    );

    extra.follow(&group[0]);
    until_listed(&group[0], "3");
    assert_finds(&url, &[], "too-many-replicas", &["danger", "3 replicas", "keep confirm=1"]);
}

#[test]
fn the_suggested_failover_ttl_depends_on_server_settings() {
    let group = Group::stable(3, 1);
    group.sentinels()[0].command(&[
        "SENTINEL",
        "SET",
        Group::NAME,
        "down-after-milliseconds",
        "5000",
    ]);
    group[2].command(&["CONFIG", "SET", "repl-diskless-sync", "yes"]);
    group[2].command(&["CONFIG", "SET", "repl-diskless-sync-delay", "7"]);
    let parts =
        ["about 16 s", "TTL of 30s", "down-after-milliseconds 5000", "repl-diskless-sync-delay 7"];
    assert_finds(&group.url(), &[], "failover-ttl", &parts);
    group[0].command(&["SETRANGE", "ballast", "110000000", "."]);
    group[0].command(&["WAIT", "2", "0"]);
    assert_finds(&group.url(), &[], "failover-ttl", &["TTL of 33s", "2 s to copy"]);

    group[1].command(&["CONFIG", "SET", "min-replicas-to-write", "2"]);
    assert_finds(
        &group.url(),
        &[],
        "min-replicas",
        &["min-replicas-to-write 2", &endpoint(&group[1])],
    );

    group[0].command(&["ACL", "SETUSER", "default", "-client"]);
    assert_finds(&group.url(), &[], "group-permission", &["note", "+client|list"]);
}

#[test]
fn relevant_cluster_settings_are_reported() {
    let Some(cluster) = Sharded::start() else { return };
    let (url, args) = (format!("{}?confirm=1", cluster.url()), ["--prefix", Sharded::PREFIX]);
    assert_finds(
        &url,
        &args,
        "failover-ttl",
        &["about 10 s", "TTL of 30s", "cluster-node-timeout 4000"],
    );
    assert_finds(&url, &args, "full-coverage", &["cluster-require-full-coverage"]);

    cluster[1..3]
        .iter()
        .for_each(|it| drop(it.command(&["CONFIG", "SET", "cluster-replica-no-failover", "yes"])));
    assert_finds(&url, &args, "no-failover", &["cluster-replica-no-failover yes"]);
}

#[test]
fn a_sentinel_group_that_cannot_fail_over_is_reported() {
    let group = Group::stable(3, 1);
    group[1..]
        .iter()
        .for_each(|replica| drop(replica.command(&["CONFIG", "SET", "replica-priority", "0"])));
    assert_finds(&group.url(), &[], "no-failover", &["warning", "replica-priority 0"]);

    group.sentinels()[0].command(&["SENTINEL", "SET", Group::NAME, "quorum", "5"]);
    assert_finds(&group.url(), &[], "no-failover", &["its quorum is 5, but it has 1"]);
}

#[test]
fn a_primary_reported_by_a_minority_of_seeds_causes_a_warning() {
    let group = Group::stable(2, 1);
    let dead = [(); 2].map(|()| harness::Port::reserve().expect("a port"));
    let run = |url: &str| text(url, &["--no-restart-delay", "run", "job", "--", "true"]);
    let warning = "only a minority of the Sentinels";

    let url = format!(
        "{}&addr=127.0.0.1:{}&addr=127.0.0.1:{}",
        group.url(),
        dead[0].number(),
        dead[1].number()
    );
    assert!(run(&url).contains(warning) && !run(&group.url()).contains(warning));
}

#[test]
fn doctor_requires_a_restart_delay_with_the_confirm_option() {
    let group = Group::start(2, 0);
    let url = format!("{}?confirm=1", group[0].url());
    let advice = text(&url, &["doctor", "--clocks", "10ms"]);
    assert!(
        advice.contains("no lock for another") && !advice.contains("--no-restart-delay"),
        "{advice}"
    );

    assert_finds(&url, &["--no-restart-delay"], "no-restart-delay", &["danger"]);
    let warning = "--no-restart-delay turns off the guarantee of confirm";
    assert!(text(&url, &["--no-restart-delay", "run", "job", "--", "true"]).contains(warning));
    let unconfirmed = url.replace("confirm=1", "confirm=0");
    assert!(
        !text(&unconfirmed, &["--no-restart-delay", "run", "job", "--", "true"]).contains(warning)
    );
}

#[test]
fn doctor_suggests_the_confirm_option_only_where_it_works() {
    let run = ["--no-restart-delay", "run", "job", "--", "true"];
    let profiles: [&[Quirk]; 2] = [&[Quirk::Lacks("WAIT")], &[Quirk::Omits("master_replid")]];
    for profile in profiles {
        let (hosted, replica) = (StandIn::start(profile), Server::start());
        replica.follow(&hosted.server);
        while hosted.server.info("replication", "slave0").is_none() {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        for advice in
            [text(&hosted.url(), &run), findings(&[hosted.url()], &[], "has-replicas").concat()]
        {
            assert!(
                advice.contains("confirm=0") && !advice.contains("confirm=1"),
                "{profile:?}: {advice}"
            );
        }
    }

    let hidden = StandIn::start(&[Quirk::Omits("role"), Quirk::Omits("connected_slaves")]);
    assert!(text(&hidden.url(), &run).contains("hides whether it has replicas"));
    assert!(!text(&format!("{}?confirm=0", hidden.url()), &run).contains("replicas"));
}

/// Azure Cache reports only its role.
#[test]
fn a_primary_that_hides_its_replicas_is_refused_until_the_risk_is_accepted() {
    let hosted = StandIn::start(&[Quirk::Omits("connected_slaves"), Quirk::Omits("master_repl")]);
    let run = ["--no-restart-delay", "run", "job", "--", "true"];
    assert!(text(&hosted.url(), &run).contains("hides whether it has replicas"));
    assert_finds(&hosted.url(), &[], "has-replicas", &["danger", "hides", "confirm=0"]);

    let accepted = format!("{}?confirm=0", hosted.url());
    assert!(!text(&accepted, &run).contains("replicas"));
    assert_eq!(findings(&[accepted], &[], "has-replicas"), [""; 0]);
}

#[test]
fn a_group_address_is_shown_with_its_seeds_and_options() {
    let given =
        "redis+sentinel://app:Zebra@127.0.0.1:23991,127.0.0.1:23992/locks/2?sentinel_pass=Quartz";
    let shown = "redis+sentinel://127.0.0.1:23991/locks/2?addr=127.0.0.1:23992&confirm=1";
    for (given, shown) in
        [(given, shown), ("127.0.0.1:23991/3?confirm=2", "redis://127.0.0.1:23991/3?confirm=2")]
    {
        for command in ["config", "nodes"] {
            let text = text(given, &[command]);
            assert!(
                text.contains(shown) && !text.contains("Zebra") && !text.contains("Quartz"),
                "{text}"
            );
        }
    }
}

#[test]
fn status_names_an_unconfirmed_primary() {
    let group = Group::start(2, 0);
    group[1].kill9();
    let status = text(&format!("{}?confirm=1", group[0].url()), &["status", "job"]);
    assert!(status.contains("the primary of n1 is not confirmed"), "{status}");
}

#[test]
fn bench_suggests_no_ttl_for_a_single_group() {
    let (group, dir) = (Group::start(2, 0), tempfile::tempdir().expect("a directory"));
    let (url, page) = (format!("{}?confirm=1", group[0].url()), dir.path().join("page.html"));
    let common = ["--no-restart-delay", "bench", "--html", page.to_str().expect("UTF-8")];
    for args in [&["--count", "20"][..], &["--rate", "50", "--duration", "1s"]] {
        let shown = text(&url, &[&common[..], args].concat());
        let html = std::fs::read_to_string(&page).expect(&shown);
        for output in [&shown, &html] {
            let lower = output.to_lowercase();
            assert!(
                ["safe ttl", "1 nodes", "without n1"].iter().all(|it| !lower.contains(it)),
                "{output}"
            );
            assert!(output.contains("redquorum doctor"), "{output}");
        }
        assert!(html.contains("failed requests"), "{html}");
    }
}

#[test]
fn a_unix_socket_path_is_escaped() {
    let (server, dir) = (Server::start(), tempfile::tempdir().expect("a directory"));
    let socket = server.unix_url().replace("redis+unix://", "");
    std::os::unix::fs::symlink(socket, dir.path().join("a\x1b[31m")).expect("a link");
    for name in ["a", "missing"] {
        let shown = text(&format!("unix://{}/{name}%1B[31m", dir.path().display()), &["doctor"]);
        assert!(shown.contains("[31m") && !shown.contains('\x1b'), "{shown:?}");
    }
}

#[test]
fn sentinels_that_cannot_log_in_to_a_working_primary_are_reported() {
    let group = Group::stable(2, 2);
    assert_eq!(findings(&[group.url()], &[], "flagged-down"), [""; 0]);

    // One Sentinel is too few to start a failover.
    group[0].command(&["ACL", "SETUSER", "watcher", "on", ">right", "~*", "&*", "+@all"]);
    group[0].command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all"]);
    group[0].command(&["CONFIG", "SET", "requirepass", "other"]);
    let sentinel = &group.sentinels()[1];
    let settings =
        ["auth-user", "watcher", "auth-pass", "wrong", "down-after-milliseconds", "1000"];
    sentinel.command(&[&["SENTINEL", "SET", Group::NAME][..], &settings].concat());
    sentinel.command(&["SENTINEL", "RESET", Group::NAME]);
    eventually("it flags the primary", || {
        sentinel.info("sentinel", "master0").is_some_and(|state| state.contains("status=sdown"))
    });

    let url = group.url().replacen("://", "://app:secret@", 1);
    let parts = ["warning", &endpoint(sentinel), "s_down", "auth-pass", "tls-expected-peer-name"];
    assert_finds(&url, &[], "flagged-down", &parts);
}
