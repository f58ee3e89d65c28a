//! A process that `run` waits for is stopped with its descendants, in whatever session. A service
//! that `run` has only adopted goes on.

use std::process::Command;

use harness::ServerSet;
use nix::sys::signal::Signal::{SIGCONT, SIGHUP, SIGKILL, SIGSTOP, SIGTERM};
use nix::unistd::Pid;

use super::programs::{Caller, Subject, start};
use crate::support::*;

/// What ends the wait for a script's background job. Only in `Failure` has the script failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Revoke,
    MaxHold,
    Term,
    Hangup,
    KilledRun,
    PausedRun,
    /// As `run` advises if a process outlasts SIGTERM.
    TermThenKill,
    Failure,
}

const PYTHON: &str =
    "python3 -c 'import subprocess; subprocess.run(\"./worker\", start_new_session=True)'";

/// Background jobs that wait for a worker in another session.
fn jobs(ending: Ending) -> Vec<String> {
    let mut jobs = vec![
        format!("{PYTHON} &"),
        // The job is outside the command's group, and its worker is two sessions away.
        "timeout 1h setsid --wait sh -c 'setsid --wait ./worker; :' &".to_owned(),
        // A filter that ends only with its input, which the worker keeps open.
        "exec 3> >(trap '' TERM HUP; cat); (setsid --wait ./worker; :) &".to_owned(),
    ];
    if ending == Ending::Hangup {
        // su blocks SIGHUP, and so goes on under the lock.
        return jobs;
    }
    if rustix::process::geteuid().is_root() {
        // For root, su would keep the session.
        jobs.push("chmod 777 .; su nobody -s /bin/sh -c './worker; :' &".to_owned());
    } else {
        harness::skip("su needs root");
    }
    jobs
}

/// A script that has started a service and a background job, and has ended.
struct Deploy {
    running: Running,
    cluster: ServerSet,
    scratch: Scratch,
    ending: Ending,
    case: String,
}

impl Deploy {
    fn start(ending: Ending, steps: &str) -> Self {
        let flags = if ending == Ending::MaxHold { "--max-hold 20s --grace 3s" } else { "" };
        Self::start_with(ending, flags, steps)
    }

    fn start_with(ending: Ending, flags: &str, steps: &str) -> Self {
        let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
        let script = format!(
            "setsid -f ./service; {steps}
            until [ -s subject ] && [ -s service.pid ]; do sleep 0.2; done; exit {}",
            i32::from(ending == Ending::Failure)
        );
        let mut running = start(&cluster, &scratch, Caller::Plain, flags, &script);

        let sign = if ending == Ending::Failure { "sending SIGTERM" } else { "keeping the lock" };
        running.wait_for_stderr(sign);
        Self { running, cluster, scratch, ending, case: format!("{ending:?}: {steps}") }
    }

    fn begin_stop(&self) {
        match self.ending {
            Ending::Revoke => drop(call(&self.cluster, "revoke job", 0)),
            Ending::Term | Ending::TermThenKill => self.running.signal(SIGTERM),
            Ending::Hangup => self.running.signal(SIGHUP),
            Ending::KilledRun => self.running.signal(SIGKILL),
            Ending::PausedRun => self.running.signal(SIGSTOP),
            Ending::MaxHold | Ending::Failure => {}
        }
    }

    /// Waits for the worker's SIGTERM, which it outlasts under the lock.
    fn await_signal(&mut self) {
        self.running.wait_until(&self.case, || !self.scratch.read("subject.signals").is_empty());
        assert!(self.cluster[0].exists("locks:job"), "{}", self.case);
    }

    /// Carries the ending out, and checks that the worker has ended and the service goes on.
    fn assert_only_work_is_stopped(mut self) {
        let [worker, service] = ["subject", "service.pid"].map(|file| self.scratch.pid(file));

        self.begin_stop();
        match self.ending {
            Ending::Term | Ending::Hangup | Ending::Failure => {
                self.await_signal();
                std::fs::remove_file(self.scratch.path("subject")).expect("remove a file");
            }
            Ending::TermThenKill => {
                self.await_signal();
                self.running.signal(SIGKILL);
            }
            Ending::PausedRun => {
                eventually(&self.case, || !is_alive(worker));
                self.running.signal(SIGCONT);
            }
            Ending::Revoke | Ending::MaxHold | Ending::KilledRun => {}
        }

        let output = self.running.end();
        let case = format!("{}: {output:?}", self.case);
        match exit_code(self.ending) {
            Some(expected) => assert!(code(&output) == expected && !is_alive(worker), "{case}"),
            // The watchdog does not wait for those that it has killed.
            None => eventually(&case, || !is_alive(worker)),
        }
        assert!(is_alive(service) && self.scratch.read("service.pid.signals").is_empty(), "{case}");
    }
}

