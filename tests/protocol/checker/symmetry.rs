//! Symmetry reduction: states that differ only in the names of their nodes and clients count as
//! one.
//!
//! A *turn* is a permutation of nodes and clients, and the *image* of a state is that state after
//! the turn. Renaming a client in place would need access to the internals of every protocol type.
//! Instead, its image is computed by replaying its history on a client of the other name, with all
//! names permuted. [`Images::check`] verifies that the image does not depend on which history is
//! replayed.

use super::client::Stimulus;
use super::scope::{NODES, Scope};
use super::transitions::{CallOrigin, ClientCase, NodeCase, NodeOrigin, Transitions};

/// A permutation of nodes and clients: the one at index `i` is renamed to the value at index `i`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    pub nodes: Vec<u8>,
    pub clients: Vec<u8>,
}

impl Turn {
    fn is_none(&self) -> bool {
        self.nodes.is_sorted() && self.clients.is_sorted()
    }

    fn inverse(&self) -> Self {
        let inverse = |names: &[u8]| {
            let place = |name| {
                names.iter().position(|other| usize::from(*other) == name).unwrap_or(name) as u8
            };
            (0..names.len()).map(place).collect()
        };
        Self { nodes: inverse(&self.nodes), clients: inverse(&self.clients) }
    }
}

/// All permutations of `0..count`.
fn orders(count: usize) -> Vec<Vec<u8>> {
    (0..count).fold(vec![Vec::new()], |orders, next| {
        let insert = |order: &Vec<u8>, place| {
            let mut order = order.clone();
            order.insert(place, next as u8);
            order
        };
        orders.iter().flat_map(|order| (0..=next).map(move |place| insert(order, place))).collect()
    })
}

/// A cache of images, by interned ID and turn.
#[derive(Debug, Default)]
struct Table {
    turns: usize,
    images: Vec<u32>,
}

/// Marks an image that has not been computed.
const NONE: u32 = u32::MAX;

impl Table {
    /// Turn 0 is the identity.
    fn get(&self, part: u32, turn: usize) -> Option<u32> {
        if turn == 0 {
            return Some(part);
        }
        self.images.get(part as usize * self.turns + turn).copied().filter(|image| *image != NONE)
    }

    fn set(&mut self, part: u32, turn: usize, image: u32) {
        let place = part as usize * self.turns + turn;
        if place >= self.images.len() {
            self.images.resize((part as usize + 1) * self.turns, NONE);
        }
        self.images[place] = image;
    }
}

/// The turns of a scope, and the images that have been computed so far.
#[derive(Debug)]
pub struct Images {
    pub turns: Vec<Turn>,
    /// The index of each turn's inverse.
    pub back: Vec<usize>,
    clients: Table,
    nodes: Table,
    calls: Table,
    replies: Table,
    wires: Table,
}

impl Images {
    /// Nodes are interchangeable in a scope with one list and no queue. Clients are if they have
    /// the same program.
    pub fn new(scope: &Scope) -> Self {
        let keeps = |names: &Vec<u8>| {
            let alike = |(place, name): (usize, &u8)| scope.is_alike(place, usize::from(*name));
            names.iter().enumerate().all(alike)
        };
        let clients: Vec<_> = orders(scope.clients.len()).into_iter().filter(keeps).collect();
        let turn = |nodes: &Vec<u8>, clients: &Vec<u8>| Turn {
            nodes: nodes.clone(),
            clients: clients.clone(),
        };
        let mut turns: Vec<_> = orders(NODES)
            .iter()
            .flat_map(|nodes| clients.iter().map(move |clients| turn(nodes, clients)))
            .collect();
        turns.retain(|turn| {
            scope.is_same_for(turn) && (!(scope.queue || scope.joint) || turn.is_none())
        });
        // The identity comes first.
        turns.sort_by_key(|turn| !turn.is_none());
        let place =
            |turn: &Turn| turns.iter().position(|other| *other == turn.inverse()).unwrap_or(0);
        let back = turns.iter().map(place).collect();
        let table = || Table { turns: turns.len(), images: Vec::new() };
        let [clients, nodes, calls, replies, wires] = std::array::from_fn(|_| table());
        Self { turns, back, clients, nodes, calls, replies, wires }
    }

    /// Asserts, for each transition computed so far, that renaming and then applying it gives the
    /// same result as applying it and then renaming. Returns the number of comparisons.
    pub fn check(&mut self, transitions: &mut Transitions) -> usize {
        let (clients, nodes) = (transitions.client_cases(), transitions.node_cases());
        for turn in 1..self.turns.len() {
            for (case, after) in &clients {
                let turned = self.client_case(transitions, *case, turn);
                let there = transitions.take(turned).client;
                assert_eq!(
                    self.client(transitions, *after, turn),
                    there,
                    "{case:?} under {:?}",
                    self.turns[turn]
                );
            }
            for (case, (after, reply)) in &nodes {
                let turned = self.node_case(transitions, *case, turn);
                let there = transitions.execute(turned);
                let image =
                    (self.node(transitions, *after, turn), self.reply(transitions, *reply, turn));
                assert_eq!(image, there, "{case:?} under {:?}", self.turns[turn]);
            }
        }
        (self.turns.len() - 1) * (clients.len() + nodes.len())
    }

