//! Sends each signal to the bare command, to a holder and to a standby, in each setting, and
//! compares the effects.
//!
//! [`expected_of_holder`] and [`expected_of_standby`] have the only differences that are allowed.
//! The [parent module](super) gives the reason for each.

use harness::Poller;
use nix::sys::signal::Signal::{self, *};
use nix::sys::signal::kill;

use super::support::{Host, Job, PLAIN, Process, RECORDING, Setting, State, state};
use crate::support::TIMEOUT;

/// SIGALRM stands for the signals that `run` does not handle.
const SIGNALS: [Signal; 14] = [
    SIGCONT, SIGWINCH, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGTSTP, SIGTTIN,
    SIGTTOU, SIGSTOP, SIGALRM, SIGKILL,
];

/// The TTL outlasts any suspension in these tests, and the watchdog does not wait long before it
/// kills.
const TIMES: &str = "--ttl 2m --grace 100ms";

#[derive(Clone, Debug, PartialEq, Eq)]
struct Effect {
    /// What the shell or supervisor sees.
    job: State,
    main: Process,
    child: Process,
}

impl Effect {
    fn of(job: &Job) -> Self {
        Self { job: state(job.pid), main: job.main(), child: job.child() }
    }

    fn all(state: State) -> Self {
        Self { job: state, main: Process::new(state, &[]), child: Process::new(state, &[]) }
    }

    fn leaves_all_running(&self) -> bool {
        [self.job, self.main.state, self.child.state] == [State::Running; 3]
    }
}

/// The effect of each signal on the bare command, if it is sent to the main process alone or to the
/// child too.
fn bare_effects(
    host: &Host,
    program: &str,
    reaches_child: impl Fn(Signal) -> bool,
) -> [Effect; SIGNALS.len()] {
    let mut running = None;
    SIGNALS.map(|signal| {
        let job = running.take().unwrap_or_else(|| host.start_bare(program));
        job.forget_signals();
        if reaches_child(signal) {
            kill(job.child_pid(), signal).expect("send a signal");
        }
        job.signal(signal);
        job.settle();
        let effect = Effect::of(&job);
        running = effect.leaves_all_running().then_some(job);
        effect
    })
}

fn expected_of_holder(bare: Effect, signal: Signal, setting: Setting) -> Effect {
    match signal {
        // These act on `run` itself. If it dies, the watchdog ends the command.
        SIGSTOP => Effect { job: State::Suspended, ..Effect::all(State::Running) },
        SIGALRM | SIGKILL => Effect::all(State::Ended),
        // The shell starts `run` with these ignored, so it passes none on, even to a command that
        // has a handler.
        SIGTSTP | SIGTTIN | SIGTTOU if setting == Setting::Substitution => {
            Effect::all(State::Running)
        }
        // `run` stops a child that the main process has left behind.
        _ if bare.main.state == State::Ended => Effect::all(State::Ended),
        _ => bare,
    }
}

fn expected_of_standby(bare: State, signal: Signal, setting: Setting) -> State {
    match signal {
        // These are meant for a server that does not run yet.
        SIGUSR1 | SIGUSR2 => State::Running,
        SIGTSTP if !setting.has_terminal() => State::Running,
        SIGTTIN | SIGTTOU if setting != Setting::Background => State::Running,
        _ => bare,
    }
}

/// Asserts that the job comes to show `expected`, and stays at that.
#[track_caller]
fn assert_settles<T: PartialEq + std::fmt::Debug>(
    job: &Job,
    observe: impl Fn() -> T,
    expected: &T,
    case: &str,
) {
    let _ = Poller::new(TIMEOUT).block_until(|| observe() == *expected);
    job.settle();
    assert_eq!(observe(), *expected, "{case}");
}

fn compare_holder(host: &Host, program: &str, flags: &str, bare: [Effect; SIGNALS.len()]) {
    let mut running = None;
    for (signal, bare) in SIGNALS.into_iter().zip(bare) {
        // The watchdog's own signals have their test beside the servers'.
        if program == RECORDING && matches!(signal, SIGALRM | SIGKILL) {
            continue;
        }
        let case = format!("{signal} to a holder of `{program}` with `{flags}`");
        let expected = expected_of_holder(bare, signal, host.setting);
        let job = running
            .take()
            .unwrap_or_else(|| host.start_holder(&format!("{TIMES} {flags}"), program));
        job.forget_signals();

        job.signal(signal);

        assert_settles(&job, || Effect::of(&job), &expected, &case);
        if expected.job == State::Suspended && program == PLAIN {
            job.signal(SIGCONT);
            assert_settles(&job, || Effect::of(&job), &Effect::all(State::Running), &case);
        }
        running = expected.leaves_all_running().then_some(job);
    }
}

fn compare_standby(host: &Host, bare: &[Effect]) {
    let mut waiting = None;
    for (signal, bare) in SIGNALS.into_iter().zip(bare) {
        let expected = expected_of_standby(bare.job, signal, host.setting);
        let job = waiting.take().unwrap_or_else(|| host.start_standby());

        job.signal(signal);

        assert_settles(&job, || state(job.pid), &expected, &format!("{signal} to a standby"));
        waiting = (expected == State::Running).then_some(job);
    }
}

fn compare(setting: Setting) {
    let Some(host) = Host::new(setting) else { return };
    for program in [RECORDING, PLAIN] {
        let to_main = bare_effects(&host, program, |_| false);
        if program == PLAIN {
            compare_standby(&host, &to_main);
        }
        compare_holder(&host, program, "--signal-main-only", to_main);

        // By default, `run` signals the child too.
        let to_group = bare_effects(&host, program, |signal| !matches!(signal, SIGTTIN | SIGTTOU));
        compare_holder(&host, program, "", to_group);
    }
}

#[test]
fn signals_act_as_on_the_bare_command_in_a_terminal() {
    compare(Setting::Terminal);
}

#[test]
fn signals_act_as_on_the_bare_command_in_a_pipeline() {
    compare(Setting::Pipeline);
}

#[test]
fn signals_act_as_on_the_bare_command_in_a_command_substitution() {
    compare(Setting::Substitution);
}

#[test]
fn signals_act_as_on_the_bare_command_in_a_background_job() {
    compare(Setting::Background);
}

#[test]
fn signals_act_as_on_the_bare_command_under_a_supervisor() {
    compare(Setting::Supervisor);
}

#[test]
fn signals_act_as_on_the_bare_command_in_its_own_session() {
    compare(Setting::OwnSession);
}
