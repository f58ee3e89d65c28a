//! Notices a hung server or replies that are out of sync. Neither causes an error on the connection.

use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::timeout::Timeouts;

/// How often a busy connection gets a numbered `PING`, which shows whether replies still match their requests.
pub(super) const PING_EVERY: Duration = Duration::from_secs(5);

/// How long the server has owed a reply.
pub(super) enum Silence {
    Normal,
    Suspect,
    TooLong(Duration),
}

/// The replies and pings of one connection.
pub(super) struct Liveness {
    /// The time between two pings on an idle connection.
    idle_interval: Duration,
    last_reply: Instant,
    last_ping: Instant,
    pings: u64,
    /// Requests were sent since the last ping.
    pub(super) is_busy: bool,
    /// The last tick came too late to judge the server.
    was_excused: bool,
}

impl Liveness {
    pub(super) fn new(idle_interval: Duration, now: Instant) -> Self {
        Self { idle_interval, last_reply: now, last_ping: now, pings: 0, is_busy: false, was_excused: false }
    }

    pub(super) fn handle_reply(&mut self, now: Instant) {
        self.last_reply = now;
    }

    /// Judges the server at a tick that was `due` earlier.
    pub(super) fn silence(
        &mut self,
        waiting_since: Option<Instant>,
        timeouts: Timeouts,
        due: Instant,
        now: Instant,
    ) -> Silence {
        // A very late tick shows that this process was paused, and replies may be unread. But only once in a row: on an
        // overloaded runtime all ticks are late.
        self.was_excused = !self.was_excused && now - due >= timeouts.suspect_after() / 2;
        match waiting_since.filter(|_| !self.was_excused).map(|since| now - since.max(self.last_reply)) {
            Some(owed) if owed >= timeouts.close_after() => Silence::TooLong(owed),
            Some(owed) if owed >= timeouts.suspect_after() => Silence::Suspect,
            _ => Silence::Normal,
        }
    }

    /// The number of a ping to send now. It comes early if requests are overdue although replies arrive, as after a reply that
    /// a proxy left out.
    pub(super) fn ping(
        &mut self,
        waiting_since: Option<Instant>,
        timeouts: Timeouts,
        now: Instant,
    ) -> Option<u64> {
        let (pinged, suspect) = (now - self.last_ping, timeouts.suspect_after());
        let lags = waiting_since.is_some_and(|since| now - since >= timeouts.reply)
            && now - self.last_reply < suspect;
        let interval = if self.is_busy { PING_EVERY } else { self.idle_interval };
        (pinged >= interval || (lags && pinged >= suspect)).then(|| {
            (self.last_ping, self.is_busy) = (now, false);
            self.pings += 1;
            self.pings
        })
    }
}
