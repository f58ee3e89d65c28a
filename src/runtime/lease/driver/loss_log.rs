//! Logging the loss of a guard's lock: once, with its cause, whether the renewal task, an extension
//! or the release finds it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Driver;
use crate::protocol::lock::lease::Lease;
use crate::runtime::epoch::watched::Lost;
use crate::runtime::lease::cause::{Cause, CauseKind, is_unexplained};

/// The shortest interval between a client's warnings of expired guards. Code that outlives its lock
/// tends to do so on every call.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A loss that has yet to be logged.
pub(super) struct Loss {
    why: Lost,
    cause: Option<Cause>,
}

impl Driver {
    /// Logs the loss of the lock, if it is lost and that has not been logged.
    pub(crate) fn log_loss(&mut self) {
        if let Some(loss) = self.take_loss() {
            loss.log(&self.lease);
        }
    }

    /// The loss, for the first caller that finds one.
    pub(super) fn take_loss(&mut self) -> Option<Loss> {
        // Log nothing while unwinding: a subscriber that panics then would abort the process.
        if self.is_renewed.is_none() || self.is_loss_logged || std::thread::panicking() {
            return None;
        }
        let why =
            self.watched.lost_by(self.epoch.clock.now()).filter(|why| *why != Lost::Released)?;
        self.is_loss_logged = true;
        let cause = self.extension_failure();
        // A later probe may still find the reason, such as a flush.
        let is_open = cause.as_ref().is_some_and(|cause| cause.kind == CauseKind::Other)
            && self.obstacle.is_some_and(|obstacle| is_unexplained(obstacle, &self.epoch));
        if is_open {
            self.epoch.node_table.request_probes();
        } else {
            self.loss_cause = cause.clone().map(Box::new);
        }
        Some(Loss { why, cause })
    }

    /// Logs a loss that was found only when the guard was released or dropped.
    pub(super) fn log_late_loss(&self, loss: Loss) {
        if self.is_renewed == Some(false) && loss.why == Lost::Expired {
            self.log_expired_guard();
        } else {
            loss.log(&self.lease);
        }
    }

    /// Warns of the first expired guard in an interval, and counts the others in a summary at its
    /// end.
    fn log_expired_guard(&self) {
        if self.epoch.logged.expired_guards.fetch_add(1, Ordering::Relaxed) > 0 {
            return;
        }
        let expired_guards = Arc::clone(&self.epoch.logged.expired_guards);
        let clock = self.epoch.clock.clone();
        let shutdown = self.epoch.shutdown.clone();
        let interval_end = clock.now().after(WARNING_INTERVAL);
        self.epoch.executor.spawn(async move {
            shutdown.run_until_cancelled(clock.doze_until(interval_end)).await;
            let count = expired_guards.swap(0, Ordering::Relaxed) - 1;
            if count > 0 {
                tracing::warn!(count, "more guards were dropped after their locks had expired");
            }
        });
        tracing::warn!(
            key = %self.lease.key(),
            "a guard was dropped after its lock had expired, so its work may have overlapped with \
             another holder's: remove `without_keep_alive` to renew the lock"
        );
    }

    /// Warns that the lock cannot be released, because connections have ended with the caller's
    /// runtime.
    pub(super) fn report_unreleased(&self) {
        let is_valid =
            self.lease.validity().is_some_and(|validity| validity.holds_at(self.epoch.clock.now()));
        if is_valid && !self.epoch.closing.is_cancelled() {
            self.epoch
                .leftovers
                .warn("the client's runtime has ended before some locks were released");
        }
    }
}

impl Loss {
    fn log(self, lease: &Lease) {
        let cause = self.cause.as_ref().and_then(Cause::text);
        tracing::warn!(
            key = %lease.key(), why = %self.why, cause, holder = %lease.owner(),
            "lock lost"
        );
    }
}
