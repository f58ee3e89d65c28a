//! When a lost lock may leave a tombstone, what that may replace, and that it goes again.
//!
//! That a tombstone keeps rivals out is `ShownDeadlineHolds`, in the histories of
//! `workload/short_delays.rs`.

use std::time::Duration;

use redquorum::protocol::lock::message::{Holder, HolderValue, Operation};
use redquorum::protocol::lock::{Drift, Ttl};
use redquorum::protocol::nodes::restart::RestartDelay;
use redquorum::protocol::primitives::long_lock::outlasting_ttl;

use super::counters::Seen;
use super::invariants::{Invariant, require};
use super::witness::OwnerWitness;
use crate::simulation::engine::clock::MILLI;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::nodes::faults::Fault;

const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// Without lasting faults, a release and its cleanups have reached every node by then.
const CLEARING_TIME: u64 = 2_000 * MILLI;

impl World {
    /// A key that an operator has merely deleted gets no tombstone.
    pub fn see_tombstone_sent(&mut self, driver: usize, operation: &Operation) {
        let owner = self.drivers[driver].owner;
        let is_deleted = self.plan.faults == [Fault::Delete];
        let finding = require(!is_deleted, || format!("o{owner} sends a {}", operation.name()));
        self.demand(Invariant::DeletionIsFinal, finding);
        self.owners[owner].has_tombstones = true;
    }

    /// Checks a write of a lost lock, given its key before and after.
    pub fn see_tombstone_written(
        &mut self,
        owner: usize,
        before: Option<Holder>,
        after: Option<Holder>,
    ) {
        let OwnerWitness { owner: subject, is_reader, .. } = self.owners[owner];
        if before.is_some() {
            self.counters.add(Seen::TombstoneMetKey);
            return;
        }
        let Some(written) = after else { return };
        self.counters.add(if is_reader { Seen::ReaderRejoined } else { Seen::TombstoneWritten });

        // A copy of the lock's parts could resume it.
        let finding = require(written.value != HolderValue::Owner(subject), || {
            format!("the key has o{owner} again")
        });
        self.demand(Invariant::LostLockStaysLost, finding);

        // A default rival would wait for that TTL, even if the holder stops sooner.
        let delay = RestartDelay::new(Ttl::unchecked(DEFAULT_TTL), Drift::default());
        let long_ttl = outlasting_ttl(&written, delay);
        let finding = require(long_ttl.is_none(), || format!("o{owner} shows {long_ttl:?}"));
        self.demand(Invariant::TombstoneIsNoLongLock, finding);
    }

    /// A guard has gone, so its tombstones must go soon.
    pub fn await_clearing(&mut self, driver: usize) {
        let owner = self.drivers[driver].owner;
        if self.owners[owner].has_tombstones && self.plan.has_short_delays {
            self.schedule(self.now + CLEARING_TIME, Event::ClearingEnds(owner));
        }
    }

    /// A failover can bring a tombstone back, so only independent nodes count.
    pub fn see_cleared(&mut self, owner: usize) {
        let OwnerWitness { owner: subject, key, is_reader, .. } = self.owners[owner];
        let key = self.keys[key].clone();
        for node in self.plan.quorums[0].all() - self.plan.groups {
            let server = &mut self.servers[node.index()];
            let is_left = server.value(&key, self.now) == Some(HolderValue::tombstone_of(subject))
                || (is_reader && server.carries(&key, subject, self.now));
            let finding =
                require(!is_left, || format!("{node} still keeps rivals of o{owner} out"));
            self.demand(Invariant::TombstoneIsCleared, finding);
        }
    }
}
