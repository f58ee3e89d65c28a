//! Replicated groups in `run`, `nodes` and `doctor`.

use harness::{Group, Server, Sharded};
use serde_json::{Value, json};

use crate::support::*;

/// Standard output and error as one line, so that wrapping does not matter.
fn text(output: &std::process::Output) -> String {
    [out(output), err(output)].join(" ").split_whitespace().collect::<Vec<_>>().join(" ")
}

fn finding<'a>(diagnosis: &'a Value, name: &str) -> &'a Value {
    let mut findings = diagnosis["findings"].as_array().expect("findings").iter();
    findings
        .find(|finding| finding["fault"] == name)
        .unwrap_or_else(|| panic!("no {name}: {diagnosis:#}"))
}

#[test]
fn doctor_and_the_nodes_subcommand_describe_a_sentinel_group() {
    let group = Group::stable(3, 1);
    let (urls, primary) = ([group.url()], format!("127.0.0.1:{}", group[0].port()));
    let run = |args: &[&str]| run_to_end(cli_with(&urls, args));

    let first = run(&["run", "job", "--", "echo", "ran"]);
    assert_eq!((code(&first), out(&first).trim()), (0, "ran"), "{first:?}");
    let nodes: Value = serde_json::from_str(&out(&run(&["--json", "nodes"]))).expect("JSON");
    let node = &nodes["nodes"][0];
    assert_eq!(
        (&node["vote"], &node["group"]["primary"]),
        (&json!("counts"), &json!(primary)),
        "{nodes:#}"
    );
    assert_eq!(node["group"]["replicas"].as_array().map(Vec::len), Some(2));
    let (code_when_healthy, found, diagnosis) =
        diagnose(&urls, &["--ignore", "no-append-only-file"]);
    assert_eq!(
        (code_when_healthy, Vec::from_iter(found)),
        (0, ["failover-ttl", "group"].map(String::from).to_vec()),
        "{diagnosis:#}"
    );
    assert_eq!(finding(&diagnosis, "group")["address"], primary);

    group[2].kill9();
    finding(&diagnose(&urls, &[]).2, "no-spare-replica");

    group[1].kill9();
    let nodes = run(&["nodes"]);
    assert!(code(&nodes) == exit::NO_QUORUM && text(&nodes).contains("unconfirmed"), "{nodes:?}");
    for output in [
        nodes,
        run(&["run", "--nonblock", "job", "--", "true"]),
        run(&["doctor", "--clocks", "10ms"]),
    ] {
        assert!(text(&output).contains("0 of the 1 required replicas"), "{output:?}");
    }
}

#[test]
fn a_job_says_that_it_waits_for_a_missing_replica() {
    let group = Group::start(2, 0);
    let urls = [format!("{}?confirm=1", group[0].url())];
    let args =
        ["--no-restart-delay", "run", "--once", "1", "--attempts", "2", "job", "--", "echo", "ran"];
    let output = run_to_end(cli_with(&urls, &args));
    assert_eq!((code(&output), out(&output).trim()), (0, "ran"), "{output:?}");
    assert!(err(&output).contains("waiting for its start to be recorded"), "{output:?}");
}

#[test]
fn run_and_doctor_say_that_a_single_attempt_needs_an_append_only_file() {
    let group = Group::start(2, 0);
    let urls = [format!("{}?confirm=1", group[0].url())];
    let findings = || diagnose(&urls, &["--only", "no-append-only-file"]).2.to_string();

    let args = ["run", "--once", "1", "--attempts", "1", "job", "--", "true"];
    let refused = run_to_end(cli_with(&urls, &args));

    assert_eq!(code(&refused), exit::CONFIG, "{refused:?}");
    assert!(text(&refused).contains("--allow-volatile-records"), "{refused:?}");
    assert!(findings().contains("--attempts 1 are refused"), "{}", findings());
    group[0].command(&["CONFIG", "SET", "appendonly", "yes"]);
    assert!(!findings().contains("are refused"), "{}", findings());
}

#[test]
fn run_and_doctor_accept_a_cluster_shard_as_a_node() {
    let Some(cluster) = Sharded::start() else { return };
    let urls = [format!("{}?confirm=1", cluster.url())];

    let untagged = run_to_end(cli_with(&urls, &["run", "job", "--", "true"]));
    assert!(code(&untagged) == exit::USAGE && text(&untagged).contains("hash tag"), "{untagged:?}");
    // Shorter than the default, for a shorter restart delay, but long enough to keep a lock on a
    // busy machine.
    let args = ["--ttl", "5s", "--prefix", Sharded::PREFIX];
    let first =
        run_to_end(cli_with(&urls, &[&["run"], &args[..], &["job", "--", "true"]].concat()));
    assert_eq!(code(&first), 0, "{first:?}");
    let (code, found, diagnosis) = diagnose(
        &urls,
        &[&args[..], &["--restart-delay", "5s", "--ignore", "no-append-only-file"]].concat(),
    );
    let notes = ["failover-ttl", "full-coverage", "group"].map(String::from).to_vec();
    assert_eq!((code, Vec::from_iter(found)), (0, notes), "{diagnosis:#}");
}

#[test]
fn listing_group_members_as_nodes_suggests_the_group_address() {
    let group = Group::stable(3, 1);
    for (members, address) in [
        (
            group.sentinels(),
            format!("redis+sentinel://127.0.0.1:{}/locks", group.sentinels()[0].port()),
        ),
        (&group[..], format!("{}?confirm=1", group[0].url())),
    ] {
        let urls: Vec<_> = members.iter().map(Server::url).collect();
        for args in [&["run", "job", "--", "true"][..], &["nodes"], &["doctor", "--clocks", "10ms"]]
        {
            let output = run_to_end(cli_with(&urls, args));
            assert!(code(&output) != 0 && text(&output).contains(&address), "{args:?}: {output:?}");
        }
        assert_eq!(
            Vec::from_iter(diagnose(&urls, &["--no-restart-delay"]).1),
            ["no-majority", "no-primary"],
            "one cause, and its effect"
        );
    }
}

