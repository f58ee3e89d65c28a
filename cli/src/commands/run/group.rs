//! The command's processes: started in a group of their own, passed signals, killed to the last one.
//!
//! On Linux the tool adopts what the command leaves behind (a *subreaper*). So it finds and ends processes that left the
//! group, as daemons do. On other systems it reaches the group only.
//!
//! Not all children of the tool are the command's: a shell that became the tool leaves it its own, and the first process of a
//! container gets every orphan. In these cases the command's are known by a mark in their environment. If a process wrote over
//! its environment, its age decides.

use std::cell::Cell;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgid};
use rustix::process::{WaitOptions, wait};

use super::launch::Launch;
use crate::config::RUN_MARKER;
use crate::exit::Failure;

/// How long killed processes may take to disappear: a process that waits for a disk does not end before.
const GONE_WITHIN: Duration = Duration::from_secs(5);

/// How the command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    With(i32),
    /// The number of a signal.
    By(i32),
}

impl Ended {
    /// The signal that ended it, if it was one with a name.
    pub fn signal(self) -> Option<Signal> {
        match self {
            Self::With(_) => None,
            Self::By(signal) => Signal::try_from(signal).ok(),
        }
    }

    /// As a shell puts it.
    pub fn code(self) -> u8 {
        let code = match self {
            Self::With(code) => code & 0xff,
            Self::By(signal) => signal + i32::from(crate::exit::SIGNALLED),
        };
        u8::try_from(code).unwrap_or(u8::MAX)
    }
}

/// What became of the command since it was looked at last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Ended(Ended),
    Stopped(Signal),
}

/// The command and all that it started.
pub struct Group {
    leader: Pid,
    /// When the system started it; nothing once it has been fetched: who has its number then is another process.
    pub began: Option<u64>,
    /// The same, for good.
    since: Option<u64>,
    /// No process of the group is left: from then on its number may be another's.
    is_empty: Cell<bool>,
    /// The mark of the command's processes, if this process has other children as well.
    mark: Option<String>,
    /// A process of the tool's own, which is not the command's.
    watchdog: Option<Pid>,
    adopts: bool,
    /// Whether the leader has ended.
    pub ended: Option<Ended>,
}

/// Adopts what the command leaves behind, from now on. Whether the system can.
fn adopt() -> bool {
    #[cfg(target_os = "linux")]
    return rustix::process::set_child_subreaper(Some(rustix::process::getpid())).is_ok();
    #[cfg(not(target_os = "linux"))]
    return false;
}

impl Group {
    /// Starts the process that becomes the command, in a group of its own.
    pub fn start(
        command: &[OsString],
        environment: &[(&str, Option<String>)],
        mark: &str,
        watchdog: Option<Pid>,
    ) -> Result<(Self, Launch), Failure> {
        let adopts = adopt();
        let own = Pid::this();
        let others = children(own).into_iter().any(|pid| Some(pid) != watchdog);
        let (child, launch) = Launch::start(command, environment)?;
        let leader = Pid::from_raw(i32::try_from(child.id()).unwrap_or(i32::MAX));
        let mark = (others || own.as_raw() == 1).then(|| mark.to_owned());
        let (since, is_empty) = (start_time(leader), Cell::new(false));
        Ok((Self { leader, began: since, since, is_empty, mark, watchdog, adopts, ended: None }, launch))
    }

    /// The number of the group.
    pub fn id(&self) -> Pid {
        self.leader
    }

    /// A process of the tool's own that has not been fetched yet.
    pub fn is_guarded(&self) -> bool {
        self.watchdog.is_some()
    }

    /// Names another one.
    pub fn guard_by(&mut self, watchdog: Pid) {
        self.watchdog = Some(watchdog);
    }

    /// Sends a signal to the whole group.
    pub fn signal(&self, signal: Signal) {
        if !self.is_empty() {
            let _ = killpg(self.leader, signal);
        }
    }

    /// Whether no process of the group is left. This is looked up at once when the leader has ended, and remembered. A stranger
    /// that got the number may end and leave processes in a group of the same number.
    pub fn is_empty(&self) -> bool {
        if killpg(self.leader, None) == Err(Errno::ESRCH) || is_pid_reused(self.leader, self.began) {
            self.is_empty.set(true);
        }
        self.is_empty.get()
    }

    /// Sends a signal to what left the group, as daemons do.
    pub fn signal_daemons(&self, signal: Signal) {
        for pid in self.adopted().into_iter().filter(|pid| getpgid(Some(*pid)) != Ok(self.leader)) {
            let _ = kill(pid, signal);
        }
    }

    /// Asks everybody to stop. Who is stopped by job control cannot hear it, and is let go on.
    pub fn request_stop(&self, signal: Signal) {
        for signal in [signal, Signal::SIGCONT] {
            self.signal(signal);
            self.signal_daemons(signal);
        }
    }

