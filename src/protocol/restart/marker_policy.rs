//! When a node's marker is set or replaced, and which date it gets.

use std::time::Duration;

use super::eligibility::Eligibility;
use super::memory::Memory;
use super::{MarkerSeen, Reading};

/// A marker's date may be this far ahead of the node's time, in microseconds: administrators set clocks back a little.
const FUTURE: u64 = 60_000_000;

/// A new marker in place of another is dated this far ahead, in microseconds. Clients that probed shortly before it was set see
/// that it is newer than their probe, and do not replace it once more.
const DATED_AHEAD: u64 = 200_000;

/// The date of a new marker for data of this `age`. `now` is the node's time, in microseconds.
pub fn marker_date(now: u64, age: Duration, replaces: bool) -> u64 {
    let ahead = if replaces { DATED_AHEAD } else { 0 };
    now.saturating_add(ahead).saturating_sub(u64::try_from(age.as_micros()).unwrap_or(u64::MAX))
}

/// The state of one node's marker. `shares_server` means that the address leads to another node of the list, which has lost
/// nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct MarkerPolicy {
    /// `None` if it cannot be read.
    is_present: Option<bool>,
    /// It has no date, or one from the node's future. Each new client would wait for a restart delay.
    is_undated: bool,
    /// The server has refused to set a marker on this connection.
    is_forbidden: bool,
}

impl MarkerPolicy {
    /// Takes in a reading, and whether the server refused to set the marker in it.
    pub fn handle_reading(&mut self, reading: &Reading, is_new_connection: bool, was_refused: bool) {
        self.is_present =
            (reading.marker != MarkerSeen::Unread).then_some(reading.marker != MarkerSeen::Absent);
        self.is_undated = matches!((reading.marker, reading.time), (MarkerSeen::Found(marker), Some(time))
            if marker.since > time.saturating_add(FUTURE));
        self.is_forbidden = was_refused || (self.is_forbidden && !is_new_connection);
    }

    /// Whether the marker is missing, undated, or older than a loss that new clients cannot notice. An existing one is replaced
    /// in one step: without a marker, a new client might take the node for a new one.
    pub fn needs_marker(&self, memory: &Memory, shares_server: bool) -> bool {
        let is_unusable = self.is_undated || (memory.is_marker_outdated() && !shares_server);
        self.is_present == Some(false)
            || (is_unusable && !self.is_forbidden && memory.eligibility() != Eligibility::Replica)
    }

    /// Whether the canary may be loaded. Not on a replica, where it would hide a later promotion, and not beside an outdated
    /// marker, which new clients have to notice.
    pub fn may_leave_canary(&self, memory: &Memory, shares_server: bool) -> bool {
        self.is_present == Some(true)
            && memory.eligibility() != Eligibility::Replica
            && (shares_server || !memory.is_marker_outdated())
    }
}