#[test]
fn doctor_suggests_the_confirm_option_instead_of_removing_replicas() {
    let group = Group::start(2, 0);
    for (query, warnings) in [("", 1), ("?confirm=0", 0), ("?confirm=1", 0)] {
        let urls = [format!("{}{query}", group[0].url())];
        let output =
            run_to_end(cli_with(&urls, &["--no-restart-delay", "run", "job", "--", "true"]));
        assert_eq!(
            (code(&output), text(&output).contains("two holders")),
            if warnings == 0 { (0, false) } else { (exit::CONFIG, true) },
            "{output:?}"
        );
        assert_eq!(diagnose(&urls, &[]).1.contains("has-replicas"), warnings == 1, "{query}");
    }
    let diagnosis = diagnose(&[group[0].url()], &[]).2;
    let has_replicas = finding(&diagnosis, "has-replicas");
    let advice = has_replicas["mend"].as_str().expect("advice");
    assert!(advice.find("confirm=1").expect(advice) < advice.find("confirm=0").expect(advice));
    assert_eq!(has_replicas["commands"], json!([]), "nothing to paste that ends the replication");
}

#[test]
fn options_in_the_path_are_refused_without_showing_a_password() {
    for (address, cause) in [
        ("redis+sentinel://127.0.0.1:25599/locks&sentinel_pass=Zebra", "start the options with ?"),
        ("redis+sentinel://127.0.0.1:25599/locks;sentinel_pass=Zebra", "start the options with ?"),
        ("unix:///nonexistent/redis.sock&pass=Zebra", "unix:///path?user="),
    ] {
        for args in
            [&["config"][..], &["nodes"], &["--json", "doctor"], &["run", "job", "--", "true"]]
        {
            let output = run_to_end(cli_with(&[address.to_owned()], args));
            assert!(!text(&output).contains("Zebra"), "{args:?}: {output:?}");
            assert!(
                code(&output) == exit::CONFIG && text(&output).contains(cause),
                "{args:?}: {output:?}"
            );
        }
    }
}

#[test]
fn revoke_does_not_trust_an_unconfirmed_primary() {
    let group = Group::start(2, 0);
    let urls = [format!("{}?confirm=1", group[0].url())];
    let revoke = || run_to_end(cli_with(&urls, &["revoke", "job"]));
    let confirmed = revoke();
    assert_eq!(code(&confirmed), exit::LOST, "{confirmed:?}");

    group[1].command(&["REPLICAOF", "NO", "ONE"]);
    group[1].command(&["SET", "locks:job", "holder", "PX", "60000"]);
    let replaced = revoke();
    assert!(
        code(&replaced) == exit::NO_QUORUM && text(&replaced).contains("have not confirmed it"),
        "{replaced:?}"
    );
}

#[test]
fn run_is_refused_if_it_cannot_check_for_replicas() {
    let group = Group::start(2, 0);
    group[0].command(&["ACL", "SETUSER", "default", "-info"]);
    for (query, expected) in [("", (exit::CONFIG, 1)), ("?confirm=0", (0, 0))] {
        let urls = [format!("{}{query}", group[0].url())];
        let output =
            run_to_end(cli_with(&urls, &["--no-restart-delay", "run", "job", "--", "true"]));
        let found = text(&output).matches("hides whether it has replicas").count();
        assert_eq!((code(&output), found), expected, "{output:?}");
    }
}

/// Runs each command that `status` and `revoke` print for a node with this address and primary.
fn assert_printed_commands_reach(url: String, prefix: &str, primary: &harness::Server) {
    let key = format!("{prefix}job");
    let call = |words: &str| {
        let words = format!("--prefix {prefix} --no-restart-delay {words}");
        let output =
            run_to_end(cli_with(std::slice::from_ref(&url), &words.split(' ').collect::<Vec<_>>()));
        assert_eq!(code(&output), 0, "{words}: {output:?}");
        out(&output)
    };
    let paste = |printed: &str| {
        let command = printed.lines().find(|line| line.starts_with("  redis-cli")).expect(printed);
        assert_eq!(code(&run_to_end(cli_at("sh", &["-c", command]))), 0, "{command}");
    };

    primary.command(&["SET", &key, &"F".repeat(32), "EX", "600"]);
    paste(&call("revoke job"));
    assert!(!primary.exists(&key));

    primary.command(&["SET", &key, "data", "EX", "600"]);
    paste(call("revoke --holder data job").split_once("restore").expect("advice").1);
    assert_eq!(primary.get(&key).as_deref(), Some("data"));

    primary.command(&["PERSIST", &key]);
    paste(&call("status job"));
    assert!(!primary.exists(&key));
}

#[test]
fn printed_commands_go_to_the_primary_and_not_to_a_sentinel() {
    let group = Group::stable(2, 1);
    assert_printed_commands_reach(group.url(), PREFIX, &group[0]);
}

#[test]
fn printed_commands_go_to_the_shard_that_has_the_key() {
    let Some(cluster) = Sharded::start() else { return };
    // The only seed is a replica, which would redirect them.
    let url = format!("redis+cluster://127.0.0.1:{}?confirm=1", cluster[1].port());
    assert_printed_commands_reach(url, Sharded::PREFIX, &cluster[0]);
}
