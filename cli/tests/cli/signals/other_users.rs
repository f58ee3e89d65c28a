//! An ordinary account's `run`, whose command starts processes as root. No signal reaches those.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use harness::ServerSet;

use super::leftovers::PROCESS;
use crate::support::*;

const NOBODY: [&str; 3] = ["--reuid=65534", "--regid=65534", "--clear-groups"];

/// A copy of `setpriv` with the set-user-ID bit stands in for `sudo`.
const SUDO: &str = "./setpriv --reuid=0 --regid=0 --clear-groups";

const KEEPS_LOCK: &str = "keeping the lock until they have ended";
const GIVES_UP: &str = "could not be stopped, and is still running";

struct Account {
    cluster: ServerSet,
    scratch: Scratch,
}

impl Account {
    /// `None` if this user cannot become another.
    fn new() -> Option<Self> {
        let account = Self { cluster: ServerSet::start(1), scratch: Scratch::new() };
        fs::write(account.scratch.path("process"), PROCESS).expect("write a file");
        fs::set_permissions(account.scratch.dir(), Permissions::from_mode(0o755)).expect("chmod");

        // Copied by another process, since a file that this one has open cannot be executed.
        let mut install = Command::new("install");
        install.args(["-m", "4755", "/usr/bin/setpriv"]).arg(account.scratch.dir());
        let check = format!("[ $({SUDO} id -u) = 0 ] && \"$0\" --version");
        let check = cli_at("sh", &["-c", &check, env!("CARGO_BIN_EXE_redquorum")]);
        let works = |mut command: Command| command.output().is_ok_and(|it| it.status.success());
        if !works(install) || !works(account.as_nobody(&check)) {
            harness::skip("needs root, setpriv, and a place where every user may run programs");
            return None;
        }
        Some(account)
    }

    fn as_nobody(&self, inner: &Command) -> Command {
        let mut command = Command::new("setpriv");
        wrap(command.args(NOBODY).current_dir(self.scratch.dir()), inner);
        command
    }

    /// Runs a script that reaches `--max-hold`.
    fn run(&self, flags: &str, script: &str) -> Running {
        let mut run = cli(&self.cluster, &["run", "-q", "--max-hold", "5s", "--grace", "100ms"]);
        run.args(flags.split_whitespace());
        run.args(["job", "--", "sh", "-c", &script.replace("sudo", SUDO)]);
        spawn(self.as_nobody(&run))
    }

    #[track_caller]
    fn await_renewal(&self, running: &mut Running) {
        let time_left = || self.cluster[0].pttl("locks:job");
        let mut before = time_left();
        running.wait_until("the lock is renewed", || {
            let now = time_left();
            std::mem::replace(&mut before, now) < now
        });
    }

    fn finish_worker(&self) {
        fs::remove_file(self.scratch.path("worker")).expect("remove a file");
    }
}

fn assert_lock_outlasts_the_worker_of(script: &str) {
    let Some(account) = Account::new() else { return };
    let mut running = account.run("", script);

    running.wait_for_stderr(KEEPS_LOCK);
    account.await_renewal(&mut running);
    call(&account.cluster, "run --nonblock job -- true", exit::HELD);

    let worker = format!("sh (pid {})", account.scratch.pid("worker"));
    account.finish_worker();
    let output = running.end();
    let (messages, case) = (err(&output), format!("{script}: {output:?}"));
    assert!(code(&output) == exit::TIMED_OUT && !account.cluster[0].exists("locks:job"), "{case}");
    let reports: Vec<_> = messages.lines().filter(|line| line.contains(KEEPS_LOCK)).collect();
    assert!(matches!(reports[..], [report] if report.contains(&worker)), "{case}");
}

#[test]
fn the_lock_is_kept_for_work_that_max_hold_cannot_stop() {
    std::thread::scope(|scope| {
        for script in [
            "exec sudo sh process worker",
            "sudo sh process worker; :",
            "timeout 1h sh -c 'sudo sh process worker; :'; :",
            // The worker has a session of its own, and the stop ends its parent.
            "(setsid --wait sudo sh process worker; :); :",
            // After a success, the service neither keeps the lock nor is reported as a survivor.
            "sudo setsid -f sh process service; sudo sh process worker &",
        ] {
            scope.spawn(move || assert_lock_outlasts_the_worker_of(script));
        }
    });
}

#[test]
fn a_revocation_ends_the_wait_for_work_that_cannot_be_stopped() {
    let Some(account) = Account::new() else { return };
    let mut running = account.run("", "sudo sh process worker; :");
    running.wait_for_stderr(KEEPS_LOCK);

    call(&account.cluster, "revoke job", 0);

    let output = running.end();
    assert!(code(&output) == exit::LOST && err(&output).contains(GIVES_UP), "{output:?}");
    call(&account.cluster, "run job -- true", 0);
    assert!(is_alive(account.scratch.pid("worker")));
}

#[test]
fn an_outage_ends_the_wait_for_work_that_cannot_be_stopped() {
    let Some(account) = Account::new() else { return };
    let mut running = account.run("", "sudo sh process worker; :");
    running.wait_for_stderr(KEEPS_LOCK);

    account.cluster[0].kill9();

    let output = running.end();
    assert!(code(&output) != 0 && err(&output).contains(GIVES_UP), "{output:?}");
}

/// It would keep the lock for good. The service has a child, as most have.
#[test]
fn the_lock_expires_beside_a_service_that_cannot_be_stopped() {
    let Some(account) = Account::new() else { return };
    let service = "exec > /dev/null 2>&1; sh process service; :";
    let script = format!("sudo setsid -f sh -c '{service}'; exec sleep 600");

    // The TTL outlasts the wait for killed processes, during which nothing renews the lock.
    let output = account.run("--ttl 30s", &script).end();

    assert!(code(&output) == exit::TIMED_OUT && err(&output).contains(GIVES_UP), "{output:?}");
    assert!(!err(&output).contains(KEEPS_LOCK), "{output:?}");
    assert!(account.cluster[0].exists("locks:job"), "it was released");
    eventually("the TTL frees it", || !account.cluster[0].exists("locks:job"));
}
