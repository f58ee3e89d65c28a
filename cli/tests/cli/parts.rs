//! `acquire`, `extend` and `release`: one lock for several processes.

use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::support::*;
use harness::{Mode, Proxy, Server, ServerSet};

/// The steps of a pipeline: separate processes that share a parts file.
struct Steps {
    cluster: ServerSet,
    scratch: Scratch,
}

impl Steps {
    fn new() -> Self {
        Self { cluster: ServerSet::start(3), scratch: Scratch::new() }
    }

    fn file(&self) -> String {
        self.scratch.path("lock").to_str().expect("a path").to_owned()
    }

    fn step(&self, args: &[&str]) -> Output {
        run_to_end(cli(&self.cluster, &[args, &["--parts", &self.file()]].concat()))
    }

    fn running(&self) -> impl Iterator<Item = &harness::Server> {
        self.cluster.iter().filter(|server| server.is_running())
    }

    fn is_held(&self) -> bool {
        self.running().filter(|server| server.exists("locks:job")).count() > 1
    }
}

/// Invariant: a lock is held across processes from `acquire` to `release`. Its file has mode 0600,
/// and is deleted on release.
#[test]
fn a_lock_passes_from_process_to_process() {
    let steps = Steps::new();
    // The quorum now needs each node that is left.
    steps.cluster[1].kill9();
    let acquired = steps.step(&["acquire", "--ttl", "10m", "--fenced", "job"]);
    assert_eq!(code(&acquired), 0, "{acquired:?}");
    assert!(out(&acquired).trim().parse::<u64>().is_ok_and(|token| token > 0), "{acquired:?}");
    let mode = std::fs::metadata(steps.file()).expect("the file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert_eq!(
        std::fs::read_dir(steps.scratch.dir()).expect("a directory").count(),
        1,
        "no draft is left"
    );
    assert_eq!(
        code(&run_to_end(cli(&steps.cluster, &["run", "--wait", "0", "job", "--", "true"]))),
        exit::HELD
    );

    // A shorter extension does not lower the TTL of the next.
    assert_eq!(code(&steps.step(&["extend", "--ttl", "30s"])), 0);
    steps.running().for_each(|server| drop(server.command(&["EXPIRE", "locks:job", "30"])));
    let extended = steps.step(&["--json", "extend"]);
    assert_eq!(code(&extended), 0, "{extended:?}");
    let value: serde_json::Value = serde_json::from_str(&out(&extended)).expect("JSON");
    assert!(value["validity_ms"].as_f64() > Some(500_000.0), "{value}");
    assert!(
        steps.running().all(|server| server.pttl("locks:job") > Some(Duration::from_secs(500)))
    );

    assert_eq!(code(&steps.step(&["release"])), 0);
    assert!(!steps.is_held() && !steps.scratch.path("lock").exists());
    let again = steps.step(&["release"]);
    assert!(code(&again) == exit::CONFIG && err(&again).contains("acquire"), "{again:?}");
}

#[test]
fn acquire_needs_a_ttl_from_its_flag_or_the_configuration() {
    let steps = Steps::new();
    let refused = steps.step(&["acquire", "job"]);
    assert!(code(&refused) == exit::USAGE && err(&refused).contains("--ttl"), "{refused:?}");
    assert!(!steps.is_held());

    let mut configured = cli(&steps.cluster, &["acquire", "job", "--parts", &steps.file()]);
    configured.env("REDQUORUM_TTL", "1m");
    assert!(code(&run_to_end(configured)) == 0 && steps.is_held());
}

#[test]
fn extend_refuses_a_longer_ttl_than_that_of_acquire_and_keeps_the_lock() {
    let steps = Steps::new();
    assert_eq!(code(&steps.step(&["acquire", "--ttl", "1m", "job"])), 0);

    let refused = steps.step(&["extend", "--ttl", "10m"]);

    assert!(code(&refused) == exit::USAGE && err(&refused).contains("`acquire`"), "{refused:?}");
    assert!(
        steps.running().all(|server| server.pttl("locks:job") <= Some(Duration::from_secs(60)))
    );
    assert_eq!(code(&steps.step(&["extend", "--ttl", "1m"])), 0);
}

