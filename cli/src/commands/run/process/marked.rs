//! Finds the command's processes by the marker in their environment. The watchdog needs that,
//! since it does not adopt them as `run` does.

use std::collections::HashSet;

use nix::unistd::Pid;
#[cfg(target_os = "linux")]
use {
    super::procfs::{self, is_pid_reused, parent, processes, start_time},
    nix::unistd::{getpgid, getsid},
    rustix::process::Signal,
};

/// Which of the marked processes a scan finds.
#[derive(Clone, Debug)]
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux can scan"))]
pub enum Reach {
    All,
    /// Those in this process's session or in one of these, and their descendants in any session.
    Sessions(HashSet<Pid>),
}

#[cfg(target_os = "linux")]
impl Reach {
    fn includes(&self, pid: Pid) -> bool {
        let Self::Sessions(sessions) = self else { return true };
        getsid(Some(pid)).is_ok_and(|its| getsid(None) == Ok(its) || sessions.contains(&its))
    }
}

/// Whether `mark` is in the environment of the process. Always false for a zombie, whose
/// environment is empty.
#[cfg(target_os = "linux")]
fn has_mark(pid: Pid, mark: &str) -> bool {
    use crate::config::RUN_MARKER;

    let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    let marks = environment
        .split(|byte| *byte == 0)
        .filter_map(|entry| entry.strip_prefix(RUN_MARKER.as_bytes())?.strip_prefix(b"="));
    marks.flat_map(|marks| marks.split(|byte| *byte == b',')).any(|found| found == mark.as_bytes())
}

/// Processes that have left the command's group, and have its marker or an ancestor with it. sudo,
/// for example, has the marker, but clears it for its child. They can only be found on Linux.
#[cfg(target_os = "linux")]
pub struct Marked(Vec<ProcessHandle>);

/// A reference to a process that is safe against PID reuse.
#[cfg(target_os = "linux")]
struct ProcessHandle {
    pid: Pid,
    started: Option<u64>,
    session: Option<Pid>,
    /// Unavailable before Linux 5.3 and in some containers. The start time identifies the process
    /// then.
    pidfd: Option<std::os::fd::OwnedFd>,
}

#[cfg(target_os = "linux")]
impl Marked {
    /// Scans all processes, which takes a few milliseconds. The group's `members` count as marked,
    /// since `env -i` clears the marker.
    pub fn find(mark: &str, group: Pid, members: &[Pid], reach: &Reach) -> Self {
        let mut marked: HashSet<_> = processes().filter(|pid| has_mark(*pid, mark)).collect();
        marked.extend(members);
        // Read once, since most processes share their ancestors.
        let parents: std::collections::BTreeMap<_, _> =
            processes().filter_map(|pid| Some((pid, parent(pid)?))).collect();
        let lineage = |pid| {
            std::iter::successors(Some(pid), |pid| parents.get(pid).copied()).take(parents.len())
        };
        // `run` is in the session too, and has adopted the services. But it has no marker.
        let is_commands = |pid| lineage(pid).any(|it| marked.contains(&it));
        let has_left = |pid: &Pid| is_commands(*pid) && getpgid(Some(*pid)) != Ok(group);
        let is_due = |pid: &Pid| lineage(*pid).any(|it| reach.includes(it) && is_commands(it));
        let handle = |pid: Pid| {
            let handle = ProcessHandle::new(pid);
            // Check again after opening the handle, since the PID may have been reused in between.
            (has_mark(pid, mark) || procfs::ancestors(pid).any(|it| marked.contains(&it)))
                .then_some(handle)
        };
        Self(parents.keys().copied().filter(has_left).filter(is_due).filter_map(handle).collect())
    }

    /// Extends `reach` to the sessions of these processes, so that later scans find their orphans.
    pub fn extend_reach(&self, reach: &mut Reach) {
        if let Reach::Sessions(sessions) = reach {
            sessions.extend(self.0.iter().filter_map(|handle| handle.session));
        }
    }

    /// Suspends the processes, and returns whether there were any.
    pub fn suspend(&self) -> bool {
        self.0.iter().filter(|handle| handle.signal_with_group(Signal::STOP)).count() > 0
    }

