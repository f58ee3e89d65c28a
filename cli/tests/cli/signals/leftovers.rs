//! Which of the processes that a command leaves behind are stopped, and what `run` says about them.

use harness::ServerSet;
use nix::sys::signal::Signal::SIGTERM;
use serde_json::json;

use crate::schema::assert_events;
use crate::support::*;

/// Writes its PID to the file `$1`, and works until that is removed, at the latest with the test's
/// directory. It answers SIGTERM with the command `$2`.
pub const PROCESS: &str = r#"exec > /dev/null 2>&1
trap "echo TERM >> $1.signals; $2" TERM
echo $$ > $1
while [ -e $1 ]; do sleep 0.1; done"#;

const KILLED_STEP: &str = "timeout -s KILL 0.01 sleep 60";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    GoesOn,
    Stopped,
}

struct Deploy {
    cluster: ServerSet,
    scratch: Scratch,
}

impl Deploy {
    fn new() -> Self {
        let scratch = Scratch::new();
        std::fs::write(scratch.path("process"), PROCESS).expect("write a file");
        Self { cluster: ServerSet::start(1), scratch }
    }

    fn run(&self, flags: &str, script: &str) -> Running {
        let mut command = cli(&self.cluster, &["run", "-q"]);
        command.args(flags.split_whitespace()).args(["job", "--", "sh", "-ec"]);
        // The last command keeps the shell from using `exec`.
        command
            .arg(format!("ulimit -c 0; exec 2> log; {script}; :"))
            .current_dir(self.scratch.dir());
        spawn(command)
    }

    /// Runs a script that starts a worker in its process group, and a daemon outside it.
    fn run_with_both(&self, flags: &str, on_term: &str, last_step: &str) -> Running {
        let start =
            format!("sh process worker '{on_term}' & setsid sh process daemon '{on_term}' &");
        let wait = "until [ -s worker ] && [ -s daemon ]; do sleep 0.02; done";
        let running = self.run(flags, &format!("{start} {wait}; {last_step}"));
        for process in ["worker", "daemon"] {
            eventually("it is up", || self.scratch.read(process).ends_with('\n'));
        }
        running
    }

    #[track_caller]
    fn fate(&self, process: &str) -> Fate {
        let signals = self.scratch.read(&format!("{process}.signals"));
        match (is_alive(self.scratch.pid(process)), signals.as_str()) {
            (true, "") => Fate::GoesOn,
            (false, "TERM\n") => Fate::Stopped,
            (is_alive, _) => panic!("the {process} got {signals:?}; alive: {is_alive}"),
        }
    }

    /// What a message calls the process.
    fn name(&self, process: &str) -> String {
        format!("sh (pid {})", self.scratch.pid(process))
    }

    fn finish(&self, process: &str) {
        std::fs::remove_file(self.scratch.path(process)).expect("remove a file");
    }
}

#[test]
fn services_outlive_a_failure_but_no_crash_and_each_stop_is_named() {
    use Fate::{GoesOn, Stopped};

    for (flags, last_step, commands_code, worker, daemon) in [
        // A script fails in an ordinary way, or loses its reader.
        ("", "false", 1, Stopped, GoesOn),
        ("", "exit 255", 255, Stopped, GoesOn),
        ("", "kill -PIPE $$", 141, Stopped, GoesOn),
        // A script's step crashes.
        ("", KILLED_STEP, 137, Stopped, Stopped),
        ("", "sh -c 'kill -ABRT $$'", 134, Stopped, Stopped),
        ("", "sh -c 'kill -SEGV $$'", 139, Stopped, Stopped),
        // A server crashes or ends. Its workers may have left the group, as PostgreSQL's do.
        ("", "kill -KILL $$", 137, Stopped, Stopped),
        ("", "kill -SEGV $$", 139, Stopped, Stopped),
        ("--signal-main-only", KILLED_STEP, 137, Stopped, Stopped),
        ("--signal-main-only", "true", 0, Stopped, Stopped),
    ] {
        let deploy = Deploy::new();

        let output = deploy.run_with_both(flags, "exit", last_step).end();

        let case = format!("{flags} {last_step}: {output:?}");
        assert_eq!((deploy.fate("worker"), deploy.fate("daemon")), (worker, daemon), "{case}");
        assert!(code(&output) == commands_code && !deploy.cluster[0].exists("job"), "{case}");
        for (process, fate) in [("worker", worker), ("daemon", daemon)] {
            assert_eq!(err(&output).contains(&deploy.name(process)), fate == Stopped, "{case}");
        }
        assert_eq!(err(&output).contains("`setsid`"), worker != daemon, "{case}");
    }
}

