//! Reporting through the `metrics` crate. Without the `metrics` feature, every function here is a no-op.
//!
//! The metric names are a stable interface, listed in `docs/metrics.md`.

#[cfg(feature = "metrics")]
pub(crate) use on::*;

#[cfg(not(feature = "metrics"))]
pub(crate) use off::*;

#[cfg(feature = "metrics")]
#[path = "metrics/handles.rs"]
mod handles;

/// The value of the label `kind`, if the caller gave one.
pub(crate) type Kind = Option<&'static str>;

#[cfg(feature = "metrics")]
mod on {
    use std::collections::BTreeSet;
    use std::sync::{Arc, PoisonError, RwLock};
    use std::time::Duration;

    use ::metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

    use super::Kind;
    pub(crate) use super::handles::has_local_recorder;
    use super::handles::{Series, tick};
    use crate::protocol::lock::Instant;
    use crate::protocol::lock::in_doubt::CleanupCounts;
    use crate::protocol::lock::lease::{End, Event, Lease, NotExtended, Released};
    use crate::protocol::lock::message::Reply;

    /// Registers units and descriptions with the current recorder.
    pub(crate) fn describe() {
        describe_counter!("redquorum_acquires_total", Unit::Count, "Finished acquires, by outcome");
        describe_counter!("redquorum_releases_total", Unit::Count, "Releases other than drops, by outcome");
        describe_counter!("redquorum_extends_total", Unit::Count, "Extensions, by outcome");
        describe_counter!(
            "redquorum_locks_lost_total",
            Unit::Count,
            "Locks that ended while held, by reason"
        );
        describe_counter!("redquorum_cleanups_dropped_total", Unit::Count, "Cleanups dropped on overflow");
        describe_counter!("redquorum_wakeups_dropped_total", Unit::Count, "Unknown or excess wake-ups");
        describe_counter!("redquorum_node_answers_total", Unit::Count, "Replies of a node, by outcome");
        describe_counter!("redquorum_node_too_young_total", Unit::Count, "Suspected data losses of a node");
        describe_gauge!("redquorum_locks_held", Unit::Count, "Locks currently held");
        describe_gauge!("redquorum_backlog", Unit::Count, "Requests waiting for the client to admit them");
        describe_gauge!("redquorum_waiters", Unit::Count, "Acquires waiting in a queue");
        describe_gauge!("redquorum_pending_cleanups", Unit::Count, "Deletions still being retried");
        describe_gauge!("redquorum_node_up", Unit::Count, "1 while a node is connected and in use");
        describe_gauge!("redquorum_node_votes", Unit::Count, "1 while a node can grant locks that count");
        describe_gauge!("redquorum_node_erratic", Unit::Count, "Clients for which a node keeps stalling");
        describe_histogram!("redquorum_acquire_seconds", Unit::Seconds, "Acquire time, including waiting");
        describe_histogram!("redquorum_wait_seconds", Unit::Seconds, "Time before the successful round");
        describe_histogram!("redquorum_round_seconds", Unit::Seconds, "Duration of the successful round");
        describe_histogram!("redquorum_hold_seconds", Unit::Seconds, "Time from grant to release or loss");
        describe_histogram!("redquorum_release_seconds", Unit::Seconds, "Release time, up to a quorum");
        describe_histogram!("redquorum_node_seconds", Unit::Seconds, "Command latency of a node");
        describe_histogram!("redquorum_queue_place", Unit::Count, "Position on entering a queue, from 1");
        describe_gauge!("redquorum_node_listed", Unit::Count, "Clients whose current lists have a node");
        register_failures(None);
        backlog(0, 0);
    }

