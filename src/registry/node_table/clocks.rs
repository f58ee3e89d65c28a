//! The nodes' clocks as last read, and the pauses of the client's own clock that they have shown.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::{NodeTable, lock};
use crate::protocol::quorum::{NodeId, Quorum};
use crate::protocol::restart::{ClientClock, Jump, Paused};
use crate::protocol::time::Instant;

/// The node's clock was never read.
const UNREAD: i64 = i64::MIN;

/// When the client's clock stood still. Tables of one client share this, as they share its clock: so one pause is corrected
/// once.
#[derive(Debug, Default)]
struct Standstills {
    /// Changes when the client's clock was found to have stood still.
    count: AtomicU64,
    last: Mutex<Option<Paused>>,
}

#[derive(Debug)]
pub(super) struct Clocks {
    /// How far each node's clock is ahead of the client's steady one, in microseconds.
    ahead: Box<[AtomicI64]>,
    /// The same for the most advanced of the client's earlier nodes.
    earlier_ahead: i64,
    client: Mutex<ClientClock>,
    standstills: Arc<Standstills>,
}

impl Clocks {
    pub(super) fn new(quorum: Quorum) -> Self {
        let ahead = (0..quorum.places()).map(|_| AtomicI64::new(UNREAD)).collect();
        Self {
            ahead,
            earlier_ahead: UNREAD,
            client: Mutex::new(ClientClock::new(quorum)),
            standstills: Arc::default(),
        }
    }

    pub(super) fn next(&self, quorum: Quorum) -> Self {
        let earlier_ahead =
            self.ahead.iter().map(|ahead| ahead.load(Ordering::Relaxed)).fold(self.earlier_ahead, i64::max);
        Self { earlier_ahead, standstills: self.standstills.clone(), ..Self::new(quorum) }
    }
}

impl NodeTable {
    /// The node's clock showed this time, in microseconds since 1970, when it was read at `at`.
    pub(crate) fn note_time(&self, node: NodeId, micros: u64, at: Instant) {
        let Some(cell) = self.clocks.ahead.get(node.index()) else { return };
        let signed = |micros: u64| i64::try_from(micros).unwrap_or(i64::MAX);
        cell.store(signed(micros).saturating_sub(signed(at.as_nanos() / 1_000)), Ordering::Relaxed);
    }

    /// What the clocks of the nodes show at `now`, in microseconds since 1970: of all that were ever read, those that are away
    /// by now included.
    pub(crate) fn times(&self, now: Instant) -> impl Iterator<Item = u64> {
        let ahead = self.clocks.ahead.iter().map(|cell| cell.load(Ordering::Relaxed));
        let read = ahead.filter(|ahead| *ahead != UNREAD);
        read.map(move |ahead| (now.as_nanos() / 1_000).saturating_add_signed(ahead))
    }

    /// The same with the foremost clock of the client's earlier nodes. While fencing tokens follow it, they do not fall when
    /// the client changes to nodes whose clocks are behind. It is capped at the client's `wall` clock: the same node may still
    /// be in the list, and must not confirm its own time.
    pub(crate) fn all_times(&self, wall: u64, now: Instant) -> impl Iterator<Item = u64> {
        let earlier = Some(self.clocks.earlier_ahead).filter(|ahead| *ahead != UNREAD);
        self.times(now)
            .chain(earlier.map(|ahead| (now.as_nanos() / 1_000).saturating_add_signed(ahead).min(wall)))
    }

    /// A node's clock jumped ahead. If that shows that the client's clock stood still, `put_forward` corrects it first, and
    /// then every node's task hears of it.
    pub(crate) fn jumped(&self, node: NodeId, jump: Jump, put_forward: impl FnOnce(Duration)) {
        let mut client = lock(&self.clocks.client);
        let mut last = lock(&self.clocks.standstills.last);
        if let Some(stood) = *last {
            // Another table of this client may have found it.
            client.handle_pause(stood);
        }
        if let Some(stood) = client.handle_jump(node, jump) {
            *last = Some(stood);
            put_forward(stood.by());
            self.clocks.standstills.count.fetch_add(1, Ordering::AcqRel);
        }
        drop((last, client));
        self.request_probes();
    }

    /// Changes when the client's clock was found to have stood still.
    pub(crate) fn standstills(&self) -> u64 {
        self.clocks.standstills.count.load(Ordering::Acquire)
    }

    /// When the client's clock stood still last.
    pub(crate) fn paused(&self) -> Option<Paused> {
        *lock(&self.clocks.standstills.last)
    }
}
