//! The second dimension of the table of [real programs](super::programs): how `run`'s wait ends.
//! Each leftover has a detached service beside it.
//!
//! Without `setsid` before the command, the script has succeeded, and `run` waits for its leftover.
//! With `setsid` there is no such wait, so `run` still waits for the script itself.

use std::process::Command;

use harness::ServerSet;
use nix::sys::signal::Signal::{SIGINT, SIGKILL, SIGTERM};
use nix::sys::signal::kill;

use super::programs::{Caller, Kind, for_each_row, start};
use crate::support::*;
use crate::terminal::Terminal;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    ByItself,
    MaxHold,
    Term,
    CtrlC,
    LostLock,
    KilledRun,
}

const TRAP_CODE: i32 = 3;

/// One row, whose step has been killed.
struct Deploy {
    running: Running,
    cluster: ServerSet,
    scratch: Scratch,
}

impl Deploy {
    fn start(ending: Ending, caller: Caller, row: &str) -> Self {
        let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
        let last_step = match caller {
            Caller::Setsid => "echo > waiting; while [ -e waiting ]; do sleep 0.1; done",
            Caller::Plain | Caller::WithHelper => "true",
        };
        let script = format!(
            "setsid -f ./service; {row}
            trap 'echo ran > trap; exit {TRAP_CODE}' TERM INT; {last_step}; exit 0"
        );
        let flags = if ending == Ending::MaxHold { "--max-hold 20s --grace 3s" } else { "" };
        let mut running = start(&cluster, &scratch, caller, flags, &script);
        let is_up = |file| scratch.read(file).ends_with('\n');
        eventually(row, || ["subject", "step.pid", "service.pid"].into_iter().all(is_up));

        kill(scratch.pid("step.pid"), SIGKILL).expect("send a signal");
        if caller == Caller::Setsid {
            eventually(row, || is_up("waiting"));
        } else {
            running.wait_for_stderr("keeping the lock");
        }
        Self { running, cluster, scratch }
    }

    fn remove(&self, file: &str) {
        std::fs::remove_file(self.scratch.path(file)).expect("remove a file");
    }

    fn end_wait(&self, ending: Ending, caller: Caller, case: &str) {
        match ending {
            Ending::ByItself if caller == Caller::Setsid => self.remove("waiting"),
            Ending::ByItself => self.remove("subject"),
            Ending::MaxHold => {}
            Ending::LostLock => drop(self.cluster[0].command(&["SET", "locks:job", "thief"])),
            Ending::KilledRun => self.running.signal(SIGKILL),
            Ending::Term | Ending::CtrlC => {
                self.running.signal(if ending == Ending::Term { SIGTERM } else { SIGINT });

                // The worker outlasts SIGTERM, and nothing kills it.
                let sign = if caller == Caller::Setsid { "trap" } else { "subject.signals" };
                eventually(case, || !self.scratch.read(sign).is_empty());
                let is_held = self.cluster[0].exists("locks:job");
                assert!(is_held || !is_alive(self.scratch.pid("subject")), "{case}");
                self.remove("subject");
            }
        }
    }
}

fn exit_code(ending: Ending, caller: Caller) -> Option<i32> {
    match ending {
        Ending::ByItself => Some(0),
        Ending::MaxHold => Some(exit::TIMED_OUT),
        Ending::Term | Ending::CtrlC if caller == Caller::Setsid => Some(TRAP_CODE),
        Ending::Term => Some(exit::TERMINATED),
        Ending::CtrlC => Some(exit::SIGNALLED + SIGINT as i32),
        Ending::LostLock => Some(exit::LOST),
        Ending::KilledRun => None,
    }
}

fn check(ending: Ending, caller: Caller, row: &str) {
    let deploy = Deploy::start(ending, caller, row);
    let [worker, service] = ["subject", "service.pid"].map(|file| deploy.scratch.pid(file));
    let case = format!("{ending:?}, {caller:?}: {row}");

    deploy.end_wait(ending, caller, &case);

    let Deploy { running, scratch, cluster: _cluster } = deploy;
    let output = running.end();
    let case = format!("{case}: {output:?}");
    if let Some(expected) = exit_code(ending, caller) {
        assert_eq!(code(&output), expected, "{case}");
    }

    let has_succeeded = caller != Caller::Setsid || ending == Ending::ByItself;
    if has_succeeded {
        assert!(is_alive(service) && scratch.read("service.pid.signals").is_empty(), "{case}");
    } else {
        eventually(&case, || !is_alive(service));
        assert_eq!(scratch.read("trap"), "ran\n", "{case}");
    }

    match ending {
        // The watchdog cannot find an orphan without the marker, as the manual says.
        Ending::KilledRun if row.contains("env -i") => {}
        // It does not wait for those that it has killed.
        Ending::KilledRun => eventually(&case, || !is_alive(worker)),
        Ending::ByItself => assert_eq!(is_alive(worker), caller == Caller::Setsid, "{case}"),
        _ => assert!(!is_alive(worker), "{case}"),
    }
}

fn check_table(ending: Ending) {
    for_each_row(&[Caller::Plain, Caller::Setsid], |kind, caller, row| {
        if kind == Kind::Work {
            check(ending, caller, row);
        }
    });
}

#[test]
fn services_go_on_if_the_wait_ends_by_itself() {
    check_table(Ending::ByItself);
}

#[test]
fn max_hold_stops_services_only_before_a_success() {
    check_table(Ending::MaxHold);
}

#[test]
fn sigterm_stops_services_only_before_a_success() {
    check_table(Ending::Term);
}

#[test]
fn sigint_stops_services_only_before_a_success() {
    check_table(Ending::CtrlC);
}

#[test]
fn a_lost_lock_stops_services_only_before_a_success() {
    check_table(Ending::LostLock);
}

#[test]
fn the_watchdog_stops_services_only_before_a_success() {
    check_table(Ending::KilledRun);
}

/// The terminal sends Ctrl-C only to its own session.
#[test]
fn under_setsid_a_script_reads_the_terminal_and_gets_ctrl_c() {
    let cluster = ServerSet::start(1);
    let script = "trap \"echo trap ran; exit 3\" INT; echo ready; read word; echo got $word
        while :; do sleep 0.05; done";
    let mut shell = Command::new("bash");
    let run = cli(&cluster, &["run", "job", "--", "setsid", "sh", "-c", script]);
    wrap(shell.args(["-mc", "\"$@\"; echo code $?; sleep 60", "bash"]), &run);
    let Some(terminal) = Terminal::open(shell) else { return harness::skip("no tmux") };
    terminal.shows("ready");
    terminal.enter("yes");
    terminal.shows("got yes");

    terminal.type_in("C-c");

    terminal.shows("trap ran");
    terminal.shows("code 3");
}
