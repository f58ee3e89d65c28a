//! One node: the real `Store`, and when it was last restarted.

use std::time::Duration;

use redquorum::node::store::Store;
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::{
    Auxiliary, ClientId, Holder, HolderValue, Key, Operation, Owner, Reply,
};

use super::queue_invariants;
use super::restarts::Present;
use super::scope::Scope;
use super::state::Fault;
use super::state_invariants::Violation;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::checks::queue_witness::Change;
use crate::simulation::checks::request_invariants::gate_refuses_readers;
use crate::simulation::injection::bugs::Bug;
use crate::simulation::injection::inject;
use crate::simulation::workload::primitives::{exclusive_form, holder_for, meets_writer};

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Node {
    pub store: Store,
    pub present: Present,
    /// The key's owner, if its set was in flight for more than a step and was executed after its
    /// release. Its client may have forgotten it by then.
    pub late: Option<Owner>,
    /// The owners that were released here. Tracked only in scopes where a set can arrive after its
    /// release.
    pub cleared: Vec<Owner>,
    /// Clients whose process has ended.
    pub gone: Vec<ClientId>,
}

/// An owner for whom a node keeps the key, and the value of its fencing counter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holding {
    pub owner: Owner,
    pub counter: u64,
    /// Whether the key is a tombstone, which stays until it expires.
    pub is_revoked: bool,
}

impl Node {
    /// Subscribes the clients that have not left to their wake-ups, as they do when they connect.
    pub fn subscribe_clients(&mut self, scope: &Scope) {
        let clients = (0..scope.clients.len()).map(|client| Scope::client_id(client as u8));
        for client in clients.filter(|client| scope.queue && !self.gone.contains(client)) {
            self.store.subscribe(client);
        }
    }

    /// Executes an operation. `late` means that it was in flight for more than a step. Returns the
    /// reply, and the invariant that was violated, if any: for example, a command must not change
    /// another owner's key, or shorten the TTL of its own.
    pub fn execute(
        &mut self,
        scope: &Scope,
        operation: &Operation,
        late: bool,
        step: u8,
    ) -> (Reply, Option<Violation>) {
        let now = scope.node_moment(step);
        let is_gated = meets_writer(&mut self.store, operation, &scope.keys()[0], now);
        let (before, left) = self.value(operation, now);
        let turn = scope.queue.then(|| queue_invariants::whose_turn(self, scope, operation, now));
        let (ttls, released) = ([scope.short_ttl(); 3], operation.owner());
        let reply = match operation {
            Operation::Raise { .. } if scope.has(Bug::NoRaise) => Reply::Granted,
            _ => inject::execute(scope.broken, &mut self.store, operation, &ttls, released, now),
        };
        let (after, remains) = self.value(operation, now);
        if before != after {
            let set = if let Some(HolderValue::Owner(owner)) = after { Some(owner) } else { None };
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
        let operation = &*exclusive_form(operation);
        let extends = !operation.creates() && !operation.releases();
        let made = before.is_none() && after.is_some() && extends;
        let change = Change { before: before.clone(), after: after.clone() };
        let lives = if before == after {
            invariants::lives_only_grow(operation, left, remains)
        } else {
            Ok(())
        };
        let asked_for_waiters = !scope.queue
            || queue_invariants::hears_of_waiters(
                self,
                scope,
                operation,
                before.is_some(),
                &reply,
                now,
            );
        let turn = turn.flatten().and_then(|turn| turn.broken_by(after.as_ref()));
        let asks = invariants::require(asked_for_waiters, || {
            "a holder released, and did not hear who waits".into()
        });
        let findings = [
            (
                Invariant::OthersAreUntouched,
                invariants::others_are_untouched(owner, operation, &change),
            ),
            (Invariant::LivesOnlyGrow, lives),
            (Invariant::ReleaseHandsOver, asks),
            (Invariant::GateRefusesReaders, gate_refuses_readers(is_gated, &reply)),
            (
                Invariant::StillHeldByQuorum,
                invariants::require(!made, || "an extension made a key".into()),
            ),
        ];
        let broken = findings
            .into_iter()
            .filter_map(|(invariant, finding)| Some((invariant, finding.err()?)))
            .chain(turn)
            .find(|(invariant, _)| scope.checks(*invariant));
        (reply, broken)
    }

    /// Advances to this step, and clears `late` if the key has expired.
    pub fn pass(&mut self, scope: &Scope, step: u8) {
        if self.holdings(scope, step).is_empty() {
            self.late = None;
        }
    }

    /// Applies a fault in this step.
    pub fn suffer(&mut self, scope: &Scope, fault: Fault, step: u8) {
        match (fault, self.holdings(scope, step).first()) {
            (Fault::Restart, _) => self.present = self.present.restarted(step, true),
            (Fault::Wipe, _) => {
                let gone = std::mem::take(&mut self.gone);
                *self =
                    Self { present: self.present.restarted(step, false), gone, ..Self::default() };
                self.subscribe_clients(scope);
            }
            (Fault::Revocation, Some(Holding { owner, .. })) => {
                let request = Auxiliary::Revoke(owner.to_hex().into());
                self.store.execute(
                    &Operation::Auxiliary { key: scope.key(), request },
                    scope.node_moment(step),
                );
                if scope.broken == Some(Bug::RevocationDeletesKey) {
                    self.store.remove(&scope.key());
                }
            }
            (Fault::Revocation, None) => {}
        }
    }

    /// The key's value and TTL as the operation sees them. To a reader, a shared key is either its
    /// own or free.
    fn value(
        &mut self,
        operation: &Operation,
        now: Instant,
    ) -> (Option<HolderValue>, Option<Duration>) {
        let holder = match operation {
            Operation::Reader { key, owner, .. } => holder_for(&mut self.store, key, *owner, now)
                .filter(|holder| !holder.value.is_shared()),
            _ => self.store.holder(operation.key(), now),
        };
        holder.map_or((None, None), |holder| (Some(holder.value), holder.remaining))
    }

    /// Each key's exclusive owner, or its readers.
    pub fn holdings(&mut self, scope: &Scope, step: u8) -> Vec<Holding> {
        scope
            .keys()
            .into_iter()
            .flat_map(|key| self.holdings_of(key, scope.node_moment(step)))
            .collect()
    }

    fn holdings_of(&mut self, key: Key, now: Instant) -> Vec<Holding> {
        let Some(Holder { value, .. }) = self.store.holder(&key, now) else { return Vec::new() };
        let (is_revoked, counter) =
            (value.revoked().is_some(), self.store.counter(&key, now).map_or(0, |it| it.number));
        let owners = match value.revoked().unwrap_or(value) {
            HolderValue::Owner(owner) => vec![owner],
            _ => self.store.readers(&key, now),
        };
        owners.into_iter().map(|owner| Holding { owner, counter, is_revoked }).collect()
    }
}
