//! Histories in which the first client holds long locks, and its rivals' restart delays cover only
//! their own short ones. After a loss of data, only the holder's checks and tombstones keep those
//! rivals out.
//!
//! `docs/safety.md` promises that only of a holder that can reach its nodes in time. So no client
//! is paused or killed here, and no node or connection is away for long.

use std::time::Duration;

use redquorum::protocol::lock::{NodeId, NodeSet, Quorum};

use super::primitives::Primitive;
use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::clock::MILLI;
use crate::simulation::engine::draw::{Draw, PerMille};
use crate::simulation::engine::plan::{Plan, ttl};
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::faults::Fault;

const RIVALS_TTL_MILLIS: u64 = 3_000;

/// The second is longer than a reader joins again for.
const HOLDERS_TTLS_MILLIS: [u64; 2] = [9_000, 30_000];

/// For so long after a fault, a tombstone's connection may break.
const TURMOIL: u64 = 400 * MILLI;

impl Plan {
    pub fn with_short_delays(self, draw: &mut Draw, injected_bug: Option<Bug>) -> Self {
        let is_deleted = injected_bug.map_or(draw.chance(50), |it| it == Bug::DeletionCountsAsLoss);
        let evictions = injected_bug.map_or(draw.chance(400), |it| it == Bug::TombstoneHasNoEntry);
        let faults = match (is_deleted, evictions) {
            (true, _) => vec![Fault::Delete],
            (false, true) => vec![Fault::Evict, Fault::Evict, Fault::Evict, Fault::FlushAll],
            (false, false) => vec![Fault::Flush, Fault::FlushAll, Fault::Amnesia, Fault::Reset],
        };

        let nodes = draw.pick(&[1, 1, 3, 5]);
        // Evictions on a group are left out. Its longer wait after a failover hides their delay
        // from the holder, and a successor may have the lost lock's own key without an entry.
        let is_group = nodes == 1 && !is_deleted && !evictions && draw.chance(500);
        // A deletion does give a lock two holders.
        let clients = if is_deleted { 1 } else { draw.between(2, 3) as usize };
        let primitive = injected_bug.map_or(
            draw.pick(&[Primitive::Lock, Primitive::Lock, Primitive::ReadWrite]),
            Bug::primitive,
        );
        let latency = self.latency.min(4 * MILLI);
        Self {
            has_short_delays: true,
            nodes,
            groups: if is_group { [NodeId::new(0)].into_iter().collect() } else { NodeSet::EMPTY },
            quorums: vec![Quorum::of(nodes).expect("at least one node"); clients],
            clients,
            tasks: vec![1; clients],
            primitive,
            keys: primitive.keys(1),
            ttls: [RIVALS_TTL_MILLIS, RIVALS_TTL_MILLIS, draw.pick(&HOLDERS_TTLS_MILLIS)].map(ttl),
            latency,
            reply_timeout: Duration::from_nanos((20 * latency).max(2 * MILLI)),
            slow: PerMille(0),
            backlog: 100,
            think: 500 * MILLI,
            backoff: Duration::from_millis(500),
            faults,
            evictions,
            ambush: PerMille(0),
            fault_pause: draw.spread(1_000 * MILLI, 8_000 * MILLI),
            operations: 400 * nodes as u64,
            in_queue: PerMille(draw.pick(&[500, 1_000])),
            wait: 8_000 * MILLI,
            other_markers: PerMille(0),
            transfers: PerMille(0),
            jobs: PerMille(0),
            ..self
        }
    }
}

impl World {
    /// How long the holder of a long lock works: mostly until near its deadline.
    pub fn long_hold_time(&mut self, left: u64) -> u64 {
        left - self.draw.below(left) / self.draw.pick(&[1, 100])
    }

    /// A connection may break just when a tombstone is written or deleted.
    pub fn ambush_tombstone(&mut self, client: usize, node: usize) {
        let link = &self.links[self.link_of(client, node)];
        let Some(connection) = link.connection.filter(|_| self.plan.has_short_delays) else {
            return;
        };
        let call = self.calls.last().expect("the tombstone's call");
        let may_fail = call.operation.releases() || self.now < self.last_fault + TURMOIL;
        if may_fail && self.draw.chance(200) {
            self.break_connection(connection, true);
        }
    }

    /// An operator deletes every key on every node, which is no loss of data.
    pub fn delete_keys(&mut self) {
        note!(self, "all keys are deleted");
        self.counters.add(Seen::Deleted);
        for server in &mut self.servers {
            for (number, key) in self.keys.iter().enumerate() {
                server.store.remove(key);
                server.removed_at.insert(number, self.now);
            }
        }
        if self.injected_bug == Some(Bug::DeletionCountsAsLoss) {
            self.check_locks(0);
        }
    }
}
