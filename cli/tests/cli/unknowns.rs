//! The CLI reports only what it has seen, and says so where it does not know.

use std::time::Duration;

use harness::{Proxy, Server, ServerSet};
use nix::sys::signal::Signal;

use crate::support::*;

fn has_queue(server: &Server) -> bool {
    server.keys().iter().any(|key| key.ends_with(":line"))
}

#[test]
fn waiters_are_not_known_while_the_queues_node_does_not_reply() {
    harness::no_late_node("it delays the queue's node itself, so the queue must not move");
    for flags in ["job", "--permits 1 job"] {
        let cluster = ServerSet::start(3);
        let _holder = holding(&cluster, flags);
        let has_lock =
            |server: &Server| server.exists("locks:job") || server.exists("locks:job:slot:0");
        eventually("each node has the lock", || cluster.iter().all(has_lock));
        let mut waiter = cli(&cluster, &["run", "--wait", "forever"]);
        waiter.args(flags.split(' ')).args(["--", "true"]);
        let mut waiter = spawn(waiter);
        waiter.wait_for_stderr("waiting for");
        eventually("it has queued", || {
            cluster.iter().filter(|server| has_queue(server)).count() == 1
        });

        let proxies = cluster.proxies();
        let queue_node = &proxies[cluster.iter().position(has_queue).expect("a queue")];
        let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
        let shown = |args: &[&str]| out(&run_to_end(cli_with(&urls, args)));

        queue_node.slow_connect(Duration::from_secs(600));
        let status = shown(&["status", "job"]);
        assert!(
            status.contains("waiters not known") && !status.contains("none waiting"),
            "{status}"
        );

        queue_node.refuse();
        let list = shown(&["list", "job"]);
        assert!(list.contains(" ? "), "{list}");
        for command in ["status", "list"] {
            let json = shown(&["--json", command, "job"]);
            assert!(json.contains("\"may_miss_waiters\": true"), "{json}");
        }
    }
}

#[test]
fn none_are_waiting_if_every_node_says_so() {
    for flags in ["job", "--permits 1 job"] {
        let cluster = ServerSet::start(1);
        let _holder = holding(&cluster, flags);

        assert!(out(&call(&cluster, "status job", 0)).contains("none waiting"));
        assert_eq!(json(&cluster, "status job")["may_miss_waiters"], false);
        assert_eq!(json(&cluster, "list")["locks"][0]["may_miss_waiters"], false);
    }
}

#[test]
fn a_run_without_nodes_counts_neither_permits_nor_waiters() {
    let cluster = ServerSet::start(1);
    cluster[0].kill9();
    let args = ["--json", "run", "--wait", "forever", "--permits", "2", "pool", "--", "true"];
    let mut running = spawn(cli(&cluster, &args));

    running.wait_for_stderr("waiting for a permit");

    let waiting = event(&stop(running), "waiting");
    assert!(
        waiting["message"].to_string().contains("permits not known, waiters not known"),
        "{waiting}"
    );
    assert_eq!(waiting["may_miss_waiters"], true);
}

#[test]
fn a_release_whose_reply_is_not_awaited_is_not_called_confirmed() {
    let cluster = ServerSet::start(1);
    let mut running = holding(&cluster, "--json --ttl 10m --reply-timeout 1m job");
    cluster[0].freeze();

    // One signal ends the command, and a later one the wait for the release.
    eventually("it ends", || {
        running.signal(Signal::SIGTERM);
        running.ends_within(Duration::from_millis(50))
    });

    assert_eq!(event(&running.end(), "released")["released"], false);
}

#[test]
fn a_nested_refusal_is_no_loss_in_the_metrics_whatever_its_exit_code() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let mut command =
        cli(&cluster, &["run", "--pass-nodes", "job", "--", env!("CARGO_BIN_EXE_redquorum")]);
    command.args([
        "run",
        "--held-code",
        &exit::LOST.to_string(),
        "--metrics",
        "file",
        "job",
        "--",
        "true",
    ]);
    command.current_dir(scratch.dir());

    assert_eq!(code(&run_to_end(command)), exit::LOST);

    let metrics = scratch.read("file");
    assert!(metrics.contains("redquorum_run_lost{key=\"job\"} 0"), "{metrics}");
}
