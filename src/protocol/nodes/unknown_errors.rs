//! Whether a probe's unknown error means that the node refuses all locks.
//!
//! The reply alone cannot tell: a quota may be used up, or a proxy may object to the probe and to nothing else. A failed
//! lock does not settle it either, since that proxy may also block some names. So the error counts as a refusal only if
//! a lock has failed, and the node has granted none since the error first appeared.
//!
//! This serves status and metrics. A grant counts whatever the verdict.

/// The evidence about one node.
#[derive(Debug, Default)]
pub struct UnknownErrors {
    probe_error: Option<ProbeError>,
    /// Whether an acquire has got an unknown error since the last grant.
    locks_fail: bool,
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

    pub fn handle_lock_error(&mut self) {
        self.locks_fail = true;
    }

    pub fn handle_grant(&mut self) {
        self.locks_fail = false;
        if let Some(error) = &mut self.probe_error {
            error.is_harmless = true;
        }
    }

    pub fn is_refusal(&self) -> bool {
        self.locks_fail && self.probe_error.as_ref().is_some_and(|error| !error.is_harmless)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A lock has failed on a node that granted another in spite of this error.
    fn after_harmless(error: &str) -> UnknownErrors {
        let mut errors = UnknownErrors::default();
        errors.handle_probe_error(error);
        errors.handle_grant();
        errors.handle_lock_error();
        errors
    }

    #[test]
    fn an_error_stays_harmless_if_only_its_numbers_change() {
        let mut errors = after_harmless("ERR request 9 blocked");
        errors.handle_probe_error("ERR request 10 blocked");
        assert!(!errors.is_refusal());
        errors.handle_probe_error("ERR quota exceeded");
        assert!(errors.is_refusal());
    }

    /// The first grant after a quota is renewed can precede the next probe.
    #[test]
    fn a_quota_that_runs_out_again_is_a_refusal_again() {
        let mut errors = after_harmless("ERR quota exceeded");
        errors.handle_accepted_write();
        assert!(!errors.is_refusal());
        errors.handle_probe_error("ERR quota exceeded");
        assert!(errors.is_refusal());
    }
}
