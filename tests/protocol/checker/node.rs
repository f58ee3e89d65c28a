//! One node: the real `Store`, and when it was last restarted.

use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::message::{ClientId, HolderValue, Operation, Owner, Reply};
use redquorum::protocol::time::Instant;

use super::queue_invariants;
use super::restarts::Present;
use super::scope::Scope;
use super::state_invariants::Violation;
use crate::simulation::invariants::{self, Invariant};
use crate::simulation::queue_witness::Change;

#[derive(Clone, Debug, Default)]
pub struct Node {
    pub store: Store,
    pub present: Present,
    /// The key's owner, if its set was in flight for more than a step and was executed after its release. Its client
    /// may have forgotten it by then.
    pub late: Option<Owner>,
    /// The owners that were released here. Tracked only in scopes where a set can arrive after its release.
    pub cleared: Vec<Owner>,
    /// Clients whose process has ended.
    pub gone: Vec<ClientId>,
}

/// The owner of the key on a node, and the value of its fencing counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holding {
    pub owner: Owner,
    pub counter: u64,
}

impl Node {
    /// Executes an operation. `late` means that it was in flight for more than a step. Returns the reply, and the
    /// invariant that was violated, if any: for example, a command must not change another owner's key, or shorten the
    /// TTL of its own.
    pub fn execute(
        &mut self,
        scope: &Scope,
        operation: &Operation,
        late: bool,
        step: u8,
    ) -> (Reply, Option<Violation>) {
        let now = scope.node_moment(step);
        let (before, left) = self.value(scope, now);
        let turn = scope.queue.then(|| queue_invariants::whose_turn(self, scope, operation, now));
        let reply =
            self.execute_falsely(scope, operation, now).unwrap_or_else(|| self.store.execute(operation, now));
        let (after, remains) = self.value(scope, now);
        if before != after {
            let set = self.holding(scope, step).map(|holding| holding.owner);
            self.late = set.filter(|owner| late && self.cleared.contains(owner));
        }
        if let Some(owner) = operation.owner().filter(|owner| !self.cleared.contains(owner))
            && operation.releases()
            && !scope.cuts.is_empty()
        {
            self.cleared.push(owner);
            self.cleared.sort_unstable();
        }
        let Some(owner) = operation.owner() else { return (reply, None) };
        let extends = !operation.creates() && !operation.releases();
        let made = before.is_none() && after.is_some() && extends;
        let change = Change { before: before.clone(), after: after.clone() };
        let lives =
            if before == after { invariants::lives_only_grow(operation, left, remains) } else { Ok(()) };
        let asked_for_waiters = !scope.queue
            || queue_invariants::hears_of_waiters(self, scope, operation, before.is_some(), &reply, now);
        let turn = turn.flatten().and_then(|turn| turn.broken_by(after.as_ref()));
        let asks =
            invariants::require(asked_for_waiters, || "a holder released, and did not hear who waits".into());
        let findings = [
            (Invariant::OthersAreUntouched, invariants::others_are_untouched(owner, operation, &change)),
            (Invariant::LivesOnlyGrow, lives),
            (Invariant::ReleaseHandsOver, asks),
            (Invariant::StillHeldByQuorum, invariants::require(!made, || "an extension made a key".into())),
        ];
        let asked = |invariant| scope.broken.is_none_or(|bug| bug.invariant() == invariant);
        let broken = findings
            .into_iter()
            .filter_map(|(invariant, finding)| Some((invariant, finding.err()?)))
            .chain(turn)
            .find(|(invariant, _)| asked(*invariant));
        (reply, broken)
    }

    /// Advances to this step, and clears `late` if the key has expired.
    pub fn pass(&mut self, scope: &Scope, step: u8) {
        if self.holding(scope, step).is_none() {
            self.late = None;
        }
    }

    fn value(&mut self, scope: &Scope, now: Instant) -> (Option<HolderValue>, Option<Duration>) {
        let holder = self.store.holder(&scope.key(), now);
        holder.map_or((None, None), |holder| (Some(holder.value), holder.remaining))
    }

    pub fn holding(&mut self, scope: &Scope, step: u8) -> Option<Holding> {
        let now = scope.node_moment(step);
        let Some(HolderValue::Owner(owner)) = self.value(scope, now).0 else { return None };
        let counter = self.store.counter(&scope.key(), now).map_or(0, |counter| counter.number);
        Some(Holding { owner, counter })
    }
}
