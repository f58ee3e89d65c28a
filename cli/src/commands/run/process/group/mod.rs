//! The command's process group: starting it, signalling it and killing all of its processes.
//!
//! On Linux `run` becomes a *subreaper* and adopts the command's orphans, so it can also find and
//! kill processes that left the group, such as daemons. On other systems it reaches only the group.

mod search;

use std::cell::Cell;
use std::collections::HashSet;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgid, getsid};
use rustix::process::{WaitOptions, wait};

use super::exit_status::Ended;
use super::launch::{Launch, names_setsid};
use super::policy::{Role, asks_for_terminal, demands_exit};
use super::procfs::{self, is_pid_reused, own_children, parent, processes, start_time};
use crate::exit::Failure;
use crate::signals::startup::signal_set;

/// How long to wait for killed processes to exit. A process in uninterruptible sleep can outlast
/// SIGKILL.
pub const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// A state change of the command's own process, as reported by `wait`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Ended(Ended),
    Stopped(Signal),
}

/// The command and all of its descendants.
pub struct ProcessGroup {
    /// The command's own process. It leads the group, unless it [may yet call
    /// `setsid`](Self::may_call_setsid).
    leader: Pid,
    /// The group's ID. It follows the leader into a group that the leader makes for itself.
    id: Cell<Pid>,
    /// The start time of the leader, to detect PID reuse. `None` once the leader has been
    /// reaped, because any process with its PID is then unrelated.
    pub leader_start: Option<u64>,
    /// The leader's start time, retained after it has been reaped. Older processes cannot be its
    /// descendants.
    command_start: Option<u64>,
    /// Set permanently once the group has no processes left, because its ID may be reused from then
    /// on.
    is_empty: Cell<bool>,
    /// Whether `run` may have children that are not the command's.
    has_strangers: bool,
    /// Whether the command was started as a mere member of its group, so that it can start a
    /// session without a fork.
    pub may_call_setsid: bool,
    /// Whether it has been seen in such a session.
    has_own_session: Cell<bool>,
    /// Whether the processes that have left the session are no longer signalled or awaited.
    pub spares_detached: bool,
    /// Further sessions that count as the command's. See [`Self::claim_descendants`].
    pub claimed_sessions: HashSet<Pid>,
    /// The watchdog is a child of `run` too, and must not be mistaken for part of the command.
    watchdog: Option<Pid>,
    /// The daemons that were asked to stop, until they are reaped.
    stopping_daemons: HashSet<Pid>,
    /// Whether `run` adopts the command's orphans, and so gets SIGCHLD when they exit.
    pub is_subreaper: bool,
    /// The leader's exit status, once it has been reaped.
    pub ended: Option<Ended>,
}

/// Makes this process adopt its orphaned descendants. Returns false if the system does not support
/// that.
fn become_subreaper() -> bool {
    #[cfg(target_os = "linux")]
    return rustix::process::set_child_subreaper(Some(rustix::process::getpid())).is_ok();
    #[cfg(not(target_os = "linux"))]
    return false;
}

impl ProcessGroup {
    /// Spawns the launcher. The command itself starts with [`Launch::begin`].
    pub fn start(
        command: &[OsString],
        environment: &[(&str, Option<String>)],
        watchdog: Option<Pid>,
    ) -> Result<(Self, Launch), Failure> {
        let is_subreaper = become_subreaper();
        let own = Pid::this();
        let has_other_children = own_children().into_iter().any(|pid| Some(pid) != watchdog);

        let (child, launch) = Launch::start(command, environment)?;
        let leader = Pid::from_raw(i32::try_from(child.id()).unwrap_or(i32::MAX));
        let command_start = start_time(leader);
        let is_empty = Cell::new(false);
        Ok((
            Self {
                leader,
                id: Cell::new(getpgid(Some(leader)).unwrap_or(leader)),
                leader_start: command_start,
                command_start,
                is_empty,
                has_strangers: has_other_children || own.as_raw() == 1,
                may_call_setsid: names_setsid(command),
                has_own_session: Cell::new(false),
                spares_detached: false,
                claimed_sessions: HashSet::new(),
                watchdog,
                stopping_daemons: HashSet::new(),
                is_subreaper,
                ended: None,
            },
            launch,
        ))
    }

    /// The PID of the command's own process.
    pub fn leader(&self) -> Pid {
        self.leader
    }

    /// The process group ID.
    pub fn id(&self) -> Pid {
        self.follow_leader();
        self.id.get()
    }

