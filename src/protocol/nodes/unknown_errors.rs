//! Whether a probe's unknown error means that the node refuses all locks.
//!
//! The reply alone cannot tell: a quota may be used up, or a proxy may object to the probe and to
//! nothing else. A failed lock does not settle it either, since that proxy may also block some
//! names. So the error counts as a refusal only while locks keep failing, and if the node has
//! granted none since the error first appeared.
//!
//! The status, the metrics, admission and `change_nodes` read the verdict. A grant counts whatever
//! it is.

use std::time::Duration;

use crate::protocol::lock::Instant;

/// For how long locks must have failed. One try or one short wait may just concern a blocked name.
const MIN_SPELL: Duration = Duration::from_secs(6);

/// A spell ends after this long without a failure, so that a caller who waits for a quorum tries
/// again. A job that runs every minute keeps it going.
const MAX_GAP: Duration = Duration::from_secs(70);

/// The evidence about one node.
#[derive(Debug, Default)]
pub struct UnknownErrors {
    probe_error: Option<ProbeError>,
    failing_locks: Option<Spell>,
}

/// A time in which acquires got unknown errors, and none was granted.
#[derive(Debug)]
struct Spell {
    first: Instant,
    last: Instant,
}

impl Spell {
    fn is_over(&self, now: Instant) -> bool {
        now.since(self.last) > MAX_GAP
    }
}

/// The error that the probes currently get.
#[derive(Debug)]
struct ProbeError {
    /// The text without its digits, which may be a time or a count.
    wording: String,
    /// Whether the node has granted a lock in spite of it.
    is_harmless: bool,
}

impl UnknownErrors {
    pub fn handle_probe_error(&mut self, text: &str) {
        let wording = text.replace(char::is_numeric, "");
        if self.probe_error.as_ref().is_none_or(|error| error.wording != wording) {
            self.probe_error = Some(ProbeError { wording, is_harmless: false });
        }
    }

    /// The node has accepted a probe's write.
    pub fn handle_accepted_write(&mut self) {
        self.probe_error = None;
    }

    pub fn handle_lock_error(&mut self, now: Instant) {
        match &mut self.failing_locks {
            Some(spell) if !spell.is_over(now) => spell.last = now,
            _ => self.failing_locks = Some(Spell { first: now, last: now }),
        }
    }

    pub fn handle_grant(&mut self) {
        self.failing_locks = None;
        if let Some(error) = &mut self.probe_error {
            error.is_harmless = true;
        }
    }

    pub fn is_refusal(&self, now: Instant) -> bool {
        let Some(error) = &self.probe_error else { return false };
        let Some(spell) = &self.failing_locks else { return false };
        !error.is_harmless && !spell.is_over(now) && spell.last.since(spell.first) >= MIN_SPELL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn an_error_is_a_refusal_only_while_locks_keep_failing() {
        for (failures, now, expected) in [
            (&[][..], 10, false),
            (&[0, 5], 10, false),
            (&[0, 5, 6], 10, true),
            (&[0, 60], 120, true),
            (&[0, 60], 131, false),
            (&[0, 3_600], 3_600, false),
        ] {
            let mut errors = UnknownErrors::default();
            errors.handle_probe_error("ERR no");
            for second in failures {
                errors.handle_lock_error(at(*second));
            }
            assert_eq!(errors.is_refusal(at(now)), expected, "{failures:?} at {now}");
        }
    }

    /// Locks have failed for 10 s on a node that granted another in spite of this error.
    fn after_harmless(error: &str) -> UnknownErrors {
        let mut errors = UnknownErrors::default();
        errors.handle_probe_error(error);
        errors.handle_grant();
        errors.handle_lock_error(at(0));
        errors.handle_lock_error(at(10));
        errors
    }

    #[test]
    fn an_error_stays_harmless_if_only_its_numbers_change() {
        let mut errors = after_harmless("ERR request 9 blocked");
        errors.handle_probe_error("ERR request 10 blocked");
        assert!(!errors.is_refusal(at(10)));
        errors.handle_probe_error("ERR quota exceeded");
        assert!(errors.is_refusal(at(10)));
    }

    /// The first grant after a quota is renewed can precede the next probe.
    #[test]
    fn a_quota_that_runs_out_again_is_a_refusal_again() {
        let mut errors = after_harmless("ERR quota exceeded");
        errors.handle_accepted_write();
        assert!(!errors.is_refusal(at(10)));
        errors.handle_probe_error("ERR quota exceeded");
        assert!(errors.is_refusal(at(10)));
    }
}
