//! What becomes of the processes that a script leaves behind, after each way in which it can end.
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
pub enum Kind {
    Work,
    Service,
}

/// How the script ends after its step was killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Success = 0,
    Failure = 1,
    Crash = 137,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Awaited,
    Stopped,
    GoesOn,
}

/// The rule in the manual.
fn fate(kind: Kind, end: End, caller: Caller) -> Fate {
    match (end, kind) {
        (End::Success | End::Failure, _) if caller == Caller::Setsid => Fate::GoesOn,
        (End::Success, Kind::Work) => Fate::Awaited,
        (End::Failure, Kind::Work) | (End::Crash, _) => Fate::Stopped,
        (End::Success | End::Failure, Kind::Service) => Fate::GoesOn,
    }
}

/// The program that a row needs, its kind, and a script. In the script, `./step` precedes the
/// program that gets killed. The process whose fate counts writes its PID to `subject`.
const TABLE: [(&str, Kind, &str); 21] = [
    ("bash", Kind::Work, "./worker & ./step sleep 600"),
    // Linux cuts this name within a character.
    ("timeout", Kind::Work, "ln -s worker выгрузка.sh; ./step timeout 1h ./выгрузка.sh"),
    // As under sudo.
    ("timeout", Kind::Work, "./step timeout 1h env -i PATH=\"$PATH\" ./worker"),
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
    // As under `su - -c`.
    ("setsid", Kind::Service, "setsid env -i PATH=\"$PATH\" ./worker & ./step sleep 600"),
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    Plain,
    /// A shell that `exec`s it, and so passes on a child that is not the command's.
    WithHelper,
    /// One who has put `setsid` before the command.
    Setsid,
}

/// Ends the process with the test, even one that does not watch its file.
pub struct Subject(pub Pid);

impl Drop for Subject {
    fn drop(&mut self) {
        if is_alive(self.0) {
            let _ = kill(self.0, SIGTERM);
        }
    }
}

fn write_programs(scratch: &Scratch) {
    for (name, text) in [
        ("step", "echo $$ > step.pid; exec \"$@\""),
        // It ignores the signal, so that the test can see the wait.
        ("worker", &format!("set -- subject :\n{PROCESS}")),
        ("service", &format!("set -- service.pid exit\n{PROCESS}")),
        ("worker-in-tmux", "while [ -e step ]; do sleep 0.02; done"),
    ] {
        // Written by another process, since a file that this one has open cannot be executed.
        let write = "printf '#!/bin/sh\\n%s\\n' \"$2\" > $1; chmod +x $1";
        let mut shell = Command::new("sh");
        shell.args(["-c", write, "sh", name, text]).current_dir(scratch.dir());
        assert_eq!(code(&run_to_end(shell)), 0);
    }
}

pub fn start(
    cluster: &ServerSet,
    scratch: &Scratch,
    caller: Caller,
    flags: &str,
    script: &str,
) -> Running {
    write_programs(scratch);
    let script = format!("exec > log 2>&1; {script}");
    let helper = match caller {
        Caller::Plain | Caller::Setsid => "",
        Caller::WithHelper => "while [ -e step ]; do sleep 0.2; done > /dev/null 2>&1 &",
    };
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{helper} exec \"$@\""), "sh"]);
    let mut run = cli(cluster, &["run", "-q"]);
    run.args(flags.split_whitespace()).args(["job", "--"]);
    if caller == Caller::Setsid {
        run.arg("setsid");
    }
    wrap(&mut shell, run.args(["bash", "-c", &script]));
    shell.current_dir(scratch.dir()).env("HOME", scratch.dir());
    shell.env("server", harness::server_binary());
    spawn(shell)
}

fn check(kind: Kind, end: End, caller: Caller, script: &str) {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let script = format!("{script}; exit {}", end as i32);
    let mut running = start(&cluster, &scratch, caller, "", &script);
    let is_up = |file| scratch.read(file).ends_with('\n');
    eventually(&script, || is_up("subject") && is_up("step.pid"));
    let subject = Subject(scratch.pid("subject"));
    let fate = fate(kind, end, caller);
    let case = format!("{caller:?}: {script}");

    kill(scratch.pid("step.pid"), SIGKILL).expect("send a signal");

    // Our worker outlasts its signal. A real service follows it.
    let is_told = || !scratch.read("subject.signals").is_empty();
    let is_worker = script.contains("./worker") && !script.contains("tmux");
    if fate != Fate::GoesOn && (kind == Kind::Work || is_worker) {
        running.wait_for_stderr("keeping the lock");
        if fate == Fate::Stopped {
            eventually(&case, is_told);
        }
        assert!(cluster[0].exists("locks:job") && is_alive(subject.0), "{case}");
        std::fs::remove_file(scratch.path("subject")).expect("remove a file");
    }

    let output = running.end();
    let case = format!("{case}: {output:?}");
    assert!(code(&output) == end as i32 && !cluster[0].exists("locks:job"), "{case}");
    assert_eq!(is_alive(subject.0), fate == Fate::GoesOn, "{case}");
    assert!(fate == Fate::Stopped || !is_told(), "{case}");
    assert_eq!(err(&output).contains("sending SIGTERM"), fate == Fate::Stopped, "{case}");
    let name = format!("(pid {})", subject.0);
    assert_eq!(err(&output).contains(&name), fate != Fate::GoesOn, "{case}");
}

