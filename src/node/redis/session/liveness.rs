//! Detects a hung server and out-of-sync replies, neither of which causes a connection error.

use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::lock::Timeouts;

/// How often a busy connection gets a numbered `PING`, which shows whether replies still match their requests.
pub(super) const BUSY_PING_INTERVAL: Duration = Duration::from_secs(5);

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
    last_ping: Instant,
    pings: u64,
    /// Whether requests were sent since the last ping.
    pub(super) is_busy: bool,
    /// When the present silence began, moved later by the time for which this process was paused since.
    silent_since: Instant,
}

impl Liveness {
    pub(super) fn new(idle_interval: Duration, now: Instant) -> Self {
        Self { idle_interval, last_reply: now, last_ping: now, pings: 0, is_busy: false, silent_since: now }
    }

    pub(super) fn handle_reply(&mut self, now: Instant) {
        self.last_reply = now;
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
        // While this tick was late, the process was paused or busy, and replies may have waited unread.
        let lateness = now - due.max(since);
        self.silent_since = since + lateness;
        match now - self.silent_since {
            overdue if overdue >= timeouts.close_after() => Silence::TooLong(overdue),
            overdue if overdue >= timeouts.suspect_after() => Silence::Suspect,
            _ => Silence::Normal,
        }
    }

    /// Returns the number for a `PING` if one is due. It is due early if a request is overdue while
    /// replies keep arriving, which happens when a proxy drops a reply.
    pub(super) fn ping(
        &mut self,
        waiting_since: Option<Instant>,
        timeouts: Timeouts,
        now: Instant,
    ) -> Option<u64> {
        let pinged = now - self.last_ping;
        let suspect = timeouts.suspect_after();
        let lags = waiting_since.is_some_and(|since| now - since >= timeouts.reply)
            && now - self.last_reply < suspect;
        let interval = if self.is_busy { BUSY_PING_INTERVAL } else { self.idle_interval };
        (pinged >= interval || (lags && pinged >= suspect)).then(|| {
            self.last_ping = now;
            self.is_busy = false;
            self.pings += 1;
            self.pings
        })
    }
}
