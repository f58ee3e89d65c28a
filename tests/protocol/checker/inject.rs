//! The effect of each injected bug of `simulation/injection/bugs.rs` in the model checker, if it
//! can be expressed here. As in the simulation, bugs act at the boundary: the protocol gets false
//! input, or its commands are not carried out.

use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::in_doubt::Cleanup;
use redquorum::protocol::lock::lease::Lease;
use redquorum::protocol::lock::message::{CallId, ConnectionId, Operation, Reply};
use redquorum::protocol::lock::{Instant, NodeId, NodeSet};
use redquorum::protocol::nodes::restart::Eligibility;

use super::client::{Client, Effects};
use super::scope::{NODES, Scope};
use super::wire::{Call, Purpose};
use crate::simulation::injection::bugs::Bug;

impl Scope {
    pub fn has(&self, bug: Bug) -> bool {
        self.broken == Some(bug)
    }

    /// The time on a node's clock in this step.
    pub fn node_moment(&self, step: u8) -> Instant {
        match self.broken {
            Some(Bug::DriftBeyondBound) => self.moment(2 * step),
            Some(Bug::ServerClockSteps) => self.moment(step + 2 * step.min(1)),
            _ => self.moment(step),
        }
    }

    /// The time on a client's clock in this step. A bug may pause the first client's clock, or set
    /// it back.
    pub fn client_moment(&self, client: u8, step: u8) -> Instant {
        match self.broken {
            Some(Bug::WallClock | Bug::ClockSleeps) if client == 0 => {
                self.moment(step.saturating_sub(1))
            }
            _ => self.moment(step),
        }
    }

    /// The time that the cleanup queue is given.
    pub fn cleanup_now(&self, now: Instant) -> Instant {
        if self.has(Bug::CleanupsEndEarly) { now.after(self.ttl().duration() * 100) } else { now }
    }

    /// The cleanup that enters the cleanup queue. It is unchanged, unless a bug treats silence as a
    /// reply.
    pub fn falsify_cleanup(&self, cleanup: Cleanup, now: Instant) -> Cleanup {
        if !self.has(Bug::CleanupsEndInSilence) {
            return cleanup;
        }
        cleanup.clone().after(ConnectionId(u64::MAX), &Reply::Absent, now).unwrap_or(cleanup)
    }

    /// Whether a bug makes this reply settle a cleanup.
    pub fn settles_falsely(&self, reply: &Reply) -> bool {
        self.has(Bug::DenialSettles) && reply.denies_ownership()
            || self.has(Bug::HandOverForgotten) && *reply == Reply::Awaited
    }

    /// Whether a release is not sent at all.
    pub fn swallows_release(&self, granted: NodeSet, node: NodeId) -> bool {
        self.has(Bug::UndoOnlyGrants) && !granted.contains(node)
    }

    /// The index of the request that a node executes next, out of this many on one connection.
    pub fn first_of(&self, requests: usize) -> usize {
        usize::from(self.has(Bug::OrderNotKept) && requests > 1)
    }
}

impl Client {
    /// The time that the lease is given.
    pub fn lease_now(&self, scope: &Scope, index: usize, now: Instant) -> Instant {
        let lease = self.drivers[index].lease.as_ref();
        match (scope.broken, self.drivers[index].witness.acts_until, lease) {
            (Some(Bug::ExpiredRevived), Some(until), _) if until <= now => {
                Instant::from_nanos(until.as_nanos() - 1)
            }
            (Some(Bug::ValidityUnchecked), None, Some(lease)) => lease.round().started(),
            _ => now,
        }
    }

    /// The end of the validity as the holder sees it. `told` is the one that the lease reports.
    pub fn falsify_validity(
        &self,
        scope: &Scope,
        index: usize,
        told: Option<Instant>,
        now: Instant,
    ) -> Option<Instant> {
        let (before, lease) =
            (self.drivers[index].witness.acts_until, self.drivers[index].lease.as_ref()?);
        let took = now.since(lease.round().started());
        match scope.broken {
            Some(Bug::ValidityFromReplies) if before.is_none() => {
                told.map(|until| until.after(took))
            }
            Some(Bug::ValidityFromReplies) => told.and(before),
            Some(Bug::ExtensionFromReplies) if before.is_some() => told.map(|until| {
                if Some(until) > before { until.after(took) } else { before.unwrap_or(until) }
            }),
            Some(Bug::ValidAfterRelease) => told.or(before),
            Some(Bug::ExtensionShortens) if before.is_some() && lease.call() != CallId(0) => told
                .map(|until| until.min(lease.round().started().after(scope.ttl().duration() / 4))),
            _ => told,
        }
    }

