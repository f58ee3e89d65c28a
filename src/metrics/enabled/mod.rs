//! Defines each metric, for all versions of the `metrics` crate.

mod node_gauges;
mod recorders;
mod series;
mod versions;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::node_gauges::NodeGauges;
pub(crate) use self::recorders::has_local_recorder;
use self::recorders::tick;
use self::series::{Instrument, Series};
use self::versions::VERSIONS;
use super::Kind;
use crate::protocol::lock::Instant;
use crate::protocol::lock::in_doubt::CleanupCounts;
use crate::protocol::lock::lease::{End, Event, Lease, NotExtended, Released};
use crate::protocol::lock::message::Reply;
use crate::sync::RwLock;

pub(crate) const IS_ENABLED: bool = true;

const DESCRIPTIONS: &[(&str, Instrument, &str)] = &[
    ("redquorum_acquires_total", Instrument::Counter, "Finished acquires, by outcome"),
    ("redquorum_releases_total", Instrument::Counter, "Releases other than drops, by outcome"),
    ("redquorum_extends_total", Instrument::Counter, "Extensions, by outcome"),
    ("redquorum_locks_lost_total", Instrument::Counter, "Locks that ended while held, by reason"),
    ("redquorum_cleanups_dropped_total", Instrument::Counter, "Cleanups dropped on overflow"),
    ("redquorum_wakeups_dropped_total", Instrument::Counter, "Unknown or excess wake-ups"),
    ("redquorum_node_answers_total", Instrument::Counter, "Replies of a node, by outcome"),
    ("redquorum_node_too_young_total", Instrument::Counter, "Suspected data losses of a node"),
    ("redquorum_locks_held", Instrument::Gauge, "Locks currently held"),
    ("redquorum_backlog", Instrument::Gauge, "Requests waiting for the client to admit them"),
    ("redquorum_waiters", Instrument::Gauge, "Acquires waiting in a queue"),
    ("redquorum_pending_cleanups", Instrument::Gauge, "Deletions still being retried"),
    ("redquorum_node_up", Instrument::Gauge, "1 while a node is connected and in use"),
    ("redquorum_node_votes", Instrument::Gauge, "1 while a node can grant locks that count"),
    ("redquorum_node_erratic", Instrument::Gauge, "Clients for which a node keeps stalling"),
    ("redquorum_acquire_seconds", Instrument::Timer, "Acquire time, including waiting"),
    ("redquorum_wait_seconds", Instrument::Timer, "Time before the successful round"),
    ("redquorum_round_seconds", Instrument::Timer, "Duration of the successful round"),
    ("redquorum_hold_seconds", Instrument::Timer, "Time from grant to release or loss"),
    ("redquorum_release_seconds", Instrument::Timer, "Release time, up to a quorum"),
    ("redquorum_node_seconds", Instrument::Timer, "Command latency of a node"),
    ("redquorum_queue_place", Instrument::Histogram, "Position on entering a queue, from 1"),
    ("redquorum_node_listed", Instrument::Gauge, "Clients whose current lists have a node"),
    ("redquorum_hazards_total", Instrument::Counter, "Reported hazards, by name"),
    ("redquorum_lasting_hazards", Instrument::Gauge, "Present mistakes of the set-up, by name"),
];

/// Registers units and descriptions with the current recorders.
pub(crate) fn describe() {
    for &(name, instrument, description) in DESCRIPTIONS {
        VERSIONS.iter().for_each(|version| (version.describe)(name, instrument, description));
    }
    register_failures(None);
    backlog(0, 0);
}

/// Exports the counters that alerts watch at zero. A counter that first appears at 1 shows no
/// increase.
fn register_failures(kind: Kind) {
    for outcome in ["no_quorum", "too_young", "too_late", "overloaded"] {
        Series::of_kind("redquorum_acquires_total", kind).label("outcome", outcome).count(0);
    }
    for reason in ["expired", "taken_over", "forgotten", "max_hold_reached"] {
        Series::of_kind("redquorum_locks_lost_total", kind).label("reason", reason).count(0);
    }
}

/// The same for a kind of lock, on its first use in this process.
fn register_kind(kind: &'static str) {
    static KNOWN: RwLock<BTreeSet<&str>> = RwLock::new(BTreeSet::new());
    if !KNOWN.read().contains(kind) {
        KNOWN.write().insert(kind);
        register_failures(Some(kind));
    }
}