/// Invariant: a lock that expired or was taken over is reported as lost. The new holder's key is
/// not touched.
#[test]
fn a_lost_lock_is_reported() {
    let steps = Steps::new();
    for step in ["extend", "release"] {
        assert_eq!(code(&steps.step(&["acquire", "--ttl", "3s", "job"])), 0);
        eventually("the lock expires", || {
            steps.cluster.iter().all(|server| !server.exists("locks:job"))
        });
        let late = steps.step(&[step]);
        assert!(code(&late) == exit::LOST && err(&late).contains("was lost"), "{late:?}");
        assert!(!steps.is_held());

        assert_eq!(code(&steps.step(&["acquire", "--ttl", "30s", "job"])), 0);
        steps.cluster.command(&["SET", "locks:job", "thief"]);
        let taken = steps.step(&[step]);
        assert!(code(&taken) == exit::LOST && err(&taken).contains("was lost"), "{taken:?}");
        assert!(
            steps.cluster.iter().all(|server| server.get("locks:job").as_deref() == Some("thief"))
        );
        steps.cluster.command(&["DEL", "locks:job"]);
    }
    assert!(!steps.scratch.path("lock").exists(), "a file of nothing is no use");
}

/// Invariant: while the lock's state is unknown, the file is kept, so the same call can be retried.
#[test]
fn an_outage_keeps_the_parts_file_for_a_retry() {
    let steps = Steps::new();
    assert_eq!(code(&steps.step(&["acquire", "--ttl", "60s", "job"])), 0);
    for step in ["extend", "release"] {
        steps.cluster.iter().for_each(Server::freeze);
        let unknown = steps.step(&[step]);
        steps.cluster.iter().for_each(Server::thaw);
        assert_eq!(code(&unknown), exit::NO_QUORUM, "{unknown:?}");
        assert!(steps.scratch.path("lock").exists());
        assert_eq!(code(&steps.step(&[step])), 0);
    }
    assert!(!steps.is_held());
}

/// Invariant: if an extension cannot be saved, the lock stays held and the previous file stays
/// usable.
#[cfg(target_os = "linux")]
#[test]
fn a_full_disk_during_extend_keeps_the_lock_and_its_file() {
    let steps = Steps::new();
    assert_eq!(code(&steps.step(&["acquire", "--ttl", "60s", "job"])), 0);
    let before = steps.scratch.read("lock");

    let mut full = Command::new("sh");
    let script = "trap '' XFSZ; ulimit -f 0; exec \"$0\" --no-restart-delay extend --parts \"$1\"";
    full.args(["-c", script, env!("CARGO_BIN_EXE_redquorum"), &steps.file()]);
    full.env("REDQUORUM_NODES", steps.cluster.urls().join(",")).env("REDQUORUM_PREFIX", PREFIX);
    let full = run_to_end(full);

    assert!(code(&full) == exit::SYSTEM && err(&full).contains("cannot be written"), "{full:?}");
    assert!(steps.is_held() && steps.scratch.read("lock") == before);
    assert_eq!(code(&steps.step(&["release"])), 0);
    assert!(!steps.is_held());
}

/// Invariant: exceeding the file size limit is an error, like a full disk. It does not kill the
/// process, so no lock is left.
#[cfg(target_os = "linux")]
#[test]
fn exceeding_the_file_size_limit_is_an_error_and_leaves_no_lock() {
    let steps = Steps::new();
    let limited = |args: &[&str]| {
        let inner = cli(&steps.cluster, args);
        let mut shell = Command::new("sh");
        wrap(shell.args(["-c", "ulimit -f 0; exec \"$@\"", "sh"]), &inner);
        run_to_end(shell)
    };
    let acquired = limited(&["acquire", "--ttl", "10s", "job", "--parts", &steps.file()]);
    assert!(
        code(&acquired) == exit::SYSTEM && err(&acquired).contains("cannot be written"),
        "{acquired:?}"
    );
    eventually("the lock is released", || !steps.is_held());

    let run = limited(&["run", "--metrics", &steps.file(), "job", "--", "true"]);
    assert!(code(&run) == 0 && err(&run).contains("cannot be written"), "{run:?}");
    assert_eq!(
        std::fs::read_dir(steps.scratch.dir()).expect("a directory").count(),
        0,
        "a draft is left"
    );
}

