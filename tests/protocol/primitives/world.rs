//! The simulated world: nodes, ordered connections that break, restarts, and clients that crash. Time advances in
//! milliseconds, and every client is polled at each.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::task::{Context, Waker};

use redquorum::protocol::answer::Answer;
use redquorum::protocol::in_doubt::Cleanup;
use redquorum::protocol::lease::ToSend;
use redquorum::protocol::message::{CallId, ConnectionId, Key, Owner};
use redquorum::protocol::quorum::Quorum;
use redquorum::protocol::time::Instant;

use super::clients::Client;
use super::node::{Claim, Node};
use super::{Bug, Invariant, ms};
use crate::simulation::draw::Draw;

const CLIENTS: usize = 5;
const DURATION_MS: u64 = 1_500;

pub type Inbox = Rc<RefCell<Vec<Answer>>>;

/// One client's connection to one node.
#[derive(Default)]
struct Link {
    breaks: u64,
    silent_until: Instant,
    requests: VecDeque<(ToSend, Inbox)>,
    replies: VecDeque<(Answer, Option<Cleanup>, Inbox)>,
}

pub struct World {
    pub now: Instant,
    pub draw: Draw,
    pub quorum: Quorum,
    pub bug: Option<Bug>,
    pub has_restarts: bool,
    nodes: Vec<Node>,
    links: Vec<Vec<Link>>,
    /// Each claim with its client and the invariant that protects it.
    pub claims: BTreeMap<Owner, (usize, Claim, Invariant)>,
    /// The key for which each multi-key request waits.
    pub waits: [Option<Key>; CLIENTS],
    pub done: BTreeSet<u64>,
    pub terms: BTreeMap<Owner, u64>,
    pub seen: BTreeSet<&'static str>,
    broken: Option<Invariant>,
}

/// Runs one history, and returns what happened in it.
pub fn run(seed: u64, bug: Option<Bug>) -> Result<BTreeSet<&'static str>, Invariant> {
    let mut draw = Draw::new(seed);
    let nodes = draw.pick(&[3, 3, 5]);
    let world = RefCell::new(World {
        now: Instant::default(),
        quorum: Quorum::of(nodes).unwrap(),
        bug,
        has_restarts: draw.chance(500),
        nodes: vec![Node::default(); nodes],
        links: (0..CLIENTS).map(|_| (0..nodes).map(|_| Link::default()).collect()).collect(),
        draw,
        claims: BTreeMap::new(),
        waits: Default::default(),
        done: BTreeSet::new(),
        terms: BTreeMap::new(),
        seen: BTreeSet::new(),
        broken: None,
    });
    let start = |id| Box::pin(Client { id, world: &world }.run(seed));
    let mut clients: Vec<_> = (0..CLIENTS).map(start).collect();
    for _ in 0..DURATION_MS {
        for (id, client) in clients.iter_mut().enumerate() {
            if world.borrow_mut().draw.chance(1) {
                // Cancellation drops the leases. In a crash, their releases never leave.
                *client = start(id);
                let mut world = world.borrow_mut();
                world.waits[id] = None;
                if world.draw.chance(500) {
                    world.links[id].iter_mut().for_each(|link| link.requests.clear());
                }
            }
            let _ = client.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        }
        world.borrow_mut().step()?;
    }
    Ok(world.borrow().seen.clone())
}

impl World {
    pub fn require(&mut self, invariant: Invariant, holds: bool) {
        self.broken = self.broken.or((!holds).then_some(invariant));
    }

    pub fn send(&mut self, client: usize, send: ToSend, inbox: &Inbox) -> ConnectionId {
        let link = &mut self.links[client][send.node.index()];
        link.requests.push_back((send, inbox.clone()));
        ConnectionId(link.breaks + 1)
    }

    fn step(&mut self) -> Result<(), Invariant> {
        self.check();
        self.now = self.now.after(ms(1));
        for node in 0..self.nodes.len() {
            if self.has_restarts && self.draw.chance(1) {
                self.nodes[node].restart(self.now);
            }
        }
        for client in 0..CLIENTS {
            let is_cut_off = self.draw.chance(4);
            for node in 0..self.nodes.len() {
                if is_cut_off || self.draw.chance(6) {
                    self.disconnect(client, node);
                }
                self.deliver(client, node);
            }
        }
        self.broken.map_or(Ok(()), Err)
    }

    /// Loses all requests and replies in flight. Their cleanups are retried on the next connection.
    fn disconnect(&mut self, client: usize, node: usize) {
        let link = &mut self.links[client][node];
        link.breaks += 1;
        link.silent_until = self.now.after(ms(self.draw.spread(1, 100)));
        let requests = link.requests.drain(..).filter_map(|(send, _)| send.cleanup);
        let cleanups: Vec<_> =
            requests.chain(link.replies.drain(..).filter_map(|(_, cleanup, _)| cleanup)).collect();
        for mut cleanup in cleanups {
            cleanup.is_reader &= self.bug != Some(Bug::ReaderCleanupIsExclusive);
            let send = ToSend {
                node: cleanup.node,
                call: CallId(0),
                operation: cleanup.operation(),
                cleanup: Some(cleanup),
            };
            self.send(client, send, &Inbox::default());
        }
    }

    fn deliver(&mut self, client: usize, node: usize) {
        let (link, node, now) = (&mut self.links[client][node], &mut self.nodes[node], self.now);
        if now < link.silent_until {
            return;
        }
        while !link.replies.is_empty() && self.draw.chance(600) {
            let (answer, cleanup, inbox) = link.replies.pop_front().unwrap();
            if cleanup.is_some_and(|cleanup| node.store.readers(&cleanup.key, now).contains(&cleanup.owner)) {
                self.broken = Some(Invariant::Cleanup);
            }
            inbox.borrow_mut().push(answer);
        }
        while !link.requests.is_empty() && self.draw.chance(600) {
            let (send, inbox) = link.requests.pop_front().unwrap();
            link.replies.push_back((
                node.execute(&send, ConnectionId(link.breaks + 1), self.bug, now),
                send.cleanup,
                inbox,
            ));
        }
    }

    fn check(&mut self) {
        let now = self.now;
        self.claims.retain(|_, (_, claim, _)| now < claim.until);
        let claims: Vec<_> = self.claims.values().cloned().collect();
        for (_, claim, invariant) in &claims {
            let protecting =
                self.quorum.all().filter(|node| self.nodes[node.index()].protects(claim, now)).collect();
            let is_alone = !claims.iter().any(|(_, other, _)| claim.conflicts_with(other));
            self.require(*invariant, is_alone && !self.quorum.is_reached_without(protecting));
        }
        if claims.iter().filter(|(_, claim, _)| claim.is_reader).count() > 1 {
            self.seen.insert("two readers");
        }
        let blocker = |client: &usize| {
            let wanted = self.waits[*client].as_ref()?;
            let guards = claims
                .iter()
                .filter(|(other, _, invariant)| other != client && *invariant == Invariant::Exclusion);
            guards.filter(|(_, claim, _)| claim.key == *wanted).map(|(other, ..)| *other).next()
        };
        let has_cycle =
            (0..CLIENTS).any(|client| std::iter::successors(Some(client), blocker).nth(CLIENTS).is_some());
        self.require(Invariant::NoDeadlock, !has_cycle);
    }
}
