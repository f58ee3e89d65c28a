//! Reports tests that cannot run because a prerequisite is missing.

use std::env;
use std::fs::File;
use std::io::{Write, stderr};

/// Reports the calling test as skipped: `return skip("needs tmux");`.
///
/// The report goes to standard error, and to the file named by `REDQUORUM_SKIP_LOG`, which
/// `make test` prints in its summary.
///
/// # Panics
///
/// If `REDQUORUM_NO_SKIPS` is set, as it is in CI.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(env::var_os("REDQUORUM_NO_SKIPS").is_none(), "missing prerequisite: {reason}");
    report(reason);
}

/// Like [`skip`], for a feature that the server's version lacks. The matrix runs old versions on
/// purpose, so there this never fails.
#[track_caller]
pub fn skip_version(reason: &str) {
    match env::var("NEXTEST_PROFILE").as_deref() {
        Ok("matrix") => report(reason),
        _ => skip(reason),
    }
}

fn report(reason: &str) {
    let line = format!("SKIPPED {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    // `eprintln!` would be captured and hidden, because the test passes.
    stderr().write_all(line.as_bytes()).expect("write to standard error");
    if let Some(path) = env::var_os("REDQUORUM_SKIP_LOG") {
        let log = File::options().create(true).append(true).open(path);
        log.and_then(|mut log| log.write_all(line.as_bytes())).expect("append to the skip log");
    }
}
