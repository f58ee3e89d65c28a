//! Processes that outlive the command's main process, or that hide from the watchdog.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM};
use nix::sys::signal::kill;

use harness::ServerSet;

use super::support::{Host, PLAIN, Setting, State, state};
use crate::support::*;

/// A server whose worker finishes its task before it follows a signal.
const BUSY_WORKER: &str = "default record";

fn supervised() -> Host {
    Host::new(Setting::Supervisor).expect("it needs no terminal")
}

#[test]
fn the_workers_of_a_killed_server_are_asked_to_stop_and_keep_the_lock() {
    for flags in ["--signal-main-only", ""] {
        let host = supervised();
        let job = host.start_holder(flags, BUSY_WORKER);

        kill(job.main_pid(), SIGKILL).expect("send a signal");

        let is_told = || job.child().signals.contains(&SIGTERM);
        eventually("run reacts", || is_told() || state(job.pid) == State::Ended);
        job.settle();
        assert!(is_told() && state(job.pid) == State::Running, "{flags}: {:?}", job.child());
        assert!(host.cluster[0].exists(&prefixed(&job.key)), "{flags}");

        kill(job.child_pid(), SIGKILL).expect("send a signal");
        eventually("run ends", || state(job.pid) == State::Ended);
        assert!(!host.cluster[0].exists(&prefixed(&job.key)), "{flags}");
    }
}

/// The shell reports its server's death only by its exit code, and may hide it behind another.
#[test]
fn the_workers_of_a_server_that_is_killed_behind_a_shell_are_stopped_too() {
    for (end, expected_code) in [("kill -KILL $$", 137), ("exit 255", 255)] {
        let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
        let worker = "trap 'sleep 0.2; echo stopped > end; exit' TERM; : > up; while [ -e up ]; do sleep 0.02; done";
        let server = format!("({worker}) > log 2>&1 & until [ -e up ]; do sleep 0.02; done; {end}");
        std::fs::write(scratch.path("server"), server).expect("write a file");
        let mut command = cli(&cluster, &["run", "job", "--", "sh", "-c", "sh server; exit $?"]);
        command.current_dir(scratch.dir());

        let output = run_to_end(command);

        assert_eq!(
            (code(&output), scratch.read("end").as_str()),
            (expected_code, "stopped\n"),
            "{output:?}"
        );
    }
}

/// Many programs abort their cleanup on a second signal.
#[test]
fn workers_that_are_stopping_get_no_second_signal_when_their_server_is_killed() {
    let host = supervised();
    let job = host.start_holder("", "record record");
    job.signal(SIGTERM);
    eventually("the worker is told", || job.child().signals == [SIGTERM]);

    kill(job.main_pid(), SIGKILL).expect("send a signal");
    eventually("the server has ended", || job.main().state == State::Ended);
    job.settle();

    assert_eq!(job.child().signals, [SIGTERM]);
    assert!(host.cluster[0].exists(&prefixed(&job.key)));
}

/// As with an entry point that runs `tunnel & exec server`.
#[test]
fn a_stop_ends_a_process_that_the_server_does_not_know() {
    for flags in ["--signal-main-only", "--signal-main-only --wait-for-all"] {
        let host = supervised();
        let job = host.start_holder(flags, PLAIN);

        job.signal(SIGTERM);

        eventually("run ends", || state(job.pid) == State::Ended);
        assert_eq!(job.child().state, State::Ended, "{flags}");
        assert!(!host.cluster[0].exists(&prefixed(&job.key)), "{flags}");
    }
}

#[test]
fn a_server_that_exits_by_itself_takes_its_workers_along_unless_all_are_awaited() {
    for (flags, expected) in [(&[][..], "stopped\n"), (&["--wait-for-all"], "finished\n")] {
        let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
        // The worker goes on for a while after `run` has reaped the server.
        let worker = "trap 'echo stopped > end; exit' TERM; : > up
            while [ -d /proc/$server ]; do sleep 0.02; done
            while [ $is_endless ] && [ -e up ]; do sleep 0.02; done
            sleep 0.2; echo finished > end";
        let server = format!(
            "server=$$; ({worker}) > log 2>&1 & until [ -e up ]; do sleep 0.02; done; exit 3"
        );
        let args =
            [&["run", "--signal-main-only"], flags, &["job", "--", "sh", "-c", &server]].concat();
        let mut command = cli(&cluster, &args);
        command
            .current_dir(scratch.dir())
            .env("is_endless", if flags.is_empty() { "yes" } else { "" });

        let output = run_to_end(command);

        assert_eq!((code(&output), scratch.read("end").as_str()), (3, expected), "{output:?}");
    }
}

