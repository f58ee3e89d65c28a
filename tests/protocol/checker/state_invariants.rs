//! The invariants that hold in each state.

use redquorum::protocol::lock::NodeId;
use redquorum::protocol::lock::message::{Operation, Owner};

use super::client::LeaseSummary;
use super::coverage::{Seen, Sights};
use super::node::Holding;
use super::scope::{Asks, NODES, client_of, name};
use super::state::State;
use super::world::World;
use crate::simulation::checks::invariants::Invariant;
use crate::simulation::injection::bugs::Bug;

/// The invariants that are violated when a node has a key that its client has forgotten.
const LEFT_BEHIND: [Invariant; 4] = [
    Invariant::CleanupsOutlastTheirKey,
    Invariant::ReleaseReachesEveryWrite,
    Invariant::SettledStaysClear,
    Invariant::NoLeftovers,
];

/// A violated invariant, with a description.
pub type Violation = (Invariant, String);

impl World {
    /// The observable state, sorted to hide the clients' names: whether each client holds a valid
    /// lock, and on how many nodes it has the key.
    pub fn outside(&self, state: &State) -> Vec<(bool, usize)> {
        let now = self.scope().moment(state.rest().step);
        let clients = 0..self.clients();
        let seen = clients.map(|client| {
            let acts = self
                .summary(state, client)
                .leases()
                .filter_map(|lease| lease.valid_until)
                .any(|until| now < until);
            let holdings = (0..NODES).flat_map(|node| self.transitions.holdings(state.words[node]));
            (acts, holdings.filter(|holding| client_of(holding.owner) == client).count())
        });
        let mut seen: Vec<_> = seen.collect();
        seen.sort_unstable();
        seen
    }

    /// Checks an invariant. While a bug is injected, only the invariant that must catch it is
    /// checked.
    pub(super) fn demand(
        &self,
        invariant: Invariant,
        finding: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), Violation> {
        // A leaked key is one check here, which stands for all the invariants in `LEFT_BEHIND`.
        let asked = self.scope().broken.map(Bug::invariant);
        let invariant = if invariant == Invariant::CleanupsOutlastTheirKey {
            asked.filter(|asked| LEFT_BEHIND.contains(asked)).unwrap_or(invariant)
        } else {
            invariant
        };
        if self.scope().checks(invariant) {
            finding().map_err(|detail| (invariant, detail))
        } else {
            Ok(())
        }
    }

    /// Checks the invariants that must hold in every state.
    pub(super) fn judge(&mut self, state: &State) -> Result<(), Violation> {
        let step = state.rest().step;
        let scope = *self.scope();
        let valid = |client: usize| {
            let now = scope.client_moment(client as u8, step);
            let leases = self.summary(state, client).leases();
            leases
                .filter(move |lease| lease.valid_until.is_some_and(|until| now < until))
                .map(move |lease| (client, lease))
        };
        let holders = (0..self.clients()).flat_map(valid);
        let mut sights = Sights::default();
        for (holder, lease) in holders.clone() {
            for (other, other_lease) in
                holders.clone().filter(|(_, other)| other.owner != lease.owner)
            {
                if other_lease.is_on_main_key != lease.is_on_main_key {
                    if other == holder {
                        sights.add(Seen::BothKeys);
                    } else if scope.is_asked_for(Asks::Permit) {
                        sights.add(Seen::TwoPermits);
                    }
                } else if scope.reads(holder) && scope.reads(other) {
                    sights.add(Seen::TwoReaders);
                } else {
                    let invariant = match lease.is_lost || other_lease.is_lost {
                        true => Invariant::ShownDeadlineHolds,
                        false => Invariant::MutualExclusion,
                    };
                    self.demand(invariant, || {
                        Err(format!("{} and {} both hold the lock", name(holder), name(other)))
                    })?;
                }
            }
            self.demand(Invariant::ValidityIsCovered, || {
                self.is_covered(state, holder, lease.owner)
            })?;
            self.demand(Invariant::TokenStandsAtQuorum, || self.is_stood_at(state, holder, lease))?;
        }
        self.sights.merge(sights);
        for node in 0..NODES {
            for &Holding { owner, .. } in
                self.transitions.holdings(state.words[node]).iter().filter(|it| !it.is_revoked)
            {
                self.demand(Invariant::CleanupsOutlastTheirKey, || {
                    self.is_accounted_for(state, node, owner)
                })?;
            }
            for owner in self.transitions.queue(state.words[node]) {
                self.demand(Invariant::NoLeftoversInQueue, || {
                    self.is_accounted_for(state, node, *owner)
                })?;
            }
        }
        Ok(())
    }

    /// A client with a valid lock has its key on a quorum. A node that has lost its data counts
    /// too, because the restart delay covers it.
    fn is_covered(&self, state: &State, client: usize, owner: Owner) -> Result<(), String> {
        let keeps = |node: &usize| {
            let node = state.words[*node];
            let forgot = self.transitions.nodes.get(node).present.forgot.is_some();
            forgot || self.transitions.holding(node, Some(owner)).is_some()
        };
        let keeping = (0..NODES).filter(keeps).count();
        if keeping >= self.scope().quorum().fewest() {
            return Ok(());
        }
        Err(format!("{} may act, and {keeping} nodes keep its key", name(client)))
    }

    /// A client with a valid fenced lock has its key, and a counter of at least its token, on a
    /// quorum.
    fn is_stood_at(&self, state: &State, client: usize, lease: LeaseSummary) -> Result<(), String> {
        let LeaseSummary { owner, token: Some(token), .. } = lease else {
            return Ok(());
        };
        let stands = |node: &usize| {
            let node = state.words[*node];
            let keeps = |holding: &Holding| holding.counter >= token.as_u64();
            self.transitions.nodes.get(node).present.forgot.is_some()
                || self.transitions.holding(node, Some(owner)).is_some_and(keeps)
        };
        let standing = (0..NODES).filter(stands).count();
        if standing >= self.scope().quorum().fewest() {
            return Ok(());
        }
        Err(format!("{} has token {token}, and {standing} nodes stand at it", name(client)))
    }

    /// Each key or queue entry on a node is still tracked by its client: by a lease, a release in
    /// flight, or a cleanup. A set that was in flight for more than a step is exempt.
    fn is_accounted_for(&self, state: &State, node: usize, owner: Owner) -> Result<(), String> {
        let clears = |call: &u32| {
            let call = self.transitions.calls.get(*call);
            let earlier = match call.operation {
                Operation::Queue { rename_from, .. } => rename_from,
                _ => None,
            };
            earlier == Some(owner) || call.operation.releases() && call.owner() == Some(owner)
        };
        let knows = |client: usize| {
            let (summary, wire) = (self.summary(state, client), self.wire(state, client, node));
            summary.owners().any(|own| own == owner)
                || summary.parts.is_some_and(|parts| parts.owner == owner)
                || summary.pending_cleanups.contains(NodeId::new(node))
                || wire.requests.iter().any(clears)
                || wire.replies.iter().any(|(call, _)| clears(call))
        };
        let late = self.transitions.nodes.get(state.words[node]).late == Some(owner);
        let dead = self.summary(state, client_of(owner)).dead;
        if late || dead || (0..self.clients()).any(knows) {
            return Ok(());
        }
        Err(format!("n{} keeps something that {} forgot", node + 1, name(client_of(owner))))
    }
}
