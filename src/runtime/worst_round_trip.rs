//! The slowest recent round trip, which sizes a waiter's reservation.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::protocol::wait_queue::rank::decaying_max;

/// A decaying maximum of round trips, in nanoseconds.
#[derive(Debug, Default)]
pub(crate) struct WorstRoundTrip(AtomicU64);

impl WorstRoundTrip {
    /// Adds a sample. Of two concurrent samples one may be lost, which is harmless.
    pub(crate) fn note(&self, round_trip: Duration) {
        let worst = decaying_max(self.worst(), round_trip);
        self.0.store(u64::try_from(worst.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Zero before the first sample.
    pub(crate) fn worst(&self) -> Duration {
        Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A bad round trip counts for a limited time.
    #[test]
    fn worst_is_forgotten_slowly() {
        let (pace, good) = (WorstRoundTrip::default(), Duration::from_millis(1));
        pace.note(Duration::from_millis(10));
        pace.note(good);
        assert_eq!(pace.worst(), Duration::from_micros(8_750));
        (0..40).for_each(|_| pace.note(good));
        assert_eq!(pace.worst(), good);
    }
}
