//! Histories in which plain locks are transferred on nodes without scripts, where `SET IFEQ`
//! overwrites a key's TTL.
//!
//! No client knows beforehand that scripts are forbidden, so a transfer checks its lease on all
//! nodes.

use redquorum::protocol::lock::Ttl;
use redquorum::protocol::lock::lease::End;
use redquorum::protocol::lock::message::Operation;

use super::faults::Fault;
use super::network::Purpose;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::engine::draw::PerMille;
use crate::simulation::engine::plan::Plan;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;
use crate::simulation::workload::primitives::Primitive;

impl Plan {
    /// The same without all that needs scripts, and with many transfers and late commands.
    pub fn without_scripts(mut self) -> Self {
        self.faults.retain(|fault| *fault != Fault::Revoke);
        self.faults.push(Fault::Stall);
        Self {
            without_scripts: true,
            primitive: Primitive::Lock,
            keys: Primitive::Lock.keys(1),
            in_queue: PerMille(0),
            jobs: PerMille(0),
            transfers: PerMille(700),
            slow: PerMille(200),
            operations: 3 * self.operations,
            ..self
        }
    }
}

impl World {
    /// The TTL of an acquire or a resume. Without scripts, the manual demands the same for both.
    pub fn draw_lock_ttl(&mut self, client: usize) -> Ttl {
        if self.plan.without_scripts {
            self.plan.longest_ttl()
        } else {
            self.draw.pick(&self.plan.ttls_of(client))
        }
    }

    /// Does to a lease's operation what a connection without scripts does.
    pub fn use_overwrite_ttl(&self, driver: usize, operation: &mut Operation) {
        if self.plan.without_scripts && self.injected_bug != Some(Bug::OverwritesWithRemainder) {
            operation.raise_ttl(self.drivers[driver].lease.overwrite_ttl());
        }
    }

    /// Gives the key the TTL of a granted extension or claim, however much is left. Checks that a
    /// giver's late command does not end the key before the validity of the next holder.
    pub fn overwrite_ttl(&mut self, server: usize, call: usize) {
        let (Operation::Extend { key, owner, ttl, .. } | Operation::Claim { key, owner, ttl, .. }) =
            self.calls[call].operation.clone()
        else {
            return;
        };
        let before = self.protected_by(server, None);
        let place = &mut self.servers[server];
        place.store.put_foreign(
            &key,
            &owner.to_hex(),
            Some(ttl.duration()),
            place.clock.at(self.now),
        );
        if let Purpose::Lease { driver, .. } = self.calls[call].purpose
            && self.drivers[driver].lease.end() == Some(End::Transferred)
            && !before.is_empty()
        {
            self.counters.add(Seen::OverwrittenAfterTransfer);
            let after = self.protected_by(server, None);
            let finding = require(after == before, || {
                format!("a late command has left {ttl:?} of a resumed lock on s{server}")
            });
            self.demand(Invariant::TransferKeepsKey, finding);
        }
    }
}
