//! What the CLI says during an outage is true, and safe to follow while a lock is held.

use std::io::Write as _;
use std::net::TcpStream;

use harness::{Server, ServerSet};

use crate::support::*;

/// The output on one line, since `doctor` wraps it.
fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The only node, restarted empty under a lock that stays valid for the whole test.
fn emptied_node() -> ServerSet {
    let cluster = ServerSet::start(1);
    let scratch = Scratch::new();
    call(
        &cluster,
        &format!("acquire --ttl 10m --parts {} job", scratch.path("parts").display()),
        0,
    );
    cluster[0].wipe();
    cluster
}

#[test]
fn an_emptied_node_gets_no_advice_to_skip_the_restart_delay() {
    let cluster = emptied_node();

    for words in ["doctor --ttl 10m", "--json doctor --ttl 10m"] {
        let shown = out(&call(&cluster, words, exit::DANGER));
        assert!(shown.contains("wait") && !shown.contains("no-restart-delay"), "{shown}");
    }
    let refused = err(&call(&cluster, "run --ttl 10m --wait 0 job -- true", exit::NO_QUORUM));
    assert!(
        refused.contains("try again with --wait ") && !refused.contains("no-restart-delay"),
        "{refused}"
    );
    assert!(!refused.contains("--ttl"), "{refused}");
}

#[test]
fn list_does_not_know_the_locks_of_an_emptied_node() {
    let cluster = emptied_node();

    let listed = call(&cluster, "list --restart-delay 10m", exit::NO_QUORUM);

    assert!(out(&listed).starts_with("not known"), "{listed:?}");
    assert!(
        err(&listed).contains("held locks may be missing") && err(&listed).contains("n1 "),
        "{listed:?}"
    );
    let listed = call(&cluster, "--json list --restart-delay 10m", exit::NO_QUORUM);
    let result: serde_json::Value = serde_json::from_str(&out(&listed)).expect("JSON");
    assert_eq!(result["may_miss_locks"], true);
    assert_eq!(event(&listed, "error")["error"], "unknown");
}

/// The client needs `INFO` for the server's uptime, and `TIME` for the age of its marker.
#[test]
fn list_names_the_permission_that_keeps_a_node_from_voting() {
    for command in ["time", "info"] {
        let cluster = ServerSet::start(1);
        cluster.command(&["ACL", "SETUSER", "default", &format!("-{command}")]);

        let listed = call(&cluster, "list --restart-delay 10m", exit::NO_QUORUM);

        let advice = format!("ACL +{command}");
        let names_it = |line: &str| {
            line.contains("n1 ") && line.contains("restart delay") && line.contains(&advice)
        };
        assert!(
            out(&listed).starts_with("not known") && err(&listed).lines().any(names_it),
            "{listed:?}"
        );
    }
    let listed = call(&emptied_node(), "list --restart-delay 10m", exit::NO_QUORUM);
    assert!(!err(&listed).contains("ACL"));
}

#[test]
fn a_forbidden_clock_is_a_danger_only_if_it_costs_a_new_client_the_quorum() {
    for (forbidding, code) in [(1, exit::WARNING), (2, exit::DANGER)] {
        let cluster = ServerSet::start_with(3, |_| good());
        for server in cluster.iter().take(forbidding) {
            server.command(&["ACL", "SETUSER", "default", "-time"]);
        }

        let shown = out(&call(&cluster, "doctor --clocks 10ms --restart-delay 10m", code));

        assert!(shown.contains("+time"), "{shown}");
    }
}

