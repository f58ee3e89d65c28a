//! The term record, and the evidence that dates it (rule G3).
//!
//! A replica is *loyal* while it acknowledges no other primary. A term lasts while `confirm` replicas are loyal, since no
//! other primary can be confirmed then. A replica is loyal for as long as one link lasts. Between two links it may have
//! followed another primary, unless there is evidence that it has not.

use std::time::Duration;

use crate::protocol::restart::Id;
use crate::protocol::time::Instant;
use crate::protocol::validity::Drift;

/// A stored record that says: since this time, no other primary of the group has had a majority.
///
/// It describes the past, so it stays true even if the write arrives late. Any client may therefore overwrite the
/// record without a compare-and-set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Term {
    /// The primary's replication ID, which changes with each promotion and restart.
    pub history: Id,
    /// How many replica links the primary had established. A replica cannot follow another primary and come back
    /// without raising this count.
    pub links: u64,
    /// When the term began, in microseconds on the primary's clock.
    pub since: u64,
    /// Absent in the records of release 0.1.1.
    pub verified: Option<Verified>,
}

/// The primary's state just before the write that last verified the term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verified {
    pub full_syncs: u64,
    /// The highest [`Link::id`]; zero if the links could not be listed.
    pub newest_link: u64,
}

/// The state of a primary's replication. Two readings with equal counters have no new link between them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counters {
    /// The replication ID.
    pub history: Id,
    /// How many synchronisations, full or partial, the server has begun. A backup counts as a full one.
    pub syncs: u64,
    pub full_syncs: u64,
    /// How many replicas are still synchronising. They count in `syncs`, but cannot have acknowledged anything.
    pub syncing: u64,
}

impl Counters {
    pub fn links(self) -> u64 {
        self.syncs.saturating_sub(self.syncing)
    }
}

/// A replica's connection, as the primary lists it. The replica may have left it since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Link {
    /// The server numbers its connections in order.
    pub id: u64,
    /// A lower bound.
    pub age: Duration,
    /// Whether it has acknowledged nothing yet.
    pub is_syncing: bool,
}

/// The replies to one round trip, from a server that reports itself as a primary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reading {
    /// The client's time before the write was sent.
    pub sent: Instant,
    /// The client's time after the last reply was read.
    pub received: Instant,
    /// The links before the write, if they were requested and the user may list them.
    pub links: Option<Vec<Link>>,
    /// How many replicas acknowledged the write.
    pub acks: u64,
    /// How many replicas are synchronised and responsive.
    pub replicas: u64,
    /// Read after the acknowledgements.
    pub counters: Counters,
    /// The stored record, if it is well-formed.
    pub record: Option<Term>,
    /// The server's time in microseconds, read last.
    pub time: u64,
}

impl Reading {
    /// The stored record, unless it is another primary's, or dated in the future because the clock was stepped.
    pub(super) fn term(&self) -> Option<Term> {
        self.record.filter(|term| term.history == self.counters.history && term.since <= self.time)
    }

    /// How many links were established since the record was written. `None` if there is no record, or if the statistics
    /// were reset.
    pub(super) fn new_links(&self) -> Option<u64> {
        let term = self.term().filter(|term| term.links <= self.counters.syncs)?;
        Some(self.counters.links().saturating_sub(term.links))
    }

    /// Whether every synchronisation since the term was verified has been a partial one.
    pub(super) fn has_only_partial_syncs(&self) -> bool {
        let verified = self.term().and_then(|term| term.verified);
        self.new_links().is_some() && verified.is_some_and(|it| it.full_syncs == self.counters.full_syncs)
    }

    /// The earliest time since which `confirm` replicas have certainly been loyal.
    ///
    /// Call this only if no link was established between the previous reading and this one. The server has been the
    /// primary since `primary_since`. `uptime` was reached by `confirm` replicas of this history between the two readings.
    pub(super) fn loyal_since(
        &self,
        confirm: u64,
        primary_since: u64,
        uptime: Option<Duration>,
        drift: Drift,
    ) -> u64 {
        let ago = |age: Duration| self.time.saturating_sub(age.as_micros().try_into().unwrap_or(u64::MAX));
        let recorded = self.term().map(|term| term.since);
        // `WAIT` does not say which links acknowledged, so assume the newest. This many of them can be disregarded.
        let spare = self.acks.saturating_sub(confirm);

        let by_count = recorded.filter(|_| self.new_links().is_some_and(|new| new <= spare));

        let newest_verified = self.term().and_then(|term| Some((term.verified?.newest_link, term.since)));
        let mut links = self.links.clone().unwrap_or_default();
        links.retain(|link| !link.is_syncing);
        links.sort_unstable_by_key(|link| std::cmp::Reverse(link.id));
        let by_link = links.get(spare as usize).map(|link| match newest_verified {
            Some((newest, since)) if link.id <= newest => since,
            _ => ago(link.age).max(primary_since),
        });

        // A replica that follows another primary takes over its replication ID, and needs a full synchronisation to
        // return. Only a restart from an older snapshot could give it the former ID back.
        let started =
            uptime.filter(|_| self.has_only_partial_syncs()).map(|it| ago(it - drift.share(it).min(it)));
        let by_uptime = started.zip(recorded).map(|(started, since)| started.max(since));

        [by_count, by_link, by_uptime].into_iter().flatten().fold(self.time, u64::min)
    }
}