/// Measures one acquire. If dropped before `end`, it counts as cancelled.
#[derive(Debug)]
pub(crate) struct Acquire {
    began: Instant,
    is_open: bool,
    kind: Kind,
}

impl Acquire {
    pub(crate) fn begin(kind: Kind, now: impl FnOnce() -> Instant) -> Self {
        tick();
        kind.into_iter().for_each(register_kind);
        Self { began: now(), is_open: true, kind }
    }

    /// Excludes an invalid request from the metrics.
    pub(crate) fn dismiss(&mut self) {
        self.is_open = false;
    }

    /// Records the result: the lease, or the `outcome` label of the failure.
    pub(crate) fn end(
        mut self,
        ended: Result<&Lease, &'static str>,
        now: impl FnOnce() -> Instant,
    ) {
        self.is_open = false;
        let outcome = ended.map_or_else(|why| why, |_| "held");
        Series::of_kind("redquorum_acquires_total", self.kind).label("outcome", outcome).count(1);
        Series::of_kind("redquorum_acquire_seconds", self.kind)
            .label("outcome", outcome)
            .record(now().since(self.began));
        if let Ok(lease) = ended {
            let waited = lease.round().started().since(self.began);
            Series::of_kind("redquorum_wait_seconds", self.kind).record(waited);
        }
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        if self.is_open {
            Series::of_kind("redquorum_acquires_total", self.kind)
                .label("outcome", "cancelled")
                .count(1);
        }
    }
}

/// Counts the outcome of one call to a node.
pub(crate) fn answered(node: &Arc<str>, operation: &'static str, reply: &Reply) {
    let outcome = match reply {
        // Whether the grant counts as a vote is decided later.
        Reply::Granted
        | Reply::Fenced(_)
        | Reply::Uncounted(_)
        | Reply::Awaited
        | Reply::HandedOver
        | Reply::Offered { .. }
        | Reply::Reserved => "granted",
        Reply::CounterExhausted => "tokens_exhausted",
        Reply::Held(_) | Reply::HeldWithWaiters(_) => "held",
        Reply::Absent | Reply::NotOurs => "not_ours",
        Reply::Queued(_)
        | Reply::SlotQueuesInUse
        | Reply::QueueFull
        | Reply::Found(_)
        | Reply::Data(_) => "told",
        Reply::Refused(_) | Reply::Forbidden(_) => "refused",
        Reply::NotSent(_) => "not_sent",
        Reply::Unknown(_) => "unknown",
    };

    let operation = if operation == "hand over" { "hand_over" } else { operation };
    Series::of_node("redquorum_node_answers_total", node)
        .label("operation", operation)
        .label("outcome", outcome)
        .count(1);
}

pub(crate) fn round_trip(node: &Arc<str>, took: Duration) {
    tick();
    Series::of_node("redquorum_node_seconds", node).record(took);
}

/// Counts a client into those that find a node erratic, or out of them.
pub(crate) fn node_erratic(node: &Arc<str>, is_erratic: bool) {
    Series::of_node("redquorum_node_erratic", node).add(if is_erratic { 1.0 } else { -1.0 });
}

pub(crate) fn hazard_reports(name: &'static str, count: u64) {
    Series::of_kind("redquorum_hazards_total", None).label("hazard", name).count(count);
}

/// Records that a lasting hazard has appeared or gone.
pub(crate) fn lasting_hazards(name: &'static str, change: i8) {
    Series::of_kind("redquorum_lasting_hazards", None).label("hazard", name).add(f64::from(change));
}

/// Counts a suspected data loss, which starts the node's restart delay.
pub(crate) fn too_young(node: &Arc<str>) {
    Series::of_node("redquorum_node_too_young_total", node).count(1);
}

/// Records the change between two snapshots of a client's cleanup counts.
pub(crate) fn cleanups(before: CleanupCounts, now: CleanupCounts) {
    Series::of_kind("redquorum_pending_cleanups", None).add(now.open as f64 - before.open as f64);
    let dropped = now.settled.dropped.saturating_sub(before.settled.dropped);
    if dropped > 0 {
        Series::of_kind("redquorum_cleanups_dropped_total", None).count(dropped);
    }
}

