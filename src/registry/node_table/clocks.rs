//! The nodes' clocks as last read, and the pauses of the client's own clock that these readings
//! have revealed.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use super::NodeTable;
use crate::protocol::lock::{Instant, NodeId, Quorum};
use crate::protocol::nodes::restart::{ClientClock, Jump, Paused};
use crate::sync::Mutex;

/// The offset of a node whose clock has not been read.
const UNREAD: i64 = i64::MIN;

/// The pauses of the client's clock. All node tables of a client share one value, even across
/// `change_nodes`, so that each pause is corrected only once.
#[derive(Debug, Default)]
struct Pauses {
    /// Lets tasks notice a new pause without locking `last`.
    count: AtomicU64,
    last: Mutex<Option<Paused>>,
}

/// A node's time minus the client's monotonic time, in microseconds.
#[derive(Debug)]
pub(super) struct ClockOffset(AtomicI64);

impl Default for ClockOffset {
    fn default() -> Self {
        Self(AtomicI64::new(UNREAD))
    }
}

#[derive(Debug)]
pub(super) struct Clocks {
    /// The largest offset among the nodes of earlier tables.
    earlier_offset: i64,
    client: Mutex<ClientClock>,
    pauses: Arc<Pauses>,
}

impl Clocks {
    pub(super) fn new(quorum: Quorum) -> Self {
        Self {
            earlier_offset: UNREAD,
            client: Mutex::new(ClientClock::new(quorum)),
            pauses: Arc::default(),
        }
    }
}

impl NodeTable {
    pub(super) fn next_clocks(&self, quorum: Quorum) -> Clocks {
        let offsets = self.entries.iter().map(|entry| entry.clock_offset.0.load(Ordering::Relaxed));
        let earlier_offset = offsets.fold(self.clocks.earlier_offset, i64::max);
        Clocks { earlier_offset, pauses: self.clocks.pauses.clone(), ..Clocks::new(quorum) }
    }

    /// Records the node's time, in microseconds since 1970, as read at `at`.
    pub(crate) fn note_time(&self, node: NodeId, micros: u64, at: Instant) {
        let Some(entry) = self.entry(node) else { return };
        let signed = |micros: u64| i64::try_from(micros).unwrap_or(i64::MAX);
        let offset = signed(micros).saturating_sub(signed(at.as_nanos() / 1_000));
        entry.clock_offset.0.store(offset, Ordering::Relaxed);
    }

    /// The estimated time at `now` on every node whose clock was ever read, connected or not, in
    /// microseconds since 1970.
    pub(crate) fn times(&self, now: Instant) -> impl Iterator<Item = u64> {
        (0..self.entries.len()).filter_map(move |index| self.time(NodeId::new(index), now))
    }

    /// One of [`times`](Self::times).
    pub(crate) fn time(&self, node: NodeId, now: Instant) -> Option<u64> {
        let ahead = self.entry(node)?.clock_offset.0.load(Ordering::Relaxed);
        (ahead != UNREAD).then(|| (now.as_nanos() / 1_000).saturating_add_signed(ahead))
    }

    /// [`times`](Self::times), plus the most advanced node clock from before `change_nodes`. The
    /// extra value keeps fencing tokens from decreasing after a change to nodes with slower clocks.
    ///
    /// The extra value is capped at the client's `wall` clock. The node that it came from may still
    /// be in the list, and would otherwise count as two clocks that agree.
    pub(crate) fn all_times(&self, wall: u64, now: Instant) -> impl Iterator<Item = u64> {
        let earlier = Some(self.clocks.earlier_offset).filter(|ahead| *ahead != UNREAD);
        self.times(now).chain(
            earlier.map(|ahead| (now.as_nanos() / 1_000).saturating_add_signed(ahead).min(wall)),
        )
    }

    /// Records a forward jump of a node's clock and requests probes of all nodes. If the jump
    /// reveals a pause of the client's clock, `put_forward` corrects the clock before any task
    /// learns of the pause.
    pub(crate) fn jumped(&self, node: NodeId, jump: Jump, put_forward: impl FnOnce(Duration)) {
        let mut client = self.clocks.client.lock();
        let mut last = self.clocks.pauses.last.lock();
        if let Some(pause) = *last {
            // All node tables share `last`. Record it here, so that the clock is not advanced twice
            // for one pause.
            client.handle_pause(pause);
        }
        if let Some(pause) = client.handle_jump(node, jump) {
            *last = Some(pause);
            put_forward(pause.by());
            self.clocks.pauses.count.fetch_add(1, Ordering::AcqRel);
        }
        drop((last, client));
        self.request_probes();
    }

    /// How many pauses of the client's clock have been detected.
    pub(crate) fn pause_count(&self) -> u64 {
        self.clocks.pauses.count.load(Ordering::Acquire)
    }

    /// The most recent pause of the client's clock.
    pub(crate) fn paused(&self) -> Option<Paused> {
        *self.clocks.pauses.last.lock()
    }
}
