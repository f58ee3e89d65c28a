//! The state space of a scope: the events that are possible in a state, and the states that they
//! lead to.

use redquorum::protocol::lock::NodeId;
use redquorum::protocol::lock::message::Operation;

use super::client::{Stimulus, Summary};
use super::coverage::{Seen, Sights};
use super::node::Holding;
use super::scope::{NODES, Scope, client_of, name};
use super::state::{CLIENTS, Event, Fault, Rest, State, WORDS};
use super::state_invariants::Violation;
use super::symmetry::Images;
use super::transitions::{Taken, Transitions};
use super::wire::{Edit, Wire};
use crate::search::Set;
use crate::simulation::checks::invariants::Invariant;

#[derive(Debug)]
pub struct World {
    pub transitions: Transitions,
    images: Images,
    pub sights: Sights,
    /// States from which every waiter is known to get the lock.
    pub(super) served: Set<State>,
}

impl World {
    pub fn new(scope: Scope) -> Self {
        let images = Images::new(&scope);
        Self {
            transitions: Transitions::new(scope),
            images,
            sights: Sights::default(),
            served: Set::default(),
        }
    }

    pub(super) fn scope(&self) -> &Scope {
        &self.transitions.scope
    }

    pub(super) fn clients(&self) -> usize {
        self.scope().clients.len()
    }

    /// The initial state.
    pub fn first(&mut self) -> State {
        let mut first = State::default();
        let (node, idle) =
            (self.transitions.new_node(), self.transitions.wires.number(Wire::default()));
        first.words[..NODES].fill(node);
        first.words[NODES + CLIENTS..WORDS - 1].fill(idle);
        for client in 0..self.clients() {
            first.words[NODES + client] = self.transitions.new_client(client as u8);
        }
        let scope = self.scope();
        first.set_rest(Rest {
            step: 0,
            cuts: scope.cuts.iter().map(|(client, node)| self.cut_bit(*client, *node)).sum(),
            may_die: scope.queue && !scope.transfers(),
            restarts: scope.restarts,
            wipes: scope.wipes,
            token: 0,
        });
        if self.scope().queue { self.queue_up(first) } else { first }
    }

    pub(super) fn summary(&self, state: &State, client: usize) -> &Summary {
        self.transitions.summary(state.client(client))
    }

    pub(super) fn wire(&self, state: &State, client: usize, node: usize) -> &Wire {
        self.transitions.wires.get(state.wire(client, node))
    }

    /// The canonical representative of a state's symmetry class, and the turn that maps the state
    /// to it.
    pub fn fold(&mut self, state: &State) -> (State, usize) {
        if self.scope().is_unreduced {
            return (*state, 0);
        }
        let trace = self.transitions.trace.take();
        let mut least = (*state, 0);
        for turn in 1..self.images.turns.len() {
            // States are ordered by their nodes first, which rules out most turns.
            let image = self.turn_nodes(state, turn);
            if image.words[..NODES] <= least.0.words[..NODES] {
                least = least.min((self.turn_clients(state, image, turn), turn));
            }
        }
        self.transitions.trace = trace;
        least
    }

    fn turn_nodes(&mut self, state: &State, turn: usize) -> State {
        let mut image = *state;
        for node in 0..NODES {
            let there = usize::from(self.images.turns[turn].nodes[node]);
            image.words[there] = self.images.node(&mut self.transitions, state.words[node], turn);
        }
        image
    }

    /// Completes the `image` from [`Self::turn_nodes`] with the clients and their wires.
    fn turn_clients(&mut self, state: &State, mut image: State, turn: usize) -> State {
        for client in 0..self.clients() {
            let there = usize::from(self.images.turns[turn].clients[client]);
            image.words[NODES + there] =
                self.images.client(&mut self.transitions, state.client(client), turn);
            for node in 0..NODES {
                let place = State::wire_place(there, self.images.turns[turn].nodes[node].into());
                image.words[place] =
                    self.images.wire(&mut self.transitions, state.wire(client, node), turn);
            }
        }
        image
    }

