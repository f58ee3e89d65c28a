//! A node with the bugs that can be injected into it, and the exclusion invariant.

use redquorum::node::store::Store;
use redquorum::protocol::answer::Answer;
use redquorum::protocol::lease::ToSend;
use redquorum::protocol::message::{ConnectionId, Holder, HolderValue, Key, Operation, Owner};
use redquorum::protocol::restart::Eligibility;
use redquorum::protocol::time::Instant;

use super::{Bug, MAX_TTL};
use crate::simulation::inject::share_falsely;

#[derive(Clone, Debug, Default)]
pub struct Node {
    pub store: Store,
    votes_from: Instant,
}

/// A client's right to act on a key.
#[derive(Clone, Debug)]
pub struct Claim {
    pub key: Key,
    pub owner: Owner,
    pub is_reader: bool,
    pub until: Instant,
}

impl Claim {
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.key == other.key && self.owner != other.owner && !(self.is_reader && other.is_reader)
    }
}

impl Node {
    pub fn restart(&mut self, now: Instant) {
        *self = Self { store: Store::default(), votes_from: now.after(MAX_TTL) };
    }

    /// Whether this node gives no vote to a writer before the claim ends, if nobody sends anything.
    pub fn protects(&mut self, claim: &Claim, now: Instant) -> bool {
        let is_kept = self.store.holder(&claim.key, now).is_some_and(|Holder { value, remaining }| {
            let is_own = value.revoked().as_ref().unwrap_or(&value) == &HolderValue::Owner(claim.owner);
            (is_own || claim.is_reader && value.is_shared()) && remaining >= Some(claim.until.since(now))
        });
        is_kept || self.votes_from >= claim.until
    }

    pub fn execute(
        &mut self,
        send: &ToSend,
        connection: ConnectionId,
        bug: Option<Bug>,
        now: Instant,
    ) -> Answer {
        let ToSend { node, call, ref operation, .. } = *send;
        let mut eligibility = Eligibility::CountsFrom(self.votes_from);
        if bug == Some(Bug::ReaderCountsRestartedNode) && matches!(operation, Operation::Reader { .. }) {
            eligibility = Eligibility::COUNTS;
        }
        let reply = share_falsely(bug, &mut self.store, operation, now);
        let reply = reply.unwrap_or_else(|| self.store.execute(operation, now));
        Answer { node, call, connection, creates: operation.creates(), reply, eligibility, read: now }
    }
}
