//! The demo: every step runs and passes its checks.

use std::process::Output;
use std::time::Duration;

use harness::{Server, ServerSet, server_where};
use nix::sys::signal::Signal;

use crate::support::{cli_without_nodes, run_to_end, spawn};

const STEPS: [&str; 11] = [
    "1. Acquire and release",
    "2. Contention",
    "3. A worker outlives its lock",
    "4. One node hangs",
    "5. Replies get lost",
    "6. The quorum is lost",
    "7. Several keys",
    "8. Semaphore",
    "9. Read-write lock",
    "10. Leader election",
    "11. Run once",
];

/// Runs it on these nodes, or in memory if there are none.
fn demo(nodes: &[String]) -> Output {
    let mut command =
        cli_without_nodes(if nodes.is_empty() { &["demo"] } else { &["demo", "--real"] });
    command.env("REDQUORUM_NODES", nodes.join(" "));
    run_to_end(command)
}

#[track_caller]
fn assert_all_well(output: &Output) {
    assert_passes_without(output, &[]);
}

#[track_caller]
fn assert_passes_without(output: &Output, parts: &[&str]) {
    let shown = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{shown}\n{}", String::from_utf8_lossy(&output.stderr));
    for step in STEPS {
        assert!(shown.contains(step), "{step:?} is missing from:\n{shown}");
    }
    let skipped =
        shown.split("Skipped: ").skip(1).filter_map(|rest| rest.split(" needs scripts").next());
    assert_eq!(skipped.collect::<Vec<_>>(), parts, "{shown}");
    assert!(shown.contains("All checks passed"), "{shown}");
    assert!(!shown.contains('\x1b'), "no colours without a terminal:\n{shown}");
    let widest = shown.lines().map(|line| line.chars().count()).max();
    assert!(widest <= Some(78), "{widest:?} columns");
}

#[test]
fn demo_passes_in_memory() {
    assert_all_well(&demo(&[]));
}

/// The same on real servers, with faults made by the demo's own proxies.
#[test]
fn demo_passes_on_real_servers() {
    let cluster = ServerSet::just_started(5);
    assert_all_well(&demo(&cluster.urls()));
    for server in cluster.iter() {
        assert_eq!(server.keys(), [""; 0], "the demo leaves nothing behind");
    }
}

/// What needs scripts is skipped, whether one node denies them or all do.
#[test]
fn demo_skips_steps_that_need_denied_scripts() {
    let Some(program) = server_where(harness::Version::locks_without_scripts) else {
        return harness::skip("needs Redis 8.12 or Valkey 8.1");
    };
    let cluster = ServerSet::start_with(3, |_| Server::builder().binary(&program).just_started());
    for denying in [1, 3] {
        for server in cluster.iter().take(denying) {
            server.command(&["ACL", "SETUSER", "default", "-@scripting"]);
        }
        assert_passes_without(
            &demo(&cluster.urls()),
            &["the wait queue", "a read lock", "an election"],
        );
        for server in cluster.iter() {
            assert_eq!(server.keys(), [""; 0], "the demo leaves nothing behind");
        }
    }
}

/// A busy machine may pause the process at any point.
#[test]
fn demo_survives_pauses() {
    let mut running = spawn(cli_without_nodes(&["demo"]));
    while !running.ends_within(Duration::from_millis(40)) {
        running.signal(Signal::SIGSTOP);
        std::thread::sleep(Duration::from_millis(250));
        running.signal(Signal::SIGCONT);
    }
    assert_all_well(&running.end());
}

#[test]
fn demo_refuses_too_few_nodes() {
    let output = demo(&["redis://127.0.0.1:1".to_owned()]);
    assert_eq!(output.status.code(), Some(2));
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("at least three nodes"), "{message}");
}
