//! Whether a server refuses the client's locks, and why.

use redis::RedisError;

use super::Findings;
use crate::node::redis::address::Address;
use crate::node::redis::command::Capabilities;
use crate::node::redis::permissions::script_use;
use crate::node::redis::probe::writes::{LockReplies, Writes};
use crate::node::redis::server_error;
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::nodes::unknown_errors::UnknownErrors;
use crate::registry::Scripts;

/// The evidence that a server accepts or refuses locks.
#[derive(Default)]
pub(super) struct WriteErrors {
    /// Whether the last probe incremented the probe counter. The next increment then makes a trial
    /// write unnecessary.
    is_counting: bool,
    unknown_errors: UnknownErrors,
    /// The server's error, while it refuses writes.
    writes: Option<ServerMessage>,
    /// Why the client sets no locks here, if it could not release them.
    scripts: Option<ServerMessage>,
}

impl WriteErrors {
    pub(super) fn needs_trial_write(&self) -> bool {
        !self.is_counting || self.writes.is_some()
    }

    pub(super) fn handle_count(&mut self, is_counted: bool) {
        self.is_counting = is_counted;
        if is_counted {
            self.unknown_errors.handle_accepted_write();
        }
    }
}

impl Findings {
    /// Publishes whether the server refuses writes. Call it after the probe that shows the server's
    /// role.
    pub(crate) fn handle_writes(&mut self, writes: &Writes, address: &Address) {
        let now = self.clock.now();
        let known = &mut self.write_errors;
        let refusal = match writes {
            Writes::Unknown => known.writes.take(),
            Writes::Accepted => {
                known.unknown_errors.handle_accepted_write();
                None
            }
            Writes::Refused(error) => Some(server_error::describe(error, address)),
            // The counter is a real write, so it outweighs the trial.
            Writes::Inconclusive(_) if known.is_counting => None,
            Writes::Inconclusive(error) => {
                let why = server_error::describe(error, address);
                known.unknown_errors.handle_probe_error(&why);
                // If scripts are refused too, the client sends no lock that could fail.
                (known.scripts.is_some() || known.unknown_errors.is_refusal(now)).then_some(why)
            }
        };
        // A replica's role says it all.
        self.write_errors.writes = refusal.filter(|_| !self.judge.is_replica());
        self.log.writes(self.write_errors.writes.as_ref(), now);
        self.publish_refusal();
    }

    /// Publishes what the error that has ended a probe shows of the server.
    pub(crate) fn handle_failed_probe(&mut self, error: &RedisError, address: &Address) {
        let is_reply = error.code().is_some();
        if !is_reply {
            return;
        }
        self.write_errors.is_counting = false;
        // Whatever the error means, no grant counts once the last good probe is out of date.
        let is_refusal = NodeFault::of_error(error).stops_all_writes() || self.is_out_of_date();
        let writes = if is_refusal { Writes::Refused } else { Writes::Inconclusive };
        self.handle_writes(&writes(error.clone()), address);
    }

    /// The next probe publishes any change that these replies cause.
    pub(crate) fn handle_lock_replies(&mut self, replies: &LockReplies) {
        if replies.has_grant {
            self.write_errors.unknown_errors.handle_grant();
        }
        if let Some(error) = &replies.error {
            let now = self.clock.now();
            self.write_errors.unknown_errors.handle_lock_error(now);
            self.log.lock_error(error, now);
        }
    }

    /// Publishes a lack of scripts, and whether it rules out all locks. An open connection can lose
    /// that permission.
    pub(crate) fn handle_script_refusal(&mut self, capabilities: Capabilities) {
        let refusal = capabilities.refuses_all_locks();
        if self.write_errors.scripts != refusal {
            self.write_errors.scripts = refusal;
            self.publish_refusal();
        }
        let scripts = script_use(capabilities);
        if self.server_info.scripts.is_some_and(|known| known != scripts) {
            self.server_info.scripts = Some(scripts);
            self.publish(None);
        }
    }

    pub(crate) fn handle_capabilities(&mut self, capabilities: Capabilities) {
        self.handle_script_refusal(capabilities);
        self.server_info.has_no_touch = capabilities.no_touch;
        let scripts = script_use(capabilities);
        self.server_info.scripts = Some(scripts);
        self.lacks_timed_scripts = capabilities.no_scripts.is_some() || capabilities.no_time;
        self.publish(None);
        self.report_eviction_hazards();
        self.log.note_missing(match scripts {
            Scripts::Allowed => &[],
            Scripts::Replaced => &["scripts"],
            Scripts::Missing => &["scripts, and SET IFEQ in their place"],
        });
    }

    fn publish_refusal(&self) {
        let refusal = self.write_errors.writes.as_ref().or(self.write_errors.scripts.as_ref());
        self.node_table.set_write_error(self.node, refusal.cloned());
    }
}