#[test]
fn a_command_that_leaves_nothing_behind_ends_without_a_message() {
    let deploy = Deploy::new();
    for flags in ["", "--signal-main-only"] {
        for script in ["true", "exit 137", "kill -KILL $$", "kill -PIPE $$", "kill -TERM $$"] {
            assert_eq!(err(&deploy.run(flags, script).end()), "", "{flags} {script}");
        }
    }
}

#[test]
fn only_the_processes_that_keep_the_lock_are_named_even_with_quiet() {
    let deploy = Deploy::new();
    let mut running = deploy.run_with_both("", ":", "false");
    let worker = deploy.name("worker");

    running.wait_for_stderr("keeping the lock");
    assert!(deploy.cluster[0].exists("job"));
    deploy.finish("worker");

    let messages = err(&running.end());
    let (_, wait) = messages.split_once("keeping the lock").expect("the message");
    assert!(wait.contains(&worker) && !messages.contains(&deploy.name("daemon")), "{messages}");
    assert_eq!(deploy.fate("daemon"), Fate::GoesOn);
}

#[test]
fn a_daemon_that_ignores_a_stop_is_named_in_the_events() {
    let deploy = Deploy::new();
    let mut running = deploy.run("--json", "setsid sh process daemon : & wait");
    eventually("it is up", || deploy.scratch.read("daemon").ends_with('\n'));
    let processes = json!([{"pid": deploy.scratch.pid("daemon").as_raw(), "name": "sh"}]);

    running.signal(SIGTERM);
    running.wait_for_stderr("keeping the lock");
    deploy.finish("daemon");

    let output = running.end();
    assert_events(&output);
    for name in ["stopping_leftovers", "draining"] {
        assert_eq!(event(&output, name)["processes"], processes, "{name}");
    }
}

/// No SIGCHLD tells `run` of that, and with this TTL no other deadline wakes it in time.
#[test]
fn the_wait_ends_when_the_last_worker_leaves_the_group() {
    let deploy = Deploy::new();
    let script =
        "(sh process worker : & trap '' TERM; : > up; wait; exec setsid sh process daemon) &
        until [ -s worker ] && [ -e up ]; do sleep 0.02; done; exit 1";
    let mut running = deploy.run("--ttl 10m", script);
    running.wait_for_stderr("keeping the lock");

    deploy.finish("worker");

    assert!(running.ends_within(TIMEOUT));
}

#[test]
fn a_success_whose_background_jobs_are_interrupted_is_none() {
    for flags in ["", "--once 1 --allow-volatile-records --trust-exit-code"] {
        let deploy = Deploy::new();
        let mut running = deploy.run_with_both(flags, "exit", "true");
        running.wait_for_stderr("keeping the lock");

        let output = stop(running);

        assert_eq!(code(&output), exit::TERMINATED, "{output:?}");
        assert_eq!(deploy.fate("worker"), Fate::Stopped);
        assert_eq!(err(&output).contains("is not recorded as done"), !flags.is_empty());
    }
}

#[test]
fn a_lost_lock_ends_the_wait_for_background_jobs_and_stops_services() {
    let deploy = Deploy::new();
    let mut running = deploy.run_with_both("", "exit", "true");
    running.wait_for_stderr("keeping the lock");

    deploy.cluster.command(&["SET", "job", "thief"]);

    assert_eq!(code(&running.end()), exit::LOST);
    assert_eq!([deploy.fate("worker"), deploy.fate("daemon")], [Fate::Stopped; 2]);
}
