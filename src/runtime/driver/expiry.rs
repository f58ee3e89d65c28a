//! Logging a guard that is dropped after its validity has ended. Other losses are logged where an extension finds them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Driver;
use crate::runtime::loss::Lost;

/// The shortest interval between a client's warnings. Code that outlives its lock tends to do so on every call.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Driver {
    /// Why the guard's validity has ended, if it ran out without the lease noticing.
    pub(super) fn unreported_lapse(&self) -> Option<Lost> {
        self.is_renewed.and(self.lease.validity())?;
        let lost = self.watched.lost_by(self.shared.clock.now());
        // Report nothing while unwinding: a log subscriber that panics then would abort the process.
        lost.filter(|why| matches!(why, Lost::Expired | Lost::MaxHoldReached) && !std::thread::panicking())
    }

    /// Warns that the lock cannot be released, because connections have ended with the caller's runtime.
    pub(super) fn report_unreleased(&self) {
        let is_valid =
            self.lease.validity().is_some_and(|validity| validity.holds_at(self.shared.clock.now()));
        if is_valid && !self.shared.closing.is_cancelled() {
            self.shared.leftovers.warn("the client's runtime has ended before some locks were released");
        }
    }

    pub(super) fn report_lapse(&self, why: Lost) {
        let key = self.lease.key();
        let now = self.shared.clock.now();
        if self.is_renewed == Some(true) {
            return tracing::warn!(%key, %why, cause = self.extension_failure(), "auto-renewed lock lost");
        }
        let silence = |until| (now.as_nanos() >= until).then(|| now.after(WARNING_INTERVAL).as_nanos());
        if self.shared.next_expiry_warning.fetch_update(Ordering::Relaxed, Ordering::Relaxed, silence).is_ok()
        {
            tracing::warn!(
                %key,
                "a guard was dropped after its lock had expired, so its work may have overlapped with another holder's: use \
                 `run` or `keep_alive` to renew the lock"
            );
        }
    }
}
