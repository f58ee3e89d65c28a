//! `status` and `nodes`: their text and JSON output.

use std::thread;
use std::time::Duration;

use regex::Regex;
use serde_json::Value;

use crate::support::*;
use harness::{Server, ServerSet};

#[track_caller]
fn parsed(output: &std::process::Output) -> Value {
    serde_json::from_str(&out(output)).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// A held lock is shown with its holder and remaining TTL. With --free, the exit code gives the
/// state.
#[test]
fn status_distinguishes_free_from_held() {
    let cluster = ServerSet::start(3);
    // The quorum now needs each node that can keep the queue.
    cluster[2].kill9();
    let free = run_to_end(cli(&cluster, &["status", "--free", "job"]));
    assert_eq!(code(&free), 0, "{free:?}");
    assert!(out(&free).contains("free"), "{}", out(&free));

    let holder = spawn(cli(&cluster, &["run", "job", "--", "sleep", "60"]));
    eventually("the lock is held", || cluster[..2].iter().all(|server| server.exists("locks:job")));
    let waiter = spawn(cli(&cluster, &["run", "job", "--", "true"]));
    eventually("it waits in the queue", || {
        cluster[..2].iter().any(|server| server.exists("locks:{locks:job}:redquorum:line"))
    });

    let held = run_to_end(cli(&cluster, &["--json", "status", "job"]));
    assert_eq!(code(&held), 0);
    let value = parsed(&held);
    assert_eq!((&value["held"], &value["waiting"]), (&true.into(), &1.into()), "{value}");
    let left = value["remaining_ms"].as_f64().expect("a number");
    assert!(left > 1_000.0 && left <= 10_000.0, "{value}");
    assert_eq!(value["nodes"].as_array().map(Vec::len), Some(3));
    assert_eq!(code(&run_to_end(cli(&cluster, &["status", "--free", "job"]))), exit::HELD);
    let shown = out(&run_to_end(cli(&cluster, &["status", "job"])));
    assert!(shown.contains("held by") && shown.contains("1 waiting"), "{shown}");

    holder.signal(nix::sys::signal::Signal::SIGTERM);
    assert_eq!(code(&waiter.end()), 0);
}

/// Invariant: `nodes` reports a node that refuses locks even while other clients run, without
/// waiting for them.
#[test]
fn a_node_that_refuses_locks_is_reported_while_clients_run() {
    let cluster = ServerSet::start(3);
    let _holder = spawn(cli(&cluster, &["run", "job", "--", "sleep", "60"]));
    let list = "locks:redquorum:lists";
    eventually("a client has written down its nodes", || {
        cluster.iter().all(|server| server.exists(list))
    });
    cluster[0].command(&["CONFIG", "SET", "maxmemory", "512kb"]);
    // Simulates a running service, which keeps refreshing its node list record.
    let renew = |server: &Server| {
        let renewed = "local now = redis.call('TIME') for _, entry in ipairs(redis.call('ZRANGE', KEYS[1], 0, -1)) do \
                       redis.call('ZADD', KEYS[1], now[1] * 1000000 + now[2], entry) end";
        server.command(&["EVAL", renewed, "1", list]);
    };

    let service = || {
        cluster.iter().skip(1).for_each(renew);
        thread::sleep(Duration::from_millis(200));
    };
    let shown = out(&harness::while_repeating(service, || run_to_end(cli(&cluster, &["nodes"]))));

    assert_eq!(shown.matches("OOM").count(), 1, "{shown}");
}

/// Invariant: a lock is reported as free or held only if a majority of eligible nodes agrees.
/// Otherwise its state is unknown, with `null` and a separate exit code.
#[test]
fn free_or_held_requires_a_majority_of_eligible_nodes() {
    let cluster = ServerSet::start(5);
    let asked = |flags: &[&str]| {
        let output =
            run_to_end(cli(&cluster, &[flags, &["--json", "status", "--free", "job"]].concat()));
        (code(&output), parsed(&output))
    };
    let assert_is = |state: &str, held: Value, expected: i32| {
        let (code, value) = asked(&[]);
        assert_eq!(
            (&value["state"], &value["held"], code),
            (&state.into(), &held, expected),
            "{value:#}"
        );
    };
    assert_is("free", false.into(), 0);
    // Two for each, as when two clients ask at once.
    let put =
        |node: usize, holder: &str| drop(cluster[node].command(&["SET", "locks:job", holder]));
    [(0, "one"), (1, "one"), (2, "other"), (3, "other")]
        .into_iter()
        .for_each(|(node, holder)| put(node, holder));
    assert_is("unknown", Value::Null, exit::NO_QUORUM);
    put(4, "one");
    assert_is("held", true.into(), exit::HELD);
    // The node that is down may have been the holder's third.
    cluster[4].kill9();
    assert_is("unknown", Value::Null, exit::NO_QUORUM);
    cluster.iter().take(4).for_each(|server| drop(server.command(&["DEL", "locks:job"])));
    assert_is("free", false.into(), 0);
    cluster[0].kill9();
    cluster[1].kill9();
    assert_is("unknown", Value::Null, exit::NO_QUORUM);

    // Nodes that may have lost the key do not prove that the lock is free.
    let young = ServerSet::just_started(3);
    let mut command = cli_without_nodes(&["--json", "status", "--free", "job"]);
    command.env("REDQUORUM_NODES", young.urls().join(","));
    let output = run_to_end(command);
    assert_eq!(
        (code(&output), &parsed(&output)["held"]),
        (exit::NO_QUORUM, &Value::Null),
        "{output:?}"
    );
}

/// A key without a TTL is reported with a command that deletes it, whether a majority or one node
/// has it.
#[test]
fn a_key_without_a_ttl_is_reported_with_a_delete_command() {
    // `status` waits for all of the three nodes that are left.
    let cluster = ServerSet::start(5);
    cluster[3..].iter().for_each(Server::kill9);
    let scratch = Scratch::new();
    for nodes in [3, 1] {
        let key = "it's *mine*\u{7}";
        cluster
            .iter()
            .take(nodes)
            .for_each(|server| drop(server.command(&["SET", &prefixed(key), "somebody"])));
        let shown = out(&run_to_end(cli(&cluster, &["status", key])));
        assert!(shown.contains("never expires") && !shown.contains('\u{7}'), "{shown}");
        let commands: Vec<_> =
            shown.lines().filter(|line| line.trim().starts_with("redis-cli")).collect();
        assert_eq!(commands.len(), nodes, "{shown}");
        std::fs::write(scratch.path("mend"), commands.join("\n")).expect("a file");
        let deleted = || {
            let mut shell = std::process::Command::new("sh");
            shell.arg(scratch.path("mend"));
            out(&run_to_end(shell)).lines().filter(|line| *line == "1").count()
        };
        assert_eq!(deleted(), nodes);
        // Pasted again, the same commands leave the lock of the next holder alone.
        let next =
            |server: &Server| drop(server.command(&["SET", &prefixed(key), "next", "PX", "60000"]));
        cluster.iter().take(nodes).for_each(next);
        assert_eq!(deleted(), 0);
        cluster[..3].iter().for_each(|server| drop(server.command(&["DEL", &prefixed(key)])));
        assert!(out(&run_to_end(cli(&cluster, &["status", key]))).contains("free"));
    }
}

/// An application's data under a lock's name is no lock, and no command deletes it.
#[test]
fn application_data_under_a_lock_name_is_not_deleted() {
    let cluster = ServerSet::start(3);
    cluster.command(&["LPUSH", "locks:job", "work"]);
    let shown = out(&run_to_end(cli(&cluster, &["status", "job"])));
    assert!(shown.contains("data that is no lock") && !shown.contains("redis-cli"), "{shown}");
}

/// One server under two addresses has one vote: that is shown, with the restart delay and without.
/// It has an exit code if the rest is no quorum.
#[test]
fn a_duplicate_server_is_reported() {
    let cluster = ServerSet::start(2);
    let twice = vec![cluster[0].url(), format!("redis://localhost:{}", cluster[0].port())];
    let three = [twice.clone(), vec![cluster[1].url()]].concat();
    for guard in [&["--no-restart-delay"][..], &[]] {
        for (urls, enough) in [(&three, true), (&twice, false)] {
            let call = |args: &[&str]| {
                let mut command = cli_without_nodes(guard);
                command.args(args).env("REDQUORUM_NODES", urls.join(","));
                run_to_end(command)
            };
            let shown = call(&["nodes"]);
            let text = out(&shown).split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(text.contains("none: same server"), "{text}");
            assert_eq!(code(&shown), if enough { 0 } else { exit::NO_QUORUM }, "{shown:?}");
            let refused = "n2 is the same server as n1";
            assert!(err(&shown).contains(refused), "{}", err(&shown));
            let value = parsed(&call(&["--json", "nodes"]));
            assert_eq!(value["nodes"][1]["vote"], "same_server", "{value:#}");
        }
    }
}

/// Servers report their uptime in whole seconds, so no fraction is shown.
#[test]
fn the_nodes_subcommand_shows_uptime_in_whole_seconds() {
    let cluster = ServerSet::just_started(1);
    let shown = out(&run_to_end(cli(&cluster, &["nodes"])));
    let row = Regex::new(r"(?m)^n1 .* [0-9]+ s +[0-9.]+ (µs|ms)$").expect("a pattern");
    assert!(row.is_match(&shown), "{shown}");
}

/// Nodes that are down are shown with the others. Without a quorum there is an exit code.
#[test]
fn unreachable_nodes_are_listed() {
    let cluster = ServerSet::start(3);
    let well = run_to_end(cli(&cluster, &["--json", "nodes"]));
    assert_eq!(code(&well), 0, "{well:?}");
    let value = parsed(&well);
    for node in value["nodes"].as_array().expect("nodes") {
        assert_eq!(
            (&node["state"], &node["vote"], &node["role"]),
            (&"up".into(), &"counts".into(), &"primary".into())
        );
        assert!(node["round_trip_ms"].as_f64().is_some_and(|time| time > 0.0), "{node}");
    }

    cluster[2].kill9();
    let one_less = run_to_end(cli(&cluster, &["nodes"]));
    assert_eq!(code(&one_less), 0);
    let shown = out(&one_less);
    assert!(shown.contains("down") && shown.contains("counts"), "{shown}");
    assert!(shown.lines().any(|line| line == "n3  Connection refused"), "why it is down: {shown}");
    cluster[1].kill9();
    let few = run_to_end(cli(&cluster, &["--json", "nodes"]));
    assert_eq!(code(&few), exit::NO_QUORUM);
    assert_eq!(parsed(&few)["voting"], 1);
    let failure: Value = serde_json::from_str(&err(&few)).expect("an error for machines");
    assert_eq!((&failure["error"], &failure["code"]), (&"no_quorum".into(), &69.into()));
    assert_eq!(code(&run_to_end(cli(&cluster, &["status", "job"]))), exit::NO_QUORUM);
}

/// An IPv6 address is bracketed as in a URL, to separate it from its port.
#[test]
fn ipv6_addresses_are_shown_in_brackets() {
    let output = run_to_end(cli_without_nodes(&["nodes", "--nodes", "redis://[::1]:1"]));
    assert!(out(&output).contains(" [::1]:1 "), "{output:?}");
}

/// A service with a longer restart delay than the CLI's gets no locks from a node that the CLI
/// finds healthy.
#[test]
fn nodes_status_and_doctor_show_the_age_of_the_data_and_the_assumed_restart_delay() {
    // Of two nodes, each command waits for both.
    let servers = ServerSet::start_with(2, |_| good());
    let five_minutes_ago = jiff::Timestamp::now().as_microsecond() - 300_000_000;
    servers[1].command(&["SET", "locks:redquorum:node", &format!("abc:{five_minutes_ago}")]);

    for (words, ages) in
        [("nodes", "nodes"), ("status job", "nodes"), ("doctor --only too-young", "data_ages_ms")]
    {
        let shown = out(&call(&servers, &format!("{words} -v"), 0));
        assert!(
            shown.contains("n1 24 h, n2 5 min") && shown.contains("data for 10.0 s"),
            "{shown}"
        );

        let value = json(&servers, &format!("{words} --restart-delay 1m"));
        let age = &value[ages][1];
        let age = age.get("data_age_ms").unwrap_or(age).as_f64().expect("an age");
        assert!(
            (300_000.0..360_000.0).contains(&age) && value["restart_delay_ms"] == 60_000.0,
            "{value}"
        );
    }
}

#[test]
fn a_full_node_still_shows_its_locks_and_doctor_counts_its_fencing_counters() {
    let servers = ServerSet::start(1);
    let _holder = holding(&servers, "--fenced held");
    call(&servers, "run --fenced other -- true", 0);
    servers.command(&["CONFIG", "SET", "maxmemory", "512kb"]);

    call(&servers, "status --free held", exit::HELD);
    call(&servers, "status --free other", 0);
    let (_, _, value) = diagnose(&servers.urls(), &["--only", "memory-full"]);
    let advice = value["findings"][0]["mend"].as_str().expect("advice");
    assert!(
        advice.contains("2 fencing counters") && advice.contains("fencing_retention"),
        "{advice}"
    );
}
