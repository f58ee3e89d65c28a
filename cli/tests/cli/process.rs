//! The CLI as a process: as PID 1 of a container, under resource limits, and beside unrelated
//! processes.

use std::process::Command;
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::*;
use harness::ServerSet;

/// The CLI as PID 1 of a container; `None` if this user cannot create one.
fn first_process(cluster: &ServerSet, args: &[&str]) -> Option<Command> {
    contained(&cli(cluster, args))
}

fn contained(inner: &Command) -> Option<Command> {
    let contained = ["--user", "--map-root-user", "--pid", "--fork", "--mount-proc"];
    let works = Command::new("unshare")
        .args(contained)
        .arg("true")
        .output()
        .is_ok_and(|run_to_end| run_to_end.status.success());
    if !works {
        harness::skip("no containers here");
        return None;
    }
    let mut command = Command::new("unshare");
    wrap(command.args(contained), inner);
    Some(command)
}

/// Waits for the CLI to start inside the container, and returns its process ID.
fn inner(outer: Pid) -> Pid {
    let mut found = None;
    eventually("the tool is up", || {
        let children = std::fs::read_to_string(format!("/proc/{outer}/task/{outer}/children"))
            .unwrap_or_default();
        let pid =
            children.split_whitespace().next().and_then(|pid| pid.parse().ok()).map(Pid::from_raw);
        let is_tool = |pid: &Pid| {
            let program = std::fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
            program == std::path::Path::new(env!("CARGO_BIN_EXE_redquorum"))
        };
        found = pid.filter(is_tool);
        found.is_some()
    });
    found.expect("it is up")
}

/// Whether the process blocks or handles SIGTERM.
fn keeps_term(pid: Pid) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let masks = status
        .lines()
        .filter_map(|line| line.strip_prefix("SigBlk:").or(line.strip_prefix("SigCgt:")));
    let has_term =
        |mask: &str| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 << 14 != 0);
    masks.into_iter().any(has_term)
}

/// Invariant: a container exits on a termination signal at any stage: before the lock is acquired,
/// once it is, and while the command runs.
fn the_first_process_ends(runs: u64) {
    let cluster = ServerSet::start(3);

    for run in 0..runs {
        let Some(command) = first_process(&cluster, &["run", "job", "--", "sleep", "20"]) else {
            return;
        };
        let running = spawn(command);
        let pid = inner(running.pid());
        // The kernel drops signals to PID 1 until it has blocked or handled them.
        eventually("the program runs", || keeps_term(pid));
        thread::sleep(Duration::from_micros(run % 40 * 500));
        kill(pid, Signal::SIGTERM).expect("it is there");

        let output = running.end();
        assert_eq!(code(&output), exit::TERMINATED, "run {run}: {output:?}");

        assert!(
            cluster.iter().all(|server| !server.exists("locks:job")),
            "run {run}: the lock is left"
        );
    }
}

/// Thirty times, from the first instruction on.
#[test]
fn pid_1_of_a_container_exits_on_a_termination_signal() {
    the_first_process_ends(30);
}

/// The same five hundred times.
#[test]
#[ignore = "takes minutes; part of make soak"]
fn pid_1_of_a_container_exits_on_a_signal_in_500_runs() {
    the_first_process_ends(harness::soak_size(500));
}

/// Invariant: an orphan that entered the container from outside does not keep the CLI from ending
/// when the lock is lost.
#[test]
fn an_unrelated_orphan_does_not_hold_up_the_end() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let script = "trap '' TERM; echo up > $0; while :; do sleep 0.1; done";
    let trace = scratch.path("up");
    let args =
        ["run", "--ttl", "4s", "job", "--", "sh", "-c", script, trace.to_str().expect("a path")];
    let Some(command) = first_process(&cluster, &args) else { return };
    let running = spawn(command);
    eventually("the command is up", || !scratch.read("up").is_empty());
    let pid = inner(running.pid());
    let stranger = scratch.path("stranger");
    // It writes for as long as it lives, which is as long as the container.
    let beats =
        "(setsid sh -c 'while :; do date +%s%N > $0; sleep 0.01; done' $0 >/dev/null 2>&1 &)";
    let brought = Command::new("nsenter")
        .args([
            "--user",
            "--preserve-credentials",
            "--pid",
            "--target",
            &pid.to_string(),
            "sh",
            "-c",
            beats,
        ])
        .arg(&stranger)
        .output()
        .expect("nsenter");
    assert!(brought.status.success(), "{brought:?}");
    eventually("it is up", || !scratch.read("stranger").is_empty());

    cluster.command(&["DEL", "locks:job"]);
    let output = running.end();

    assert_eq!(code(&output), exit::LOST, "{output:?}");
    let message = err(&output);
    let gone = std::fs::metadata(&stranger).and_then(|found| found.modified()).expect("a time");
    let killed = std::fs::metadata(&trace).and_then(|found| found.modified()).expect("a time");
    assert!(gone > killed && !message.contains("hangs in the kernel"), "{message}");
}