    /// Runs [`Images::check`], and returns the number of comparisons.
    pub fn check_names(&mut self) -> usize {
        self.images.check(&mut self.transitions)
    }

    /// Maps an event of a turned state back to the names that it had before the turn.
    pub fn turn_back(&mut self, event: Event, turn: usize) -> Event {
        let back = self.images.back[turn];
        let turn = self.images.turns[back].clone();
        let node = |node: u8| turn.nodes[usize::from(node)];
        let client = |client: u8| turn.clients[usize::from(client)];
        match event {
            Event::Try(c) => Event::Try(client(c)),
            Event::Extend(c) => Event::Extend(client(c)),
            Event::Drop(c) => Event::Drop(client(c)),
            Event::TimeOut(c) => Event::TimeOut(client(c)),
            Event::Transfer(c) => Event::Transfer(client(c)),
            Event::Resume(c, from) => Event::Resume(client(c), client(from)),
            Event::Execute(c, n) => Event::Execute(client(c), node(n)),
            Event::Deliver(c, n) => Event::Deliver(client(c), node(n)),
            Event::Stray(c, n, call, cut) => {
                let trace = self.transitions.trace.take();
                let call = self.images.call(&mut self.transitions, call, back);
                self.transitions.trace = trace;
                Event::Stray(client(c), node(n), call, cut)
            }
            Event::Die(c) => Event::Die(client(c)),
            Event::Wake(c, n) => Event::Wake(client(c), node(n)),
            Event::Cut(c, n) => Event::Cut(client(c), node(n)),
            Event::Connect(c, n) => Event::Connect(client(c), node(n)),
            Event::Fault(n, fault) => Event::Fault(node(n), fault),
            Event::Step => Event::Step,
        }
    }

    /// Fills `events` with all events that are possible in `state`.
    pub fn events(&self, state: &State, events: &mut Vec<Event>) {
        events.clear();
        let rest = state.rest();
        let (mut begun, is_fine) = (false, !self.scope().is_coarse);
        for client in 0..self.clients() {
            let (summary, name) = (self.summary(state, client), client as u8);
            begun |= summary.begun;
            let can = [
                (summary.can_try, Event::Try(name)),
                (summary.can_extend, Event::Extend(name)),
                (
                    summary.owners().next().is_some() && (is_fine || summary.holds()),
                    Event::Drop(name),
                ),
                (summary.waits && is_fine, Event::TimeOut(name)),
                (summary.can_transfer, Event::Transfer(name)),
                (rest.may_die && !summary.dead, Event::Die(name)),
            ];
            events.extend(can.iter().filter(|(can, _)| *can).map(|(_, event)| *event));
            if summary.can_resume {
                let all_parts =
                    (0..self.clients()).filter(|from| self.summary(state, *from).parts.is_some());
                events.extend(all_parts.map(|from| Event::Resume(name, from as u8)));
            }
            for node in 0..NODES {
                let (wire, place) = (self.wire(state, client, node), node as u8);
                if !wire.requests.is_empty() {
                    events.push(Event::Execute(name, place));
                }
                if !wire.replies.is_empty() {
                    events.push(Event::Deliver(name, place));
                }
                if !wire.wake_ups.is_empty() {
                    events.push(Event::Wake(name, place));
                }
                events.extend(
                    wire.strays.iter().map(|(call, cut)| Event::Stray(name, place, *call, *cut)),
                );
                let idle = wire.is_idle() && summary.owners().next().is_none();
                if summary.dead {
                    continue;
                }
                if !summary.connected.contains(NodeId::new(node)) {
                    events.push(Event::Connect(name, place));
                } else if !idle && self.cut_bit(name, place) & rest.cuts != 0 {
                    events.push(Event::Cut(name, place));
                }
            }
        }
        if !begun {
            // Until the first acquire, advancing time or restarting a node leads to nothing new.
            return;
        }
        if rest.restarts > 0 {
            events.push(Event::Fault(self.scope().crashing, Fault::Restart));
        }
        if rest.wipes > 0 {
            events.push(Event::Fault(self.scope().crashing, Fault::Wipe));
        }
        let is_exclusive = |holding: &Holding| !self.scope().reads(client_of(holding.owner));
        let revocable = (0..NODES)
            .filter(|node| self.transitions.holdings(state.words[*node]).iter().any(is_exclusive));
        events.extend(
            revocable
                .filter(|_| self.scope().revokes)
                .map(|node| Event::Fault(node as u8, Fault::Revocation)),
        );
        if rest.step < self.scope().steps {
            events.push(Event::Step);
        }
    }

