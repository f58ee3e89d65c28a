//! What the CLI shows of holders and waiters, and the ways to end a hold.

use std::process::Command;

use harness::Cluster;
use nix::sys::signal::Signal;

use crate::primitives::{call, holding, json};
use crate::support::*;

/// Runs the `redis-cli` commands in this output, as a person would.
fn paste(printed: &str) {
    let commands: Vec<_> = printed.lines().filter(|line| line.starts_with("  redis-cli")).collect();
    assert_eq!(commands.len(), 3, "{printed}");
    let client = harness::server_binary().to_string_lossy().replace("-server", "-cli");
    let script = commands.join("\n").replace("redis-cli", &client);
    assert!(Command::new("sh").args(["-ec", &script]).output().unwrap().status.success());
}

#[test]
fn acquire_names_its_holder_across_extensions() {
    let (cluster, scratch) = (Cluster::start(3), Scratch::new());
    let parts = scratch.path("parts").display().to_string();
    call(&cluster, &format!("acquire --ttl 1m --reason नमस्ते deploy --parts {parts}"), 0);
    let before = json(&cluster, "status deploy");
    call(&cluster, &format!("extend --ttl 1h --parts {parts}"), 0);

    assert!(out(&call(&cluster, "status deploy", 0)).contains(": नमस्ते, since"));
    assert_eq!(json(&cluster, "status deploy")["acquired_at"], before["acquired_at"]);
    let is_kept =
        |node: &harness::Server| node.pttl("{deploy}:redquorum:holder").is_some_and(|ttl| ttl.as_secs() > 60);
    assert!(cluster.iter().any(is_kept));
}

#[test]
fn the_owner_of_a_revoked_lock_can_release_it() {
    let (cluster, scratch) = (Cluster::start(3), Scratch::new());
    let parts = scratch.path("parts").display().to_string();
    call(&cluster, &format!("acquire --ttl 30m deploy --parts {parts}"), 0);
    call(&cluster, "revoke deploy", 0);
    assert!(err(&call(&cluster, &format!("extend --parts {parts}"), 76)).contains("it was revoked"));
    call(&cluster, "status --free deploy", 75);

    assert!(err(&call(&cluster, &format!("release --parts {parts}"), 76)).contains("it was revoked"));
    call(&cluster, "status --free deploy", 0);
}

#[test]
fn revoke_prints_commands_that_delete_only_the_dead_holder() {
    let cluster = Cluster::start(3);
    for (flags, code, risk) in [("job", 0, "two holders"), ("--shared job", 64, "beside any reader")] {
        holding(&cluster, &format!("--ttl 30m {flags}")).signal(Signal::SIGKILL);
        let printed = out(&call(&cluster, "revoke job", code));
        assert!(printed.contains(risk), "{printed}");
        paste(&printed);

        let successor = holding(&cluster, "--nonblock job");
        paste(&printed);
        call(&cluster, "status --free job", 75);
        crate::primitives::stop(successor);
    }
}

#[test]
fn list_has_one_line_for_each_lock_in_a_pipe() {
    let (cluster, key) = (Cluster::start(3), "k".repeat(59));
    let _holder = holding(&cluster, &format!("--reason {} {key}", "why".repeat(30)));
    let listed = out(&call(&cluster, "list", 0));
    assert!(listed.lines().count() == 2 && listed.contains(&key), "{listed}");
}

#[test]
fn the_short_help_of_run_fits_a_screen() {
    let [short, long] = ["-h", "--help"].map(|flag| out(&run_to_end(cli_without_nodes(&["run", flag]))));
    assert!(short.lines().count() <= 24 && short.lines().all(|line| line.chars().count() <= 80), "{short}");
    assert!(
        short.contains("--ttl")
            && ["--permits", "--tls-roots", "restart delay"].iter().all(|text| long.contains(text))
    );
}
