//! What `/proc` shows of any process. Other systems than Linux show nothing.

use std::collections::HashSet;

use nix::unistd::{Pid, getpgid};

/// Whether `pid` has been reused by an unrelated process. `started` is the original process's start
/// time, or `None` if that process has been reaped. The kernel does not reuse a PID while a process
/// group with that ID exists.
pub fn is_pid_reused(pid: Pid, started: Option<u64>) -> bool {
    let now = start_time(pid);
    now.is_some() && now != started
}

/// The start time of a process in clock ticks since boot. `None` if the process or `/proc` does not
/// exist.
pub fn start_time(pid: Pid) -> Option<u64> {
    stat(pid, 19)?.parse().ok()
}

/// The name of a process's program. Unlike its arguments, that holds no password.
pub fn name(pid: Pid) -> Option<String> {
    let name = std::fs::read(format!("/proc/{pid}/comm")).ok()?;
    Some(String::from_utf8_lossy(&name).trim_end_matches('\n').to_owned())
}

pub fn group_members(group: Pid) -> Vec<Pid> {
    processes().filter(|pid| getpgid(Some(*pid)) == Ok(group)).collect()
}

pub fn is_suspended(pid: Pid) -> bool {
    stat(pid, 0).as_deref() == Some("T")
}

/// Whether a process has ended, and was not reaped. One whose first thread has exited shows the
/// same state, while its other threads work on.
pub fn is_zombie(pid: Pid) -> bool {
    stat(pid, 0).as_deref() == Some("Z") && stat(pid, 17).as_deref() == Some("1")
}

/// The children of this process. The list is complete, since only the caller reaps.
pub fn own_children() -> Vec<Pid> {
    children("self", Pid::this())
}

/// The descendants of these processes.
pub fn descendants(roots: &[Pid]) -> HashSet<Pid> {
    let mut found = HashSet::new();
    let mut parents = roots.to_vec();
    while let Some(pid) = parents.pop() {
        let children = children(&pid.to_string(), pid);
        parents.extend(children.into_iter().filter(|child| found.insert(*child)));
    }
    found
}

/// The children of `pid`, whose folder in `/proc` is `folder`.
///
/// A scan of all processes can take seconds on an overloaded machine, and holds up the renewal. So
/// it is left to kernels that do not list each thread's children.
fn children(folder: &str, pid: Pid) -> Vec<Pid> {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{folder}/task")) else { return Vec::new() };
    let lists: Vec<_> = threads
        .flatten()
        .filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok())
        .collect();
    if lists.is_empty() {
        return processes().filter(|child| parent(*child) == Some(pid)).collect();
    }
    let pids = lists.iter().flat_map(|list| list.split_whitespace());
    pids.filter_map(|pid| pid.parse().ok()).map(Pid::from_raw).collect()
}

/// All PIDs listed in `/proc`.
pub fn processes() -> impl Iterator<Item = Pid> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Pid::from_raw)
}

pub fn parent(pid: Pid) -> Option<Pid> {
    stat(pid, 1)?.parse().ok().map(Pid::from_raw)
}

/// The parent of a process, its parent, and so on.
pub fn ancestors(pid: Pid) -> impl Iterator<Item = Pid> {
    std::iter::successors(parent(pid), |pid| parent(*pid))
}

/// Returns a field of `/proc/<pid>/stat`, counting from the one after the process name. The name
/// may itself contain spaces and parentheses, so parsing starts at the last `)`.
fn stat(pid: Pid, index: usize) -> Option<String> {
    // The kernel cuts the name after 15 bytes, even within a character.
    let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(index).map(str::to_owned)
}
