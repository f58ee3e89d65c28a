//! Detects a hung server or a dead connection, neither of which causes a connection error.

use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::lock::Timeouts;

/// How overdue the oldest unanswered request is.
pub(super) enum Silence {
    Normal,
    Suspect,
    TooLong(Duration),
}

/// Tracks reply times on one connection, and schedules its pings.
pub(super) struct Liveness {
    /// The time between two pings on an idle connection.
    idle_interval: Duration,
    last_reply: Instant,
    /// When the present silence began, moved later by the time for which this process was paused
    /// since.
    silent_since: Instant,
    /// When a ping became due, if a probe in flight has taken its place.
    awaits_probe_since: Option<Instant>,
}

impl Liveness {
    pub(super) fn new(idle_interval: Duration, now: Instant) -> Self {
        Self { idle_interval, last_reply: now, silent_since: now, awaits_probe_since: None }
    }

    pub(super) fn handle_reply(&mut self, now: Instant) {
        self.last_reply = now;
        self.awaits_probe_since = None;
    }

    /// Lets the probe in flight stand in for the ping that is due, with that ping's timeouts.
    pub(super) fn await_probe(&mut self, now: Instant) {
        self.awaits_probe_since = Some(now);
    }

    /// Reports that no probe is in flight. Returns whether one has stood in for a ping, and failed.
    pub(super) fn handle_no_probe(&mut self) -> bool {
        self.awaits_probe_since.take().is_some()
    }

    /// Since when a reply is awaited, given when the oldest write in flight was `sent`.
    pub(super) fn waiting_since(&self, sent: Option<Instant>) -> Option<Instant> {
        self.awaits_probe_since.or(sent)
    }

    pub(super) fn last_reply(&self) -> Instant {
        self.last_reply
    }

    /// Classifies how long the server has been unresponsive. `due` is when this tick was scheduled.
    pub(super) fn silence(
        &mut self,
        waiting_since: Option<Instant>,
        timeouts: Timeouts,
        due: Instant,
        now: Instant,
    ) -> Silence {
        let Some(waiting_since) = waiting_since else { return Silence::Normal };
        let since = waiting_since.max(self.last_reply).max(self.silent_since);
        // While this tick was late, the process was paused or busy, and replies may have waited
        // unread.
        let lateness = now - due.max(since);
        self.silent_since = since + lateness;
        match now - self.silent_since {
            overdue if overdue >= timeouts.close_after() => Silence::TooLong(overdue),
            overdue if overdue >= timeouts.suspect_after() => Silence::Suspect,
            _ => Silence::Normal,
        }
    }

    /// Whether the connection has been idle for so long that only a `PING` can show that it still
    /// works.
    pub(super) fn needs_ping(&self, waiting_since: Option<Instant>, now: Instant) -> bool {
        waiting_since.is_none() && now - self.last_reply >= self.idle_interval
    }
}
