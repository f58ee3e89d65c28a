//! A replicated group (a primary and its replicas) as one node.
//!
//! A failover can leave two primaries that both accept writes. A client therefore counts a primary's replies only while
//! it holds a *confirmation*: proof that a majority of the group followed that primary within the last
//! [`CONFIRMATION_VALIDITY`]. A successor's replies count only once its predecessors' confirmations, and the locks
//! granted under them, have expired. That wait is measured from the start of the successor's [`Term`].
//!
//! Implements rules G1 to G5 of `docs/design.md`, which has the safety argument. The node layer sends the commands.

pub mod discovery;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use crate::protocol::quorum::Quorum;
use crate::protocol::restart::{Eligibility, Id, RestartDelay};
use crate::protocol::time::Instant;
use crate::protocol::validity::{Drift, Ttl};

/// How long a confirmation lasts, from when it was sent. Clients wait this long before they count a new primary's
/// replies, so all client versions must use the same value.
pub const CONFIRMATION_VALIDITY: Duration = Duration::from_secs(3);

/// How often a connection in use is confirmed. This is frequent enough that the previous confirmation outlasts one
/// failed attempt.
pub const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// How long `WAIT` may block the connection.
pub const ACK_TIMEOUT: Duration = Duration::from_millis(500);

/// The most round trips that one confirmation needs: read the term, verify it, record it, and one more if another
/// client wrote the record in between.
pub const MAX_STEPS: usize = 4;

/// A confirmation that takes longer is probably waiting for replicas that have left.
const SLOW_CONFIRMATION: Duration = Duration::from_millis(100);

/// A connection counts as in use for this long after a request. That covers the gap between two renewals of a lock with
/// a TTL of up to 30 s.
const IN_USE_FOR: Duration = Duration::from_secs(10);

/// A stored record that says: since this time, a majority has followed this primary without interruption.
///
/// It describes the past, so it stays true even if the write arrives late. Any client may therefore overwrite the
/// record without a compare-and-set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Term {
    /// The primary's replication ID, which changes with each promotion and restart.
    pub history: Id,
    /// How many replica connections the primary had established. A replica cannot follow another primary and come back
    /// without raising this count.
    pub links: u64,
    /// When the term began, in microseconds on the primary's clock.
    pub since: u64,
}

/// The variable part of a confirmation's next round trip. Every round trip also sends a write for the replicas to
/// acknowledge, and the queries that fill a [`Reading`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request {
    /// A record to store first.
    pub record: Option<Term>,
    /// The number of replicas to `WAIT` for.
    pub acks: u64,
}

/// The replies to one round trip, from a server that reports itself as a primary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reading {
    /// The client's time before the write was sent.
    pub sent: Instant,
    /// The client's time after the last reply was read.
    pub received: Instant,
    /// How many replicas acknowledged the write.
    pub acks: u64,
    /// How many replicas are synchronised and responsive.
    pub replicas: u64,
    /// The replication ID.
    pub history: Id,
    /// How many synchronisations, full or partial, the server has begun.
    pub syncs: u64,
    /// How many replicas are still synchronising. They count in `syncs`, but cannot have acknowledged anything.
    pub syncing: u64,
    /// The stored record, if it is well-formed.
    pub record: Option<Term>,
    /// The server's time in microseconds, read last.
    pub time: u64,
}

/// The state of a confirmation after one round trip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Confirmed(Confirmation),
    /// Another round trip is needed at once.
    Again,
    /// This confirmation failed. An earlier one stays valid until it expires.
    Failed(Unconfirmed),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unconfirmed {
    /// Fewer than `confirm` replicas acknowledged.
    TooFewAcks { acks: u64, confirm: u64 },
    /// The primary and `confirm` replicas are not a majority of this group.
    TooManyReplicas { replicas: u64, confirm: u64 },
}

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::TooFewAcks { acks, confirm } => write!(
                f,
                "{acks} of the {confirm} required replicas acknowledged a write, so this primary may have been replaced. If \
                 a replica is down, restore it, run {} servers so that one may fail, or accept two holders after a \
                 failover with confirm=0",
                (confirm + 2).max(3)
            ),
            Self::TooManyReplicas { replicas, confirm } => write!(
                f,
                "the primary has {replicas} replicas, so confirm={confirm} is no majority of the group: set confirm={} in \
                 every client",
                replicas.div_ceil(2)
            ),
        }
    }
}