    /// Whether the command's own process has started a session, as `setsid` does.
    pub fn has_own_session(&self) -> bool {
        self.follow_leader();
        self.has_own_session.get()
    }

    /// Notes a group or a session that the leader has made. It shows them only until it is reaped.
    fn follow_leader(&self) {
        if self.may_call_setsid && self.ended.is_none() {
            let has_session = getsid(Some(self.leader)) == Ok(self.leader);
            if has_session || getpgid(Some(self.leader)) == Ok(self.leader) {
                self.id.set(self.leader);
                self.has_own_session.set(has_session);
            }
        }
    }

    /// Whether there is a watchdog that has not been reaped.
    pub fn has_watchdog(&self) -> bool {
        self.watchdog.is_some()
    }

    /// Registers a replacement watchdog.
    pub fn set_watchdog(&mut self, watchdog: Pid) {
        self.watchdog = Some(watchdog);
    }

    /// Sends a signal to the whole group.
    pub fn signal(&self, signal: Signal) {
        // `setsid` may have left the group just now.
        if !self.is_empty() && killpg(self.id(), signal) == Err(Errno::ESRCH) {
            self.signal_leader(signal);
        }
    }

    /// Sends a signal to the command's own process, unless it has been reaped and its PID may have
    /// been reused.
    pub fn signal_leader(&self, signal: Signal) {
        if self.ended.is_none() {
            let _ = kill(self.leader, signal);
        }
    }

    /// Whether the group has no processes left.
    ///
    /// This is checked as soon as the leader is reaped, and the result is latched. Otherwise an
    /// unrelated process could reuse the PID, exit, and leave behind a group with the same ID.
    pub fn is_empty(&self) -> bool {
        if self.ended.is_none() {
            return false;
        }
        if killpg(self.id(), None) == Err(Errno::ESRCH)
            || is_pid_reused(self.id(), self.leader_start)
        {
            self.is_empty.set(true);
        }
        self.is_empty.get()
    }

    /// Sends a signal to every daemon that is not spared.
    pub fn signal_daemons(&mut self, signal: Signal) {
        for pid in self.daemons(Role::is_stoppable) {
            let _ = kill(pid, signal);
            if demands_exit(signal) {
                self.stopping_daemons.insert(pid);
            }
        }
    }

    /// Sends the stop signal to the group, followed by SIGCONT so that suspended processes can
    /// handle it.
    pub fn stop_members(&self, signal: Signal) {
        self.signal(signal);
        self.signal(Signal::SIGCONT);
    }

    /// Those of `daemons` that were not asked to stop yet. The exit of one can orphan more, and
    /// many programs abort their cleanup on a second signal.
    pub fn not_stopping(&self, daemons: Vec<Pid>) -> Vec<Pid> {
        daemons.into_iter().filter(|pid| !self.stopping_daemons.contains(pid)).collect()
    }

    /// Like [`Self::stop_members`], for daemons that were found since the last [`Self::reap`].
    pub fn stop_daemons(&mut self, daemons: &[Pid], signal: Signal) {
        for pid in daemons {
            self.stopping_daemons.insert(*pid);
            let _ = kill(*pid, signal);
            let _ = kill(*pid, Signal::SIGCONT);
        }
    }

