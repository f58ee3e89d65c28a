//! The invariants that hold in each state.

use redquorum::protocol::message::{Operation, Owner};
use redquorum::protocol::quorum::NodeId;

use super::client::Summary;
use super::node::Holding;
use super::scope::{NODES, client_of, name};
use super::state::State;
use super::world::World;
use crate::simulation::bugs::Bug;
use crate::simulation::invariants::Invariant;

/// The invariants that are broken when a node has a key that its client has forgotten.
const LEFT_BEHIND: [Invariant; 4] = [
    Invariant::CleanupsOutlastTheirKey,
    Invariant::ReleaseReachesEveryWrite,
    Invariant::SettledStaysClear,
    Invariant::NoLeftovers,
];

/// An invariant that did not hold, and how.
pub type Violation = (Invariant, String);

impl World {
    /// What can be seen from outside, without names: which clients act, and how many keys each has.
    pub fn outside(&self, state: &State) -> Vec<(bool, usize)> {
        let now = self.scope().moment(state.rest().step);
        let clients = 0..self.clients();
        let seen = clients.map(|client| {
            let acts = self.summary(state, client).valid_until.is_some_and(|until| now < until);
            let holdings = (0..NODES).filter_map(|node| self.works.holding(state.words[node]));
            (acts, holdings.filter(|holding| client_of(holding.owner) == client).count())
        });
        let mut seen: Vec<_> = seen.collect();
        seen.sort_unstable();
        seen
    }

    /// What is found counts if its invariant does: while an injected bug is on, only the one whose checker has to find it.
    pub(super) fn demand(
        &self,
        invariant: Invariant,
        finding: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), Violation> {
        // A key that no client clears is one finding here, for each of these invariants.
        let asked = self.scope().broken.map(Bug::invariant);
        let invariant = if invariant == Invariant::CleanupsOutlastTheirKey {
            asked.filter(|asked| LEFT_BEHIND.contains(asked)).unwrap_or(invariant)
        } else {
            invariant
        };
        let counts = asked.is_none_or(|asked| asked == invariant);
        if counts { finding().map_err(|detail| (invariant, detail)) } else { Ok(()) }
    }

    /// The invariants of every state.
    pub(super) fn judge(&self, state: &State) -> Result<(), Violation> {
        let step = state.rest().step;
        let acts = |client: &usize| {
            let now = self.scope().client_moment(*client as u8, step);
            self.summary(state, *client).valid_until.is_some_and(|until| now < until)
        };
        let mut holders = (0..self.clients()).filter(acts);
        if let Some(first) = holders.next() {
            self.demand(Invariant::MutualExclusion, || match holders.next() {
                Some(second) => Err(format!("{} and {} both hold the lock", name(first), name(second))),
                None => Ok(()),
            })?;
            self.demand(Invariant::ValidityIsCovered, || self.is_covered(state, first))?;
            self.demand(Invariant::TokenStandsAtQuorum, || self.is_stood_at(state, first))?;
        }
        for node in 0..NODES {
            if let Some(Holding { owner, .. }) = self.works.holding(state.words[node]) {
                self.demand(Invariant::CleanupsOutlastTheirKey, || {
                    self.is_accounted_for(state, node, owner)
                })?;
            }
            for owner in self.works.queue(state.words[node]) {
                self.demand(Invariant::NoLeftoversInQueue, || self.is_accounted_for(state, node, *owner))?;
            }
        }
        Ok(())
    }

    /// A quorum of nodes keeps the key of a client that may act. A node that forgot since is excused: the restart delay
    /// answers for it.
    fn is_covered(&self, state: &State, client: usize) -> Result<(), String> {
        let owner = self.summary(state, client).owner;
        let keeps = |node: &usize| {
            let node = state.words[*node];
            let forgot = self.works.nodes.get(node).present.forgot.is_some();
            forgot || self.works.holding(node).is_some_and(|holding| Some(holding.owner) == owner)
        };
        let keeping = (0..NODES).filter(keeps).count();
        if keeping >= self.scope().quorum().fewest() {
            return Ok(());
        }
        Err(format!("{} may act, and {keeping} nodes keep its key", name(client)))
    }

    /// A quorum of nodes stands at the token of a client that may act.
    fn is_stood_at(&self, state: &State, client: usize) -> Result<(), String> {
        let &Summary { owner, token: Some(token), .. } = self.summary(state, client) else {
            return Ok(());
        };
        let stands = |node: &usize| {
            let node = state.words[*node];
            let keeps = |holding: Holding| Some(holding.owner) == owner && holding.counter >= token.as_u64();
            self.works.nodes.get(node).present.forgot.is_some() || self.works.holding(node).is_some_and(keeps)
        };
        let standing = (0..NODES).filter(stands).count();
        if standing >= self.scope().quorum().fewest() {
            return Ok(());
        }
        Err(format!("{} has token {token}, and {standing} nodes stand at it", name(client)))
    }

    /// The client of each key on a node, or of each place in its queue, still knows of it: by its lease, a release
    /// under way, or a cleanup. A set that was on its way for more than a step may come too late for that.
    fn is_accounted_for(&self, state: &State, node: usize, owner: Owner) -> Result<(), String> {
        let clears = |call: &u32| {
            let call = self.works.calls.get(*call);
            let earlier = match call.operation {
                Operation::Queue { rename_from, .. } => rename_from,
                _ => None,
            };
            earlier == Some(owner) || call.operation.releases() && call.owner() == Some(owner)
        };
        let knows = |client: usize| {
            let (summary, wire) = (self.summary(state, client), self.wire(state, client, node));
            summary.owner == Some(owner)
                || summary.parcel.is_some_and(|parcel| parcel.owner == owner)
                || summary.owes.contains(NodeId::new(node))
                || wire.requests.iter().any(clears)
                || wire.replies.iter().any(|(call, _)| clears(call))
        };
        let late = self.works.nodes.get(state.words[node]).late == Some(owner);
        let dead = self.summary(state, client_of(owner)).dead;
        if late || dead || (0..self.clients()).any(knows) {
            return Ok(());
        }
        Err(format!("n{} keeps something that {} forgot", node + 1, name(client_of(owner))))
    }
}