/// Proof that a majority followed the primary, and the times from which the primary's replies count. All times are on
/// the client's clock.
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
    /// The group's eligibility for a reply that is read at `now`. `server` is the primary's eligibility by its own
    /// probes.
    pub fn apply(self, server: Eligibility, now: Instant) -> Eligibility {
        match server {
            Eligibility::CountsFrom(_) if now >= self.until => Eligibility::Unconfirmed,
            Eligibility::CountsFrom(from) => {
                Eligibility::Confirmed { from: from.max(self.grants_from), extends_from: self.extends_from }
            }
            excluded => excluded,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Step {
    #[default]
    Read,
    /// Replicas have connected since the record was written. The term continues only if enough replicas acknowledge to
    /// prove that the primary never lost its majority.
    Verify {
        history: Id,
        links: u64,
        acks: u64,
    },
    Record(Term),
}

/// Confirms the primary at the other end of one connection. A new connection needs a new value.
///
/// Send [`Confirmer::request`] and pass the replies to [`Confirmer::handle_reading`], until the outcome is no longer
/// [`Outcome::Again`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Confirmer {
    confirm: u64,
    drift: Drift,
    grant_wait: Duration,
    extension_wait: Duration,
    step: Step,
}

impl Confirmer {
    /// `confirm` is the number of replicas that must acknowledge. It comes from the node's configured address and never
    /// from the server, because an isolated primary reports no replicas.
    ///
    /// A `delay` of `None` is meant for tests. It also disables the wait at the start of a new term.
    pub fn new(confirm: u8, quorum: Quorum, delay: Option<RestartDelay>) -> Self {
        let handover = delay.map_or(Duration::ZERO, |delay| predecessor_wait(delay.drift()));
        let grant_wait = handover.saturating_add(delay.map_or(Duration::ZERO, RestartDelay::min_age));
        // G5: with several nodes, a lock can stay valid on the other nodes while this group's old primary expires the
        // key and grants it to another client. The new primary's stale copy of the key must not confirm an extension
        // until that grant has expired.
        let extension_wait = if quorum.all().len() == 1 { handover } else { grant_wait };
        let drift = delay.map(RestartDelay::drift).unwrap_or_default();
        Self { confirm: confirm.into(), drift, grant_wait, extension_wait, step: Step::Read }
    }

    /// What to send next.
    pub fn request(&self) -> Request {
        match self.step {
            Step::Read => Request { record: None, acks: self.confirm },
            Step::Verify { acks, .. } => Request { record: None, acks },
            Step::Record(term) => Request { record: Some(term), acks: self.confirm },
        }
    }

    /// Applies the replies to [`Confirmer::request`].
    pub fn handle_reading(&mut self, reading: &Reading) -> Outcome {
        let (step, confirm) = (std::mem::take(&mut self.step), self.confirm);
        let Reading { acks, replicas, history, time, .. } = *reading;
        if replicas > 2 * confirm {
            return Outcome::Failed(Unconfirmed::TooManyReplicas { replicas, confirm });
        }
        if acks < confirm {
            return Outcome::Failed(Unconfirmed::TooFewAcks { acks, confirm });
        }
        let links = reading.syncs.saturating_sub(reading.syncing);
        let new_term = Term { history, links, since: time };
        // Discard a record that is dated in the future (the clock was stepped) or has too many links (the statistics
        // were reset).
        let is_current =
            |term: &Term| term.history == history && term.since <= time && term.links <= reading.syncs;
        let Some(term) = reading.record.filter(is_current) else {
            self.step = Step::Record(new_term);
            return Outcome::Again;
        };
        let new_links = links.saturating_sub(term.links);
        if new_links == 0 {
            return Outcome::Confirmed(self.confirmation(term, reading));
        }
        // G3: `new_links` replicas have connected since the record was written, and each may have followed another
        // primary meanwhile. If `confirm + new_links` replicas acknowledge a write, at least `confirm` never left, so
        // the term continues.
        //
        // This check needs another round trip, because the connections must be counted before the write: a replica can
        // connect while `WAIT` blocks.
        let needed = confirm.saturating_add(new_links);
        let is_verifying =
            matches!(step, Step::Verify { history: h, links: l, .. } if (h, l) == (history, links));
        self.step = match is_verifying {
            true if acks >= needed => Step::Record(Term { links, ..term }),
            false if replicas >= needed => Step::Verify { history, links, acks: needed },
            _ => Step::Record(new_term),
        };
        Outcome::Again
    }

    fn confirmation(&self, term: Term, reading: &Reading) -> Confirmation {
        let age = Duration::from_micros(reading.time - term.since);
        // `age` was measured on the server's clock. `wait` already includes a drift allowance, so only the part of
        // `age` beyond `wait` needs one.
        let end_of = |wait: Duration| {
            reading.received.after(wait).before(age - self.drift.share(age.saturating_sub(wait)).min(age))
        };
        Confirmation {
            until: reading.sent.after(CONFIRMATION_VALIDITY),
            grants_from: end_of(self.grant_wait),
            extends_from: end_of(self.extension_wait),
        }
    }
}

/// How long after the start of a term a client may still count replies of an earlier primary.
pub fn predecessor_wait(drift: Drift) -> Duration {
    CONFIRMATION_VALIDITY.saturating_add(drift.allowance(Ttl::unchecked(CONFIRMATION_VALIDITY)))
}

/// Schedules the confirmations of one connection, and decides when to suspect that its primary was replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Schedule {
    idle_interval: Duration,
    last_sent: Instant,
    last_request: Option<Instant>,
    is_in_flight: bool,
    /// When the current series of failures began.
    failing_since: Option<Instant>,
}