    /// Fetches what has happened to children, and reports what became of the command.
    pub fn reap(&mut self) -> Vec<Change> {
        let mut changes = Vec::new();
        loop {
            // This takes signals as numbers: those for real time have no name.
            let (pid, status) = match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status))) => (Pid::from_raw(pid.as_raw_nonzero().get()), status),
                Err(rustix::io::Errno::INTR) => continue,
                _ => return changes,
            };
            if Some(pid) == self.watchdog && !status.stopped() {
                self.watchdog = None;
            }
            if pid != self.leader {
                continue;
            }
            if let Some(signal) = status.stopping_signal() {
                changes.extend(Signal::try_from(signal).map(Change::Stopped));
                continue;
            }
            let by = status.terminating_signal().map(Ended::By);
            let Some(ended) = by.or(status.exit_status().map(Ended::With)) else { continue };
            self.ended = Some(ended);
            self.began = None;
            let _ = self.is_empty();
            changes.push(Change::Ended(ended));
        }
    }

    /// Whether anything of the command is left, as far as it can be seen.
    pub fn is_left(&self) -> bool {
        let group = !self.is_empty() && (killpg(self.leader, None).is_ok() || self.is_out_of_reach());
        self.ended.is_none() || group || !self.adopted().is_empty()
    }

    /// Whether the whole group belongs to another user, so that no signal reaches it.
    pub fn is_out_of_reach(&self) -> bool {
        cfg!(target_os = "linux") && !self.is_empty() && killpg(self.leader, None) == Err(Errno::EPERM)
    }

    /// Kills everything. Whether all are gone; a process that hangs in the kernel is not waited for without end.
    ///
    /// Blocks this thread, on purpose: nothing is more urgent.
    pub fn kill(&mut self) -> bool {
        let started = Instant::now();
        loop {
            self.signal(Signal::SIGKILL);
            // The children of dead processes come to this one, and no other process can reap them. So none of these numbers
            // can have passed to a stranger.
            for pid in self.adopted() {
                let _ = kill(pid, Signal::SIGKILL);
            }
            self.reap();
            if !self.is_left() {
                return true;
            }
            if self.is_out_of_reach() {
                return false;
            }
            if started.elapsed() > GONE_WITHIN {
                return false;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// The children of this process that are the command's: itself, and what it left behind.
    fn adopted(&self) -> Vec<Pid> {
        if !self.adopts {
            return Vec::new();
        }
        let ours = |pid: &Pid| match &self.mark {
            Some(mark) => {
                *pid == self.leader && self.ended.is_none()
                    || carries(*pid, mark)
                    || has_no_mark_left(*pid) && start_time(*pid) >= self.since
            }
            None => true,
        };
        children(Pid::this()).into_iter().filter(|pid| Some(*pid) != self.watchdog && ours(pid)).collect()
    }
}

/// Whether a process, not yet fetched by its parent, has this mark in its environment. One that has ended has none.
fn carries(pid: Pid, mark: &str) -> bool {
    let environment = environment(pid);
    let marks = environment
        .split(|byte| *byte == 0)
        .filter_map(|entry| entry.strip_prefix(RUN_MARKER.as_bytes())?.strip_prefix(b"="));
    marks.flat_map(|marks| marks.split(|byte| *byte == b',')).any(|found| found == mark.as_bytes())
}

/// Whether a process wrote over its whole environment, as some programs do that change their title.
fn has_no_mark_left(pid: Pid) -> bool {
    let environment = environment(pid);
    !environment.is_empty() && !environment.contains(&b'=')
}

/// What the system shows of a process's environment.
fn environment(pid: Pid) -> Vec<u8> {
    std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default()
}

/// Processes with a mark that left their group. Only Linux shows them.
#[cfg(target_os = "linux")]
pub struct Marked(Vec<Held>);

/// A process whose number may pass to a stranger.
#[cfg(target_os = "linux")]
struct Held {
    pid: Pid,
    began: Option<u64>,
    /// Surely the process itself. Linux before 5.3 has no such thing, and some containers forbid it.
    process: Option<std::os::fd::OwnedFd>,
}

#[cfg(target_os = "linux")]
impl Marked {
    /// Looks at all processes, which takes some milliseconds.
    pub fn find(mark: &str, group: Pid) -> Self {
        let has_left = |pid: &Pid| carries(*pid, mark) && getpgid(Some(*pid)) != Ok(group);
        let held = |pid: Pid| {
            let held = Held::new(pid);
            // Only what has been held since before this look is surely the one.
            carries(pid, mark).then_some(held)
        };
        Self(processes().filter(has_left).filter_map(held).collect())
    }

    /// Kills them, and adds them to those that were killed. Whether there were others than these: one that was killed does
    /// nothing more, but is there until the system has time for its end.
    pub fn kill(&self, killed: &mut Vec<Pid>) -> bool {
        let before = killed.len();
        for held in &self.0 {
            if !killed.contains(&held.pid) && held.kill() {
                killed.push(held.pid);
            }
        }
        killed.len() > before
    }
}

#[cfg(target_os = "linux")]
impl Held {
    fn new(pid: Pid) -> Self {
        use rustix::process::{Pid, PidfdFlags, pidfd_open};

        let number = Pid::from_raw(pid.as_raw());
        let process = number.and_then(|number| pidfd_open(number, PidfdFlags::empty()).ok());
        Self { pid, began: start_time(pid), process }
    }

    /// Whether it was there.
    fn kill(&self) -> bool {
        match &self.process {
            Some(process) => {
                rustix::process::pidfd_send_signal(process, rustix::process::Signal::KILL).is_ok()
            }
            None => !is_pid_reused(self.pid, self.began) && kill(self.pid, Signal::SIGKILL).is_ok(),
        }
    }
}

#[cfg(not(target_os = "linux"))]
pub struct Marked;

#[cfg(not(target_os = "linux"))]
impl Marked {
    pub fn find(_: &str, _: Pid) -> Self {
        Self
    }

    pub fn kill(&self, _: &mut Vec<Pid>) -> bool {
        false
    }
}

/// Whether the number of a process that was started at `began` belongs to another one now; of one that has been fetched, if
/// `began` is nothing. The system does not give the number away while a process of the group is left.
pub fn is_pid_reused(pid: Pid, began: Option<u64>) -> bool {
    let now = start_time(pid);
    now.is_some() && now != began
}

/// When the system started a process, in its own ticks; nothing if there is none, or if the system does not tell.
pub fn start_time(pid: Pid) -> Option<u64> {
    stat(pid, 19)?.parse().ok()
}

/// The children of a process.
fn children(of: Pid) -> Vec<Pid> {
    processes().filter(|pid| parent(*pid) == Some(of)).collect()
}

/// All processes that the system shows.
fn processes() -> impl Iterator<Item = Pid> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Pid::from_raw)
}

