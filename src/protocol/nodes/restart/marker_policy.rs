//! When a node's marker is set or replaced, and which timestamp it gets.
//!
//! # Closed connections
//!
//! A server remembers which connections track a key until that key is written, even after they have
//! closed. If nobody wrote the marker, short-lived clients would slowly fill the server's memory.
//!
//! So one connection in 1,024, drawn at random, writes the marker back unchanged. The write is part
//! of the handshake's first round trip. It is a script, so it cannot restore a marker that was lost
//! or replaced after it was read. The server notifies the connected clients as after a flush. Each
//! probes the node, finds the same marker, and tracks it again; a request whose grant arrived in
//! between tries again.
//!
//! Tracking by prefix (`BCAST`) would leave nothing on the server. But the notice of a deleted
//! marker could then arrive after a grant.

use std::time::Duration;

use super::Eligibility;
use super::memory::Memory;
use super::{MarkerSeen, Reading};

/// How far a marker's timestamp may be ahead of the node's time. This tolerates small backward
/// clock corrections.
const MAX_FUTURE_MICROS: u64 = 60_000_000;

/// A marker that is replaced after a data loss is dated this many microseconds into the future.
/// Other clients that notice the same loss then see that the marker is newer than their previous
/// probe, and do not replace it again.
const REPLACEMENT_LEAD_MICROS: u64 = 200_000;

/// One in this many connections writes the marker back unchanged. A server remembers each
/// connection that has tracked a key, even a closed one, until that key is written. At about 50
/// bytes each, this leaves some 50 KB. A lower value costs probes: one for each rewrite and
/// connected client.
pub const CONNECTIONS_PER_REWRITE: u32 = 1_024;

/// The timestamp of a new marker, for a node that has lost no data for `age`. `now` is the node's
/// time, in microseconds.
pub fn marker_date(now: u64, age: Duration, replaces: bool) -> u64 {
    let ahead = if replaces { REPLACEMENT_LEAD_MICROS } else { 0 };
    now.saturating_add(ahead).saturating_sub(u64::try_from(age.as_micros()).unwrap_or(u64::MAX))
}

/// Decides when to write one node's marker.
///
/// `shares_server` in the methods is true if another configured node is the same server or has the
/// same marker. What looks like data loss is then an effect of that duplication, so the marker is
/// not replaced for that reason.
#[derive(Clone, Copy, Debug, Default)]
pub struct MarkerPolicy {
    /// Whether the marker exists; `None` if it cannot be read.
    is_present: Option<bool>,
    /// Whether the marker's timestamp is missing or in the future. Until it is replaced, every new
    /// client would wait for a full restart delay.
    is_undated: bool,
    /// The server has refused to set a marker on this connection.
    is_forbidden: bool,
}

impl MarkerPolicy {
    /// Applies a probe. `was_refused` says that the server rejected an attempt to write the marker.
    pub fn handle_reading(
        &mut self,
        reading: &Reading,
        is_new_connection: bool,
        was_refused: bool,
    ) {
        self.is_present =
            (reading.marker != MarkerSeen::Unread).then_some(reading.marker != MarkerSeen::Absent);
        self.is_undated = matches!(
            (reading.marker, reading.time),
            (MarkerSeen::Found(marker), Some(time)
        )
            if marker.since > time.saturating_add(MAX_FUTURE_MICROS));
        self.is_forbidden = was_refused || (self.is_forbidden && !is_new_connection);
    }

    /// Whether a new marker must be written. That is so if the marker is missing, has no valid
    /// timestamp, or predates a data loss that new clients cannot detect.
    ///
    /// An existing marker must be replaced atomically, because a new client might treat a node
    /// without a marker as unused.
    pub fn needs_marker(&self, memory: &Memory, shares_server: bool) -> bool {
        let is_unusable = self.is_undated || (memory.is_marker_outdated() && !shares_server);
        self.is_present == Some(false)
            || (is_unusable && !self.is_forbidden && memory.eligibility() != Eligibility::Replica)
    }

    /// Whether to load the canary, a no-op script that tells new clients that this server has
    /// already been used as a primary. A replica must not get it, or its later promotion would go
    /// unnoticed. Nor must a node with an outdated marker, or new clients would trust that marker.
    pub fn may_leave_canary(&self, memory: &Memory, shares_server: bool) -> bool {
        self.is_present == Some(true)
            && memory.eligibility() != Eligibility::Replica
            && (shares_server || !memory.is_marker_outdated())
    }
}
