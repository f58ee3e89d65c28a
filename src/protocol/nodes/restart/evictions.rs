//! Treats an eviction as a loss of data, since the evicted key may have been a held lock.
//!
//! A server counts an eviction in the step that deletes the key, and a `SET NX` can evict the very
//! lock that it then gets. So the count is read behind each write that may grant. No threshold of
//! free memory would be safe, and notifications come too late.

use std::time::Duration;

use crate::protocol::lock::Instant;

/// Each new end of a restart delay has all held locks checked. So further evictions move a running
/// delay in steps of this length, or of a quarter of the delay if that is shorter.
const LONGEST_STEP: Duration = Duration::from_secs(3);

/// Evictions that go on for this long, or for a whole restart delay, are no single event.
const BURST: Duration = Duration::from_secs(10);

/// One reading of a server's `evicted_keys`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EvictionCount {
    /// `None` if a server that used to report its count has not.
    pub count: Option<u64>,
    /// For how long the server has had this count, by the record that clients keep on it. It spares
    /// a new client the wait for an eviction of long ago.
    pub unchanged_for: Duration,
}

impl EvictionCount {
    /// A count of which nothing else is known.
    pub fn undated(count: Option<u64>) -> Self {
        Self { count, unchanged_for: Duration::ZERO }
    }
}

/// What a client knows of one node's evictions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Evictions {
    pub(super) are_possible: bool,
    are_reported: bool,
    /// The count of the present run at the last reading.
    count: u64,
    /// When the latest restart delay that evictions have caused began, and when it ends.
    delay_began: Instant,
    delay_ends: Instant,
    /// Whether evictions have gone on for longer than a [`BURST`] during that delay.
    have_persisted: bool,
}

impl Evictions {
    /// Whether the server's settings let it evict keys.
    pub fn are_possible(&self) -> bool {
        self.are_possible
    }

    /// Whether the count must be read behind each write that may grant.
    pub fn need_watching(&self) -> bool {
        self.are_possible && self.are_reported
    }

    /// Whether evictions keep the node's grants from counting in a round that began at `started`.
    pub fn delay_grants(&self, started: Instant) -> bool {
        started < self.delay_ends
    }

    /// Until when the node counts as one that keeps evicting, so that its restart delay may never
    /// end.
    pub fn persist_until(&self) -> Instant {
        if self.have_persisted { self.delay_ends } else { Instant::default() }
    }

    /// A new server process counts from zero.
    pub(super) fn handle_restart(&mut self) {
        self.count = 0;
    }

    /// Applies a reading. If it calls for a longer restart delay than earlier ones, returns the
    /// time from which to count that delay.
    ///
    /// A count that has fallen was reset, and like a hidden one may conceal an eviction.
    pub(super) fn handle_count(
        &mut self,
        reading: EvictionCount,
        delay: Duration,
        now: Instant,
    ) -> Option<Instant> {
        self.are_reported |= reading.count.is_some();
        if reading.count == Some(self.count) {
            return None;
        }
        self.count = reading.count.unwrap_or(self.count);

        let left = delay.saturating_sub(reading.unchanged_for);
        if !self.delay_grants(now) {
            self.delay_began = now;
            self.delay_ends = now.after(left);
            self.have_persisted = false;
            return Some(now);
        }

        self.have_persisted |= now.since(self.delay_began) >= BURST.min(delay);
        if now.after(left) <= self.delay_ends {
            return None;
        }
        let ahead = now.after(LONGEST_STEP.min(delay / 4));
        self.delay_ends = ahead.after(left);
        Some(ahead)
    }
}
