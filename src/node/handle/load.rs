//! How busy a node is: its open calls, and how long its replies take.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Inbox, Node, NodeState};
use crate::metrics;
use crate::protocol::load::admission::shedding::{InFlight, Traffic, poll_cost, poll_window_after};
use crate::protocol::load::delay::Delay;
use crate::protocol::load::delay::stall::StallCheck;
use crate::protocol::lock::message::{NotSent, Operation};
use crate::protocol::lock::{Instant, RoundTrip};
use crate::sync::{AtomicU64, AtomicUsize};

#[derive(Debug)]
pub(super) struct NodeLoad {
    /// The number of queued or in-flight calls at which those that may create a key are rejected.
    backlog: usize,
    open_calls: OpenCalls,
    /// See [`InFlight`].
    open_polls: AtomicUsize,
    poll_window: AtomicUsize,
    latest_round_trip: Sample,
    shortest_round_trip: Sample,
}

impl NodeLoad {
    pub(super) fn new(backlog: usize) -> Self {
        Self {
            backlog,
            open_calls: OpenCalls(AtomicUsize::new(0)),
            open_polls: AtomicUsize::new(0),
            poll_window: AtomicUsize::new(usize::MAX),
            latest_round_trip: Sample(AtomicU64::new(u64::MAX)),
            shortest_round_trip: Sample(AtomicU64::new(u64::MAX)),
        }
    }

    /// Reserves a place in the backlog. Calls that cannot create a key have twice the limit, so
    /// that overload never blocks the release of an accepted set.
    pub(super) fn reserve(&self, operation: &Operation) -> Result<(), NotSent> {
        let limit = if operation.creates() { self.backlog } else { 2 * self.backlog };
        if self.begin_call() >= limit {
            self.end_call();
            return Err(NotSent::Backlog);
        }
        if let cost @ 1.. = poll_cost(operation) {
            self.open_polls.fetch_add(cost, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Counts a call regardless of the limit. Returns how many were open before.
    pub(super) fn begin_call(&self) -> usize {
        self.open_calls.0.fetch_add(1, Ordering::SeqCst)
    }

    pub(super) fn end_call(&self) {
        self.open_calls.0.fetch_sub(1, Ordering::SeqCst);
    }

    /// Frees the operation's share of the poll window, if it has one.
    pub(super) fn end_poll(&self, operation: &Operation) {
        if let cost @ 1.. = poll_cost(operation) {
            self.open_polls.fetch_sub(cost, Ordering::Relaxed);
        }
    }
}

/// The number of calls that are queued or in flight. Every call changes it twice, so it has a cache
/// line of its own.
#[derive(Debug)]
#[repr(align(64))]
struct OpenCalls(AtomicUsize);

/// A duration that only the node's task writes, in microseconds; `u64::MAX` before the first.
#[derive(Debug)]
struct Sample(AtomicU64);

impl Sample {
    fn get(&self) -> Option<Duration> {
        let micros = self.0.load(Ordering::Relaxed);
        (micros != u64::MAX).then(|| Duration::from_micros(micros))
    }

    fn set(&self, duration: Duration) {
        self.0.store(duration.as_micros() as u64, Ordering::Relaxed);
    }
}

impl Node {
    /// See [`InFlight::shed`]. An unusable node has its own reason to refuse a call.
    pub(crate) fn shed(
        &self,
        traffic: Traffic,
        quorum: impl FnOnce() -> Option<Delay>,
    ) -> Option<NotSent> {
        let NodeLoad { open_calls, open_polls, poll_window, .. } = &self.shared.load;
        let in_flight = InFlight {
            calls: open_calls.0.load(Ordering::Relaxed),
            polls: open_polls.load(Ordering::Relaxed),
            poll_window: poll_window.load(Ordering::Relaxed),
        };
        in_flight.shed(traffic, self.delay()?, quorum).filter(|_| self.is_usable())
    }

    /// Whether every accepted call has been answered, and its cleanup, if any, passed to the
    /// [`CleanupChannel`].
    pub(crate) fn is_idle(&self) -> bool {
        self.shared.load.open_calls.0.load(Ordering::SeqCst) == 0
    }

    /// Unlike the smoothed round trip, this shows at once that calls are piling up. `None` before
    /// the first reply.
    pub(crate) fn delay(&self) -> Option<Delay> {
        let NodeLoad { latest_round_trip, shortest_round_trip, .. } = &self.shared.load;
        Some(Delay { latest: latest_round_trip.get()?, shortest: shortest_round_trip.get()? })
    }
}

impl Inbox {
    /// Records a call's round-trip time in the node's estimate and in the metrics.
    pub(crate) fn note_round_trip(&mut self, round_trip: Duration, now: Instant) {
        // Take at most one sample per round trip. Otherwise a stall would count once for every
        // request that it delayed.
        if now.before(round_trip) >= self.sampled {
            self.sampled = now;
            self.shared.node_table.note_round_trip(self.shared.id, round_trip);
        }
        self.note_delay(round_trip, now);
        metrics::round_trip(&self.shared.address, round_trip);
    }

    /// Records how long a call took as a sign of load, but not for the timeouts.
    pub(crate) fn note_delay(&mut self, took: Duration, now: Instant) {
        let NodeLoad { latest_round_trip, shortest_round_trip, poll_window: window, .. } =
            &self.shared.load;
        let delay = Delay { latest: took, shortest: self.shortest.handle_reply(took, now) };
        latest_round_trip.set(delay.latest);
        shortest_round_trip.set(delay.shortest);
        window.store(poll_window_after(window.load(Ordering::Relaxed), delay), Ordering::Relaxed);
        self.stall_watch.handle_reply(now);
    }

    /// Records a stall if the oldest unanswered call, which was `sent` then, shows one. Returns
    /// when to check again.
    pub(crate) fn check_for_stall(&mut self, sent: Instant, now: Instant) -> Option<Instant> {
        let NodeState { id, node_table, load, .. } = &*self.shared;
        let latest = load.latest_round_trip.get()?;
        loop {
            match self.stall_watch.handle_silence(sent, latest, node_table.quorum_round_trip(), now)
            {
                StallCheck::RepeatAt(due) => return Some(due),
                StallCheck::Stall => node_table.note_stall(*id, now),
                StallCheck::FullyCounted => return None,
            }
        }
    }

    /// The node's round-trip estimate.
    pub(crate) fn round_trip(&self) -> RoundTrip {
        self.shared.node_table.round_trip(self.shared.id)
    }

    /// How many calls are queued or in flight.
    pub(crate) fn open_calls(&self) -> usize {
        self.shared.load.open_calls.0.load(Ordering::Relaxed)
    }
}