/// Invariant: `acquire` leaves no lock behind if it cannot write the parts file, or if a signal
/// interrupts it.
#[test]
fn acquire_releases_the_lock_if_no_parts_file_is_written() {
    let steps = Steps::new();
    let nowhere = run_to_end(cli(
        &steps.cluster,
        &["acquire", "--ttl", "10s", "job", "--parts", "/nonexistent/lock"],
    ));
    assert!(code(&nowhere) == exit::SYSTEM && !steps.is_held(), "{nowhere:?}");

    std::fs::write(steps.file(), "notes of mine").expect("a file");
    let mine = steps.step(&["acquire", "--ttl", "10s", "job"]);
    assert!(code(&mine) == exit::CONFIG && !steps.is_held(), "{mine:?}");
    assert_eq!(steps.scratch.read("lock"), "notes of mine");
    std::fs::remove_file(steps.file()).expect("it is there");

    assert_eq!(code(&steps.step(&["acquire", "--ttl", "30s", "other"])), 0);
    let another = steps.step(&["acquire", "--ttl", "10s", "job"]);
    assert!(
        code(&another) == exit::USAGE && err(&another).contains("redquorum release"),
        "{another:?}"
    );
    assert_eq!(code(&steps.step(&["release"])), 0);

    let holder = spawn(cli(&steps.cluster, &["run", "job", "--", "sleep", "60"]));
    eventually("the lock is held", || {
        steps.cluster.iter().all(|server| server.exists("locks:job"))
    });
    let waiting = spawn(cli(
        &steps.cluster,
        &["acquire", "--ttl", "10s", "--wait", "forever", "job", "--parts", &steps.file()],
    ));
    let line = "locks:{locks:job}:redquorum:line";
    eventually("it waits in the queue", || steps.cluster.iter().any(|server| server.exists(line)));
    waiting.signal(Signal::SIGTERM);
    assert_eq!(code(&waiting.end()), exit::TERMINATED);
    eventually("it no longer waits", || !steps.cluster.iter().any(|server| server.exists(line)));
    holder.signal(Signal::SIGTERM);
    holder.end();
    eventually("it is free", || !steps.is_held());
    assert!(!steps.scratch.path("lock").exists());
}

/// A lock whose file is damaged cannot be released. The error says that it expires by itself.
#[test]
fn a_damaged_parts_file_error_explains_that_the_lock_expires() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let path = scratch.path("parts");
    let file = path.to_str().expect("a path");
    assert_eq!(
        code(&run_to_end(cli(&cluster, &["acquire", "--ttl", "10s", "job", "--parts", file]))),
        0
    );
    let whole = std::fs::read(&path).expect("a file");
    for length in [0, 1, whole.len() / 2, whole.len() - 1] {
        std::fs::write(&path, &whole[..length]).expect("a file");
        for command in ["extend", "release"] {
            let output = run_to_end(cli(&cluster, &[command, "--parts", file]));
            assert!(
                code(&output) == exit::CONFIG && err(&output).contains("end of its TTL"),
                "{length}: {output:?}"
            );
        }
    }
}

/// Each process has a quorum of near nodes before it is connected to the distant one.
#[test]
fn acquire_and_extend_leave_the_key_on_a_distant_node() {
    harness::no_late_node("it sets the distance of each node itself");
    let steps = Steps::new();
    let distant = Proxy::start(&steps.cluster[2]);
    distant.replies(Mode::Delay(Duration::from_millis(70)));
    let urls = [steps.cluster[0].url(), steps.cluster[1].url(), distant.url()];
    // The wait for that node's connection is fixed, so `.config/nextest.toml` gives this test the
    // machine.
    let common = ["--reply-timeout", "10s", "--parts", &steps.file()];
    let step = |args: &[&str]| {
        let output = run_to_end(cli_with(&urls, &[args, &common].concat()));
        assert_eq!(code(&output), 0, "{output:?}");
    };

    step(&["acquire", "--ttl", "1m", "job"]);
    assert!(steps.cluster[2].exists("locks:job"), "after acquire");
    steps.cluster[2].command(&["DEL", "locks:job"]);
    step(&["extend"]);
    assert!(steps.cluster[2].exists("locks:job"), "after extend");

    steps.cluster[0].kill9();
    step(&["extend"]);
}