impl Schedule {
    /// The schedule of a connection whose first confirmation was sent at `sent`. While the connection is idle, it is
    /// confirmed every `idle_interval`.
    pub fn new(idle_interval: Duration, sent: Instant) -> Self {
        Self { idle_interval, last_sent: sent, last_request: None, is_in_flight: true, failing_since: None }
    }

    /// Records that requests are about to be sent. Call `poll_due` before sending them, so that a due confirmation is
    /// answered first.
    pub fn handle_requests(&mut self, now: Instant) {
        self.last_request = Some(now);
    }

    /// The confirmation in flight has ended.
    pub fn handle_result(&mut self, is_confirmed: bool, now: Instant) {
        self.is_in_flight = false;
        self.failing_since = (!is_confirmed).then(|| self.failing_since.unwrap_or(now));
    }

    /// Whether to send a confirmation now. If one is in flight, the next is due only once that one has expired, for
    /// example after a pause of the client.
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
            (self.last_sent, self.is_in_flight) = (now, true);
        }
        is_due
    }

    /// Whether the last confirmation failed or the present one is overdue, so that another server may be the primary.
    pub fn is_failing(&self, now: Instant) -> bool {
        self.failing_since.is_some() || (self.is_in_flight && now.since(self.last_sent) > CONFIRM_INTERVAL)
    }

    /// Whether to search for a new primary. The search starts while `WAIT` still blocks, which shortens the outage of a
    /// failover.
    pub fn should_search(&self, now: Instant) -> bool {
        self.failing_since.is_some() || (self.is_in_flight && now.since(self.last_sent) > SLOW_CONFIRMATION)
    }

    /// Whether confirmations have failed for so long that a new connection is worth trying. Behind a proxy or a DNS
    /// name, only a new connection can reach the successor.
    pub fn should_reconnect(&self, now: Instant) -> bool {
        self.failing_since.is_some_and(|since| now.since(since) >= CONFIRMATION_VALIDITY - CONFIRM_INTERVAL)
    }
}

/// The pause between two queries for a group's primary, `elapsed` into the search. It grows so that a long outage does
/// not keep the Sentinels busy.
pub fn discovery_pause(elapsed: Duration) -> Duration {
    (elapsed / 64).clamp(Duration::from_millis(250), Duration::from_secs(5))
}
