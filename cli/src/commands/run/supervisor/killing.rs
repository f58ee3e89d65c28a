//! Kills the command once its grace period is over.
//!
//! SIGKILL does not end a process of another user, or one that hangs in the kernel. If the lock can
//! still be renewed, it is kept for such work.

use std::time::Duration;

use super::leftovers::{identify, list};
use super::{End, Supervisor};
use crate::commands::run::process::deadlines::Moment;
use crate::commands::run::process::group::KILL_TIMEOUT;
use crate::commands::run::process::policy::Role;
use crate::output::json::Event;

/// The bounds of the pause before SIGKILL is repeated, for the orphans of those that it has ended.
const MIN_KILL_PAUSE: Duration = Duration::from_millis(1);
const MAX_KILL_PAUSE: Duration = Duration::from_secs(1);

/// The state after the first SIGKILL under a lock that is still renewed.
pub(super) struct Killing {
    began: Moment,
    is_reported: bool,
}

impl Supervisor<'_> {
    /// Sends SIGKILL if that is due. Returns `None` while the lock must still be kept.
    pub(super) fn kill_if_due(&mut self, now: Moment) -> Option<End> {
        let stopping = self.stopping.as_ref()?;
        if now < self.kill_at(stopping) {
            return None;
        }

        let is_renewed = stopping.cause.keeps_lock()
            && now < self.job.deadlines.latest_kill_at(self.valid_until);
        // Detached processes do not count: another user's service would keep the lock for good.
        if is_renewed && (self.group.ended.is_none() || self.group.has_work()) {
            self.kill_under_lock(now);
            return None;
        }
        Some(self.kill())
    }

    /// Sends SIGKILL, and schedules the next one. Waiting for its effect would block the renewal.
    fn kill_under_lock(&mut self, now: Moment) {
        self.group.send_kill();

        let killing = self.killing.get_or_insert(Killing { began: now, is_reported: false });
        let elapsed = now - killing.began;
        if let Some(stopping) = &mut self.stopping {
            stopping.kill_at = now + elapsed.clamp(MIN_KILL_PAUSE, MAX_KILL_PAUSE);
        }
        if elapsed >= KILL_TIMEOUT && !killing.is_reported {
            killing.is_reported = true;
            self.report_hanging_work();
        }
    }

    fn report_hanging_work(&self) {
        let text = format!(
            "some processes have outlasted SIGKILL; keeping the lock until they have ended{}. \
             Perhaps they belong to another user, or hang in the kernel. End them as root. If they \
             may go on without the lock, use `redquorum revoke`, or kill this `run`",
            list(&identify(&self.group.processes(Role::is_work)))
        );
        self.job.alert(Event::Hanging, &text);
    }

    /// Kills all that is not spared, and ends the supervision even if something survives.
    pub(super) fn kill(&mut self) -> End {
        if self.group.kill() {
            return self.end();
        }
        let text = match self.group.is_owned_by_other_user() {
            true => "the command runs as another user, and this one may not stop it",
            false => {
                "a process has outlasted SIGKILL: perhaps it hangs in the kernel, or belongs to \
                 another user"
            }
        };
        self.job.event(Event::Hanging, text);
        self.still_running()
    }
}
