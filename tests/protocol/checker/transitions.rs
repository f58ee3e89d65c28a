//! The transitions of single clients and nodes. Each is computed once, by the protocol itself, and
//! then cached.

use redquorum::protocol::lock::message::{Owner, Reply, Unknown};

use super::client::{Client, Effects, Stimulus, Summary};
use super::coverage::Sights;
use super::interning::Parts;
use super::node::{Holding, Node};
use super::scope::{Scope, client_of};
use super::state::Fault;
use super::state_invariants::Violation;
use super::trace;
use super::wire::{Call, Edit, Wire};
use crate::search::Map;

/// The input of a client's transition: its state's ID, the stimulus, and the step.
pub type ClientCase = (u32, Stimulus, u8);

/// The input of a node's transition: its state's ID, the call's ID, whether the call was in flight
/// for more than a step, and the step.
pub type NodeCase = (u32, u32, bool, u8);

/// The transition that first produced a node's state. A leading `u32` is the ID of the previous
/// state.
#[derive(Clone, Copy, Debug)]
pub enum NodeOrigin {
    /// The initial state.
    Empty,
    /// A fault in this step.
    Fault(u32, Fault, u8),
    Executed(NodeCase),
    /// Time advanced to this step.
    Passed(u32, u8),
    /// This client disconnected in this step.
    Left(u32, u8, u8),
}

/// The transition that first produced a call.
#[derive(Clone, Copy, Debug)]
pub enum CallOrigin {
    /// The call at this index among the sends of a client's transition.
    Sent(ClientCase, usize),
    /// This other call, with its cleanup removed.
    Bare(u32),
}

/// The result of a client's transition.
#[derive(Debug)]
pub struct Taken {
    pub client: u32,
    pub sends: Vec<(usize, u32)>,
    pub sights: Sights,
    pub token: Option<u64>,
    pub violation: Option<Violation>,
}

/// The interned states of clients, nodes and calls, and the cached transitions between them.
#[derive(Debug)]
pub struct Transitions {
    pub scope: Scope,
    pub nodes: Parts<Node>,
    holdings: Vec<Vec<Holding>>,
    /// The owners in the queue of each node.
    queues: Vec<Vec<Owner>>,
    pub node_origins: Vec<NodeOrigin>,
    pub clients: Parts<Client>,
    summary: Vec<Summary>,
    /// `None` for a client that has done nothing yet.
    pub client_origins: Vec<Option<ClientCase>>,
    pub calls: Parts<Call>,
    pub call_origins: Vec<CallOrigin>,
    /// Caches [`Transitions::without_cleanup`].
    bare: Map<u32, u32>,
    /// Caches [`Transitions::wire_without_cleanups`].
    wires_without_cleanups: Map<u32, u32>,
    /// Caches [`Transitions::edit_wire`].
    edited_wires: Map<(u32, Edit), u32>,
    pub wires: Parts<Wire>,
    /// The fencing tokens that were issued.
    pub tokens: Vec<u64>,
    pub replies: Parts<Reply>,
    pub reply_origins: Vec<Option<NodeCase>>,
    executed: Map<NodeCase, (u32, u32)>,
    /// The node transitions that violated an invariant.
    pub node_violations: Map<NodeCase, Violation>,
    /// The node transitions that woke a waiter: its owner, and whether a dead waiter was skipped
    /// for it.
    pub wake_ups: Map<NodeCase, (Owner, bool)>,
    passed: Map<(u32, u8), u32>,
    taken: Map<ClientCase, u32>,
    outcomes: Vec<Taken>,
    /// The trace, if one is being recorded.
    pub trace: Option<Vec<String>>,
}

impl Transitions {
    pub fn new(scope: Scope) -> Self {
        Self {
            scope,
            nodes: Parts::default(),
            holdings: Vec::new(),
            queues: Vec::new(),
            node_origins: Vec::new(),
            clients: Parts::default(),
            summary: Vec::new(),
            client_origins: Vec::new(),
            calls: Parts::default(),
            call_origins: Vec::new(),
            bare: Map::default(),
            wires_without_cleanups: Map::default(),
            edited_wires: Map::default(),
            wires: Parts::default(),
            tokens: Vec::new(),
            replies: Parts::default(),
            reply_origins: Vec::new(),
            executed: Map::default(),
            node_violations: Map::default(),
            wake_ups: Map::default(),
            passed: Map::default(),
            taken: Map::default(),
            outcomes: Vec::new(),
            trace: None,
        }
    }

