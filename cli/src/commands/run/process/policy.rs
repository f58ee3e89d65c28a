//! What `run` does about each signal, about a command that is suspended, and about each process
//! that the command leaves behind.
//!
//! The aim is that the command behaves as it does without `run`. These functions only decide: they
//! make no system calls, so the tests can try every case. The manual lists the differences that
//! remain, under "Signals and terminals".

use std::time::Duration;

use nix::sys::signal::Signal;

use super::exit_status::Ended;
use crate::signals::startup::TERMINATION_SIGNALS;

/// How long a script's processes may take to end by themselves, as a log's filter or a mail does,
/// or to leave the session, as `setsid -f ./service` in its last line does.
pub const SETTLE_TIME: Duration = Duration::from_secs(5);

/// How far the command has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// There is no command: `run` waits for the lock, or releases it.
    Standby,
    /// The command's own process runs, and signals are meant for these recipients.
    Running(Recipients),
    /// That process has ended, and `run` waits for those that it started.
    Outlived,
    /// The same without `--wait-for-all`: those are expected to end.
    Draining,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipients {
    /// The command's own process.
    Main,
    /// The command's process group.
    Group,
}

/// Where the shell's job stands. It consists of `run`'s process group and the command's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    NoTerminal,
    Foreground,
    Background,
}

/// The surroundings of `run` at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    pub place: Place,
    /// Whether a shell or a supervisor in the same session could resume `run`.
    pub can_be_resumed: bool,
    /// Whether `run`'s process group has other programs, such as the pager of a pipeline.
    pub has_peers: bool,
    /// Whether the job has lost its shell, so that nothing can put it in the foreground.
    pub is_orphaned: bool,
    /// Whether the command has ever had the terminal.
    pub has_lent_terminal: bool,
}

/// The response to a signal that `run` has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Ignore,
    Exit,
    Suspend,
    Forward(Recipients),
    /// Sends SIGTERM to all remaining processes.
    StopRemaining,
    /// Returns the terminal to `run`'s peers, and resumes them.
    ShareTerminal,
}

/// The response to a suspension of the command's own process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Leaves the command suspended, and goes on renewing the lock.
    Wait,
    Resume,
    /// Puts the command in the foreground, and resumes it.
    LendTerminal,
    /// Suspends `run` too, so that its parent sees the suspension.
    SuspendSelf,
    /// Suspends `run` and its peers, which have missed a signal from the terminal.
    SuspendJob,
    /// Stops the command, which would otherwise keep the lock for ever.
    Stop,
}

/// How the command's own process has ended, and under which flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MainExit {
    pub ended: Ended,
    /// Who got the signals until then.
    pub recipients: Recipients,
    /// Whether one of them could only mean "stop".
    pub is_demanded: bool,
    pub waits_for_all: bool,
}

impl MainExit {
    /// How soon the rest of the group needs SIGTERM. `None` if it may finish its work, or has
    /// already been asked to stop.
    pub fn stop_delay(self) -> Option<Duration> {
        if self.recipients == Recipients::Main {
            return (self.is_demanded || !self.waits_for_all).then_some(Duration::ZERO);
        }
        // A termination signal has probably reached the whole group, and a second one aborts many a
        // cleanup.
        if self.is_demanded || self.waits_for_all {
            return None;
        }
        match self.ended {
            Ended::Code(0) => None,
            Ended::Code(_) => Some(SETTLE_TIME),
            Ended::Signal(_) if self.has_lost_its_reader() => Some(SETTLE_TIME),
            Ended::Signal(_) => self.ended.is_crash().then_some(Duration::ZERO),
        }
    }

    /// Which of the remaining processes are unfinished work, unless `run` was asked to stop. A
    /// signal that `run` did not receive, such as Ctrl-C, shows only in the exit status.
    pub fn unfinished_work(self) -> Drain {
        if self.recipients == Recipients::Main {
            return Drain::All;
        }
        match self.ended {
            Ended::Code(0) => Drain::Jobs,
            Ended::Code(_) if !self.ended.is_crash() => Drain::Session,
            Ended::Signal(_) if self.has_lost_its_reader() => Drain::Session,
            // A service cannot be told from a worker under `su -c`.
            Ended::Code(_) | Ended::Signal(_) => Drain::All,
        }
    }

    /// As after `| head`, which is an ordinary failure.
    fn has_lost_its_reader(self) -> bool {
        self.ended.signal() == Some(Signal::SIGPIPE)
    }
}