#[test]
fn advice_to_raise_the_ttl_or_to_restart_names_the_restart_delay() {
    let cluster = ServerSet::start(1);
    let shown = err(&call(&cluster, "run --ttl 2s --grace 3s job -- true", exit::USAGE));
    assert!(shown.contains("6s or more") && shown.contains("--restart-delay"), "{shown}");

    let holder = holding(&cluster, "job");
    cluster[0].freeze();
    let shown = err(&holder.end());
    assert!(shown.contains("longer --ttl") && shown.contains("--restart-delay"), "{shown}");

    let without_hello = good().args(["--rename-command", "HELLO", "GREET"]).start();
    let (_, _, report) = diagnose(&[without_hello.url()], &[]);
    let findings = report["findings"].as_array().expect("findings").iter().map(ToString::to_string);
    let restarts: Vec<_> =
        findings.filter(|finding| finding.contains("one server at a time")).collect();
    let is_cautious = |it: &String| it.contains("--restart-delay") && it.contains("your only node");
    assert!(!restarts.is_empty() && restarts.iter().all(is_cautious), "{report:#}");
}

#[test]
fn nodes_calls_the_old_list_current_and_keeps_its_name_in_json() {
    let (old, new) = (ServerSet::start(1), ServerSet::start(1));
    let words = format!("nodes --next-nodes {}", new[0].url());

    let shown = out(&call(&old, &words, 0));

    assert!(shown.contains("current") && !shown.contains("present"), "{shown}");
    assert_eq!(json(&old, &words)["nodes"][0]["list"], "present");
}

#[test]
fn list_names_a_young_node_that_the_quorum_does_not_need() {
    let cluster =
        ServerSet::start_with(3, |index| if index == 2 { good().just_started() } else { good() });

    let listed = call(&cluster, "list --restart-delay 10m", 0);

    assert_eq!(out(&listed), "no locks are held\n");
    assert!(
        err(&listed).contains("some nodes do not vote") && err(&listed).contains("n3 "),
        "{listed:?}"
    );
    assert_eq!(json(&cluster, "list --restart-delay 10m")["may_miss_locks"], false);
}

#[test]
fn a_prefix_with_the_syntax_of_an_env_file_stops_only_locks() {
    let cluster = ServerSet::start(1);
    let with_prefix = |prefix: &str, words: &str| {
        let mut command = cli(&cluster, &words.split(' ').collect::<Vec<_>>());
        command.env("REDQUORUM_PREFIX", prefix);
        let output = run_to_end(command);
        (code(&output), err(&output))
    };

    for prefix in ["\"shop:\"", "shop: ", "shop:\r", "shop: # comment", "${APP}:", "“shop:”"] {
        for words in ["run -q job -- true", "acquire job --parts /nonexistent/parts"] {
            let (code, shown) = with_prefix(prefix, words);
            assert_eq!(code, exit::CONFIG, "{prefix}: {shown}");
            assert!(shown.contains("REDQUORUM_PREFIX") && shown.contains("--allow-unusual-prefix"));
        }

        let allowed = with_prefix(prefix, "--allow-unusual-prefix run -q job -- true");
        assert_eq!(allowed, (0, String::new()), "{prefix}");
        assert!(cluster[0].exists(&format!("{prefix}redquorum:node")), "{prefix}");

        for words in ["status job", "list", "nodes", "config"] {
            let (code, shown) = with_prefix(prefix, words);
            assert_eq!((code, shown.matches("the prefix").count()), (0, 1), "{words}: {shown}");
        }
    }
    assert_eq!(with_prefix("{locks}:", "run -q job -- true"), (0, String::new()));
}

#[test]
fn a_loss_to_a_hanging_majority_names_all_of_it() {
    let cluster = ServerSet::start(5);
    let holder = holding(&cluster, "job");

    cluster.iter().take(3).for_each(Server::freeze);

    // On a busy machine, the other two may have been late as well.
    let lost = holder.end();
    assert!(
        code(&lost) == exit::LOST && err(&lost).contains(": no reply from n1, n2, n3"),
        "{lost:?}"
    );
}

#[test]
fn doctor_says_how_many_more_nodes_may_fail() {
    let cluster = ServerSet::start_with(5, |_| good());
    let report = |code| unwrapped(&out(&call(&cluster, "doctor --clocks 10ms", code)));

    cluster[0].kill9();
    let shown = report(2);
    assert!(
        shown.contains("4 of 5 nodes grant locks, which is enough; 1 more can fail")
            && !shown.contains("no quorum"),
        "{shown}"
    );

    cluster[1].kill9();
    let shown = report(2);
    assert!(
        shown.contains("3 of 5 nodes grant locks, which is enough; one more failure stops"),
        "{shown}"
    );
}

