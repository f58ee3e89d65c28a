//! An operator revokes locks, as `Redlock::revoke` does.

use redquorum::protocol::lock::message::{Auxiliary, Data, Operation, Reply};
use redquorum::protocol::primitives::revocation;

use crate::features::Feature;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::client::broadcast::Topic;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;

impl World {
    /// Begins to revoke the lock that was acquired last on some key. It may have ended, or be in
    /// transfer.
    pub fn revoke(&mut self, client: usize) {
        let owners: Vec<_> = self.last_holders.iter().flatten().copied().collect();
        if owners.is_empty()
            || self.clients[client].dead
            || self.clients[client].paused_until > self.now
        {
            return;
        }
        let owner = self.draw.pick(&owners);
        self.inspect(client, self.keys[self.owners[owner].key].clone(), Topic::Inspection(owner));
    }

    pub fn revoke_inspected(&mut self, client: usize, owner: usize, replies: &[Reply]) {
        let record = &self.owners[owner];
        if let Ok(value) =
            revocation::target(self.plan.quorums[client], replies, &record.owner.whole())
        {
            let mut nodes = self.plan.quorums[client].all();
            if self.injected_bug == Some(Bug::OneTombstoneSuffices) {
                nodes = nodes.take(1).collect();
            }
            let revoke = Operation::Auxiliary {
                key: self.keys[record.key].clone(),
                request: Auxiliary::Revoke(value),
            };
            self.broadcast(client, vec![(nodes, revoke)], Topic::Revocation(owner));
        }
    }

    pub fn revocation_answered(&mut self, client: usize, owner: usize, replies: &[Reply]) {
        let is_confirmed = match self.injected_bug {
            Some(Bug::OneTombstoneSuffices) => {
                replies.iter().any(|reply| matches!(reply, Reply::Data(Data::Revoked(_))))
            }
            _ => revocation::free_in(self.plan.quorums[client], replies).is_some(),
        };
        if is_confirmed {
            note!(self, "o{owner} is revoked");
            self.counters.add(Seen::Revoked);
            self.features[self.owners[owner].key].insert(Feature::Revocation);
            self.owners[owner].revoked.get_or_insert(self.now);
        }
    }

    /// Checks a confirmed extension or resume: none that begins after a confirmed revocation
    /// succeeds.
    pub fn see_not_revoked(&mut self, driver: usize) {
        let holder = &self.drivers[driver];
        let revoked = self.owners[holder.owner].revoked;
        let finding = require(revoked.is_none_or(|at| holder.round.started <= at), || {
            format!("o{} is extended after its revocation", holder.owner)
        });
        self.demand(Invariant::RevokedIsNotExtended, finding);
    }
}