/// The processes that keep the lock after the command's own has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drain {
    /// After a success: those that are still in `run`'s session. A process group would be too
    /// narrow: `timeout`, GNU parallel and ninja make new ones for their work. A later stop
    /// reaches only those and their descendants, or it would undo what the command has achieved.
    Jobs,
    /// The same after a failure, when they are asked to stop.
    Session,
    /// Those too that have left the session.
    All,
}

/// What the system shows of one of the command's processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observation {
    /// A member of the command's group whose parent is not `run`.
    Member { is_zombie: bool },
    /// A child of `run`: the command's own process, or an adopted orphan. Even a zombie counts
    /// until it is reaped, because it may have left children that were not seen yet.
    Child { is_in_session: bool, is_sleep: bool },
}

/// What one of the command's processes means for the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It is in the command's session, and keeps the lock.
    Work,
    /// A `sleep` that has lost its parent, as when a script kills the subshell of its timeout.
    /// Nothing follows it, so a success does not wait for it.
    Timer,
    /// It has left the session, so it is probably a service.
    Detached,
    /// The same after a success, when no stop may reach it.
    Spared,
    /// It has ended, and its parent may never reap it.
    Zombie,
}

impl Role {
    pub fn is_work(self) -> bool {
        self == Self::Work
    }

    /// Whether it lives in the command's session. Even a timer can keep a filter waiting.
    pub fn is_in_session(self) -> bool {
        matches!(self, Self::Work | Self::Timer)
    }

    /// Whether a stop of the command signals it, and waits for it.
    pub fn is_stoppable(self) -> bool {
        matches!(self, Self::Work | Self::Timer | Self::Detached)
    }

    /// Whether it can still have an effect.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Work | Self::Detached | Self::Spared)
    }
}

/// Decides on a process. `ended` is the result of the command's own process, once it has one.
pub fn classify(process: Observation, ended: Option<Ended>, spares_detached: bool) -> Role {
    match process {
        Observation::Member { is_zombie: true } => Role::Zombie,
        Observation::Child { is_in_session: false, .. } if spares_detached => Role::Spared,
        Observation::Child { is_in_session: false, .. } => Role::Detached,
        // A failure stops it like the rest, since it keeps the command's output open.
        Observation::Child { is_sleep: true, .. } if ended == Some(Ended::Code(0)) => Role::Timer,
        Observation::Member { .. } | Observation::Child { .. } => Role::Work,
    }
}

/// Whether the signal can only mean "stop". Many programs reload on SIGHUP instead.
pub fn demands_exit(signal: Signal) -> bool {
    matches!(signal, Signal::SIGINT | Signal::SIGQUIT | Signal::SIGTERM)
}

/// Whether a forwarded signal ends a process that does not handle it.
pub fn ends_by_default(signal: Signal) -> bool {
    TERMINATION_SIGNALS.contains(&signal) || matches!(signal, Signal::SIGUSR1 | Signal::SIGUSR2)
}

/// Whether the terminal sends this signal to a process group that uses it from the background.
pub fn asks_for_terminal(signal: Signal) -> bool {
    matches!(signal, Signal::SIGTTIN | Signal::SIGTTOU)
}

pub fn on_signal(signal: Signal, stage: Stage, setting: Setting) -> Action {
    match stage {
        Stage::Standby => on_signal_to_standby(signal, setting),
        _ if asks_for_terminal(signal) => on_terminal_signal(stage, setting),
        Stage::Running(recipients) => Action::Forward(recipients),
        // Forwarding would not do: daemons have left the group, and a shell's background processes
        // ignore SIGINT.
        Stage::Draining if demands_exit(signal) => Action::StopRemaining,
        // `run` follows only a suspension of the command's own process, so the shell would not
        // return.
        Stage::Draining if signal == Signal::SIGTSTP => Action::Ignore,
        Stage::Outlived | Stage::Draining => Action::Forward(Recipients::Group),
    }
}

fn on_signal_to_standby(signal: Signal, setting: Setting) -> Action {
    if TERMINATION_SIGNALS.contains(&signal) {
        return Action::Exit;
    }
    let is_job_control = match setting.place {
        // The signal was meant for a server, as SIGTSTP quiets Sidekiq. Nobody would resume the
        // standby.
        Place::NoTerminal => false,
        Place::Foreground => signal == Signal::SIGTSTP,
        Place::Background => signal == Signal::SIGTSTP || asks_for_terminal(signal),
    };
    if is_job_control && setting.can_be_resumed { Action::Suspend } else { Action::Ignore }
}

