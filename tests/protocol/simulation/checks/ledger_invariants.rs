//! What the ledger's script may and must do to an evicted lock's key.

use redquorum::node::store::Entries;
use redquorum::protocol::lock::message::{HolderValue, Operation, Reply};

use super::counters::Seen;
use super::invariants::{self, Invariant, require};
use crate::simulation::engine::world::World;
use crate::simulation::nodes::network::{Call, NO_OWNER, Purpose};
use crate::simulation::workload::primitives::{exclusive_form, holder_for};

/// A key and its live entries, just before the script. The key appears as in [`holder_for`].
pub struct Before {
    value: Option<HolderValue>,
    entries: Entries,
}

impl World {
    /// `None` unless the ledger follows a call of some owner.
    pub fn before_ledger(&mut self, server: usize, call: usize) -> Option<Before> {
        let Call { owner, readback, ref operation, .. } = self.calls[call];
        if owner == NO_OWNER || !readback.evictions.keeps_ledger {
            return None;
        }
        let place = &mut self.servers[server];
        let (key, now) = (operation.key(), place.clock.at(self.now));
        let holder = holder_for(&mut place.store, key, self.owners[owner].owner, now);
        Some(Before { value: holder.map(|it| it.value), entries: place.store.entries_of(key, now) })
    }

    /// Checks the script, and records what it has really done for the call's owner.
    pub fn see_ledger(&mut self, server: usize, call: usize, before: &Before) {
        let owner = self.calls[call].owner;
        let (subject, is_reader) = (self.owners[owner].owner, self.owners[owner].is_reader);
        let operation = exclusive_form(&self.calls[call].operation).into_owned();
        let place = &mut self.servers[server];
        let now = place.clock.at(self.now);
        let after = holder_for(&mut place.store, operation.key(), subject, now).map(|it| it.value);

        let own = Some(HolderValue::Owner(subject));
        let is_free = before.value.as_ref().is_none_or(|value| is_reader && value.is_shared());
        let has_entry = before.entries.readers.contains(&subject) || before.entries.holder == own;
        let written = operation.tombstone_owner().map(HolderValue::tombstone_of).or(own.clone());
        let is_own = before.value == written;
        let finding = require(is_free || is_own || after == before.value, || {
            format!("the script for o{owner} made {after:?} of {:?}", before.value)
        });
        self.demand(Invariant::OthersAreUntouched, finding);

        let has_rival = before.entries.holder.as_ref().is_some_and(|holder| {
            *holder != HolderValue::Owner(subject) && holder.revoked() != own
        });
        match operation {
            Operation::Extend { .. } if is_free && has_entry => {
                let finding = require(after == own, || format!("the key of o{owner} stays away"));
                self.demand(Invariant::EvictionCostsNoLock, finding);
                self.see_restored(server, call);
            }
            Operation::Set { .. } | Operation::Claim { .. } if before.value == own && has_rival => {
                self.counters.add(Seen::RestoredByRival);
                let is_back = after == before.entries.holder || (is_reader && after.is_some());
                let finding =
                    require(is_back, || format!("o{owner} was refused, and left {after:?}"));
                self.demand(Invariant::EvictionCostsNoLock, finding);
            }
            _ if operation.releases() => {
                // Before a release is sent again, another library may take the key.
                let is_foreign = matches!(before.value, Some(HolderValue::Foreign(_))) && !is_free;
                let Call { ends_evicted_lock, .. } = &mut self.calls[call];
                *ends_evicted_lock = (*ends_evicted_lock && !is_foreign) || (is_free && has_entry);
            }
            _ => {}
        }
    }

    /// An extension whose key the script has restored counts like any other.
    fn see_restored(&mut self, server: usize, call: usize) {
        self.counters.add(Seen::RestoredByHolder);
        let (node, owner) = (self.servers[server].node, self.calls[call].owner);
        self.calls[call].truly_granted = true;
        self.witness_execution(node, call, false, true);
        let finding = invariants::settled_stays_clear(&self.owners[owner], node);
        self.demand(Invariant::SettledStaysClear, finding);

        // The ledger records the token in place of the counter.
        if let Call {
            operation: Operation::Extend { carry: Some(carry), .. },
            purpose: Purpose::Lease { driver, call: number },
            ..
        } = self.calls[call]
            && self.drivers[driver].round.call == number
        {
            self.drivers[driver].round.stands[node] = carry.token.as_u64();
        }
    }

    /// Checks the reply to the release of a valid lock, once the client has weighed it.
    pub fn see_evicted_release(&mut self, call: usize, reply: &Reply) {
        let Call { owner, ends_evicted_lock, ref cleanup, .. } = self.calls[call];
        if ends_evicted_lock && cleanup.as_ref().is_some_and(|it| it.ends_valid_lock()) {
            self.counters.add(Seen::EvictedLockReleased);
            let finding =
                require(!reply.denies_ownership(), || format!("the release of o{owner} is denied"));
            self.demand(Invariant::EvictionCostsNoLock, finding);
        }
    }
}
