//! The window between acquiring the lock and starting the command: the executable loads slowly, or
//! the CLI is paused or killed.

use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::support::*;
use harness::ServerSet;

/// The TTL of the locks in these tests.
const TTL: Duration = Duration::from_secs(5);

/// An executable that records that it ran. Another process holds a file lease on it, so the kernel
/// delays loading it, as a slow disk would.
struct Slow {
    scratch: Scratch,
    lease: Child,
}

impl Slow {
    /// `None` if the system gives no lease.
    fn new() -> Option<Self> {
        let scratch = Scratch::new();
        let program = scratch.path("slow");
        std::fs::write(&program, "#!/bin/sh\necho ran > $0.did\n").expect("a script");
        let may_run = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(&program, may_run).expect("set");
        // F_SETLEASE with F_WRLCK.
        let script = "$SIG{IO} = 'IGNORE'; open F, '<', $ARGV[0] or die; fcntl F, 1024, 1 or die; \
                      open G, '>', \"$ARGV[0].leased\" or die; sleep 60";
        let mut command = Command::new("perl");
        let mut lease = command
            .args(["-e", script])
            .arg(&program)
            .stderr(Stdio::null())
            .spawn()
            .inspect_err(|_| harness::skip("needs perl"))
            .ok()?;
        let is_leased = || scratch.path("slow.leased").exists();
        eventually("there is a lease, or none", || {
            is_leased() || !matches!(lease.try_wait(), Ok(None))
        });
        if !is_leased() {
            harness::skip("no leases here");
            return None;
        }
        Some(Self { scratch, lease })
    }

    /// Starts `run` with this executable as its command.
    fn run(&self, cluster: &ServerSet) -> Running {
        let program = self.scratch.path("slow");
        let args = ["run", "--ttl", "5s", "job", "--", program.to_str().expect("a path")];
        let running = spawn(cli(cluster, &args));
        eventually("the lock is held", || cluster.iter().all(|server| server.exists("locks:job")));
        running
    }

    /// Ends the lease.
    fn load(&mut self) {
        self.lease.kill().and_then(|()| self.lease.wait()).expect("it was there");
    }

    fn ran(&self) -> bool {
        !self.scratch.read("slow.did").is_empty()
    }
}

impl Drop for Slow {
    fn drop(&mut self) {
        let _ = self.lease.kill();
        let _ = self.lease.wait();
    }
}

#[test]
fn the_lock_is_renewed_while_a_slow_executable_loads() {
    let (cluster, Some(mut slow)) = (ServerSet::start(3), Slow::new()) else { return };
    let running = slow.run(&cluster);

    sleep(TTL + TTL / 5);
    assert!(cluster.iter().all(|server| server.exists("locks:job")) && !slow.ran());
    slow.load();

    let output = running.end();
    assert!(code(&output) == 0 && slow.ran(), "{output:?}");
}

#[test]
fn a_slowly_loading_executable_does_not_run_after_redquorum_is_killed() {
    let (cluster, Some(mut slow)) = (ServerSet::start(3), Slow::new()) else { return };
    let running = slow.run(&cluster);
    // It loads from the first milliseconds on.
    sleep(TTL / 4);

    running.signal(Signal::SIGKILL);
    eventually("the lock ends", || cluster.iter().all(|server| !server.exists("locks:job")));
    slow.load();

    // The time that it would need.
    sleep(Duration::from_millis(500));
    assert!(!slow.ran());
}

/// Invariant: if the CLI is paused between acquiring the lock and starting its command, the command
/// does not start after the lock has expired.
#[test]
fn a_command_does_not_start_after_its_lock_has_expired() {
    let cluster = ServerSet::start(1);
    let scratch = Scratch::new();
    let mut command = cli(&cluster, &["run", "--ttl", "2s", "job", "--", "touch"]);
    // `run` opens its terminal between those two steps.
    command.arg(scratch.path("ran")).env("LD_PRELOAD", harness::STOP_AT_TTY);
    let running = spawn(command);
    let status = format!("/proc/{}/status", running.pid());
    eventually("it is paused", || {
        std::fs::read_to_string(&status).expect("it runs").contains("T (stopped)")
    });

    eventually("the lock ends", || !cluster[0].exists("locks:job"));
    running.signal(Signal::SIGCONT);

    let output = running.end();
    assert!(!scratch.path("ran").exists(), "the command began without the lock: {output:?}");
    assert_eq!(code(&output), exit::LOST, "{output:?}");
}