/// Invariant: if the command's process ID is reused while the CLI waits for its background
/// processes, the CLI neither signals nor waits for the new process.
#[test]
fn a_reused_pid_is_neither_signalled_nor_awaited() {
    let runs = std::env::var("REDQUORUM_STRANGERS").unwrap_or("8".to_owned());
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let number = scratch.path("number");
    let mut inner = cli(&cluster, &["run", "--wait-for-all", "job", "--", "sh", "-c"]);
    inner.arg("setsid sleep 600 >/dev/null 2>&1 & echo $$ $! > $0").arg(&number);
    // The ID is free once the CLI has reaped the command, and the daemon has left its group. The
    // next process gets `ns_last_pid` plus one.
    let script = "runs=$1; shift
        for run in $(seq $runs); do
            : > $0; \"$@\" & tool=$!
            until read -r number daemon < $0 && [ ! -d /proc/$number ] && grep -qx sleep /proc/$daemon/comm; do sleep 0.01; done
            while :; do
                echo $((number - 1)) > /proc/sys/kernel/ns_last_pid || exit 3
                setsid sleep 60 &
                [ $! != $number ] || break
                kill -9 $!
            done
            until grep -qx sleep /proc/$number/comm; do :; done
            kill $((run % 2 ? tool : daemon))
            wait $tool
            read -r _ _ state _ < /proc/$number/stat && [ $state != Z ] || exit 4
            kill -9 $number
        done";
    let mut shell = Command::new("sh");
    wrap(shell.args(["-c", script]).arg(&number).arg(runs), &inner);
    let Some(mut container) = contained(&shell) else { return };

    let output = container.output().expect("a shell");

    if code(&output) == 3 {
        return harness::skip("numbers cannot be chosen here");
    }
    assert_eq!(code(&output), 0, "a stranger was ended, or waited for: {output:?}");
}

/// Invariant: a killed watchdog is respawned, even after an upgrade has replaced the CLI's
/// executable.
#[cfg(target_os = "linux")]
#[test]
fn the_watchdog_is_respawned_after_the_executable_is_replaced() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let [old, new] = ["redquorum", "new"].map(|name| scratch.path(name));
    for path in [&old, &new] {
        std::fs::copy(env!("CARGO_BIN_EXE_redquorum"), path).expect("a copy");
    }
    let args =
        ["--no-restart-delay", "--json", "run", "job", "--", "sh", "-c", "echo up > $0; sleep 60"];
    let mut command = cli_at(old.to_str().expect("a path"), &args);
    command.arg(scratch.path("trace")).env("REDQUORUM_NODES", cluster.urls().join(","));
    let running = spawn(command);
    eventually("the command is up", || scratch.read("trace").contains("up"));
    let first = watchdog(running.pid()).expect("a guardian");

    std::fs::rename(&new, &old).expect("an upgrade");
    kill(first, Signal::SIGKILL).expect("it is there");

    eventually("it has a successor", || watchdog(running.pid()).is_some_and(|pid| pid != first));
    running.signal(Signal::SIGTERM);
    assert_eq!(event(&running.end(), "guardian_lost")["replaced"], true);
}

/// Invariant: a watchdog that is killed while the CLI waits for the lock is respawned when the
/// command starts.
#[cfg(target_os = "linux")]
#[test]
fn a_watchdog_that_is_killed_early_is_replaced() {
    let cluster = ServerSet::start(1);
    cluster[0].command(&["SET", "locks:job", "another"]);
    let running = spawn(cli(&cluster, &["run", "--wait", "forever", "job", "--", "sleep", "60"]));
    eventually("there is a guardian", || watchdog(running.pid()).is_some());
    let first = watchdog(running.pid()).expect("a guardian");
    // It waits.
    eventually("the tool listens to signals", || keeps_term(running.pid()));
    kill(first, Signal::SIGKILL).expect("it is there");
    eventually("the guardian is gone", || !is_alive(first));

    cluster[0].command(&["DEL", "locks:job"]);

    eventually("it has a successor", || watchdog(running.pid()).is_some_and(|pid| pid != first));
    running.signal(Signal::SIGTERM);
    assert_eq!(code(&running.end()), exit::TERMINATED);
}