    pub fn client(&mut self, transitions: &mut Transitions, client: u32, turn: usize) -> u32 {
        if let Some(image) = self.clients.get(client, turn) {
            return image;
        }
        let image = match transitions.client_origins[client as usize] {
            None => {
                let number = transitions.clients.get(client).number();
                transitions.new_client(self.turns[turn].clients[usize::from(number)])
            }
            Some(case) => {
                let case = self.client_case(transitions, case, turn);
                transitions.take(case).client
            }
        };
        self.clients.set(client, turn, image);
        image
    }

    fn client_case(
        &mut self,
        transitions: &mut Transitions,
        case: ClientCase,
        turn: usize,
    ) -> ClientCase {
        let (client, stimulus, step) = case;
        let name = |images: &Self, node: u8| images.turns[turn].nodes[usize::from(node)];
        let stimulus = match stimulus {
            Stimulus::Answer { node, call, reply } => Stimulus::Answer {
                node: name(self, node),
                call: self.call(transitions, call, turn),
                reply: self.reply(transitions, reply, turn),
            },
            Stimulus::Lose { node } => Stimulus::Lose { node: name(self, node) },
            Stimulus::Connect { node, present } => {
                Stimulus::Connect { node: name(self, node), present }
            }
            Stimulus::Try
            | Stimulus::Extend
            | Stimulus::Drop
            | Stimulus::TimeOut
            | Stimulus::Transfer
            | Stimulus::Die
            | Stimulus::Forget
            | Stimulus::Settle => stimulus,
            // The owner is not renamed: a client that transfers a lock, or waits in a queue, is
            // symmetric to no other.
            Stimulus::Resume(_) | Stimulus::Wake { .. } => stimulus,
        };
        (self.client(transitions, client, turn), stimulus, step)
    }

    fn node_case(
        &mut self,
        transitions: &mut Transitions,
        case: NodeCase,
        turn: usize,
    ) -> NodeCase {
        let (node, call, late, step) = case;
        (self.node(transitions, node, turn), self.call(transitions, call, turn), late, step)
    }

    pub fn node(&mut self, transitions: &mut Transitions, node: u32, turn: usize) -> u32 {
        if let Some(image) = self.nodes.get(node, turn) {
            return image;
        }
        let image = match transitions.node_origins[node as usize] {
            NodeOrigin::Empty => node,
            NodeOrigin::Executed(case) => {
                let case = self.node_case(transitions, case, turn);
                transitions.execute(case).0
            }
            NodeOrigin::Fault(before, fault, step) => {
                let before = self.node(transitions, before, turn);
                transitions.fault(before, fault, step)
            }
            NodeOrigin::Left(before, client, step) => {
                let before = self.node(transitions, before, turn);
                transitions.unsubscribe(before, self.turns[turn].clients[usize::from(client)], step)
            }
            NodeOrigin::Passed(before, step) => {
                let before = self.node(transitions, before, turn);
                transitions.pass(before, step)
            }
        };
        self.nodes.set(node, turn, image);
        image
    }

    /// The image of a call: the one that the client's image sends to the renamed node, at the same
    /// position among its calls to that node.
    pub fn call(&mut self, transitions: &mut Transitions, call: u32, turn: usize) -> u32 {
        if let Some(image) = self.calls.get(call, turn) {
            return image;
        }
        let image = match transitions.call_origins[call as usize] {
            CallOrigin::Sent(case, number) => self.sent(transitions, case, number, turn),
            CallOrigin::Bare(call) => {
                let image = self.call(transitions, call, turn);
                transitions.without_cleanup(image)
            }
        };
        self.calls.set(call, turn, image);
        image
    }

    fn sent(
        &mut self,
        transitions: &mut Transitions,
        case: ClientCase,
        number: usize,
        turn: usize,
    ) -> u32 {
        let sends = transitions.take(case).sends.clone();
        let node = sends[number].0;
        let before = sends[..number].iter().filter(|(other, _)| *other == node).count();
        let case = self.client_case(transitions, case, turn);
        let there = usize::from(self.turns[turn].nodes[node]);
        let mut sends = transitions.take(case).sends.iter().filter(|(node, _)| *node == there);
        sends.nth(before).expect("the same calls").1
    }

    fn reply(&mut self, transitions: &mut Transitions, reply: u32, turn: usize) -> u32 {
        if let Some(image) = self.replies.get(reply, turn) {
            return image;
        }
        let image = match transitions.reply_origins[reply as usize] {
            None => reply,
            Some(case) => {
                let case = self.node_case(transitions, case, turn);
                transitions.execute(case).1
            }
        };
        self.replies.set(reply, turn, image);
        image
    }

    pub fn wire(&mut self, transitions: &mut Transitions, wire: u32, turn: usize) -> u32 {
        if let Some(image) = self.wires.get(wire, turn) {
            return image;
        }
        let mut image = transitions.wires.get(wire).clone();
        image.requests.iter_mut().for_each(|call| *call = self.call(transitions, *call, turn));
        for (call, reply) in &mut image.replies {
            (*call, *reply) =
                (self.call(transitions, *call, turn), self.reply(transitions, *reply, turn));
        }
        image.strays.iter_mut().for_each(|(call, _)| *call = self.call(transitions, *call, turn));
        image.strays.sort_unstable();
        let image = transitions.wires.number(image);
        self.wires.set(wire, turn, image);
        image
    }
}