#[test]
fn doctor_reports_new_nodes_once() {
    let cluster = ServerSet::start_with(3, |_| good().just_started());

    let shown = out(&call(&cluster, "doctor --clocks 10ms --ttl 10m", exit::DANGER));

    assert!(
        shown.matches("fix:").count() == 1 && shown.contains("3 nodes: still waiting"),
        "{shown}"
    );
}

#[test]
fn the_age_of_the_data_is_shown_only_for_young_nodes_or_on_request() {
    let old = ServerSet::start_with(3, |_| good());
    let young =
        ServerSet::start_with(3, |index| if index == 0 { good() } else { good().just_started() });
    let lines = |cluster, words: String| {
        let shown = out(&run_to_end(cli(cluster, &words.split(' ').collect::<Vec<_>>())));
        [shown.contains("Known so far"), shown.contains("(--restart-delay)")]
    };

    for words in ["status job", "nodes", "doctor --clocks 10ms"] {
        assert_eq!(lines(&old, words.to_owned()), [false; 2], "{words}");
        assert_eq!(lines(&old, format!("{words} -v")), [true; 2], "{words}");
        assert_eq!(lines(&young, format!("{words} --restart-delay 10m")), [true; 2], "{words}");
    }
    let nodes = json(&old, "nodes");
    assert!(
        nodes["restart_delay_ms"].is_number() && nodes["nodes"][0]["data_age_ms"].is_number(),
        "{nodes}"
    );
}

#[test]
fn a_forbidden_clock_is_not_said_to_stop_all_locks() {
    let cluster = ServerSet::start_with(1, |_| good());
    cluster.command(&["ACL", "SETUSER", "default", "-time"]);
    call(&cluster, "--no-restart-delay run job -- true", 0);

    let (_, found, report) = diagnose(&cluster.urls(), &["--no-restart-delay"]);

    assert!(
        found.contains("line-command-refused") && !found.contains("lock-command-refused"),
        "{report:#}"
    );
    assert!(report.to_string().contains("+time"), "{report:#}");
}

#[test]
fn a_forbidden_clock_does_not_make_each_probe_log_a_recovery() {
    let cluster = ServerSet::just_started(1);
    // A client that cannot date a first marker is refused.
    call(&cluster, "run --ttl 1s job -- true", 0);
    cluster.command(&["CONFIG", "RESETSTAT"]);
    cluster.command(&["ACL", "SETUSER", "default", "-time"]);
    cluster.command(&["SET", "locks:job", "k3q9w1b7y2n8c4v6"]);
    eventually("the restart delay is over", || cluster[0].uptime().as_secs() >= 3);
    let words = "run -v --ttl 1s --wait forever --probe-interval 100ms job -- true";
    let waiter = spawn(cli(&cluster, &words.split(' ').collect::<Vec<_>>()));

    eventually("it has probed a few times", || cluster[0].commandstats("hincrby") >= 4);

    let logged = err(&stop(waiter));
    assert!(!logged.contains("votes again"), "{logged}");
}

#[test]
fn a_backup_in_progress_is_no_replica() {
    let slow_snapshots = ["--repl-diskless-sync", "no", "--rdb-key-save-delay", "60000000"];
    let server = good().args(slow_snapshots).start();
    // What `redis-cli --rdb` sends.
    let mut backup = TcpStream::connect(("127.0.0.1", server.port())).expect("a connection");
    server.command(&["SET", "data", "1"]);
    backup.write_all(b"SYNC\r\n").expect("a request");
    eventually("the backup runs", || {
        server.info("replication", "connected_slaves").as_deref() == Some("1")
    });

    let (code, _, report) = diagnose(&[server.url()], &["--only", "has-replicas"]);

    assert_eq!(code, 0, "{report:#}");
    // The snapshot's process would outlive the server.
    server.command(&["FLUSHALL"]);
}
