//! Finds the command's processes. What each of them is, [`classify`] decides.
//!
//! There are two sources: a scan of `/proc` for the group's members, and the children of `run` for
//! the *daemons*, which have left the group. A daemon's children show once they are adopted.
//!
//! Not every child of `run` belongs to the command: a shell that `exec`s it passes on its own
//! children, and PID 1 of a container inherits every orphan. The command's processes are then
//! identified by their start time, and by being outside `run`'s own process group. A marker in
//! their environment would not do: `sudo` clears it.

use nix::unistd::{Pid, getpgid, getpgrp, getsid};

use super::ProcessGroup;
use crate::commands::run::process::policy::{Observation, Role, classify};
use crate::commands::run::process::procfs::{self, own_children, parent, start_time};

/// Selects processes by their role, as [`Role::is_work`] does.
type Filter = fn(Role) -> bool;

impl ProcessGroup {
    /// The group's members and the daemons that pass `filter`.
    pub fn processes(&self, filter: Filter) -> Vec<Pid> {
        [self.members(filter), self.daemons(filter)].concat()
    }

    /// The group's members that pass `filter`, as far as the system shows them.
    pub fn members(&self, filter: Filter) -> Vec<Pid> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut members = procfs::group_members(self.id());
        members.retain(|pid| filter(self.role_of_member(*pid)));
        members
    }

    /// The daemons that pass `filter`. This needs no scan.
    pub fn daemons(&self, filter: Filter) -> Vec<Pid> {
        self.children(filter).into_iter().filter(|pid| !self.is_member(*pid)).collect()
    }

    /// Whether anything in the command's session may still be at work.
    pub fn has_work(&self) -> bool {
        self.has_member(Role::is_work) || !self.daemons(Role::is_work).is_empty()
    }

    /// Whether a member of the group passes `filter`. In doubt one does.
    pub fn has_member(&self, filter: Filter) -> bool {
        if self.is_empty() {
            return false;
        }
        let has_child = || self.children(filter).into_iter().any(|pid| self.is_member(pid));
        if has_child() {
            return true;
        }

        // The scan can miss the child of a process that exits meanwhile, but that child is adopted.
        let members = procfs::group_members(self.id());
        members.is_empty()
            || members.into_iter().any(|pid| filter(self.role_of_member(pid)))
            || has_child()
    }

    /// Counts the sessions of these processes' descendants as the command's, and returns whether
    /// any is new.
    ///
    /// Call it before they get a signal. `su -c` waits for its command in another session, and as
    /// an orphan that command would look like a service. A detached parent is left out, or its
    /// children would turn it into work.
    pub fn claim_descendants(&mut self, parents: &[Pid]) -> bool {
        let parents: Vec<_> =
            parents.iter().copied().filter(|pid| self.is_in_session(*pid)).collect();
        let mut has_claimed = false;
        for pid in procfs::descendants(&parents) {
            if !self.is_in_session(pid)
                && let Ok(session) = getsid(Some(pid))
            {
                has_claimed |= self.claimed_sessions.insert(session);
            }
        }
        has_claimed
    }

    /// The children of `run` that belong to the command and pass `filter`: the leader and the
    /// adopted orphans.
    pub(super) fn children(&self, filter: Filter) -> Vec<Pid> {
        if !self.is_subreaper {
            return Vec::new();
        }
        let mut children = own_children();
        children.retain(|pid| Some(*pid) != self.watchdog && !self.is_stranger(*pid));
        children.retain(|pid| filter(self.role_of_child(*pid)));
        children
    }

    fn role_of_member(&self, pid: Pid) -> Role {
        if parent(pid) == Some(Pid::this()) {
            return self.role_of_child(pid);
        }
        let observation = Observation::Member { is_zombie: procfs::is_zombie(pid) };
        classify(observation, self.ended, self.spares_detached)
    }

    fn role_of_child(&self, pid: Pid) -> Role {
        let observation = Observation::Child {
            is_in_session: self.is_in_session(pid),
            is_sleep: procfs::name(pid).as_deref() == Some("sleep"),
        };
        classify(observation, self.ended, self.spares_detached)
    }

    pub(super) fn is_member(&self, pid: Pid) -> bool {
        getpgid(Some(pid)) == Ok(self.id())
    }

    fn is_in_session(&self, pid: Pid) -> bool {
        let Ok(session) = getsid(Some(pid)) else { return false };
        let commands = if self.has_own_session() { Ok(self.leader) } else { getsid(None) };
        commands == Ok(session) || self.claimed_sessions.contains(&session)
    }

    fn is_stranger(&self, pid: Pid) -> bool {
        if !self.has_strangers {
            return false;
        }
        // PIDs order the starts within one clock tick.
        let is_older = (start_time(pid), pid) < (self.command_start, self.leader);
        is_older || getpgid(Some(pid)) == Ok(getpgrp())
    }
}
