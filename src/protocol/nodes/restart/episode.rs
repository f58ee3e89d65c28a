//! Groups the symptoms of one data loss into one event, so that it is logged and counted once. A
//! single flush shows up as a missing marker, then a recent marker, then a lower probe counter.

use std::time::Duration;

use super::{Eligibility, Evidence};
use crate::protocol::lock::Instant;

/// Symptoms that appear within this time belong to one event.
const SAME_EVENT_WINDOW: Duration = Duration::from_secs(2);

/// A node's current restart delay, and when it was last reported.
#[derive(Clone, Copy, Debug, Default)]
pub struct Episode {
    until: Instant,
    reported_at: Instant,
}

impl Episode {
    /// Applies the result of a probe, and returns whether it shows a new data loss that should be
    /// reported. `cause` is the evidence of data loss that the probe found, if any. `eligibility`
    /// is the node's eligibility after the probe.
    pub fn handle(
        &mut self,
        cause: Option<Evidence>,
        eligibility: Eligibility,
        now: Instant,
    ) -> bool {
        let is_delayed = now < self.until;
        self.until = eligibility.counts_from().unwrap_or_default();
        let Some(cause) = cause else { return false };
        let is_follow_up = matches!(
            cause,
            Evidence::MarkedLately
                | Evidence::Young
                | Evidence::Undated
                | Evidence::WentBack
                | Evidence::Evicted
                | Evidence::NewLedger
        );
        if is_delayed && (is_follow_up || now.since(self.reported_at) < SAME_EVENT_WINDOW) {
            return false;
        }
        self.reported_at = now;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::default().after(Duration::from_secs(seconds))
    }

    /// Further symptoms of the same data loss are not reported. A second loss is reported, and so
    /// is any symptom after the restart delay has ended.
    #[test]
    fn several_symptoms_of_one_data_loss_are_reported_once() {
        let mut episode = Episode::default();
        let mut is_new_event =
            |cause, from, now| episode.handle(cause, Eligibility::CountsFrom(from), at(now));
        assert!(!is_new_event(None, at(0), 1));
        assert!(is_new_event(Some(Evidence::MarkerLost), Instant::FAR_FUTURE, 10));
        assert!(!is_new_event(Some(Evidence::WentBack), Instant::FAR_FUTURE, 10));
        assert!(!is_new_event(Some(Evidence::MarkedLately), at(25), 15));
        assert!(!is_new_event(Some(Evidence::WentBack), at(25), 15));
        assert!(!is_new_event(Some(Evidence::MarkerLost), at(25), 11), "within two seconds");
        assert!(is_new_event(Some(Evidence::MarkerLost), at(25), 12), "after two");
        assert!(is_new_event(Some(Evidence::MarkerLost), at(27), 17), "a second flush");
        assert!(!is_new_event(None, at(27), 22));
        assert!(
            is_new_event(Some(Evidence::WentBack), at(28), 27),
            "at the moment at which it counts again"
        );
        assert!(is_new_event(Some(Evidence::WentBack), at(40), 30), "it counted in between");
        assert!(!is_new_event(Some(Evidence::Restarted), at(41), 31), "the same restart");
        assert!(is_new_event(Some(Evidence::Young), at(60), 50));
    }
}
