//! Runs the examples as a user does. Each ends without an error, and prints what it should show.
//!
//! Plain `cargo test` builds the examples. With `--test examples`, run `cargo build --examples`
//! first.

use std::path::PathBuf;
use std::process::Command;

/// Cargo gives a test no path to an example.
fn program(name: &str) -> PathBuf {
    let program = harness::profile_folder().join("examples").join(name);
    assert!(program.exists(), "the example {name} is not built: run `cargo build --examples`");
    program
}

/// Runs an example; returns what it printed.
fn shown(name: &str) -> String {
    let output =
        Command::new(program(name)).env("ONCE", "1").env_remove("NODES").output().expect("it runs");
    let shown = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{shown}\n{}", String::from_utf8_lossy(&output.stderr));
    shown
}

#[track_caller]
fn shows(name: &str, lines: &[&str]) {
    let shown = shown(name);
    for line in lines {
        assert!(shown.contains(line), "{line:?} is missing from:\n{shown}");
    }
}

#[test]
fn basic_example_acquires_and_releases_a_lock() {
    shows(
        "basic",
        &["held for another", "skipped: the lock is held", "held again, by the votes of: "],
    );
}

#[test]
fn worker_example_holds_its_lock_beyond_the_ttl() {
    shows(
        "worker",
        &["step 4, held for", "done: four pages", "dropped the work that hung", "done in time"],
    );
}

#[test]
fn loops_example_passes_both_loops_to_the_second_instance() {
    let shown = shown("loops");

    let (before, after) = shown.split_once("web-1 has stopped").expect("a deploy");
    assert!(before.contains("web-1 has relayed") && !before.contains("web-2 has relayed"));
    assert!(after.contains("web-2 has relayed") && after.contains("web-2 has refreshed"));
}

#[test]
fn fencing_example_refuses_the_late_write() {
    shows(
        "fencing",
        &["the first holder's write is refused", "the report still says \"four pages\""],
    );
}

/// Each invoice is booked once. If a worker dies or is paused, others book its invoices.
#[test]
fn invoices_example_books_each_invoice_exactly_once() {
    let lines = [
        "worker-b dies over invoice",
        "worker-c comes too late for invoice",
        "left by worker-b, was booked by",
        "left by worker-c, was booked by",
        "30 of 30 invoices are booked exactly once",
    ];
    shows("invoices", &lines);
}

#[test]
fn transfer_example_completes_in_both_directions() {
    shows("transfer", &["account:1 to account:2", "account:2 to account:1"]);
}

#[test]
fn semaphore_example_uses_both_permits() {
    shows("semaphore", &["licence 0", "licence 1", "job 6"]);
}

#[test]
fn rw_lock_example_shares_reads_and_excludes_writes() {
    shows("rw_lock", &["held by 2 readers", "the writer must wait", "the writer is alone"]);
}

/// The spans of the library are children of the request's span, and have the nodes' replies.
#[test]
fn opentelemetry_example_nests_acquire_spans_in_requests() {
    let lines = [
        "first request, ",
        "\n  acquire (key invoice:4711), ",
        "\n    · vote (node n",
        "\n    · acquired",
        "\n  work under the lock, ",
        "\n  release (key invoice:4711), ",
        "\nsecond request, ",
        "\n    · not acquired",
    ];
    shows("opentelemetry", &lines);
}

/// Threads take turns without async, and the work checks its lock.
#[test]
fn blocking_example_needs_no_runtime() {
    let lines =
        ["skipped: the lock is held", "page 4 is written", "not done: the lock was revoked"];
    shows("blocking", &lines);
}

/// The metrics are those that the documentation names.
#[test]
fn prometheus_example_exports_metrics() {
    let lines = [
        "redquorum_acquires_total{",
        "redquorum_round_seconds_bucket{",
        "redquorum_node_up{node=\"memory-1\"} 1",
    ];
    shows("prometheus", &lines);
}