    /// The state after an event, or the invariant that it violates.
    pub fn happen(&mut self, before: &State, event: Event) -> Result<State, Violation> {
        let next = self.successor(before, event)?;
        self.check(next).map(|()| next)
    }

    /// Checks the invariants that depend on the state alone, including liveness.
    pub fn check(&mut self, state: State) -> Result<(), Violation> {
        self.judge(&state)?;
        if self.scope().queue { self.serves_all(state) } else { Ok(()) }
    }

    /// Like [`Self::happen`], without the check of liveness.
    pub(super) fn go_on(&mut self, before: &State, event: Event) -> Result<State, Violation> {
        let next = self.successor(before, event)?;
        self.judge(&next).map(|()| next)
    }

    /// Like [`Self::happen`], but checks only the transition.
    pub fn successor(&mut self, before: &State, event: Event) -> Result<State, Violation> {
        let mut next = *before;
        let mut rest = next.rest();
        match event {
            Event::Try(client) => self.stimulate(&mut next, client, Stimulus::Try)?,
            Event::Extend(client) => self.stimulate(&mut next, client, Stimulus::Extend)?,
            Event::Drop(client) => self.stimulate(&mut next, client, Stimulus::Drop)?,
            Event::TimeOut(client) => self.stimulate(&mut next, client, Stimulus::TimeOut)?,
            Event::Transfer(client) => self.stimulate(&mut next, client, Stimulus::Transfer)?,
            Event::Resume(client, from) => {
                if let Some(parts) = self.summary(&next, from.into()).parts {
                    self.stimulate(&mut next, from, Stimulus::Forget)?;
                    self.stimulate(&mut next, client, Stimulus::Resume(parts))?;
                }
            }
            Event::Execute(client, node) => {
                let requests = &self.wire(&next, client.into(), node.into()).requests;
                let index = self.scope().first_of(requests.len());
                let call = requests[index];
                self.edit_wire(&mut next, client, node, Edit::TakeRequest(index));
                let reply = self.execute(&mut next, node, call, false)?;
                if self.transitions.is_heard(next.client(client.into()), call) {
                    self.edit_wire(&mut next, client, node, Edit::AddReply(call, reply));
                    if self.scope().is_coarse {
                        return self.successor(&next, Event::Deliver(client, node));
                    }
                }
            }
            Event::Wake(client, node) => {
                let mut wire = self.wire(&next, client.into(), node.into()).clone();
                let owner = wire.wake_ups.remove(0);
                self.set_wire(&mut next, client, node, wire);
                self.stimulate(&mut next, client, Stimulus::Wake { node, owner })?;
            }
            Event::Die(client) => {
                rest.may_die = false;
                next.set_rest(rest);
                self.stimulate(&mut next, client, Stimulus::Die)?;
                for node in 0..NODES as u8 {
                    let mut wire = self.wire(&next, client.into(), node.into()).clone();
                    // Requests that it has already sent may still be executed, in order.
                    wire.replies.clear();
                    wire.wake_ups.clear();
                    self.set_wire(&mut next, client, node, wire);
                    let place = &mut next.words[usize::from(node)];
                    *place = self.transitions.unsubscribe(*place, client, rest.step);
                }
            }
            Event::Deliver(client, node) => {
                let (call, reply) = self.wire(&next, client.into(), node.into()).replies[0];
                self.edit_wire(&mut next, client, node, Edit::TakeReply(0));
                self.stimulate(&mut next, client, Stimulus::Answer { node, call, reply })?;
            }
            Event::Stray(client, node, call, cut) => {
                let mut wire = self.wire(&next, client.into(), node.into()).clone();
                if let Some(place) = wire.strays.iter().position(|stray| *stray == (call, cut)) {
                    wire.strays.remove(place);
                }
                self.set_wire(&mut next, client, node, wire);
                if self.transitions.calls.get(call).operation.creates() {
                    self.sights.add(Seen::StraySet);
                }
                self.execute(&mut next, node, call, cut < rest.step)?;
            }
            Event::Cut(client, node) => {
                rest.cuts &= !self.cut_bit(client, node);
                next.set_rest(rest);
                self.transitions.record(|| {
                    format!("{}'s connection to n{} ends", name(client.into()), node + 1)
                });
                self.disconnect(&mut next, client, node, Wire::cut)?;
            }
            Event::Connect(client, node) => {
                let present = self.transitions.nodes.get(next.words[usize::from(node)]).present;
                self.stimulate(&mut next, client, Stimulus::Connect { node, present })?;
            }
            Event::Fault(node, fault) => {
                self.transitions.record(|| format!("n{}: {fault:?}", node + 1));
                let place = &mut next.words[usize::from(node)];
                *place = self.transitions.fault(*place, fault, rest.step);
                if fault == Fault::Revocation {
                    self.sights.add(Seen::Revoked);
                } else {
                    let remaining =
                        if fault == Fault::Wipe { &mut rest.wipes } else { &mut rest.restarts };
                    *remaining -= 1;
                    next.set_rest(rest);
                    self.disconnect_all(&mut next, node)?;
                }
            }
            Event::Step => {
                rest.step += 1;
                next.set_rest(rest);
                self.pass(&mut next, rest.step)?;
            }
        }
        self.reduce(&mut next)?;
        Ok(next)
    }