    /// Reaps all exited children without blocking, and returns the leader's state changes.
    pub fn reap(&mut self) -> Vec<Change> {
        let mut changes = Vec::new();
        loop {
            self.follow_leader();
            // rustix reports signals as numbers, which also covers real-time signals.
            let (pid, status) = match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status))) => (Pid::from_raw(pid.as_raw_nonzero().get()), status),
                Err(rustix::io::Errno::INTR) => continue,
                _ => return changes,
            };

            if Some(pid) == self.watchdog && !status.stopped() {
                self.watchdog = None;
            }
            if !status.stopped() {
                self.stopping_daemons.remove(&pid);
            }

            if pid != self.leader {
                continue;
            }
            if let Some(signal) = status.stopping_signal() {
                changes.extend(Signal::try_from(signal).map(Change::Stopped));
                continue;
            }

            let by = status.terminating_signal().map(Ended::Signal);
            let Some(ended) = by.or(status.exit_status().map(Ended::Code)) else { continue };
            self.ended = Some(ended);
            self.leader_start = None;
            // Latch an empty group now, before its ID can be reused.
            let _ = self.is_empty();
            changes.push(Change::Ended(ended));
        }
    }

    /// Whether any process of the command is known to be still alive, unless it is spared.
    pub fn has_survivors(&self) -> bool {
        let group = self.has_member(Role::is_stoppable)
            && (killpg(self.id(), None).is_ok() || self.is_owned_by_other_user());
        self.ended.is_none() || group || !self.children(Role::is_stoppable).is_empty()
    }

    /// Whether a member of the group has a suspended child in another group, as a nested `run` has.
    pub fn has_suspended_job(&self) -> bool {
        let is_member = |pid| self.is_member(pid);
        let mut suspended = processes().filter(|pid| procfs::is_suspended(*pid));
        suspended.any(|pid| !is_member(pid) && parent(pid).is_some_and(is_member))
    }

    /// Whether the leader catches or blocks Ctrl-Z, and so may stop itself later.
    pub fn handles_ctrl_z(&self) -> bool {
        ["SigCgt", "SigBlk"]
            .iter()
            .any(|set| signal_set(self.leader, set).contains(Signal::SIGTSTP))
    }

    /// Whether the leader has blocked a request for the terminal that another member has caused, as
    /// runuser does.
    pub fn has_pending_terminal_request(&self) -> bool {
        signal_set(self.leader, "ShdPnd").iter().any(asks_for_terminal)
    }

    /// Whether every process in the group belongs to another user, so that it cannot be signalled.
    pub fn is_owned_by_other_user(&self) -> bool {
        cfg!(target_os = "linux")
            && !self.is_empty()
            && killpg(self.id(), None) == Err(Errno::EPERM)
    }

    /// Kills all of the command's processes. Returns false if some cannot be signalled or are still
    /// there after [`KILL_TIMEOUT`].
    ///
    /// This blocks the thread on purpose: nothing else is more urgent.
    pub fn kill(&mut self) -> bool {
        let started = Instant::now();
        loop {
            self.send_kill();
            self.reap();
            if !self.has_survivors() {
                return true;
            }
            if self.is_owned_by_other_user() {
                return false;
            }
            if started.elapsed() > KILL_TIMEOUT {
                return false;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Sends SIGKILL to the group and to the adopted processes that are not spared. Their children
    /// need another round, once they are adopted in turn.
    pub fn send_kill(&mut self) {
        if self.spares_detached {
            self.claim_descendants(&self.children(Role::is_stoppable));
        }
        self.signal(Signal::SIGKILL);
        // Orphans are reparented to this process and only it can reap them, so none of these PIDs
        // can have been reused.
        for pid in self.children(Role::is_stoppable) {
            let _ = kill(pid, Signal::SIGKILL);
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
pub(super) mod tests {
    use std::os::unix::process::CommandExt;
    use std::process::Command;

    use super::*;

    /// Spawns a process in its own group. It exits after a minute if the test fails to kill it.
    pub fn unrelated() -> std::process::Child {
        Command::new("sleep").arg("60").process_group(0).spawn().expect("a process")
    }

    pub fn id(child: &std::process::Child) -> Pid {
        Pid::from_raw(i32::try_from(child.id()).expect("a process id"))
    }

    /// Invariant: a group whose ID has been reused counts as empty, and the unrelated process gets
    /// no signal.
    #[test]
    fn reused_group_id_is_not_signalled() {
        let mut unrelated = unrelated();
        let leader = id(&unrelated);
        let leader_start = Some(1);
        let watchdog = None;
        let command_start = Some(u64::MAX);
        let is_empty = Cell::new(false);
        let ended = Some(Ended::Code(0));
        let group = ProcessGroup {
            leader,
            id: Cell::new(leader),
            leader_start,
            command_start,
            is_empty,
            has_strangers: true,
            may_call_setsid: false,
            has_own_session: Cell::new(false),
            spares_detached: false,
            claimed_sessions: HashSet::new(),
            watchdog,
            stopping_daemons: HashSet::new(),
            is_subreaper: true,
            ended,
        };

        assert!(
            is_pid_reused(leader, group.leader_start) && !is_pid_reused(leader, start_time(leader))
        );
        assert!(!group.has_survivors());

        group.stop_members(Signal::SIGTERM);
        group.signal(Signal::SIGKILL);
        std::thread::sleep(Duration::from_millis(50));
        assert!(matches!(unrelated.try_wait(), Ok(None)), "it was killed");

        unrelated.kill().expect("a process");
        unrelated.wait().expect("a process");
    }
}