/// Calls `check` for each row and each of `callers`.
pub fn for_each_row(callers: &[Caller], check: impl Fn(Kind, Caller, &str) + Sync) {
    let is_installed = |program: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", "command -v $0", program]);
        run_to_end(shell).status.success()
    };

    // Most of a row's time is spent waiting.
    let check = &check;
    for rows in TABLE.chunks(9 / callers.len()) {
        std::thread::scope(|scope| {
            for (program, kind, script) in rows {
                if !is_installed(program) {
                    harness::skip(&format!("needs {program}"));
                    continue;
                }
                for caller in callers {
                    scope.spawn(move || check(*kind, *caller, script));
                }
            }
        });
    }
}

fn check_table(end: End) {
    let callers = [Caller::Plain, Caller::WithHelper, Caller::Setsid];
    for_each_row(&callers, |kind, caller, script| check(kind, end, caller, script));
}

#[test]
fn after_a_success_work_is_awaited_under_the_lock_and_services_go_on() {
    check_table(End::Success);
}

#[test]
fn after_a_failure_work_is_stopped_under_the_lock_and_services_go_on() {
    check_table(End::Failure);
}

#[test]
fn after_a_crash_work_and_services_are_stopped_under_the_lock() {
    check_table(End::Crash);
}

/// A filter or a mail outlives its script by a moment, and cron would mail any message.
#[test]
fn processes_that_end_or_leave_at_once_are_neither_stopped_nor_named() {
    let orphaned = "while [ -d /proc/$$ ]; do sleep 0.02; done";
    for end in [End::Success, End::Failure, End::Crash] {
        let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
        let service = match end {
            End::Crash => String::new(),
            _ => format!("({orphaned}; exec setsid ./worker) &"),
        };
        let script = format!("({orphaned}; echo sent > mail) & {service} exit {}", end as i32);

        let output = start(&cluster, &scratch, Caller::Plain, "", &script).end();

        assert_eq!((code(&output), err(&output).as_str()), (end as i32, ""));
        assert_eq!(scratch.read("mail"), "sent\n");
        if end != End::Crash {
            eventually("the service is up", || scratch.read("subject").ends_with('\n'));
        }
    }
}

/// Commands that begin with `setsid`, or with programs that become it.
const SETSID_FORMS: [&str; 12] = [
    "setsid",
    "nice setsid",
    "env -u UNSET NAME=value setsid",
    "ionice -c 3 setsid",
    "nohup setsid",
    "nice -n 5 /usr/bin/env stdbuf -o L setsid",
    "nice setsid --wait",
    "nice --adj 5 setsid",
    "setpriv --no-new-privs setsid",
    "prlimit --core=0 setsid",
    "flock --shared --no-fork /dev/null setsid",
    // It makes a group of its own, and stays as the parent.
    "timeout 1h setsid",
];

fn run_behind(cluster: &ServerSet, form: &str, script: &str) -> Command {
    let mut command = cli(cluster, &["run", "job", "--"]);
    command.args(form.split(' ')).args(["sh", "-c", script]);
    command
}

#[test]
fn setsid_as_the_command_runs_under_the_lock_and_its_services_go_on() {
    for form in SETSID_FORMS {
        let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
        write_programs(&scratch);
        let script = "nohup ./worker > log 2>&1 & echo started >&2
            while [ ! -e finish ] && [ -e step ]; do sleep 0.02; done; exit 3";
        let mut command = run_behind(&cluster, form, script);
        command.current_dir(scratch.dir());
        let mut running = spawn(command);
        running.wait_for_stderr("started");
        eventually("the service is up", || scratch.read("subject").ends_with('\n'));

        call(&cluster, "run --nonblock job -- true", exit::HELD);
        std::fs::write(scratch.path("finish"), "").expect("write a file");

        assert_eq!(code(&running.end()), 3, "{form}");
        assert!(is_alive(scratch.pid("subject")), "{form}");
        assert_eq!(scratch.read("subject.signals"), "", "{form}");
    }
}

#[test]
fn setsid_as_the_command_follows_a_stop_signal() {
    let cluster = ServerSet::start(1);
    for form in SETSID_FORMS {
        let mut running = spawn(run_behind(&cluster, form, "echo started >&2; exec sleep 600"));
        running.wait_for_stderr("started");

        assert_eq!(code(&stop(running)), exit::TERMINATED, "{form}");
    }
}