    /// Advances time to this step.
    fn pass(&mut self, next: &mut State, step: u8) -> Result<(), Violation> {
        self.transitions.record(|| format!("a step later ({step})"));
        for word in &mut next.words[..NODES] {
            *word = self.transitions.pass(*word, step);
        }
        for client in 0..self.clients() {
            let summary = *self.summary(next, client);
            if summary
                .leases()
                .filter_map(|lease| lease.valid_until)
                .any(|until| until <= self.scope().moment(step))
            {
                self.sights.add(Seen::Expired);
            }
            if summary.settles {
                self.stimulate(next, client as u8, Stimulus::Settle)?;
            }
        }
        Ok(())
    }

    /// Applies a stimulus to a client, and puts the resulting calls on its wires.
    fn stimulate(
        &mut self,
        next: &mut State,
        client: u8,
        stimulus: Stimulus,
    ) -> Result<(), Violation> {
        let place = usize::from(client);
        let case = (next.client(place), stimulus, next.rest().step);
        let Taken { client: changed, sends, sights, token, violation } =
            self.transitions.take(case);
        let (changed, sends, sights, token) = (*changed, sends.clone(), *sights, *token);
        if let Some(violation) = violation.clone() {
            self.demand(violation.0, || Err(violation.1))?;
        }
        self.sights.merge(sights);
        next.words[NODES + place] = changed;
        for (node, call) in sends {
            self.edit_wire(next, client, node as u8, Edit::AddRequest(call));
        }
        for node in 0..NODES {
            self.drop_ignored_replies(next, client, node as u8);
        }
        token.map_or(Ok(()), |token| self.hand_out(next, token))
    }

