//! A server with a subprocess, and its standby, under a supervisor.

use harness::prefixed;
use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR2};
use nix::sys::signal::kill;

use super::support::{Host, Process, RECORDING, SERVER, Setting, State, state};
use crate::support::eventually;

fn supervised() -> Host {
    Host::new(Setting::Supervisor).expect("it needs no terminal")
}

#[test]
fn a_task_survives_the_stop_signal_of_its_server_and_keeps_the_lock() {
    let host = supervised();
    let job = host.start_holder("--signal-main-only", SERVER);

    job.signal(SIGTERM);
    eventually("the server is told", || job.main().signals == [SIGTERM]);
    job.settle();

    assert_eq!((job.child().state, state(job.pid)), (State::Running, State::Running));
    assert!(host.cluster[0].exists(&prefixed(&job.key)));

    kill(job.main_pid(), SIGKILL).expect("send a signal");
    eventually("the server's death ends the task", || job.child().state == State::Ended);
    eventually("the lock is released", || !host.cluster[0].exists(&prefixed(&job.key)));
}

#[test]
fn a_signal_that_a_server_takes_as_a_command_suspends_nothing() {
    let host = supervised();
    for (flags, signal) in [("--signal-main-only", SIGTSTP), ("", SIGTTIN), ("", SIGTTOU)] {
        let job = host.start_holder(flags, SERVER);

        job.signal(signal);
        job.settle();

        assert_eq!(
            (job.child().state, state(job.pid)),
            (State::Running, State::Running),
            "{signal}"
        );
        eventually("the server is told", || job.main() == Process::new(State::Running, &[signal]));
    }
}

#[test]
fn a_standby_takes_over_after_signals_of_job_control() {
    let host = supervised();
    let job = host.start_standby();

    for signal in [SIGTSTP, SIGTTIN, SIGTTOU] {
        job.signal(signal);
        job.settle();
        assert_eq!(state(job.pid), State::Running, "{signal}");
    }
    host.cluster.command(&["DEL", &prefixed(&job.key)]);

    job.wait_for_command();
}

/// SIGCONT lets suspended processes finish.
#[test]
fn only_the_server_gets_the_signal_for_a_lost_lock_but_all_are_killed() {
    let host = supervised();
    for is_run_killed in [false, true] {
        let job =
            host.start_holder("--ttl 8s --grace 3s --signal USR2 --signal-main-only", RECORDING);

        if is_run_killed {
            job.signal(SIGKILL);
        } else {
            host.cluster.command(&["SET", &prefixed(&job.key), "thief"]);
        }

        eventually("all are killed", || [job.main().state, job.child().state] == [State::Ended; 2]);
        assert!(job.main().signals.contains(&SIGUSR2), "{:?}", job.main());
        assert_eq!(job.child().signals, [SIGCONT], "run was killed: {is_run_killed}");
    }
}
