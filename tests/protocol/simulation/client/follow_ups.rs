//! What a guard does after a round that did not succeed: it repeats an extension or a release, or
//! clears tombstones.

use redquorum::protocol::lock::lease::Released;
use redquorum::protocol::lock::message::{Auxiliary, Reply};
use redquorum::protocol::lock::release::{FollowUp, is_repetition_confirmed};
use redquorum::protocol::lock::{NodeId, Ttl};
use redquorum::protocol::request::{Retries, Retry};

use super::broadcast::Topic;
use super::leases::Driver;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;

/// One call of `LockGuard::extend`.
#[derive(Clone, Copy, Debug)]
pub struct Extension {
    pub ttl: Ttl,
    pub retries: Retries,
    /// Whether its last round was unconfirmed.
    pub has_failed: bool,
}

impl World {
    /// Repeats an unconfirmed extension, waits for silent nodes, or gives up.
    pub fn retry_extension(&mut self, task: usize, driver: usize, mut extension: Extension) {
        let client = self.tasks[task].client;
        let (quorum, timeouts, now) =
            (self.plan.quorums[client], self.plan.timeouts(), self.client_now(client));
        let round = self.drivers[driver].lease.round().clone();
        let retry =
            extension.retries.after_extension(&round, quorum, timeouts, &self.actor(task), now);
        let pause = match retry {
            Retry::CheckAt(at) => self.client_when(client, at).saturating_sub(self.now).max(1),
            Retry::Now | Retry::No => self.hold_time(task, driver),
        };
        self.wake_after(task, pause);
        extension.has_failed = retry != Retry::Now;
        self.tasks[task].extension = (retry != Retry::No).then_some(extension);
        if retry == Retry::Now {
            self.counters.add(Seen::ExtensionRetried);
            let now = self.lease_now(driver);
            self.drivers[driver].lease.extend(extension.ttl, now);
            self.drain(driver);
        }
    }

    pub fn follow_up_release(&mut self, driver: usize, released: Released, was_valid: bool) {
        let Driver { client, ref lease, .. } = self.drivers[driver];
        match FollowUp::of(released, lease.round()) {
            Some(FollowUp::Repeat(nodes)) => {
                self.broadcast(
                    client,
                    vec![(nodes, lease.plain_release())],
                    Topic::RepeatedRelease { driver, was_valid },
                );
            }
            Some(FollowUp::ClearTombstones) => {
                self.ask_all(
                    client,
                    lease.key().clone(),
                    Auxiliary::ClearTombstone(lease.owner()),
                    Topic::Tombstones,
                );
            }
            None => {}
        }
    }

    /// Checks that a quorum has executed a release that its repetition confirms.
    pub fn repetition_answered(&mut self, driver: usize, was_valid: bool, replies: &[Reply]) {
        let Driver { client, owner, ref lease, .. } = self.drivers[driver];
        let eligibility = |node: NodeId| self.verdict(client, node.index()).for_held_keys();
        if is_repetition_confirmed(
            lease.round(),
            replies,
            was_valid,
            eligibility,
            self.client_now(client),
        ) || self.injected_bug == Some(Bug::RepetitionAlwaysConfirms)
        {
            self.counters.add(Seen::ReleaseConfirmedByRepetition);
            let quorum = self.plan.quorums[client];
            let nodes = quorum
                .all()
                .filter(|node| self.owners[owner].nodes[node.index()].executed_release)
                .collect();
            let finding = require(quorum.is_reached_by(nodes), || {
                format!("only {nodes:?} have released o{owner}")
            });
            self.demand(Invariant::ConfirmedReleaseReachedQuorum, finding);
        }
    }

    pub fn tombstones_cleared(&mut self, replies: &[Reply]) {
        if replies.iter().any(Reply::is_granted) {
            self.counters.add(Seen::TombstoneCleared);
        }
    }
}