/// Decides on SIGTTIN or SIGTTOU for a holder. `run` never causes these itself, so they come from
/// the terminal only if it has peers.
fn on_terminal_signal(stage: Stage, setting: Setting) -> Action {
    if setting.has_peers && setting.place == Place::Foreground && setting.has_lent_terminal {
        return Action::ShareTerminal;
    }
    let Stage::Running(recipients) = stage else { return Action::Ignore };
    if setting.has_peers && setting.place == Place::Background {
        return Action::Forward(recipients);
    }
    // Servers take these signals as commands. Their subprocesses would be suspended, and never
    // resumed.
    Action::Forward(Recipients::Main)
}

/// The signal for which the command's SIGSTOP stands. A nested `run`, runuser and top handle or
/// block the terminal's signals, and then suspend themselves with SIGSTOP. Before that, a nested
/// `run` takes back the terminal if it has lent it.
pub fn nested_suspension(
    forwarded: Option<Signal>,
    place: Place,
    command_has_terminal: bool,
) -> Signal {
    match forwarded {
        Some(signal) => signal,
        None if place == Place::NoTerminal => Signal::SIGSTOP,
        None if command_has_terminal => Signal::SIGTSTP,
        None => Signal::SIGTTIN,
    }
}

/// Decides on a command that was suspended `by` a signal, which `run` may have forwarded.
pub fn on_suspension(by: Signal, was_forwarded: bool, setting: Setting) -> Reaction {
    if by == Signal::SIGSTOP {
        // Another process, such as a debugger, has suspended only the command, and will resume it.
        return Reaction::Wait;
    }
    let needs_terminal =
        asks_for_terminal(by) && !was_forwarded && setting.place != Place::NoTerminal;
    if needs_terminal && setting.place == Place::Foreground {
        return Reaction::LendTerminal;
    }
    if setting.can_be_resumed {
        return if was_forwarded { Reaction::SuspendSelf } else { Reaction::SuspendJob };
    }
    if !needs_terminal {
        // Without `run`, the kernel would have discarded the signal.
        return Reaction::Resume;
    }
    // The command would be suspended again at once. In an orphaned job, the bare command gets EIO
    // instead.
    if setting.is_orphaned { Reaction::Stop } else { Reaction::Wait }
}

#[cfg(test)]
mod tests {
    use Signal::{SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU};

    use super::super::signals::HANDLED;
    use super::*;

    const HOLDING: [Stage; 4] = [
        Stage::Running(Recipients::Main),
        Stage::Running(Recipients::Group),
        Stage::Outlived,
        Stage::Draining,
    ];

    fn settings() -> Vec<Setting> {
        let mut settings = Vec::new();
        for place in [Place::NoTerminal, Place::Foreground, Place::Background] {
            for can_be_resumed in [false, true] {
                for has_peers in [false, true] {
                    for has_lent_terminal in [false, true] {
                        let is_orphaned = false;
                        settings.push(Setting {
                            place,
                            can_be_resumed,
                            has_peers,
                            is_orphaned,
                            has_lent_terminal,
                        });
                    }
                }
            }
        }
        settings
    }

    fn cases() -> impl Iterator<Item = (Signal, Setting)> {
        settings().into_iter().flat_map(|setting| HANDLED.map(|signal| (signal, setting)))
    }

    #[test]
    fn only_a_success_spares_a_service_or_ignores_an_orphaned_sleep() {
        use Role::{Detached, Spared, Timer, Work, Zombie};

        let child = |is_in_session, is_sleep| Observation::Child { is_in_session, is_sleep };
        // The command runs, has failed, has exited with 0 after a stop, or has succeeded.
        let [failure, success] = [1, 0].map(|code| Some(Ended::Code(code)));
        let stages = [(None, false), (failure, false), (success, false), (success, true)];
        for (process, expected) in [
            (Observation::Member { is_zombie: false }, [Work; 4]),
            (Observation::Member { is_zombie: true }, [Zombie; 4]),
            (child(true, false), [Work; 4]),
            (child(true, true), [Work, Work, Timer, Timer]),
            (child(false, false), [Detached, Detached, Detached, Spared]),
            (child(false, true), [Detached, Detached, Detached, Spared]),
        ] {
            let roles = stages.map(|(ended, spares)| classify(process, ended, spares));
            assert_eq!(roles, expected, "{process:?}");
        }
    }

    #[test]
    fn a_standby_is_suspended_only_by_the_job_control_of_a_terminal() {
        for case @ (signal, setting) in cases() {
            let expected = match (signal, setting.place) {
                _ if TERMINATION_SIGNALS.contains(&signal) => Action::Exit,
                (SIGTSTP, Place::Foreground) | (SIGTSTP | SIGTTIN | SIGTTOU, Place::Background)
                    if setting.can_be_resumed =>
                {
                    Action::Suspend
                }
                _ => Action::Ignore,
            };
            assert_eq!(on_signal(signal, Stage::Standby, setting), expected, "{case:?}");
        }
    }

