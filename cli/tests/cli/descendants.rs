//! After a stop signal, `run` holds the lock until everything that the command started has ended.

use std::process::Command;
use std::time::Duration;

use harness::ServerSet;
use nix::sys::signal::{Signal, kill};

use crate::schema::assert_events;
use crate::support::*;
use crate::terminal::Terminal;

/// Works until its file is removed, at the latest with the test's directory.
const WORKER: &str = "exec >/dev/null 2>&1; echo $PPID > shell; echo $$ > pid; while [ -e pid ]; do sleep 0.05; done";

/// Like [`WORKER`], but no stop signal ends it.
const STUBBORN: &str = "trap '' TERM HUP; . ./worker";

/// Like [`STUBBORN`], and lists the signals that it gets.
const RECORDER: &str =
    "trap 'echo TERM >> signals' TERM; trap 'echo HUP >> signals' HUP; . ./worker";

struct Host {
    cluster: ServerSet,
    scratch: Scratch,
}

impl Host {
    fn new() -> Self {
        let scratch = Scratch::new();
        std::fs::write(scratch.path("worker"), WORKER).expect("write a file");
        std::fs::write(scratch.path("stubborn"), STUBBORN).expect("write a file");
        std::fs::write(scratch.path("recorder"), RECORDER).expect("write a file");
        Self { cluster: ServerSet::start(1), scratch }
    }

    /// A `run` of a shell that starts a worker with `line`. The last command keeps the shell from
    /// using `exec`.
    fn command(&self, flags: &[&str], line: &str) -> Command {
        let mut command =
            cli(&self.cluster, &[&["run"], flags, &["job", "--", "sh", "-c"]].concat());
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
        call(&self.cluster, "run --nonblock job -- true", exit::HELD);
        assert!(self.is_working());
    }
}

#[test]
fn the_lock_outlasts_a_worker_whose_shell_dies_of_a_stop_signal() {
    for (signal, is_for_shell) in
        [(Signal::SIGTERM, false), (Signal::SIGHUP, false), (Signal::SIGTERM, true)]
    {
        let host = Host::new();
        let mut running = host.start(&["--json"], "sh stubborn");

        let receiver = if is_for_shell { host.scratch.pid("shell") } else { running.pid() };
        kill(receiver, signal).expect("send a signal");
        host.assert_works_under_the_lock(&mut running);

        std::fs::remove_file(host.scratch.path("pid")).expect("remove a file");
        let output = running.end();
        assert_eq!(code(&output), exit::SIGNALLED + signal as i32, "{output:?}");
        assert_events(&output);
        assert!(!host.cluster[0].exists("locks:job"));
    }
}

#[test]
fn one_stop_signal_ends_processes_outside_the_group() {
    for (flags, signal, line) in [
        (&[][..], Signal::SIGTERM, "sleep 100 & (setsid sh worker &); wait"),
        (&[], Signal::SIGINT, "setsid sh worker & wait"),
        (&[], Signal::SIGHUP, "timeout 100 sh worker & wait"),
        // This worker is orphaned only by the signal to its own shell.
        (&[], Signal::SIGTERM, "setsid sh -c 'sh worker; true' & wait"),
        (&["--wait-for-all"], Signal::SIGTERM, "setsid sh worker & wait"),
    ] {
        let host = Host::new();
        let mut running = host.start(flags, &format!("trap 'exit 3' TERM INT HUP; {line}"));

        running.signal(signal);

        assert!(running.ends_within(TIMEOUT) && !host.is_working(), "{line}");
        assert_eq!(code(&running.end()), 3, "{line}");
        assert!(!host.cluster[0].exists("locks:job"), "{line}");
    }
}

/// A worker may need its agent to finish, and many programs take a second SIGTERM as an order to
/// abort.
#[test]
fn a_daemon_gets_one_signal_after_the_group_has_ended_and_keeps_the_lock() {
    let host = Host::new();
    let line = "mkdir agent; cp worker agent; (cd agent; setsid sh ../recorder &); sh stubborn";
    let mut running = host.start(&[], line);
    eventually("the daemon is up", || host.scratch.read("agent/pid").ends_with('\n'));
    let signals = || host.scratch.read("agent/signals");
    running.signal(Signal::SIGTERM);
    host.assert_works_under_the_lock(&mut running);
    assert_eq!(signals(), "");

    std::fs::remove_file(host.scratch.path("pid")).expect("remove a file");
    eventually("the daemon is signalled", || !signals().is_empty());
    running.signal(Signal::SIGCHLD);
    assert!(
        !running.ends_within(Duration::from_millis(500)) && host.cluster[0].exists("locks:job")
    );
    assert_eq!(signals(), "TERM\n");

    running.signal(Signal::SIGINT);
    eventually("a second stop signal reaches it", || signals() == "TERM\nTERM\n");
}

#[test]
fn a_worker_whose_shell_died_of_a_reload_can_be_reloaded_again() {
    for (flags, line) in [(&[][..], "sh recorder"), (&["--wait-for-all"], "(setsid sh recorder &)")]
    {
        let host = Host::new();
        let mut running = host.start(flags, &format!("echo $$ > leader; {line}"));
        let has_leader_ended = || !is_alive(host.scratch.pid("leader"));
        eventually("a daemon is orphaned", || flags.is_empty() || has_leader_ended());

        for reloads in 1..=2 {
            running.signal(Signal::SIGHUP);

            eventually("it is signalled", || {
                host.scratch.read("signals").lines().count() >= reloads
            });
            eventually("the shell has ended", has_leader_ended);
            assert!(
                !running.ends_within(Duration::from_millis(300))
                    && host.cluster[0].exists("locks:job")
            );
            assert_eq!(host.scratch.read("signals"), "HUP\n".repeat(reloads), "{line}");
        }
    }
}

#[test]
fn max_hold_ends_a_worker_that_ignores_the_stop_signal() {
    let host = Host::new();
    let running = host.start(&["--max-hold", "5s", "--grace", "1s"], "sh stubborn");

    running.signal(Signal::SIGTERM);

    assert_eq!(code(&running.end()), exit::TIMED_OUT);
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
    assert!(host.is_working() && host.cluster[0].exists("locks:job"));

    terminal.type_in("C-c");
    eventually("the lock is released", || !host.cluster[0].exists("locks:job"));
    assert!(!host.is_working());
}
