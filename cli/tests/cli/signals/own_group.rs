//! The command has a process group of its own, and leads it unless an argument is `setsid`.

use harness::ServerSet;
use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use super::leftovers::PROCESS;
use crate::support::*;

/// Runs a script that starts a worker and then takes `last_step`. The script's `$0` is `name`.
fn start(cluster: &ServerSet, flags: &str, name: &str, last_step: &str) -> (Running, Scratch) {
    let scratch = Scratch::new();
    std::fs::write(scratch.path("process"), PROCESS).expect("write a file");
    let script =
        format!("sh process worker exit & until [ -s worker ]; do sleep 0.02; done; {last_step}");
    let mut command = cli(cluster, &["run"]);
    command.args(flags.split_whitespace()).args(["job", "--", "bash", "-c", &script, name]);
    command.current_dir(scratch.dir());

    let running = spawn(command);
    eventually("the worker is up", || scratch.read("worker").ends_with('\n'));
    (running, scratch)
}

#[test]
fn a_script_can_signal_its_own_group() {
    let cluster = ServerSet::start(1);
    for (name, cleanup) in [("script", "kill -- -$$"), ("script", "kill 0"), ("setsid", "kill 0")] {
        let last_step = format!("trap '' TERM; trap '{cleanup}' EXIT");
        let (running, scratch) = start(&cluster, "", name, &last_step);

        let output = running.end();

        assert_eq!((code(&output), err(&output).as_str()), (0, ""), "{name}: {cleanup}");
        assert_eq!(scratch.read("worker.signals"), "TERM\n", "{name}: {cleanup}");
    }
}

#[test]
fn an_argument_setsid_that_is_never_run_spares_no_work() {
    let cluster = ServerSet::start(1);
    let (mut running, scratch) = start(&cluster, "", "setsid", "true");

    running.wait_for_stderr("keeping the lock");

    assert_eq!(code(&stop(running)), exit::TERMINATED);
    assert_eq!(scratch.read("worker.signals"), "TERM\n");
}

#[test]
fn a_stop_reaches_a_group_that_the_command_does_not_lead() {
    for signal in [SIGTERM, SIGKILL] {
        let cluster = ServerSet::start(1);
        let (running, scratch) = start(&cluster, "--ttl 1m", "setsid", "wait");

        running.signal(signal);

        eventually("the worker has ended", || !is_alive(scratch.pid("worker")));
        assert_eq!(scratch.read("worker.signals"), "TERM\n", "{signal}");
    }
}

#[test]
fn the_watchdog_signals_only_a_main_process_that_leads_no_group() {
    let cluster = ServerSet::start(1);
    let last_step = "trap ': > told; exit' TERM; echo > trapped; wait";
    let (running, scratch) = start(&cluster, "--signal-main-only", "setsid", last_step);
    eventually("the trap is set", || scratch.read("trapped").ends_with('\n'));

    running.signal(SIGKILL);

    eventually("the worker has ended", || !is_alive(scratch.pid("worker")));
    assert!(scratch.path("told").exists() && scratch.read("worker.signals").is_empty());
}
