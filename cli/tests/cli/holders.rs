//! What the CLI shows of holders and waiters, and the ways to end a hold.

use std::process::Command;

use harness::ServerSet;
use nix::sys::signal::Signal;

use crate::support::*;

fn client() -> String {
    let server = harness::server_binary();
    let name = server.file_name().unwrap().to_string_lossy().replace("-server", "-cli");
    server.with_file_name(name).to_string_lossy().into_owned()
}

/// Runs the `redis-cli` commands in this output, as a person would.
pub fn paste(printed: &str) {
    let commands: Vec<_> = printed.lines().filter(|line| line.starts_with("  redis-cli")).collect();
    assert_eq!(commands.len(), 3, "{printed}");
    let script = commands.join("\n").replace("redis-cli", &client());
    assert!(Command::new("sh").args(["-ec", &script]).output().unwrap().status.success());
}

#[test]
fn holder_metadata_survives_extensions() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let parts = scratch.path("parts").display().to_string();
    call(&cluster, &format!("acquire --ttl 1h --reason नमस्ते deploy --parts {parts}"), 0);
    let before = json(&cluster, "status deploy");
    call(&cluster, &format!("extend --ttl 1h --parts {parts}"), 0);

    assert!(out(&call(&cluster, "status deploy", 0)).contains(": नमस्ते, since"));
    assert_eq!(json(&cluster, "status deploy")["acquired_at"], before["acquired_at"]);
    let is_kept = |node: &harness::Server| {
        node.pttl("locks:{locks:deploy}:redquorum:holder").is_some_and(|ttl| ttl.as_secs() > 60)
    };
    assert!(cluster.iter().any(is_kept));
}

#[test]
fn the_owner_of_a_revoked_lock_can_release_it() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let parts = scratch.path("parts").display().to_string();
    call(&cluster, &format!("acquire --ttl 30m deploy --parts {parts}"), 0);
    call(&cluster, "revoke deploy", 0);
    assert!(
        err(&call(&cluster, &format!("extend --parts {parts}"), exit::LOST))
            .contains("it was revoked")
    );
    call(&cluster, "status --free deploy", exit::HELD);

    assert!(
        err(&call(&cluster, &format!("release --parts {parts}"), exit::LOST))
            .contains("it was revoked")
    );
    call(&cluster, "status --free deploy", 0);

    let running = holding(&cluster, "--ttl 6s job");
    call(&cluster, "revoke job", 0);
    assert_eq!(code(&running.end()), exit::LOST);
    assert_eq!(cluster.values("locks:job"), [None, None, None]);
}

#[test]
fn revoke_prints_commands_that_delete_only_the_dead_holder() {
    let cluster = ServerSet::start(3);
    for (flags, code, risk) in
        [("job", 0, "two holders"), ("--shared job", exit::USAGE, "beside any reader")]
    {
        holding(&cluster, &format!("--ttl 30m {flags}")).signal(Signal::SIGKILL);
        let printed = out(&call(&cluster, "revoke job", code));
        assert!(printed.contains(risk), "{printed}");
        paste(&printed);

        let successor = holding(&cluster, "--nonblock job");
        paste(&printed);
        call(&cluster, "status --free job", exit::HELD);
        stop(successor);
    }
}

#[test]
fn list_has_one_line_for_each_lock_in_a_pipe() {
    let (cluster, key) = (ServerSet::start(3), "k".repeat(59));
    let _holder = holding(&cluster, &format!("--reason {} {key}", "why".repeat(30)));
    let listed = out(&call(&cluster, "list", 0));
    assert!(listed.lines().count() == 2 && listed.contains(&key), "{listed}");
}

#[test]
fn the_short_help_of_run_fits_a_screen() {
    let [short, long] =
        ["-h", "--help"].map(|flag| out(&run_to_end(cli_without_nodes(&["run", flag]))));
    assert!(
        short.lines().count() <= 24 && short.lines().all(|line| line.chars().count() <= 80),
        "{short}"
    );
    assert!(
        short.contains("--ttl")
            && ["--permits", "--tls-roots", "restart delay"].iter().all(|text| long.contains(text))
    );
}

