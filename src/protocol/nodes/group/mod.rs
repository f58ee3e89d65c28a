//! A replicated group (a primary and its replicas) as one node.
//!
//! A failover can leave two primaries that both accept writes. A client therefore counts a
//! primary's replies only while it holds a *confirmation*: proof that a majority of the group
//! followed that primary within the last [`CONFIRMATION_VALIDITY`]. A successor's replies count
//! only once its predecessors' confirmations, and the locks granted under them, have expired. That
//! wait is measured from the start of the successor's [`Term`].
//!
//! Implements rules G1 to G5 of `docs/design/groups.md`, which has the safety argument. The node
//! layer sends the commands.
//!
//! The short wait of G5 relies on the lock's deadline. A `resume` on another machine cannot check
//! that deadline, so it waits as long as a grant does.
//!
//! Moving the locks' cluster slot to another shard also begins a new term. During the move, neither
//! shard grants new locks, because the client follows no redirect and sends no `ASKING` (G7).

mod confirmer;
pub mod discovery;
mod term;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use self::confirmer::{
    Confirmer, MAX_STEPS, Outcome, Request, Step, Unconfirmed, acks_of_servers,
};
pub use self::term::{Counters, Link, Reading, Term, Verified};
use crate::protocol::lock::{Drift, Instant, Ttl};
use crate::protocol::nodes::restart::Eligibility;

/// How long a confirmation lasts, from when it was sent. Clients wait this long before they count a
/// new primary's replies, so all client versions must use the same value.
pub const CONFIRMATION_VALIDITY: Duration = Duration::from_secs(3);

/// How often a connection in use is confirmed. This is frequent enough that the previous
/// confirmation outlasts one failed attempt.
pub const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// How long `WAIT` may block the connection.
pub const ACK_TIMEOUT: Duration = Duration::from_millis(500);

/// A confirmation that takes longer than this is probably waiting for replicas that have left.
const SLOW_CONFIRMATION: Duration = Duration::from_millis(100);

/// A connection counts as in use for this long after a request. That covers the gap between two
/// renewals of a lock with a TTL of up to 30 s.
const IN_USE_FOR: Duration = Duration::from_secs(10);

/// Proof that a majority followed the primary, and the times from which the primary's replies
/// count. All times are on the client's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Confirmation {
    /// Replies count if they are read before this time (G2). The default confirms nothing.
    pub until: Instant,
    /// Grants count in rounds that begin at this time or later (G4).
    pub grants_from: Instant,
    /// Extensions count in rounds that begin at this time or later (G5).
    pub extends_from: Instant,
}

impl Confirmation {
    /// The confirmation once the client's clock has been put forward to make up for a pause. It may
    /// have been read before or after that pause, so its validity shortens while its waits keep
    /// their length.
    #[must_use]
    pub fn after_clock_correction(self, by: Duration) -> Self {
        Self {
            grants_from: self.grants_from.after(by),
            extends_from: self.extends_from.after(by),
            ..self
        }
    }

    /// The group's vote eligibility for a reply that is read at `now`. `server` is the eligibility
    /// that the primary would have as an independent server.
    pub fn apply(self, server: Eligibility, now: Instant) -> Eligibility {
        match server {
            Eligibility::CountsFrom(_) if now >= self.until => Eligibility::Unconfirmed,
            Eligibility::CountsFrom(from) => Eligibility::Confirmed {
                from: from.max(self.grants_from),
                extends_from: self.extends_from,
            },
            excluded => excluded,
        }
    }
}

/// How long after the start of a term a client may still count replies of an earlier primary.
pub fn predecessor_wait(drift: Drift) -> Duration {
    CONFIRMATION_VALIDITY.saturating_add(drift.allowance(Ttl::unchecked(CONFIRMATION_VALIDITY)))
}

/// Schedules the confirmations of one connection, and decides when to suspect that its primary was
/// replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Schedule {
    idle_interval: Duration,
    last_sent: Instant,
    last_request: Option<Instant>,
    is_in_flight: bool,
    /// When the current series of failed confirmations began.
    failing_since: Option<Instant>,
}

impl Schedule {
    /// The schedule of a connection whose first confirmation was sent at `sent`. While the
    /// connection is idle, it is confirmed every `idle_interval`.
    pub fn new(idle_interval: Duration, sent: Instant) -> Self {
        Self {
            idle_interval,
            last_sent: sent,
            last_request: None,
            is_in_flight: true,
            failing_since: None,
        }
    }

    /// Records that requests are about to be sent. Call `poll_due` before sending them, so that a
    /// due confirmation gets its reply before the requests do.
    pub fn handle_requests(&mut self, now: Instant) {
        self.last_request = Some(now);
    }

    /// The confirmation in flight has ended.
    pub fn handle_result(&mut self, is_confirmed: bool, now: Instant) {
        self.is_in_flight = false;
        self.failing_since = (!is_confirmed).then(|| self.failing_since.unwrap_or(now));
    }

    /// Whether to send a confirmation now. While one is in flight, the next is due only after a
    /// confirmation's whole validity has passed, for example because the client was paused.
    pub fn poll_due(&mut self, now: Instant) -> bool {
        let is_in_use = self.last_request.is_some_and(|last| now.since(last) < IN_USE_FOR);
        let interval = match () {
            () if self.is_in_flight => CONFIRMATION_VALIDITY,
            () if is_in_use || self.failing_since.is_some() => CONFIRM_INTERVAL,
            () => self.idle_interval,
        };
        let is_due = now.since(self.last_sent) >= interval;
        if is_due {
            if self.is_in_flight {
                self.failing_since.get_or_insert(now);
            }
            self.last_sent = now;
            self.is_in_flight = true;
        }
        is_due
    }

    /// Whether the last confirmation failed or the present one is overdue, so that another server
    /// may be the primary.
    pub fn is_failing(&self, now: Instant) -> bool {
        self.failing_since.is_some()
            || (self.is_in_flight && now.since(self.last_sent) > CONFIRM_INTERVAL)
    }

    /// Whether to search for a new primary. The search starts while `WAIT` still blocks, which
    /// shortens the outage of a failover.
    pub fn should_search(&self, now: Instant) -> bool {
        self.failing_since.is_some()
            || (self.is_in_flight && now.since(self.last_sent) > SLOW_CONFIRMATION)
    }

    /// Whether confirmations have failed for so long that a new connection is worth trying. Behind
    /// a proxy or a DNS name, only a new connection can reach the successor.
    pub fn should_reconnect(&self, now: Instant) -> bool {
        self.failing_since
            .is_some_and(|since| now.since(since) >= CONFIRMATION_VALIDITY - CONFIRM_INTERVAL)
    }
}

/// The pause between two queries for a group's primary, `elapsed` into the search. It grows so that
/// a long outage does not keep the Sentinels busy.
pub fn discovery_pause(elapsed: Duration) -> Duration {
    (elapsed / 64).clamp(Duration::from_millis(250), Duration::from_secs(5))
}