    /// Kills the processes that are not yet in `killed`, adds them to it, and returns whether there
    /// were any.
    ///
    /// A killed process runs no more code, but stays visible until the kernel has torn it down, so
    /// it must not be counted twice.
    pub fn kill(&self, killed: &mut Vec<Pid>) -> bool {
        let before = killed.len();
        for handle in &self.0 {
            if !killed.contains(&handle.pid) && handle.signal_with_group(Signal::KILL) {
                killed.push(handle.pid);
            }
        }
        killed.len() > before
    }
}

#[cfg(target_os = "linux")]
impl ProcessHandle {
    fn new(pid: Pid) -> Self {
        use rustix::process::{Pid, PidfdFlags, pidfd_open};

        let number = Pid::from_raw(pid.as_raw());
        let pidfd = number.and_then(|number| pidfd_open(number, PidfdFlags::empty()).ok());
        Self { pid, started: start_time(pid), session: getsid(Some(pid)).ok(), pidfd }
    }

    /// Returns whether the process still existed.
    fn signal(&self, signal: Signal) -> bool {
        use rustix::process::{Pid, kill_process, pidfd_send_signal};

        if let Some(pidfd) = &self.pidfd {
            return pidfd_send_signal(pidfd, signal).is_ok();
        }
        !is_pid_reused(self.pid, self.started)
            && Pid::from_raw(self.pid.as_raw()).is_some_and(|pid| kill_process(pid, signal).is_ok())
    }

    /// Signals the process, and its group if it leads one. Returns whether the process still
    /// existed.
    fn signal_with_group(&self, signal: Signal) -> bool {
        use rustix::process::{Pid, kill_process_group};

        let existed = self.signal(signal);
        if existed && let Some(group) = Pid::from_raw(self.pid.as_raw()) {
            // That also reaches the children that it has started since the scan.
            let _ = kill_process_group(group, signal);
        }
        existed
    }
}

#[cfg(not(target_os = "linux"))]
pub struct Marked;

#[cfg(not(target_os = "linux"))]
impl Marked {
    pub fn find(_: &str, _: Pid, _: &[Pid], _: &Reach) -> Self {
        Self
    }

    pub fn extend_reach(&self, _: &mut Reach) {}

    pub fn suspend(&self) -> bool {
        false
    }

    pub fn kill(&self, _: &mut Vec<Pid>) -> bool {
        false
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::Command;
    use std::time::{Duration, Instant};

    use super::super::group::tests::{id, unrelated};
    use super::*;
    use crate::config::RUN_MARKER;

    /// Invariant: without a pidfd, a process is killed only if its start time matches.
    #[test]
    fn reused_pid_is_not_killed_without_a_pidfd() {
        let mut marked = unrelated();
        let pid = id(&marked);
        let kill = |started| {
            Marked(vec![ProcessHandle { pid, started, session: None, pidfd: None }])
                .kill(&mut Vec::new())
        };
        assert!(!kill(None) && !kill(Some(1)));
        assert!(matches!(marked.try_wait(), Ok(None)), "it was killed");
        assert!(kill(start_time(pid)));
        marked.wait().expect("a process");
    }

    /// A marker matches only a complete entry of the comma-separated list, and a matching process
    /// is killed once.
    #[test]
    fn environment_marker_must_match_a_whole_variable() {
        let mut marked =
            Command::new("sleep").arg("60").env(RUN_MARKER, "xyz,abcd").spawn().expect("a process");
        let pid = id(&marked);
        let wait_for_mark = |wanted: bool| {
            let started = Instant::now();
            while has_mark(pid, "abcd") != wanted {
                assert!(started.elapsed() < Duration::from_secs(30), "not {wanted}");
                std::thread::sleep(Duration::from_millis(1));
            }
        };

        wait_for_mark(true);
        assert!(
            !has_mark(pid, "abc")
                && !has_mark(pid, "abcde")
                && !has_mark(Pid::from_raw(i32::MAX), "abcd")
        );

        let mut killed = Vec::new();
        let mut kill = |mark, group| Marked::find(mark, group, &[], &Reach::All).kill(&mut killed);
        assert!(!kill("abc", pid) && !kill("abcd", getpgid(Some(pid)).expect("it is there")));
        assert!(kill("abcd", Pid::from_raw(1)) && !kill("abcd", Pid::from_raw(1)));

        // The process is now a zombie.
        wait_for_mark(false);
        marked.wait().expect("a process");
    }
}