/// The parent of a process. Its own name stands in brackets and may hold anything, so what follows the last one is read.
pub fn parent(pid: Pid) -> Option<Pid> {
    stat(pid, 1)?.parse().ok().map(Pid::from_raw)
}

/// What the system tells of a process, at this place behind its name.
fn stat(pid: Pid, place: usize) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(place).map(str::to_owned)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::process::CommandExt;
    use std::process::Command;

    use super::*;

    /// A process in a group of its own that ends by itself in a minute.
    fn stranger() -> std::process::Child {
        Command::new("sleep").arg("60").process_group(0).spawn().expect("a process")
    }

    fn id(child: &std::process::Child) -> Pid {
        Pid::from_raw(i32::try_from(child.id()).expect("a process id"))
    }

    /// Invariant: a group whose number has passed to a stranger is gone, and the stranger gets no signal.
    #[test]
    fn a_number_that_passed_to_a_stranger_is_left_alone() {
        let mut stranger = stranger();
        let leader = id(&stranger);
        let (began, mark, watchdog) = (Some(1), Some("none".to_owned()), None);
        let since = began;
        let (is_empty, ended) = (Cell::new(false), Some(Ended::With(0)));
        let group = Group { leader, began, since, is_empty, mark, watchdog, adopts: true, ended };
        assert!(is_pid_reused(leader, group.began) && !is_pid_reused(leader, start_time(leader)));
        assert!(!group.is_left());
        group.request_stop(Signal::SIGTERM);
        group.signal(Signal::SIGKILL);
        std::thread::sleep(Duration::from_millis(50));
        assert!(matches!(stranger.try_wait(), Ok(None)), "it was killed");
        stranger.kill().expect("a process");
        stranger.wait().expect("a process");
    }

    /// Invariant: if the system gives no hold on a process, its number and its beginning name it.
    #[test]
    fn without_a_hold_no_stranger_is_killed() {
        let mut marked = stranger();
        let pid = id(&marked);
        let kill = |began| Marked(vec![Held { pid, began, process: None }]).kill(&mut Vec::new());
        assert!(!kill(None) && !kill(Some(1)));
        assert!(matches!(marked.try_wait(), Ok(None)), "it was killed");
        assert!(kill(start_time(pid)));
        marked.wait().expect("a process");
    }

    /// A mark is found among others, whole, and what carries it is killed.
    #[test]
    fn marks_are_whole_values() {
        let mut marked =
            Command::new("sleep").arg("60").env(RUN_MARKER, "xyz,abcd").spawn().expect("a process");
        let pid = id(&marked);
        let soon = |wanted: bool| {
            let started = Instant::now();
            while carries(pid, "abcd") != wanted {
                assert!(started.elapsed() < Duration::from_secs(5), "not {wanted}");
                std::thread::sleep(Duration::from_millis(1));
            }
        };
        soon(true);
        assert!(!carries(pid, "abc") && !carries(pid, "abcde") && !carries(Pid::from_raw(i32::MAX), "abcd"));
        let mut killed = Vec::new();
        let mut kill = |mark, group| Marked::find(mark, group).kill(&mut killed);
        assert!(!kill("abc", pid) && !kill("abcd", getpgid(Some(pid)).expect("it is there")));
        assert!(kill("abcd", Pid::from_raw(1)) && !kill("abcd", Pid::from_raw(1)));
        // It has ended, and was not fetched.
        soon(false);
        marked.wait().expect("a process");
    }
}