/// Invariant: running out of file descriptors gives an error and an exit code, without a panic or a
/// leftover lock.
#[test]
fn file_descriptor_exhaustion_is_an_error() {
    harness::no_late_node("dozens of processes in a row, each of which would wait for that node");
    let cluster = ServerSet::start(3);
    let mut refused = 0;
    for files in (4..40).step_by(2) {
        for args in [
            &["run", "--wait", "0", "job", "--", "true"][..],
            &["nodes"],
            &["status", "job"],
            &["doctor", "--clocks", "0"],
        ] {
            let inner = cli(&cluster, args);
            let mut shell = Command::new("sh");
            let limited = format!("ulimit -n {files}; exec \"$@\"");
            wrap(shell.args(["-c", &limited, "sh"]), &inner);
            let output = run_to_end(shell);
            let message = err(&output);
            // The system itself could not load the program.
            if message.contains("shared libraries") {
                continue;
            }
            let code = code(&output);
            assert!(
                [0, exit::WARNING, exit::DANGER, exit::NO_QUORUM, exit::SYSTEM].contains(&code),
                "{files} {args:?}: {output:?}"
            );
            assert!(
                !message.contains("flaw") && !message.contains("panicked"),
                "{files} {args:?}: {message}"
            );
            assert!(
                code != exit::SYSTEM || message.contains("next:"),
                "{files} {args:?}: {message}"
            );
            refused += u32::from(code == exit::SYSTEM);
        }
        assert!(
            cluster.iter().all(|server| !server.exists("locks:job")),
            "{files}: the lock is left"
        );
    }
    assert!(refused > 0, "no limit was too low");
}

/// Invariant: running out of threads or processes is an error too.
#[test]
fn thread_exhaustion_is_an_error() {
    harness::no_late_node("dozens of processes in a row, each of which would wait for that node");
    let cluster = ServerSet::start(3);
    // The limit does not apply to root.
    let other = ["--reuid=65534", "--regid=65534", "--clear-groups"];
    let program = env!("CARGO_BIN_EXE_redquorum");
    let works = Command::new("setpriv").args(other).args([program, "--version"]).output();
    if !works.is_ok_and(|run_to_end| run_to_end.status.success()) {
        return harness::skip("no other user here");
    }
    let nodes: Vec<_> =
        cluster.iter().map(|server| format!("redis://localhost:{}", server.port())).collect();
    let mut refused = 0;
    for threads in 1..14 {
        for args in [
            &["run", "--wait", "0", "job", "--", "true"][..],
            &["-v", "status", "job"],
            &["doctor", "--clocks", "0"],
        ] {
            let mut command = Command::new("setpriv");
            command.args(other).args([
                "prlimit",
                &format!("--nproc={threads}"),
                program,
                "--no-restart-delay",
            ]);
            command
                .args(args)
                .env("REDQUORUM_NODES", nodes.join(","))
                .env("REDQUORUM_PREFIX", PREFIX)
                .env("XDG_CONFIG_HOME", "/nonexistent");
            let output = run_to_end(command);
            let (code, message) = (code(&output), err(&output));
            assert!(
                [0, exit::WARNING, exit::DANGER, exit::NO_QUORUM, exit::SYSTEM].contains(&code),
                "{threads} {args:?}: {output:?}"
            );
            assert!(
                !message.contains("flaw") && !message.contains("panicked"),
                "{threads} {args:?}: {message}"
            );
            refused += u32::from(code == exit::SYSTEM);
        }
        assert!(
            cluster.iter().all(|server| !server.exists("locks:job")),
            "{threads}: the lock is left"
        );
    }
    assert!(refused > 0, "no limit was too low");
}

#[test]
fn process_1_does_not_advise_a_signal_that_it_would_ignore() {
    let cluster = ServerSet::start(1);
    let script = "(trap '' TERM; kill $$; sleep 100) & wait";
    let Some(command) = contained(&cli(&cluster, &["run", "job", "--", "sh", "-c", script])) else {
        return;
    };
    let mut running = spawn(command);

    running.wait_for_stderr("keeping the lock");
    kill(inner(running.pid()), Signal::SIGKILL).expect("send a signal");

    let text = err(&running.end());
    assert!(text.contains("killing the container") && !text.contains("kill -KILL"), "{text}");
}