#[test]
fn a_semaphore_is_shown_by_its_name() {
    let cluster = ServerSet::start(1);
    let holders = [(); 2].map(|()| holding(&cluster, "--permits 2 pool"));
    let waiter =
        spawn(cli(&cluster, &["run", "--permits", "2", "--wait", "5m", "pool", "--", "true"]));
    eventually("one waits", || json(&cluster, "status pool")["waiting"] == 1);

    for (words, code) in
        [("status --free pool", exit::HELD), ("list pool", 0), ("revoke pool", exit::USAGE)]
    {
        let shown = out(&call(&cluster, words, code));
        assert!(
            holders.iter().all(|holder| shown.contains(&format!("pid {} ", holder.pid()))),
            "{shown}"
        );
        assert!(shown.contains("pool:slot:1") && !shown.contains("free"), "{shown}");
    }
    assert!(out(&call(&cluster, "status pool", 0)).contains("2 permits in use, 1 waiting"));
    assert_eq!(json(&cluster, "list")["locks"][0]["waiting"], 1);

    let status = json(&cluster, "status pool");
    assert_eq!((&status["state"], &status["permits"][1]["slot"]), (&"held".into(), &1.into()));
    let revoked = json(
        &cluster,
        &format!("revoke --holder {} pool", status["permits"][1]["holder"].as_str().unwrap()),
    );
    assert_eq!(revoked["key"], "pool:slot:1");
    drop(holders.map(stop));
    assert_eq!(code(&waiter.end()), 0);
}

#[test]
fn a_permit_seen_on_too_few_nodes_is_shown_as_unknown() {
    let cluster = ServerSet::start(3);
    for node in &cluster[..2] {
        node.command(&["SET", "locks:pool:slot:0", &"F".repeat(32), "EX", "600"]);
    }
    cluster[0].kill9();

    let shown = out(&call(&cluster, "status --free pool", exit::NO_QUORUM));
    assert!(shown.contains("not known") && !shown.contains("free"), "{shown}");
    assert!(out(&call(&cluster, "--json status pool", exit::NO_QUORUM)).contains("\"unknown\""));
    assert!(err(&call(&cluster, "revoke pool", exit::NO_QUORUM)).contains("not known"));
    let listed = out(&call(&cluster, "list pool", 0));
    assert!(listed.contains("pool:slot:0") && listed.contains("no majority"), "{listed}");
    call(&cluster, "status --free other", 0);
}

#[test]
fn permits_are_found_on_nodes_that_forbid_exists() {
    for forbidding in [3, 2] {
        let cluster = ServerSet::start(3);
        for node in &cluster[..2] {
            node.command(&["SET", "locks:pool:slot:200", &"F".repeat(32), "EX", "600"]);
        }
        for node in &cluster[..forbidding] {
            node.command(&["ACL", "SETUSER", "default", "-exists"]);
        }

        assert!(out(&call(&cluster, "status --free pool", exit::HELD)).contains("pool:slot:200"));
        assert!(err(&call(&cluster, "revoke pool", exit::USAGE)).contains("1 permit in use"));
        call(&cluster, "status --free other", 0);
    }
}

#[test]
fn unreadable_permits_are_not_reported_as_free() {
    let cluster = ServerSet::start(1);
    cluster.command(&[
        "ACL",
        "SETUSER",
        "default",
        "resetkeys",
        "~locks:pool",
        "~locks:{locks:pool}*",
        "~locks:redquorum:*",
    ]);

    call(&cluster, "status --free pool", exit::NO_QUORUM);
    assert!(err(&call(&cluster, "revoke pool", exit::NO_QUORUM)).contains("permits"));
}

#[test]
fn watch_shows_the_permits_of_a_semaphore() {
    let cluster = ServerSet::start(3);
    let Some(terminal) = crate::terminal::Terminal::open(cli(&cluster, &["watch", "pool"])) else {
        return harness::skip("needs tmux");
    };
    let holder = holding(&cluster, "--permits 200 pool");
    terminal.shows("1 permit in use");
    terminal.shows(&format!("pid {}", holder.pid()));
}