    /// Exports the counters that alerts watch at zero. A counter that first appears at 1 shows no increase.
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
        if !KNOWN.read().unwrap_or_else(PoisonError::into_inner).contains(kind) {
            KNOWN.write().unwrap_or_else(PoisonError::into_inner).insert(kind);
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
        pub(crate) fn end(mut self, ended: Result<&Lease, &'static str>, now: impl FnOnce() -> Instant) {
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
                Series::of_kind("redquorum_acquires_total", self.kind).label("outcome", "cancelled").count(1);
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

    pub(crate) fn node_up(node: &Arc<str>, up: bool) {
        gauge!("redquorum_node_up", "node" => node.clone()).set(if up { 1.0 } else { 0.0 });
    }

    pub(crate) fn node_votes(node: &Arc<str>, votes: bool) {
        gauge!("redquorum_node_votes", "node" => node.clone()).set(if votes { 1.0 } else { 0.0 });
    }

    /// Counts a node into a client's current lists, or out of them.
    pub(crate) fn node_listed(node: &Arc<str>, is_listed: bool) {
        gauge!("redquorum_node_listed", "node" => node.clone()).increment(if is_listed { 1.0 } else { -1.0 });
        counter!("redquorum_node_too_young_total", "node" => node.clone()).increment(0);
        gauge!("redquorum_node_erratic", "node" => node.clone()).increment(0.0);
    }

    /// Counts a client into those that find a node erratic, or out of them.
    pub(crate) fn node_erratic(node: &Arc<str>, is_erratic: bool) {
        gauge!("redquorum_node_erratic", "node" => node.clone()).increment(if is_erratic {
            1.0
        } else {
            -1.0
        });
    }

    /// Counts a suspected data loss, which starts the node's restart delay.
    pub(crate) fn too_young(node: &Arc<str>) {
        counter!("redquorum_node_too_young_total", "node" => node.clone()).increment(1);
    }

    /// Records the change between two snapshots of a client's cleanup counts.
    pub(crate) fn cleanups(before: CleanupCounts, now: CleanupCounts) {
        gauge!("redquorum_pending_cleanups").increment(now.open as f64 - before.open as f64);
        let dropped = now.settled.dropped.saturating_sub(before.settled.dropped);
        if dropped > 0 {
            counter!("redquorum_cleanups_dropped_total").increment(dropped);
        }
    }

    /// Records a change in the length of a client's backlog.
    pub(crate) fn backlog(before: usize, now: usize) {
        Series::of_kind("redquorum_backlog", None).add(now as f64 - before as f64);
    }

    /// Counts wake-ups that were for an unknown waiter or over the rate limit.
    pub(crate) fn wake_ups_dropped(count: u64) {
        counter!("redquorum_wakeups_dropped_total").increment(count);
    }

    /// Records a waiter's position on entering a queue, from 1.
    pub(crate) fn queue_position(place: u32) {
        histogram!("redquorum_queue_place").record(f64::from(place));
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

    /// Derives a lease's metrics by observing its state, since the sans-I/O lease reports nothing itself.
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

        /// Observes the lease after each change. `early` is how long before the deadline `lost()` resolves.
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
                    Series::of_kind("redquorum_locks_lost_total", self.kind).label("reason", lost).count(1);
                }
                _ => {}
            }
        }

        /// Counts a finished extension or release.
        pub(crate) fn happened(&self, event: Event, now: impl FnOnce() -> Instant) {
            let extended = |outcome: &'static str| {
                Series::of_kind("redquorum_extends_total", self.kind).label("outcome", outcome).count(1);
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
                    Series::of_kind("redquorum_releases_total", self.kind).label("outcome", outcome).count(1);
                    if let Some(ended) = self.ended {
                        Series::of_kind("redquorum_release_seconds", self.kind).record(now().since(ended));
                    }
                }
                Event::Held(_) | Event::Failed(_) => {}
            }
        }
    }
}

#[cfg(not(feature = "metrics"))]
mod off {
    use std::sync::Arc;
    use std::time::Duration;

    use super::Kind;
    use crate::protocol::lock::Instant;
    use crate::protocol::lock::in_doubt::CleanupCounts;
    use crate::protocol::lock::lease::{Event, Lease};
    use crate::protocol::lock::message::Reply;

    #[derive(Debug)]
    pub(crate) struct Acquire(());

    impl Acquire {
        #[inline(always)]
        pub(crate) fn begin(_: Kind, _: impl FnOnce() -> Instant) -> Self {
            Self(())
        }

        #[inline(always)]
        pub(crate) fn dismiss(&mut self) {}

        #[inline(always)]
        pub(crate) fn end(self, _: Result<&Lease, &'static str>, _: impl FnOnce() -> Instant) {}
    }

    #[inline(always)]
    pub(crate) fn answered(_: &Arc<str>, _: &'static str, _: &Reply) {}

    #[inline(always)]
    pub(crate) fn round_trip(_: &Arc<str>, _: Duration) {}

    #[inline(always)]
    pub(crate) fn node_up(_: &Arc<str>, _: bool) {}

    #[inline(always)]
    pub(crate) fn node_votes(_: &Arc<str>, _: bool) {}

    #[inline(always)]
    pub(crate) fn node_listed(_: &Arc<str>, _: bool) {}

    #[inline(always)]
    pub(crate) fn node_erratic(_: &Arc<str>, _: bool) {}

    #[inline(always)]
    pub(crate) fn wake_ups_dropped(_: u64) {}

    #[inline(always)]
    pub(crate) fn backlog(_: usize, _: usize) {}

    #[inline(always)]
    pub(crate) fn too_young(_: &Arc<str>) {}

    #[inline(always)]
    pub(crate) fn cleanups(_: CleanupCounts, _: CleanupCounts) {}

    #[inline(always)]
    pub(crate) fn queue_position(_: u32) {}

    #[inline(always)]
    pub(crate) fn describe() {}

    pub(crate) fn has_local_recorder() -> bool {
        false
    }

    #[derive(Debug)]
    pub(crate) struct Waiting(());

    impl Waiting {
        #[inline(always)]
        pub(crate) fn new() -> Self {
            Self(())
        }
    }

    #[derive(Debug, Default)]
    pub(crate) struct Hold(());

    impl Hold {
        #[inline(always)]
        pub(crate) fn new(_: Kind) -> Self {
            Self(())
        }

        #[inline(always)]
        pub(crate) fn see(&mut self, _: &Lease, _: Duration, _: impl FnOnce() -> Instant) {}

        #[inline(always)]
        pub(crate) fn happened(&self, _: Event, _: impl FnOnce() -> Instant) {}
    }
}