    pub fn summary(&self, client: u32) -> &Summary {
        &self.summary[client as usize]
    }

    pub fn holdings(&self, node: u32) -> &[Holding] {
        &self.holdings[node as usize]
    }

    /// What a node keeps for this owner.
    pub fn holding(&self, node: u32, owner: Option<Owner>) -> Option<&Holding> {
        self.holdings(node).iter().find(|holding| Some(holding.owner) == owner)
    }

    /// The owners in a node's queue.
    pub fn queue(&self, node: u32) -> &[Owner] {
        &self.queues[node as usize]
    }

    pub fn record(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(line());
        }
    }

    /// A client that has done nothing yet.
    pub fn new_client(&mut self, client: u8) -> u32 {
        self.keep_client(Client::new(client, &self.scope), None)
    }

    /// The node's state after a fault in this step.
    pub fn fault(&mut self, node: u32, fault: Fault, step: u8) -> u32 {
        let mut changed = self.nodes.get(node).clone();
        changed.suffer(&self.scope, fault, step);
        self.keep_node(changed, NodeOrigin::Fault(node, fault, step), step)
    }

    /// A node in its initial state.
    pub fn new_node(&mut self) -> u32 {
        let mut node = Node::default();
        node.subscribe_clients(&self.scope);
        self.keep_node(node, NodeOrigin::Empty, 0)
    }

    /// The node's state after a client's wake-up subscription has ended in this step.
    pub fn unsubscribe(&mut self, node: u32, client: u8, step: u8) -> u32 {
        let mut changed = self.nodes.get(node).clone();
        changed.store.unsubscribe(Scope::client_id(client));
        changed.gone.push(Scope::client_id(client));
        self.keep_node(changed, NodeOrigin::Left(node, client, step), step)
    }

    /// The reply that a client gets for a call whose connection has ended.
    pub fn unknown(&mut self) -> u32 {
        self.keep_reply(Reply::Unknown(Unknown::ConnectionLost("reset".into())), None)
    }

    fn keep_node(&mut self, mut node: Node, origin: NodeOrigin, step: u8) -> u32 {
        let holdings = node.holdings(&self.scope, step);
        let queue = node.store.in_queue(&self.scope.key(), self.scope.node_moment(step));
        let number = self.nodes.number(node);
        if number as usize == self.holdings.len() {
            self.holdings.push(holdings);
            self.queues.push(queue);
            self.node_origins.push(origin);
        }
        number
    }

    fn keep_client(&mut self, client: Client, origin: Option<ClientCase>) -> u32 {
        let summary = client.summary(&self.scope);
        let number = self.clients.number(client);
        if number as usize == self.summary.len() {
            self.summary.push(summary);
            self.client_origins.push(origin);
        }
        number
    }

    fn keep_reply(&mut self, reply: Reply, origin: Option<NodeCase>) -> u32 {
        let number = self.replies.number(reply);
        if number as usize == self.reply_origins.len() {
            self.reply_origins.push(origin);
        }
        number
    }

    /// All client transitions computed so far, each with the resulting state.
    pub fn client_cases(&self) -> Vec<(ClientCase, u32)> {
        let cases = self.taken.iter();
        cases.map(|(case, number)| (*case, self.outcomes[*number as usize].client)).collect()
    }

    /// All node transitions computed so far, each with the resulting state and the reply.
    pub fn node_cases(&self) -> Vec<(NodeCase, (u32, u32))> {
        self.executed.iter().map(|(case, after)| (*case, *after)).collect()
    }

    /// Applies a stimulus to a client.
    pub fn take(&mut self, case: ClientCase) -> &Taken {
        let known = self.taken.get(&case).copied().filter(|_| self.trace.is_none());
        let number = known.unwrap_or_else(|| self.compute_transition(case));
        &self.outcomes[number as usize]
    }

    fn compute_transition(&mut self, case: ClientCase) -> u32 {
        let (client, stimulus, step) = case;
        let mut changed = self.clients.get(client).clone();
        let mut effects =
            Effects { trace: self.trace.take(), broken: self.scope.broken, ..Effects::default() };
        let answered = match stimulus {
            Stimulus::Answer { call, reply, .. } => {
                Some((self.calls.get(call), self.replies.get(reply)))
            }
            _ => None,
        };
        changed.take(&self.scope, stimulus, answered, step, &mut effects);
        self.trace = effects.trace.take();
        let mut sends = Vec::with_capacity(effects.sends.len());
        for (node, call) in effects.sends {
            let number = self.calls.number(call);
            if number as usize == self.call_origins.len() {
                self.call_origins.push(CallOrigin::Sent(case, sends.len()));
            }
            sends.push((node.index(), number));
        }
        let client = self.keep_client(changed, Some(case));
        let (sights, token, violation) = (effects.sights, effects.token, effects.violation);
        let number = self.outcomes.len() as u32;
        self.outcomes.push(Taken { client, sends, sights, token, violation });
        self.taken.insert(case, number);
        number
    }

    /// Executes a call on a node. Returns the node's new state and its reply.
    pub fn execute(&mut self, case: NodeCase) -> (u32, u32) {
        if let (Some(known), None) = (self.executed.get(&case), &self.trace) {
            return *known;
        }
        let (node, call, late, step) = case;
        let mut changed = self.nodes.get(node).clone();
        let waiting = changed.store.in_queue(&self.scope.key(), self.scope.node_moment(step));
        let operation = &self.calls.get(call).operation;
        let (reply, violation) = changed.execute(&self.scope, operation, late, step);
        self.node_violations.extend(violation.map(|violation| (case, violation)));
        let woken = changed.store.take_wake_ups().pop();
        self.wake_ups.extend(woken.map(|wake_up| {
            let before = waiting.iter().take_while(|owner| **owner != wake_up.owner);
            let dead =
                |owner: &Owner| changed.gone.contains(&Scope::client_id(client_of(*owner) as u8));
            (case, (wake_up.owner, before.into_iter().any(dead)))
        }));
        if let Some(lines) = &mut self.trace {
            lines.push(format!(
                "  {}: {}",
                trace::of_operation(operation),
                trace::of_reply(&reply)
            ));
        }
        let worked_out = (
            self.keep_node(changed, NodeOrigin::Executed(case), step),
            self.keep_reply(reply, Some(case)),
        );
        self.executed.insert(case, worked_out);
        worked_out
    }

    /// The node's state after time has advanced to this step.
    pub fn pass(&mut self, node: u32, step: u8) -> u32 {
        if let Some(after) = self.passed.get(&(node, step)) {
            return *after;
        }
        let mut changed = self.nodes.get(node).clone();
        changed.pass(&self.scope, step);
        let after = self.keep_node(changed, NodeOrigin::Passed(node, step), step);
        self.passed.insert((node, step), after);
        after
    }

    /// The same call without its cleanup, if any reply on its connection would settle that.
    pub fn without_cleanup(&mut self, call: u32) -> u32 {
        if let Some(known) = self.bare.get(&call) {
            return *known;
        }
        let bare = match self.calls.get(call).without_cleanup() {
            None => call,
            Some(bare) => {
                let number = self.calls.number(bare);
                if number as usize == self.call_origins.len() {
                    self.call_origins.push(CallOrigin::Bare(call));
                }
                number
            }
        };
        self.bare.insert(call, bare);
        bare
    }

    pub fn edit_wire(&mut self, number: u32, edit: Edit) -> u32 {
        let edited = || self.wires.number(self.wires.get(number).clone().edited(edit));
        *self.edited_wires.entry((number, edit)).or_insert_with(edited)
    }

    /// The same wire with [`Transitions::without_cleanup`] applied to each call.
    pub fn wire_without_cleanups(&mut self, number: u32) -> u32 {
        if let Some(known) = self.wires_without_cleanups.get(&number) {
            return *known;
        }
        let mut wire = self.wires.get(number).clone();
        wire.requests.iter_mut().for_each(|call| *call = self.without_cleanup(*call));
        wire.replies.iter_mut().for_each(|(call, _)| *call = self.without_cleanup(*call));
        let bare = self.wires.number(wire);
        self.wires_without_cleanups.insert(number, bare);
        bare
    }

    /// Whether the reply to a call can still affect `client`, which sent it.
    pub fn is_heard(&self, client: u32, call: u32) -> bool {
        let (call, summary) = (self.calls.get(call), self.summary(client));
        !summary.dead
            && (call.cleanup.is_some()
                || call.settles()
                || call.owner().is_none_or(|owner| summary.owners().any(|own| own == owner)))
    }
}