/// Records a change in the length of a client's backlog.
pub(crate) fn backlog(before: usize, now: usize) {
    Series::of_kind("redquorum_backlog", None).add(now as f64 - before as f64);
}

/// Counts wake-ups that were for an unknown waiter or over the rate limit.
pub(crate) fn wake_ups_dropped(count: u64) {
    Series::of_kind("redquorum_wakeups_dropped_total", None).count(count);
}

/// Records a waiter's position on entering a queue, from 1.
pub(crate) fn queue_position(place: u32) {
    Series::of_kind("redquorum_queue_place", None).sample(f64::from(place));
}

/// Counts one waiter in `redquorum_waiters` until it is dropped.
#[derive(Debug)]
pub(crate) struct Waiting(());

impl Waiting {
    pub(crate) fn new() -> Self {
        Series::of_kind("redquorum_waiters", None).add(1.0);
        Self(())
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        Series::of_kind("redquorum_waiters", None).add(-1.0);
    }
}

/// Derives a lease's metrics by observing its state, since the sans-I/O lease reports nothing
/// itself.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    kind: Kind,
    began: Option<Instant>,
    ended: Option<Instant>,
    /// When `lost()` resolves, and whether `max_hold` is the reason.
    told: Option<(Instant, bool)>,
}

impl Hold {
    pub(crate) fn new(kind: Kind) -> Self {
        Self { kind, ..Self::default() }
    }

    /// Observes the lease after each change. `early` is how long before the deadline `lost()`
    /// resolves.
    pub(crate) fn see(&mut self, lease: &Lease, early: Duration, now: impl FnOnce() -> Instant) {
        if let Some(validity) = lease.validity() {
            self.told = Some((validity.until().before(early), validity.until() >= lease.limit()));
        }

        match (self.began, self.ended, lease.validity(), lease.end()) {
            (None, _, Some(_), _) => {
                let now = now();
                self.began = Some(now);
                Series::of_kind("redquorum_locks_held", self.kind).add(1.0);
                Series::of_kind("redquorum_round_seconds", self.kind)
                    .record(now.since(lease.round().started()));
            }
            (Some(began), None, _, Some(end)) => {
                let now = now();
                self.ended = Some(now);
                Series::of_kind("redquorum_locks_held", self.kind).add(-1.0);
                Series::of_kind("redquorum_hold_seconds", self.kind).record(now.since(began));

                let lost = match end {
                    End::Lost => "forgotten",
                    End::Expired => "expired",
                    End::TakenOver => "taken_over",
                    End::MaxHoldReached => "max_hold_reached",
                    // A release after `lost()` has resolved counts as a loss.
                    End::Released => match self.told {
                        Some((told, false)) if now >= told => "expired",
                        Some((told, true)) if now >= told => "max_hold_reached",
                        _ => return,
                    },
                    End::NotAcquired | End::Transferred => return,
                };
                Series::of_kind("redquorum_locks_lost_total", self.kind)
                    .label("reason", lost)
                    .count(1);
            }
            _ => {}
        }
    }

    /// Counts a finished extension or release.
    pub(crate) fn happened(&self, event: Event, now: impl FnOnce() -> Instant) {
        let extended = |outcome: &'static str| {
            Series::of_kind("redquorum_extends_total", self.kind)
                .label("outcome", outcome)
                .count(1);
        };

        match event {
            Event::Extended(_) => extended("extended"),
            Event::NotExtended(NotExtended::Unconfirmed) => extended("unconfirmed"),
            Event::NotExtended(NotExtended::Lost | NotExtended::Expired) => extended("lost"),
            Event::Released(released) => {
                let outcome = match released {
                    Released::Confirmed => "released",
                    Released::Gone => "expired",
                    Released::TakenOver => "taken_over",
                    Released::Unconfirmed => "unconfirmed",
                };
                Series::of_kind("redquorum_releases_total", self.kind)
                    .label("outcome", outcome)
                    .count(1);
                if let Some(ended) = self.ended {
                    Series::of_kind("redquorum_release_seconds", self.kind)
                        .record(now().since(ended));
                }
            }
            Event::Held(_) | Event::Failed(_) => {}
        }
    }
}
