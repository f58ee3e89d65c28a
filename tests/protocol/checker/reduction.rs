//! Partial-order reduction: events that the search applies immediately, instead of trying them in
//! every order.
//!
//! That is sound only for an event that is certain to happen, that no invariant can see, and whose
//! result is the same before and after any other event. The first condition limits the reduction to
//! *reliable* connections, which can no longer be cut and whose node can no longer restart. On
//! those, two events meet the others:
//!
//! - **Delivering a reply to a set or claim that decides nothing.** The client acts only on the
//!   deciding reply.
//! - **Executing a release of a key that the node does not have.** Only the same client can set the
//!   key for that owner, and its later requests are behind the release.
//!
//! Calls on a reliable connection also lose the cleanups that any reply would settle, so states
//! that differ only in those are merged.
//!
//! The test `reductions_preserve_the_observable_states` compares the search with one that reduces
//! nothing.

use redquorum::protocol::lock::message::Operation;

use super::client::Stimulus;
use super::scope::NODES;
use super::state::State;
use super::state_invariants::Violation;
use super::transitions::{ClientCase, Taken};
use super::wire::Edit;
use super::world::World;
use crate::simulation::workload::primitives::exclusive_form;

impl World {
    /// Applies all events whose order cannot matter.
    pub(super) fn reduce(&mut self, state: &mut State) -> Result<(), Violation> {
        if self.scope().is_unreduced {
            return Ok(());
        }
        for client in 0..self.clients() as u8 {
            for node in 0..NODES as u8 {
                let is_idle = self.wire(state, client.into(), node.into()).is_idle();
                if !is_idle && self.is_reliable(state, client, node) {
                    self.reduce_connection(state, client, node)?;
                }
            }
        }
        Ok(())
    }

    /// This connection's bit in `Rest::cuts`; zero if the scope never cuts it.
    pub(super) fn cut_bit(&self, client: u8, node: u8) -> u8 {
        let index = self.scope().cuts.iter().position(|cut| *cut == (client, node));
        index.map_or(0, |index| 1 << index)
    }

    fn is_reliable(&self, state: &State, client: u8, node: u8) -> bool {
        let may_be_cut = state.rest().cuts & self.cut_bit(client, node) != 0;
        let may_restart =
            state.rest().restarts + state.rest().wipes > 0 && node == self.scope().crashing;
        !may_be_cut && !may_restart
    }

    /// Applies such events on one connection until none is left, since each can expose another.
    fn reduce_connection(
        &mut self,
        state: &mut State,
        client: u8,
        node: u8,
    ) -> Result<(), Violation> {
        loop {
            let wire = &mut state.words[State::wire_place(client.into(), node.into())];
            *wire = self.transitions.wire_without_cleanups(*wire);
            self.drop_ignored_replies(state, client, node);

            if let Some(delivery) = self.undeciding_delivery(state, client, node) {
                self.edit_wire(state, client, node, Edit::TakeReply(0));
                state.words[NODES + usize::from(client)] = self.transitions.take(delivery).client;
            } else if let Some(release) = self.ineffective_release(state, client, node) {
                self.execute(state, node, release, false)?;
                self.edit_wire(state, client, node, Edit::TakeRequest(0));
            } else {
                return Ok(());
            }
        }
    }

    /// The delivery of the connection's next reply, if that answers a set or claim and decides
    /// nothing.
    fn undeciding_delivery(&mut self, state: &State, client: u8, node: u8) -> Option<ClientCase> {
        let (call, reply) = *self.wire(state, client.into(), node.into()).replies.first()?;
        if !self.transitions.calls.get(call).operation.creates() {
            return None;
        }
        let delivery = (
            state.client(client.into()),
            Stimulus::Answer { node, call, reply },
            state.rest().step,
        );
        self.decides_nothing(delivery).then_some(delivery)
    }

    /// Whether the client sends nothing, violates nothing, and keeps its
    /// [`Summary`](super::client::Summary).
    fn decides_nothing(&mut self, delivery @ (before, ..): ClientCase) -> bool {
        // This is only a trial, so it must not appear in the trace.
        let trace = self.transitions.trace.take();
        let Taken { client, sends, violation, .. } = self.transitions.take(delivery);
        let after = *client;
        let has_effects = !sends.is_empty() || violation.is_some();
        self.transitions.trace = trace;
        !has_effects && self.transitions.summary(after) == self.transitions.summary(before)
    }

    /// The connection's next request, if it releases a key that the node does not have, and no
    /// cleanup awaits its reply.
    fn ineffective_release(&self, state: &State, client: u8, node: u8) -> Option<u32> {
        let wire = self.wire(state, client.into(), node.into());
        // The owner's key could still be set: by a request from a connection that was cut, or by a
        // client that has resumed the lock.
        if !wire.strays.is_empty() || self.scope().transfers() {
            return None;
        }
        let id = *wire.requests.first()?;
        let call = self.transitions.calls.get(id);
        let is_release = match *exclusive_form(&call.operation) {
            Operation::Release { .. } => true,
            // On a node without a queue, a hand-over is a plain release.
            Operation::HandOver { .. } => !self.scope().keeps_queue(node.into()),
            _ => false,
        };
        let has_key =
            self.transitions.holding(state.words[usize::from(node)], call.owner()).is_some();
        let is_awaited = call.cleanup.is_some() || call.settles();
        (is_release && !has_key && !is_awaited).then_some(id)
    }
}