/// Does what sudo does on a terminal. A monitor with the marker waits in another session, and its
/// child has no marker.
const SUDO: &str = "setsid sh -c 'setsid env -i PATH=\"$PATH\" sh work; :' > log 2>&1; :";

/// Ignores stop signals, and keeps starting steps, so that some are younger than any scan for
/// processes.
const WORK: &str = "trap '' HUP TERM
while [ -e work ]; do sleep 100 & echo $! >> steps; sleep 0.2; done";

#[test]
fn work_under_sudo_does_not_outlive_the_lock() {
    for fault in [Some(SIGSTOP), Some(SIGKILL), None] {
        let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
        std::fs::write(scratch.path("work"), WORK).expect("write a file");
        let sudo = format!("trap '' TERM; {SUDO}");
        // With a child that is not the command's, `run` cannot take every orphan for the command's.
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", "while [ -e work ]; do sleep 0.2; done > log 2>&1 & exec \"$@\"", "sh"]);
        wrap(&mut shell, &cli(&cluster, &["run", "--ttl", "5s", "job", "--", "sh", "-c", &sudo]));
        shell.current_dir(scratch.dir());
        let running = spawn(shell);
        eventually("the work has begun", || scratch.read("steps").ends_with('\n'));

        match fault {
            Some(signal) => running.signal(signal),
            None => drop(cluster[0].command(&["SET", "locks:job", "thief"])),
        }

        let is_running =
            |pid: &str| is_alive(nix::unistd::Pid::from_raw(pid.parse().expect("a process ID")));
        eventually("all steps have ended", || !scratch.read("steps").lines().any(is_running));
        if fault == Some(SIGSTOP) {
            running.signal(SIGCONT);
            assert_eq!(code(&running.end()), exit::LOST);
        }
    }
}

/// Runs `wrapper`, which clears the environment, with a script as its last argument. In the script,
/// `sh step` is work that only SIGKILL ends.
fn start_unmarked(
    cluster: &ServerSet,
    flags: &str,
    wrapper: &str,
    script: &str,
) -> (Running, Scratch) {
    let scratch = Scratch::new();
    let step = "trap '' HUP TERM; echo $$ > pid; while [ -e pid ]; do sleep 0.1; done";
    std::fs::write(scratch.path("step"), step).expect("write a file");
    std::fs::set_permissions(scratch.dir(), Permissions::from_mode(0o777)).expect("chmod");

    let mut command = cli(cluster, &["run"]);
    command.args(flags.split_whitespace()).args(["job", "--"]).args(wrapper.split(' '));
    command.arg(format!("cd {}; exec > log 2>&1; {script}", scratch.dir().display()));
    (spawn(command), scratch)
}

#[test]
fn the_watchdog_kills_a_step_that_has_lost_the_marker() {
    // `timeout` takes the step out of the command's group, and `su` out of its session.
    let mut cases = vec![("env -i sh -c", "timeout 1h sh step; :")];
    if rustix::process::geteuid().is_root() {
        cases.push(("su - nobody -s /bin/sh -c", "sh step; :"));
        cases.push(("runuser -l nobody -s /bin/sh -c", "sh step; :"));
    } else {
        harness::skip("su needs root");
    }

    let check = |wrapper: &str, script: &str, fault| {
        let cluster = ServerSet::start(1);
        let (running, scratch) = start_unmarked(&cluster, "", wrapper, script);
        eventually("the step is up", || scratch.read("pid").ends_with('\n'));

        running.signal(fault);

        call(&cluster, "run job -- true", 0);
        assert!(!is_alive(scratch.pid("pid")), "{fault}: {wrapper}");
    };
    std::thread::scope(|scope| {
        for (wrapper, script) in cases {
            for fault in [SIGKILL, SIGSTOP] {
                scope.spawn(move || check(wrapper, script, fault));
            }
        }
    });
}

#[test]
fn the_watchdog_kills_a_step_without_the_marker_that_begins_during_the_grace_period() {
    let cluster = ServerSet::start(1);
    let script = "trap 'timeout 1h sh step' TERM; echo > up; while [ -e up ]; do sleep 0.1; done";
    let (running, scratch) =
        start_unmarked(&cluster, "--ttl 20s --grace 8s", "env -i sh -c", script);
    eventually("the script is up", || scratch.read("up").ends_with('\n'));

    running.signal(SIGKILL);

    eventually("the step is up", || scratch.read("pid").ends_with('\n'));
    eventually("the step has ended", || !is_alive(scratch.pid("pid")));
}