#[test]
fn sharing_a_name_between_lock_and_semaphore_causes_a_warning() {
    let cluster = ServerSet::start(3);
    let warns = |output| err(&output).contains("do not exclude each other");
    let lock = holding(&cluster, "k");
    assert!(!warns(call(&cluster, "status k", 0)));

    let mut permit = holding(&cluster, "--permits 9 k");
    permit.wait_for_stderr("do not exclude each other");
    assert!(warns(call(&cluster, "status k", 0)));

    assert!(!warns(stop(lock)));
    assert!(!warns(call(&cluster, "status k", 0)));
}

#[test]
fn status_shows_a_writer_that_waits_for_readers() {
    let cluster = ServerSet::start(3);
    // A writer has the gate, and has not reached the key's queue yet.
    cluster.command(&["SET", "app:{app:data}:redquorum:gate", &"F".repeat(32), "EX", "600"]);
    assert!(
        out(&call(&cluster, "--prefix app: status data", 0))
            .contains("1 waiting; a writer holds back new readers")
    );
    let listed = out(&call(&cluster, "--prefix app: list", 0));
    assert!(listed.contains("\ndata ") && listed.contains("a writer is waiting"), "{listed}");
}

#[test]
fn a_partly_acquired_multi_key_lock_is_shown_as_waiting() {
    let cluster = ServerSet::start(3);
    let holder = holding(&cluster, "b");
    let script = "echo started >&2; exec sleep 600";
    let mut both = spawn(cli(&cluster, &["run", "a", "--also", "b", "--", "sh", "-c", script]));
    eventually("it waits with a", || json(&cluster, "status a")["holder_is_waiting"] == true);
    for words in ["status a", "list a"] {
        let shown = out(&call(&cluster, words, 0));
        assert!(
            shown.contains(&format!("(waiting for another key) pid {} ", both.pid())),
            "{shown}"
        );
    }

    stop(holder);
    both.wait_for_stderr("started");
    eventually("it holds a", || json(&cluster, "status a")["holder_is_waiting"] == false);
}

#[test]
fn nested_calls_that_would_deadlock_fail_at_once() {
    let cluster = ServerSet::start(3);
    let run =
        |flags: &str| format!("{} run --pass-nodes {flags} --", env!("CARGO_BIN_EXE_redquorum"));
    let nested = |outer: &str, inner: &str, code| {
        let refused =
            err(&call(&cluster, &format!("run --pass-nodes {outer} -- {inner} true"), code));
        assert_eq!(
            refused.contains("wait for itself"),
            code == exit::HELD,
            "{outer}, {inner}: {refused}"
        );
    };
    for inner in ["--writer k", "k", "--once 1 k", "a --also k"] {
        nested("--shared k", &run(inner), exit::HELD);
    }
    nested("--writer k", &run("--shared k"), exit::HELD);
    nested("--permits 1 k", &run("--permits 1 k"), exit::HELD);
    nested("--permits 2 k", &[run("--permits 2 k"), run("--permits 2 k")].join(" "), exit::HELD);
    nested("--permits 2 k", &run("--permits 2 k"), 0);
    nested("--shared k", &run("--shared k"), 0);
    nested("--shared k", &run("--prefix other: k"), 0);

    let gate = cluster.iter().map(|node| {
        format!(
            "{} -p {} SET 'locks:{{locks:k}}:redquorum:gate' {} EX 60",
            client(),
            node.port(),
            "F".repeat(32)
        )
    });
    let script = format!("{}; {} true", gate.collect::<Vec<_>>().join("; "), run("--shared k"));
    let behind_a_writer = run_to_end(cli(
        &cluster,
        &["run", "--pass-nodes", "--shared", "k", "--", "sh", "-c", &script],
    ));
    assert!(
        code(&behind_a_writer) == exit::HELD && err(&behind_a_writer).contains("wait for itself"),
        "{behind_a_writer:?}"
    );
}