    #[test]
    fn no_signal_itself_suspends_or_ends_a_holder() {
        for case @ (signal, setting) in cases() {
            for stage in HOLDING {
                let action = on_signal(signal, stage, setting);
                assert!(!matches!(action, Action::Suspend | Action::Exit), "{stage:?} {case:?}");
            }
        }
    }

    #[test]
    fn a_running_command_gets_each_signal_unless_a_peer_may_need_the_terminal() {
        for case @ (signal, setting) in cases() {
            let Setting { place, has_peers, has_lent_terminal, .. } = setting;
            for recipients in [Recipients::Main, Recipients::Group] {
                let expected = match (signal, place) {
                    (SIGTTIN | SIGTTOU, Place::Foreground) if has_peers && has_lent_terminal => {
                        Action::ShareTerminal
                    }
                    (SIGTTIN | SIGTTOU, Place::Background) if has_peers => {
                        Action::Forward(recipients)
                    }
                    (SIGTTIN | SIGTTOU, _) => Action::Forward(Recipients::Main),
                    _ => Action::Forward(recipients),
                };
                assert_eq!(
                    on_signal(signal, Stage::Running(recipients), setting),
                    expected,
                    "{case:?}"
                );
            }
        }
    }

    /// Its PID may have been reused.
    #[test]
    fn a_main_process_that_has_ended_gets_no_signal_but_the_rest_can_be_stopped() {
        for case @ (signal, setting) in cases() {
            for stage in [Stage::Outlived, Stage::Draining] {
                let action = on_signal(signal, stage, setting);
                let reaches_all =
                    matches!(action, Action::Forward(Recipients::Group) | Action::StopRemaining);
                assert_ne!(action, Action::Forward(Recipients::Main), "{stage:?} {case:?}");
                let is_ignored =
                    asks_for_terminal(signal) || (stage, signal) == (Stage::Draining, SIGTSTP);
                assert_eq!(reaches_all, !is_ignored, "{stage:?} {case:?}");
            }
        }
    }

    #[test]
    fn a_nested_run_stands_for_the_signal_that_suspended_its_command() {
        for (place, command_has_terminal, unforwarded) in [
            (Place::NoTerminal, false, SIGSTOP),
            (Place::Foreground, true, SIGTSTP),
            (Place::Foreground, false, SIGTTIN),
            (Place::Background, false, SIGTTIN),
        ] {
            assert_eq!(nested_suspension(None, place, command_has_terminal), unforwarded);
            for signal in [SIGTSTP, SIGTTIN, SIGTTOU] {
                assert_eq!(nested_suspension(Some(signal), place, command_has_terminal), signal);
            }
        }
    }

    #[test]
    fn an_orphaned_job_is_stopped_only_if_it_needs_the_terminal_in_the_background() {
        for other in settings().into_iter().filter(|setting| !setting.can_be_resumed) {
            let orphaned = Setting { is_orphaned: true, ..other };
            for by in [SIGTSTP, SIGTTIN, SIGTTOU, SIGSTOP] {
                for was_forwarded in [false, true] {
                    let expected = match (by, was_forwarded, orphaned.place) {
                        (SIGTTIN | SIGTTOU, false, Place::Background) => Reaction::Stop,
                        _ => on_suspension(by, was_forwarded, other),
                    };
                    assert_eq!(
                        on_suspension(by, was_forwarded, orphaned),
                        expected,
                        "{by} {orphaned:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_suspended_command_is_resumed_or_its_suspension_shows() {
        for setting in settings() {
            for by in [SIGTSTP, SIGTTIN, SIGTTOU, SIGSTOP] {
                for was_forwarded in [false, true] {
                    let expected = match (by, was_forwarded, setting.place, setting.can_be_resumed)
                    {
                        (SIGSTOP, ..) => Reaction::Wait,
                        (SIGTTIN | SIGTTOU, false, Place::Foreground, _) => Reaction::LendTerminal,
                        (SIGTTIN | SIGTTOU, false, Place::Background, false) => Reaction::Wait,
                        (.., false) => Reaction::Resume,
                        (_, true, ..) => Reaction::SuspendSelf,
                        (_, false, ..) => Reaction::SuspendJob,
                    };
                    let reaction = on_suspension(by, was_forwarded, setting);
                    assert_eq!(reaction, expected, "{by} forwarded: {was_forwarded} {setting:?}");
                }
            }
        }
    }
}