fn exit_code(ending: Ending) -> Option<i32> {
    match ending {
        Ending::Revoke | Ending::PausedRun => Some(exit::LOST),
        Ending::MaxHold => Some(exit::TIMED_OUT),
        Ending::Term => Some(exit::TERMINATED),
        Ending::Hangup => Some(exit::SIGNALLED + SIGHUP as i32),
        Ending::Failure => Some(1),
        Ending::KilledRun | Ending::TermThenKill => None,
    }
}

/// `pg_ctl` is the parent of its server until that is ready.
fn check_beside_postgres(ending: Ending) {
    let script = harness::top().join("scripts/postgres.sh");
    let found = Command::new(&script).arg("find").output().expect("the script runs");
    if !found.status.success() {
        return harness::skip("needs PostgreSQL");
    }
    let database = Scratch::new();
    let mut init = Command::new(&script);
    init.arg("init").arg(database.dir());
    assert_eq!(code(&run_to_end(init)), 0);

    let steps = format!(
        "REDQUORUM_POSTGRES='{}' '{}' start '{}'; {PYTHON} &",
        out(&found).trim(),
        script.display(),
        database.dir().display()
    );
    let deploy = Deploy::start(ending, &steps);
    let state = || database.read("data/postmaster.pid");
    let pid = state().lines().next().expect("a server").parse().expect("a process ID");
    let server = Subject(Pid::from_raw(pid));

    deploy.assert_only_work_is_stopped();

    assert!(is_alive(server.0) && state().contains("ready"), "{ending:?}: {}", state());
}

fn check(ending: Ending) {
    std::thread::scope(|scope| {
        for job in jobs(ending) {
            scope.spawn(move || Deploy::start(ending, &job).assert_only_work_is_stopped());
        }
        check_beside_postgres(ending);
    });
}

#[test]
fn a_revocation_stops_a_jobs_descendants_and_no_service() {
    check(Ending::Revoke);
}

#[test]
fn max_hold_stops_a_jobs_descendants_and_no_service() {
    check(Ending::MaxHold);
}

#[test]
fn sigterm_stops_a_jobs_descendants_and_no_service() {
    check(Ending::Term);
}

#[test]
fn a_hangup_stops_a_jobs_descendants_and_no_service() {
    check(Ending::Hangup);
}

#[test]
fn a_failure_stops_a_jobs_descendants_and_no_service() {
    check(Ending::Failure);
}

#[test]
fn the_watchdog_of_a_killed_run_stops_a_jobs_descendants_and_no_service() {
    check(Ending::KilledRun);
}

/// A busy machine has the same effect as this grace period.
#[test]
fn the_watchdog_stops_a_jobs_descendants_even_if_its_scan_outlasts_the_grace_period() {
    let start = |job| Deploy::start_with(Ending::KilledRun, "--grace 0s", job);
    let jobs = jobs(Ending::KilledRun);
    std::thread::scope(|scope| {
        for job in &jobs {
            scope.spawn(move || start(job).assert_only_work_is_stopped());
        }
    });
}

#[test]
fn the_watchdog_of_a_paused_run_stops_a_jobs_descendants_and_no_service() {
    check(Ending::PausedRun);
}

#[test]
fn the_watchdog_stops_the_descendants_that_an_earlier_stop_has_orphaned() {
    check(Ending::TermThenKill);
}

#[test]
fn a_session_that_begins_during_the_grace_period_is_killed_too() {
    let job = "(trap 'setsid --wait sh -c \"echo \\$\\$ > late; ./worker\"' TERM
        echo $BASHPID > subject; while [ -e step ]; do sleep 0.1; done) &";
    std::thread::scope(|scope| {
        for ending in [Ending::MaxHold, Ending::KilledRun] {
            scope.spawn(move || {
                let deploy = Deploy::start(ending, job);

                deploy.begin_stop();
                deploy.running.end();

                let late = deploy.scratch.pid("late");
                eventually(&deploy.case, || !is_alive(late));
            });
        }
    });
}
