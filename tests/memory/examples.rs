//! Runs the examples as a user does. Each ends without an error, and prints what it should show.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The folder with the programs of all examples.
///
/// Cargo gives no test their paths, and they may be older than their sources. So the test asks cargo to build them, with the
/// same settings as for all tests of the workspace: then nothing is built twice.
fn programs() -> &'static Path {
    static PROGRAMS: LazyLock<PathBuf> = LazyLock::new(|| {
        // target/debug/deps/memory-0123456789abcdef
        let this = std::env::current_exe().expect("this program");
        let built = this.ancestors().nth(2).expect("a folder for this kind of build");
        // `make test` has just built them.
        if std::env::var_os("REDQUORUM_EXAMPLES_BUILT").is_some() {
            return built.join("examples");
        }
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["build", "--quiet", "--workspace", "--all-features", "--examples"]);
        if !cfg!(debug_assertions) {
            cargo.arg("--release");
        }
        // Cargo sets variables about this test's package. Build scripts would take them for a change, and run again.
        for (name, _) in std::env::vars_os() {
            let told = name.to_string_lossy();
            if told.starts_with("CARGO_PKG_") || told.starts_with("CARGO_MANIFEST_") {
                cargo.env_remove(&name);
            }
        }
        cargo.env("CARGO_TARGET_DIR", built.parent().expect("a target folder")).current_dir(harness::top());
        assert!(cargo.status().expect("cargo runs").success(), "the examples are not built");
        built.join("examples")
    });
    &PROGRAMS
}

/// Runs an example; returns what it printed.
fn shown(name: &str) -> String {
    let output = Command::new(programs().join(name)).env("ONCE", "1").output().expect("it runs");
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
    shows("basic", &["held for another 9.", "is held by another", "held again, by the votes of: "]);
}

#[test]
fn worker_example_holds_its_lock_beyond_the_ttl() {
    shows("worker", &["step 4, held for", "done: four pages", "dropped the work that hung", "done in time"]);
}

#[test]
fn fencing_example_refuses_the_late_write() {
    shows("fencing", &["the first holder's write is refused", "the report still says \"four pages\""]);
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
fn leader_example_campaigns_again_and_resigns() {
    shows("leader", &["a leads in term", "observers see b", "a steps down", "b steps down", "has resigned"]);
}

#[test]
fn cron_example_runs_until_it_succeeds() {
    shows("cron", &["failed: the mail server", "sent 12 invoices", "found the job done", ": attempt 2 by"]);
}

#[test]
fn transfer_example_completes_in_both_directions() {
    shows("transfer", &["account:1 to account:2", "account:2 to account:1"]);
}

#[test]
fn semaphore_example_uses_both_permits() {
    shows("semaphore", &["licence 0", "licence 1", "job 5"]);
}

#[test]
fn rw_lock_example_shares_reads_and_excludes_writes() {
    shows("rw_lock", &["held by 2 readers", "the writer must wait", "the writer is alone"]);
}

/// Closing the client ends its work and its waiters, and leaves no cleanup pending.
#[test]
fn shutdown_example_leaves_no_pending_work() {
    shows("shutdown", &["nothing left open", "the task that waited: the client is closed"]);
}

/// Each request gets the status that fits: done, locked, or no quorum. The service ends in an orderly way.
#[test]
fn axum_example_maps_lock_errors_to_http_statuses() {
    let lines = [
        "one: HTTP/1.1 200 OK",
        "HTTP/1.1 423 Locked, retry-after: 1",
        "waiting then: HTTP/1.1 503 Service Unavailable, retry-after: 1",
        "working when the service ends: HTTP/1.1 200 OK",
        "ended, with nothing left open",
    ];
    shows("axum", &lines);
}

/// The spans of the library are children of the request's span, and have the nodes' replies.
#[test]
fn opentelemetry_example_nests_acquire_spans_in_requests() {
    let lines = [
        "first request, ",
        "\n  acquire (key invoice:4711), ",
        "\n    · vote (node n",
        "\n    · acquired",
        "\n  release (key invoice:4711), ",
        "\nsecond request, ",
        "\n    · not acquired",
    ];
    shows("opentelemetry", &lines);
}

/// Threads take turns without async, and the work checks its lock.
#[test]
fn blocking_example_needs_no_runtime() {
    let lines = [
        "as it should be: gave up after 1",
        "page 4 is written",
        "not done: the lock was held for its longest time",
    ];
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
