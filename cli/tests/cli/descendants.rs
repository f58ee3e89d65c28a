//! After a stop signal, `run` holds the lock until everything that the command started has ended.

use std::process::Command;
use std::time::Duration;

use harness::ServerSet;
use nix::sys::signal::{Signal, kill};

use crate::primitives::call;
use crate::schema::assert_events;
use crate::support::*;
use crate::terminal::Terminal;

/// Works until its file is removed, at the latest with the test's directory.
const WORKER: &str =
    "exec >/dev/null 2>&1; echo $PPID > shell; echo $$ > pid; while [ -e pid ]; do sleep 0.05; done";

/// Like [`WORKER`], but no stop signal ends it.
const STUBBORN: &str = "trap '' TERM HUP; . ./worker";

struct Host {
    cluster: ServerSet,
    scratch: Scratch,
}

impl Host {
    fn new() -> Self {
        let scratch = Scratch::new();
        std::fs::write(scratch.path("worker"), WORKER).expect("write a file");
        std::fs::write(scratch.path("stubborn"), STUBBORN).expect("write a file");
        Self { cluster: ServerSet::start(1), scratch }
    }

    /// A `run` of a shell that starts a worker with `line`. The last command keeps the shell from using `exec`.
    fn command(&self, flags: &[&str], line: &str) -> Command {
        let mut command = cli(&self.cluster, &[&["run"], flags, &["job", "--", "sh", "-c"]].concat());
        command.arg(format!("cd $0; {line}; true")).arg(self.scratch.dir());
        command
    }

    fn start(&self, flags: &[&str], line: &str) -> Running {
        let running = spawn(self.command(flags, line));
        self.wait_for_worker();
        running
    }

    fn wait_for_worker(&self) {
        eventually("the worker is up", || self.scratch.read("pid").ends_with('\n'));
    }

    fn is_working(&self) -> bool {
        is_alive(self.scratch.pid("pid"))
    }

    #[track_caller]
    fn assert_works_under_the_lock(&self, running: &mut Running) {
        eventually("the shell has ended", || !is_alive(self.scratch.pid("shell")));
        assert!(!running.ends_within(Duration::from_millis(500)), "it left the worker behind");
        running.wait_for_stderr("keeping the lock");
        call(&self.cluster, "run --nonblock job -- true", 75);
        assert!(self.is_working());
    }
}

#[test]
fn the_lock_outlasts_a_worker_whose_shell_dies_of_a_stop_signal() {
    for (signal, is_for_shell) in [(Signal::SIGTERM, false), (Signal::SIGHUP, false), (Signal::SIGTERM, true)]
    {
        let host = Host::new();
        let mut running = host.start(&["--json"], "sh stubborn");

        let receiver = if is_for_shell { host.scratch.pid("shell") } else { running.pid() };
        kill(receiver, signal).expect("send a signal");
        host.assert_works_under_the_lock(&mut running);

        std::fs::remove_file(host.scratch.path("pid")).expect("remove a file");
        let output = running.end();
        assert_eq!(code(&output), 128 + signal as i32, "{output:?}");
        assert_events(&output);
        assert!(!host.cluster[0].exists("job"));
    }
}

#[test]
fn a_second_stop_signal_ends_a_daemon_that_missed_the_first() {
    let host = Host::new();
    let mut running = host.start(&[], "trap 'exit 3' TERM; setsid sh worker & wait");
    running.signal(Signal::SIGTERM);
    host.assert_works_under_the_lock(&mut running);

    running.signal(Signal::SIGTERM);

    assert!(running.ends_within(TIMEOUT) && !host.is_working());
    assert_eq!(code(&running.end()), 3);
}

#[test]
fn max_hold_ends_a_worker_that_ignores_the_stop_signal() {
    let host = Host::new();
    let running = host.start(&["--max-hold", "5s"], "sh stubborn");

    running.signal(Signal::SIGTERM);

    assert_eq!(code(&running.end()), 124);
    assert!(!host.is_working());
}

#[test]
fn killing_the_cli_ends_a_worker_that_ignores_the_stop_signal() {
    let host = Host::new();
    let mut running = host.start(&[], "sh stubborn");
    running.signal(Signal::SIGTERM);
    host.assert_works_under_the_lock(&mut running);

    running.signal(Signal::SIGKILL);

    call(&host.cluster, "run job -- true", 0);
    assert!(!host.is_working());
}

/// The terminal sends Ctrl-C to the command alone, and a shell's background processes ignore it.
#[test]
fn ctrl_c_keeps_the_lock_for_a_background_worker_and_a_second_one_ends_it() {
    let host = Host::new();
    let mut shell = Command::new("bash");
    wrap(shell.args(["-mc", "\"$@\"; sleep 60", "bash"]), &host.command(&[], "sh worker & wait"));
    let Some(terminal) = Terminal::open(shell) else { return harness::skip("no tmux") };
    host.wait_for_worker();

    terminal.type_in("C-c");
    terminal.shows("keeping the lock");
    assert!(host.is_working() && host.cluster[0].exists("job"));

    terminal.type_in("C-c");
    eventually("the lock is released", || !host.cluster[0].exists("job"));
    assert!(!host.is_working());
}
