//! What a client tells the log only once, or once for each episode.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Epoch;
use crate::config::BuilderOption::RestartDelay;
use crate::hazard::{Details, Hazard};
use crate::protocol::lock::message::{Explanation, HolderValue, Key};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::primitives::revocation::may_be_owner;
use crate::protocol::waiting::strategy::Availability;

/// Worded as a guess, since some libraries lock with a value such as `1`.
pub(crate) fn data_hint() -> Explanation {
    Explanation::clauses(
        "its value does not look like a lock's",
        "if the key holds data, give locks a prefix, or names of their own",
    )
}

impl Epoch {
    /// Warns once if a value that keeps a request from its lock seems to be an application's data.
    /// A caller that skips its work, or waits for ever, never sees the error's hint.
    pub(crate) fn check_holder_value(&self, key: &Key, value: &HolderValue) {
        if !may_be_owner(value) && !self.logged.data.swap(true, Ordering::Relaxed) {
            tracing::warn!(%key, "a lock's key is taken, but {}", data_hint());
        }
    }

    /// Warns once of a lock with more time `remaining` than the client's restart `delay`.
    pub(super) fn warn_of_long_lock(&self, key: &Key, remaining: Duration, delay: Duration) {
        if self.logged.short_restart_delay.swap(true, Ordering::Relaxed) {
            return;
        }
        Hazard::ShortRestartDelay.report(
            Details {
                key: Some(key),
                remaining: Some(remaining),
                delay: Some(delay),
                ..Details::default()
            },
            &format!(
                "a lock lives longer than the restart delay of this client: set {RestartDelay} to \
                 the longest TTL that any client uses for this name, or a node that restarts may \
                 give the lock to a second holder"
            ),
        );
    }

    /// Logs that acquires wait for the restart delay, once per outage.
    pub(crate) fn log_restart_delay_wait(&self, availability: Availability, now: Instant) {
        let waits = availability != Availability::Open;
        if !waits || self.logged.restart_delay_wait.swap(waits, Ordering::Relaxed) {
            return self.logged.restart_delay_wait.store(waits, Ordering::Relaxed);
        }
        let remaining = match availability {
            Availability::Surely(until) => {
                Some(tracing::field::display(format!("{:.1?}", until.since(now))))
            }
            _ => None,
        };

        let is_first = !self.logged.has_waited.swap(true, Ordering::Relaxed);
        let has_evicted =
            |node| self.node_table.server_info(node).evictions.are_delaying_grants(now);
        if self.quorum.all().any(has_evicted) {
            return tracing::info!(
                remaining,
                "new locks wait, since a node has evicted keys, which may have been held locks"
            );
        }
        let advice = self.test_mode_advice().filter(|_| is_first);
        tracing::info!(
            remaining,
            "new locks wait until any lock that the servers may have lost has expired; this is \
             normal on first use and after a server's start{}",
            advice.map(|advice| format!(". {advice}")).unwrap_or_default()
        );
    }

    /// Names `mode=test` with its risk, if all nodes are on this machine and lack that option.
    pub(crate) fn test_mode_advice(&self) -> Option<String> {
        let is_local =
            self.addresses.iter().all(|it| it.as_redis().is_some_and(|it| it.is_loopback()));
        if !is_local || self.config.is_test {
            return None;
        }
        let separator = self.option_separator(NodeId::new(0));
        Some(format!(
            "Only on a laptop or in CI, add {separator}mode=test to each address: a restart can \
             then give a lock two holders, or repeat a job"
        ))
    }
}
