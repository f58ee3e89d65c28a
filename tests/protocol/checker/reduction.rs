//! Partial-order reduction: events that the search applies immediately, instead of trying them in every order.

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
    /// This connection's bit in `Rest::cuts`; zero if the scope never cuts it.
    pub(super) fn cut(&self, client: u8, node: u8) -> u8 {
        let place = self.scope().cuts.iter().position(|cut| *cut == (client, node));
        place.map_or(0, |place| 1 << place)
    }

    /// Whether this connection can no longer be cut, nor its node restarted.
    fn lasts(&self, state: &State, client: u8, node: u8) -> bool {
        let rest = state.rest();
        rest.cuts & self.cut(client, node) == 0 && (rest.crashes == 0 || node != self.scope().crashing)
    }

    /// Immediately applies the events whose timing cannot matter, so that the search need not try each order. On a
    /// connection that can no longer fail, there are two kinds.
    ///
    /// One is a reply to a claim that decides nothing: the client acts only on the deciding reply. The other is a
    /// release of a key that the node does not have: no other client can set it for that owner.
    ///
    /// Releases on such a connection also lose their cleanups, because their replies are certain to arrive.
    pub(super) fn calm_down(&mut self, next: &mut State) -> Result<(), Violation> {
        if self.scope().plain {
            return Ok(());
        }
        for client in 0..self.clients() as u8 {
            for node in 0..NODES as u8 {
                if !self.wire(next, client.into(), node.into()).is_idle() && self.lasts(next, client, node) {
                    self.calm_wire(next, client, node)?;
                }
            }
        }
        Ok(())
    }

    /// Whether a reply makes the client send nothing, and leaves its [`Summary`](super::client::Summary) unchanged.
    fn decides_nothing(&mut self, case: ClientCase) -> bool {
        let story = self.works.story.take();
        let before = *self.works.summary(case.0);
        let Taken { client, sends, violation, .. } = self.works.take(case);
        let (after, quiet) = (*client, sends.is_empty() && violation.is_none());
        self.works.story = story;
        quiet && *self.works.summary(after) == before
    }

    /// Whether a call is a release of a key that the node does not have, and no client waits for its reply.
    fn finds_nothing(&self, state: &State, node: usize, call: u32) -> bool {
        let call = self.works.calls.get(call);
        let has = self.works.holding(state.words[node], call.owner()).is_some();
        // On a node without a queue, a hand-over is a plain release.
        let releases = match *exclusive_form(&call.operation) {
            Operation::Release { .. } => true,
            Operation::HandOver { .. } => !self.scope().keeps_queue(node),
            _ => false,
        };
        releases && call.cleanup.is_none() && !call.settles() && !has
    }

    fn calm_wire(&mut self, next: &mut State, client: u8, node: u8) -> Result<(), Violation> {
        let (place, there) = (usize::from(client), usize::from(node));
        loop {
            let number = self.works.bare_wire(next.wire(place, there));
            next.words[State::wire_place(place, there)] = number;
            self.drop_ignored_replies(next, client, node);
            let wire = self.wire(next, place, there);
            let own = next.client(place);
            let (reply, request) = (wire.replies.first().copied(), wire.requests.first().copied());
            let has_strays = !wire.strays.is_empty();
            if let Some((call, reply)) = reply
                && self.works.calls.get(call).operation.creates()
            {
                let case = (own, Stimulus::Answer { node, call, reply }, next.rest().step);
                if self.decides_nothing(case) {
                    self.edit_wire(next, client, node, Edit::TakeReply(0));
                    next.words[NODES + place] = self.works.take(case).client;
                    continue;
                }
            }
            if let Some(call) = request
                && !has_strays
                && !self.scope().transfers()
                && self.finds_nothing(next, there, call)
            {
                self.execute(next, node, call, false)?;
                self.edit_wire(next, client, node, Edit::TakeRequest(0));
                continue;
            }
            return Ok(());
        }
    }
}
