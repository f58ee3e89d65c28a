//! The term record, and the evidence for when a term began (rule G3).
//!
//! A replica is *loyal* while it acknowledges no other primary. A term lasts while `confirm`
//! replicas are loyal, since no other primary can be confirmed then. A *link* is a replica's
//! connection to the primary. A replica is loyal for as long as one link lasts. Between two links
//! it may have followed another primary, unless there is evidence that it has not.
//!
//! The record has five fields, joined by `:`: the primary's replication ID, the number of links so
//! far, the term's start in microseconds of Unix time, the number of full synchronisations, and the
//! newest link's ID. Stored records may have only the first three. No link counts from before the
//! client first saw this server as the primary, unless the record covers it: the replica may have
//! connected while this server was itself a replica.

use std::time::Duration;

use crate::protocol::lock::{Drift, Instant};
use crate::protocol::nodes::restart::Id;

/// A stored record that says: since this time, no other primary of the group has had a majority.
///
/// It describes the past, so it stays true even if the write arrives late. Any client may therefore
/// overwrite the record without a compare-and-set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Term {
    /// The primary's replication ID, which changes with each promotion and restart.
    pub history: Id,
    /// How many replica links the primary had established. A replica cannot follow another primary
    /// and come back without raising this count.
    pub links: u64,
    /// When the term began, in microseconds on the primary's clock.
    pub since: u64,
    /// The primary's state when the term was last verified. Records of release 0.1.1 do not have
    /// it.
    pub verified: Option<Verified>,
}

/// The primary's state just before the write that last verified the term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verified {
    pub full_syncs: u64,
    /// The highest [`Link::id`] among the replicas' connections; zero if the connections could not
    /// be listed.
    pub newest_link: u64,
}

/// A primary's replication counters. If two readings have equal counters, no replica connected
/// between them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counters {
    /// The replication ID.
    pub history: Id,
    /// How many synchronisations, full or partial, the server has begun. A backup counts as a full
    /// one.
    pub syncs: u64,
    pub full_syncs: u64,
    /// How many replicas are still synchronising. They count in `syncs`, but cannot have
    /// acknowledged anything.
    pub syncing: u64,
}

impl Counters {
    pub fn links(self) -> u64 {
        self.syncs.saturating_sub(self.syncing)
    }
}

/// A replica's connection, as the primary lists it. The replica may have disconnected since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Link {
    /// The connection's ID. Later connections have higher IDs.
    pub id: u64,
    /// A lower bound on the connection's age.
    pub age: Duration,
    /// Whether the replica is still synchronising, and has acknowledged nothing yet.
    pub is_syncing: bool,
}

/// The replies to one round trip, from a server that reports itself as a primary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reading {
    /// The client's time before it sent the write that the replicas acknowledge.
    pub sent: Instant,
    /// The client's time after the last reply was read.
    pub received: Instant,
    /// The replicas' connections before the write, if they were requested and the ACL user may list
    /// them.
    pub links: Option<Vec<Link>>,
    /// How many replicas acknowledged the write.
    pub acks: u64,
    /// How many replicas are synchronised and responsive.
    pub replicas: u64,
    /// The replication counters, read after the acknowledgements.
    pub counters: Counters,
    /// The stored term record, if it is well-formed.
    pub record: Option<Term>,
    /// The server's time in microseconds, read last.
    pub time: u64,
}

impl Reading {
    /// The stored term record, unless it belongs to another primary or a clock step has put its
    /// start in the future.
    pub(super) fn term(&self) -> Option<Term> {
        self.record.filter(|term| term.history == self.counters.history && term.since <= self.time)
    }

    /// How many replica connections were established since the term record was written. `None` if
    /// there is no record, or if the server's statistics were reset.
    pub(super) fn new_links(&self) -> Option<u64> {
        let term = self.term().filter(|term| term.links <= self.counters.syncs)?;
        Some(self.counters.links().saturating_sub(term.links))
    }

    /// Whether every synchronisation since the term was verified has been a partial one.
    pub(super) fn has_only_partial_syncs(&self) -> bool {
        let verified = self.term().and_then(|term| term.verified);
        self.new_links().is_some()
            && verified.is_some_and(|it| it.full_syncs == self.counters.full_syncs)
    }

    /// The earliest time since which `confirm` replicas have certainly followed no other primary.
    ///
    /// Call this only if no replica connected between the previous reading and this one. The server
    /// has been the primary since `primary_since`. `uptime` is an uptime that `confirm` replicas
    /// with this replication ID reported between the two readings.
    pub(super) fn loyal_since(
        &self,
        confirm: u64,
        primary_since: u64,
        uptime: Option<Duration>,
        drift: Drift,
    ) -> u64 {
        // `WAIT` does not say which replicas acknowledged, so assume the most recently connected
        // ones. The `spare` newest of them can be disregarded, because only `confirm`
        // acknowledgements are needed.
        let spare = self.acks.saturating_sub(confirm);
        let mut since = self.time;
        if let Some(link) = self.newest_link_after(spare) {
            since = since.min(self.link_loyal_since(&link, primary_since));
        }

        let Some(term) = self.term() else { return since };
        if self.new_links().is_some_and(|new| new <= spare) {
            since = since.min(term.since);
        }
        // A replica that follows another primary adopts that primary's replication ID, and needs a
        // full synchronisation to return. Only a restart from an older snapshot could restore its
        // former ID. So if all synchronisations were partial, the replica has followed no other
        // primary since it started.
        if let Some(uptime) = uptime
            && self.has_only_partial_syncs()
        {
            let started = self.ago(uptime.saturating_sub(drift.share(uptime)));
            since = since.min(started.max(term.since));
        }
        since
    }

    /// The newest link of a synchronised replica, if the `spare` newest are disregarded.
    fn newest_link_after(&self, spare: u64) -> Option<Link> {
        let mut links = self.links.clone()?;
        links.retain(|link| !link.is_syncing);
        links.sort_by_key(|link| std::cmp::Reverse(link.id));
        links.into_iter().nth(spare as usize)
    }

    /// A link that an earlier reading has verified is loyal since the term began, and any other
    /// since it connected.
    fn link_loyal_since(&self, link: &Link, primary_since: u64) -> u64 {
        if let Some(term) = self.term()
            && let Some(verified) = term.verified
            && link.id <= verified.newest_link
        {
            return term.since;
        }
        self.ago(link.age).max(primary_since)
    }

    /// The server's time, `age` before this reading.
    fn ago(&self, age: Duration) -> u64 {
        self.time.saturating_sub(age.as_micros().try_into().unwrap_or(u64::MAX))
    }
}