    /// Passes a reply to the lease, or what an injected bug makes of it.
    pub fn feed(
        &mut self,
        scope: &Scope,
        index: usize,
        call: &Call,
        answer: Answer,
        now: Instant,
        effects: &mut Effects,
    ) {
        let (node, now) = (answer.node, self.lease_now(scope, index, now));
        let extension = matches!(call.operation, Operation::Extend { .. });
        let (absent, acquiring) =
            (extension && answer.reply == Reply::Absent, call.operation.creates());
        let Some(lease) = &mut self.drivers[index].lease else { return };
        let granted =
            Answer { reply: Reply::Granted, eligibility: Eligibility::COUNTS, ..answer.clone() };
        match scope.broken {
            Some(Bug::UnknownCounts) if matches!(answer.reply, Reply::Unknown(_)) => {
                lease.handle_answer(granted, now);
            }
            Some(Bug::AbsentCounts) if absent => lease.handle_answer(granted, now),
            Some(Bug::HealsExpired | Bug::HealsAtOnce) if absent => {
                lease.handle_answer(answer, now);
                self.heal_regardless(scope, index, node, now, effects);
            }
            Some(Bug::WaitsForAll) if acquiring => {
                self.withheld.push(answer);
                if self.withheld.len() == NODES {
                    self.withheld.drain(..).for_each(|answer| lease.handle_answer(answer, now));
                }
            }
            Some(Bug::QuorumLessOne) if acquiring && answer.reply.is_granted() => {
                lease.handle_answer(answer, now);
                let silent = lease.round().votes().position(|vote| vote.reply.is_none());
                if let Some(silent) = silent {
                    lease.handle_answer(
                        Answer { node: NodeId::new(silent), creates: false, ..granted },
                        now,
                    );
                }
            }
            _ => lease.handle_answer(answer, now),
        }
    }

    /// Called before a timeout. The injected bug counts nodes that have not replied as grants.
    pub fn falsify_timeout(&mut self, scope: &Scope, index: usize, now: Instant) {
        let Some(lease) =
            self.drivers[index].lease.as_mut().filter(|_| scope.has(Bug::UnknownCounts))
        else {
            return;
        };
        let open: Vec<_> = lease.round().votes().map(|vote| vote.reply.is_none()).collect();
        for (node, _) in open.iter().enumerate().filter(|(_, open)| **open) {
            grant(lease, NodeId::new(node), now);
        }
    }

    /// Called when a claim starts after a wake-up, or an attempt after a probe of the slots. The
    /// injected bugs count that as a grant of the queue node, or of all nodes.
    pub fn falsify_claim(
        &mut self,
        scope: &Scope,
        index: usize,
        now: Instant,
        effects: &mut Effects,
    ) {
        let nodes = match scope.broken {
            Some(Bug::VoteIsGrant) => 1,
            Some(Bug::WakeUpIsGrant | Bug::FreeSlotIsGrant) => NODES,
            _ => return,
        };
        self.drain(scope, index, now, effects);
        let ranks = scope.ranks();
        let best = ranks.as_slice().first().map_or(0, |node| node.index());
        for node in (0..NODES).map(|node| NodeId::new((best + node) % NODES)).take(nodes) {
            let Some(lease) = &mut self.drivers[index].lease else { return };
            grant(lease, node, now);
        }
    }

    /// Heals a missing key although the validity has ended, or no quorum has confirmed.
    fn heal_regardless(
        &mut self,
        scope: &Scope,
        index: usize,
        node: NodeId,
        now: Instant,
        effects: &mut Effects,
    ) {
        let Some(lease) = &self.drivers[index].lease else { return };
        let (key, owner) = (lease.key().clone(), lease.owner());
        let expired = self.drivers[index].witness.acts_until.is_some_and(|until| until <= now);
        if scope.has(Bug::HealsExpired) && !expired {
            return;
        }
        let operation = Operation::Claim { key, owner, ttl: scope.ttl(), fence: None };
        self.see_send(scope, index, owner, node, lease.call(), &operation, now, effects);
    }

    /// Called for each send. The injected bugs send it twice, or follow a release with an
    /// extension.
    pub fn falsify_send(
        &mut self,
        scope: &Scope,
        index: usize,
        node: NodeId,
        call: &Call,
        now: Instant,
        effects: &mut Effects,
    ) {
        let Some(lease) = &self.drivers[index].lease else { return };
        let (number, owner) = (lease.call(), lease.owner());
        if scope.has(Bug::AsksTwice) && call.purpose == Purpose::Lease(number) {
            self.see_send(scope, index, owner, node, number, &call.operation, now, effects);
        }
        if scope.has(Bug::ExtendsAfterRelease) && call.operation.releases() {
            let extension =
                Operation::Extend { key: scope.key(), owner, ttl: scope.ttl(), carry: None };
            self.see_send(
                scope,
                index,
                owner,
                node,
                CallId(u64::MAX - 1),
                &extension,
                now,
                effects,
            );
        }
    }
}

/// Passes the lease a grant that no node sent.
fn grant(lease: &mut Lease, node: NodeId, now: Instant) {
    let answer = Answer {
        node,
        call: lease.call(),
        connection: ConnectionId::default(),
        creates: false,
        reply: Reply::Granted,
        eligibility: Eligibility::COUNTS,
        read: now,
    };
    lease.handle_answer(answer, now);
}
