//! After a script's step has crashed, what has left the session is a service, and all else is work.
//!
//! The table has real programs, since they choose their own process groups and sessions.

use std::process::Command;

use harness::ServerSet;
use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use nix::sys::signal::kill;
use nix::unistd::Pid;

use super::leftovers::PROCESS;
use crate::support::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Work,
    Service,
}

/// The program that a row needs, its kind, and a script. In the script, `./step` precedes the
/// program that gets killed. The process whose fate counts writes its PID to `subject`.
const TABLE: [(&str, Kind, &str); 17] = [
    ("xargs", Kind::Work, "echo once | ./step xargs ./worker"),
    ("timeout", Kind::Work, "timeout 1h ./step sh -c './worker; :'"),
    (
        "python3",
        Kind::Work,
        "timeout 1h ./step python3 -c 'import os; os.spawnl(0, \"worker\", \"w\")'",
    ),
    ("flock", Kind::Work, "flock file timeout 1h ./step sh -c './worker; :'"),
    ("parallel", Kind::Work, "./step parallel --will-cite ::: 'exec ./worker'"),
    (
        "ninja",
        Kind::Work,
        "printf 'rule r\\n command = exec ./worker\\nbuild all: r\\n' > build.ninja; ./step ninja",
    ),
    ("bash", Kind::Work, "./step bash -c 'set -m; ./worker; :'"),
    (
        "python3",
        Kind::Work,
        "./step python3 -c 'import os, subprocess; subprocess.run(\"./worker\", preexec_fn=os.setpgrp)'",
    ),
    // A filter that ends only with its input, which the worker keeps open.
    ("bash", Kind::Work, "exec 3> >(trap '' TERM; cat); timeout 1h ./step sh -c './worker; :'"),
    // These may be meant as services, but look like the work above.
    ("nohup", Kind::Work, "nohup ./worker & ./step sleep 600"),
    ("bash", Kind::Work, "set -m; ./worker & disown; ./step sleep 600"),
    ("setsid", Kind::Service, "setsid ./worker & ./step sleep 600"),
    ("timeout", Kind::Service, "timeout 1h sh -c 'setsid ./worker &'; ./step sleep 600"),
    (
        "python3",
        Kind::Service,
        "python3 -c 'import subprocess; subprocess.Popen(\"./worker\", start_new_session=True)'; ./step sleep 600",
    ),
    (
        "ssh-agent",
        Kind::Service,
        "eval $(ssh-agent -s -a agent); until ssh-add -l || [ $? = 1 ]; do sleep 0.02; done; echo $SSH_AGENT_PID > subject; ./step sleep 600",
    ),
    (
        "tmux",
        Kind::Service,
        "tmux -S socket new -d -P -F '#{pid}' ./worker-in-tmux > subject; ./step sleep 600",
    ),
    (
        "bash",
        Kind::Service,
        "$server --port 0 --unixsocket socket --save '' --daemonize yes --pidfile $PWD/subject; ./step sleep 600",
    ),
];

/// Who has started `run`.
#[derive(Clone, Copy, Debug)]
enum Caller {
    Plain,
    /// A shell that `exec`s it, and so passes on a child that is not the command's.
    WithHelper,
}

/// Ends the process with the test, even one that does not watch its file.
struct Subject(Pid);

impl Drop for Subject {
    fn drop(&mut self) {
        if is_alive(self.0) {
            let _ = kill(self.0, SIGTERM);
        }
    }
}

fn start(cluster: &ServerSet, scratch: &Scratch, caller: Caller, script: &str) -> Running {
    for (name, text) in [
        ("step", "echo $$ > step.pid; exec \"$@\""),
        // It ignores the signal, so that the test can see the wait.
        ("worker", &format!("set -- subject :\n{PROCESS}")),
        ("worker-in-tmux", "while [ -e step ]; do sleep 0.02; done"),
    ] {
        // Written by another process, since a file that this one has open cannot be executed.
        let write = "printf '#!/bin/sh\\n%s\\n' \"$2\" > $1; chmod +x $1";
        let mut shell = Command::new("sh");
        shell.args(["-c", write, "sh", name, text]).current_dir(scratch.dir());
        assert_eq!(code(&run_to_end(shell)), 0);
    }

    let script = format!("exec > log 2>&1; {script}; :");
    let helper = match caller {
        Caller::Plain => "",
        Caller::WithHelper => "while [ -e step ]; do sleep 0.2; done > /dev/null 2>&1 &",
    };
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{helper} exec \"$@\""), "sh"]);
    wrap(&mut shell, &cli(cluster, &["run", "-q", "job", "--", "bash", "-ec", &script]));
    shell.current_dir(scratch.dir()).env("HOME", scratch.dir());
    shell.env("server", harness::server_binary());
    spawn(shell)
}

fn check(kind: Kind, caller: Caller, script: &str) {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let mut running = start(&cluster, &scratch, caller, script);
    let is_up = |file| scratch.read(file).ends_with('\n');
    eventually(script, || is_up("subject") && is_up("step.pid"));
    let subject = Subject(scratch.pid("subject"));
    let name = format!("(pid {})", subject.0);
    let case = format!("{caller:?}: {script}");

    kill(scratch.pid("step.pid"), SIGKILL).expect("send a signal");

    let is_told = || !scratch.read("subject.signals").is_empty();
    eventually(&case, || is_told() || !is_alive(running.pid()));
    assert_eq!(is_told(), kind == Kind::Work, "{case}");
    if kind == Kind::Work {
        running.wait_for_stderr("keeping the lock");
        assert!(cluster[0].exists("job") && is_alive(subject.0), "{case}");
        std::fs::remove_file(scratch.path("subject")).expect("remove a file");
    }

    let output = running.end();
    assert!(code(&output) == 137 && !cluster[0].exists("job"), "{case}: {output:?}");
    assert_eq!(is_alive(subject.0), kind == Kind::Service, "{case}: {output:?}");
    assert!(err(&output).contains(&name), "{case}: {output:?}");
    assert_eq!(
        err(&output).contains("--wait-for-all"),
        kind == Kind::Service,
        "{case}: {output:?}"
    );
}

#[test]
fn after_a_crashed_step_work_is_stopped_under_the_lock_and_services_go_on() {
    let is_installed = |program: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", "command -v $0", program]);
        run_to_end(shell).status.success()
    };

    for (program, kind, script) in TABLE {
        if !is_installed(program) {
            harness::skip(&format!("needs {program}"));
            continue;
        }
        std::thread::scope(|scope| {
            for caller in [Caller::Plain, Caller::WithHelper] {
                scope.spawn(move || check(kind, caller, script));
            }
        });
    }
}

/// Such a filter can outlive the script by a moment, and cron would mail the warning.
#[test]
fn a_normal_exit_leaves_its_processes_without_a_message_under_quiet() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let script = "timeout 1h ./worker & until [ -s subject ]; do sleep 0.02; done";

    let output = start(&cluster, &scratch, Caller::Plain, script).end();

    assert_eq!((code(&output), err(&output).as_str()), (0, ""));
    assert!(is_alive(scratch.pid("subject")));
}