    /// Records an issued fencing token, and checks that it exceeds the previous one.
    fn hand_out(&mut self, next: &mut State, token: u64) -> Result<(), Violation> {
        let mut rest = next.rest();
        let tokens = &mut self.transitions.tokens;
        let last = rest.token.checked_sub(1).map(|last| tokens[usize::from(last)]);
        let number = tokens.iter().position(|known| *known == token).unwrap_or(tokens.len());
        if number == tokens.len() {
            tokens.push(token);
        }
        rest.token = u8::try_from(number + 1).expect("few tokens");
        next.set_rest(rest);
        self.demand(Invariant::TokensRise, || match last {
            Some(last) if token <= last => Err(format!("token {token} follows {last}")),
            _ => Ok(()),
        })
    }

    /// Removes the replies that can no longer affect the client.
    pub(super) fn drop_ignored_replies(&mut self, next: &mut State, client: u8, node: u8) {
        let own = next.client(client.into());
        loop {
            let mut replies = self.wire(next, client.into(), node.into()).replies.iter();
            let Some(index) = replies.position(|(call, _)| !self.transitions.is_heard(own, *call))
            else {
                return;
            };
            self.edit_wire(next, client, node, Edit::TakeReply(index));
        }
    }

    pub(super) fn edit_wire(&mut self, next: &mut State, client: u8, node: u8, edit: Edit) {
        let wire = &mut next.words[State::wire_place(client.into(), node.into())];
        *wire = self.transitions.edit_wire(*wire, edit);
    }

    fn set_wire(&mut self, next: &mut State, client: u8, node: u8, wire: Wire) {
        next.words[State::wire_place(client.into(), node.into())] =
            self.transitions.wires.number(wire);
    }

    pub(super) fn execute(
        &mut self,
        next: &mut State,
        node: u8,
        call: u32,
        late: bool,
    ) -> Result<u32, Violation> {
        let step = next.rest().step;
        self.transitions.record(|| format!("n{}:", node + 1));
        let case = (next.words[usize::from(node)], call, late, step);
        if matches!(
            self.transitions.calls.get(call).operation,
            Operation::Queue { yields: true, .. }
        ) {
            self.sights.add(Seen::Yielded);
        }
        let (after, reply) = self.transitions.execute(case);
        next.words[usize::from(node)] = after;
        if let Some((owner, passes_over)) = self.transitions.wake_ups.get(&case).copied() {
            let client = client_of(owner);
            let mut wire = self.wire(next, client, node.into()).clone();
            wire.wake_ups.push(owner);
            self.set_wire(next, client as u8, node, wire);
            if passes_over {
                self.sights.add(Seen::DeadPassedOver);
            }
        }
        match self.transitions.node_violations.get(&case).cloned() {
            Some((invariant, detail)) => self.demand(invariant, || Err(detail)).map(|()| reply),
            None => Ok(reply),
        }
    }

    fn disconnect_all(&mut self, next: &mut State, node: u8) -> Result<(), Violation> {
        for client in 0..self.clients() {
            if self.summary(next, client).connected.contains(NodeId::new(node.into())) {
                self.disconnect(next, client as u8, node, Wire::vanish)?;
            }
        }
        Ok(())
    }

    /// Ends a connection. Its client gets an unknown outcome for every unanswered call.
    fn disconnect(
        &mut self,
        next: &mut State,
        client: u8,
        node: u8,
        end: fn(&mut Wire, u8) -> Vec<u32>,
    ) -> Result<(), Violation> {
        let mut wire = self.wire(next, client.into(), node.into()).clone();
        let unanswered = end(&mut wire, next.rest().step);
        self.set_wire(next, client, node, wire);
        self.stimulate(next, client, Stimulus::Lose { node })?;
        let reply = self.transitions.unknown();
        for call in unanswered {
            if self.transitions.is_heard(next.client(client.into()), call) {
                self.stimulate(next, client, Stimulus::Answer { node, call, reply })?;
            }
        }
        Ok(())
    }
}
