//! Model checking of two readers and a plain writer on three nodes, breadth first.
//!
//! A request may be delayed without limit, which also stands for its loss; its reply arrives as it is executed. States
//! are merged if they differ only in the order of the nodes, or in parts of a lease that decide nothing about exclusion.

mod node;

use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use redquorum::protocol::lease::{Asking, Lease, Options, Terms, ToSend};
use redquorum::protocol::message::{Auxiliary, CallId, ConnectionId, Key, Operation, Owner, Reply};
use redquorum::protocol::quorum::{NodeId, Quorum};
use redquorum::protocol::time::Instant;
use redquorum::protocol::timeout::Timeouts;
use redquorum::protocol::validity::{Drift, Ttl};

use self::node::{Claim, Node};
use crate::simulation::bugs::Bug;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The longest TTL, which is also the restart delay.
const MAX_TTL: Duration = ms(200);

const NODES: usize = 3;
const WRITER: usize = 2;
const TTLS: [Duration; 3] = [ms(150), ms(50), ms(150)];

/// Longer than the shortest TTL, and shorter than the others.
const TICK: Duration = ms(100);

/// What may still happen, beside each client acquiring and releasing once.
#[derive(Clone, Copy, Debug, Hash)]
struct Scope {
    restart: bool,
    /// The first reader extends, and heals.
    extension: bool,
    tick: bool,
    revocation: bool,
}

const NONE: Scope = Scope { restart: false, extension: false, tick: false, revocation: false };
const RESTART: Scope = Scope { restart: true, ..NONE };
const EXTENSION: Scope = Scope { extension: true, ..NONE };
const EXPIRY: Scope = Scope { tick: true, ..NONE };
const REVOCATION: Scope = Scope { revocation: true, ..NONE };

#[derive(Clone, Copy, Debug)]
enum Event {
    Deliver { client: usize, node: usize },
    Release(usize),
    Extend,
    Restart(usize),
    Revoke(usize),
    Tick,
}

#[derive(Clone)]
struct Client {
    lease: Lease,
    links: [VecDeque<ToSend>; NODES],
    /// The nodes whose last grant counted.
    voters: [bool; NODES],
    /// What matters of the above, for each node.
    hashes: [u64; NODES],
}

#[derive(Clone)]
struct State {
    now: Instant,
    scope: Scope,
    clients: [Rc<Client>; 3],
    nodes: [Rc<(Node, u64)>; NODES],
    path: Vec<Event>,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Client {
    fn new(id: usize) -> Rc<Self> {
        let (quorum, ttl, timeouts) =
            (Quorum::of(NODES).unwrap(), Ttl::unchecked(TTLS[id]), Timeouts::fixed(ms(20)));
        let terms = Terms { quorum, ttl, drift: Drift::default(), min_validity: ms(5), timeouts };
        let (owner, now) = (Owner::from_bytes([id as u8; 16]), Instant::default());
        let mut lease = Lease::acquire(terms, Key::new(*b"k"), owner, Asking::Set, Options::default(), now);
        if id != WRITER {
            lease.share(None);
        }
        let mut client =
            Self { lease, links: Default::default(), voters: [false; NODES], hashes: [0; NODES] };
        client.drain(now);
        Rc::new(client)
    }

    fn drain(&mut self, now: Instant) {
        let lease = &mut self.lease;
        while let Some(send) = lease.poll_send() {
            lease.handle_sent(send.node, send.call, Ok(ConnectionId(1)), now);
            self.links[send.node.index()].push_back(send);
        }
        for (node, vote) in lease.votes().enumerate() {
            let vote = vote
                .reply
                .map(|reply| (reply.is_granted(), reply.denies_ownership(), *reply == Reply::Absent));
            let until = lease.validity().map(|validity| validity.until());
            let live = lease.end().is_none().then_some((
                until,
                lease.call(),
                lease.round().started(),
                vote,
                self.voters[node],
            ));
            let pending: Vec<_> =
                self.links[node].iter().map(|send| (send.operation.name(), send.call == CallId(0))).collect();
            self.hashes[node] = hash((live, pending));
        }
    }
}

impl State {
    fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for (client, state) in self.clients.iter().enumerate() {
            events.extend(
                (0..NODES)
                    .filter(|node| !state.links[*node].is_empty())
                    .map(|node| Event::Deliver { client, node }),
            );
            if state.lease.validity().is_some() {
                events.push(Event::Release(client));
                events.extend((client == 0 && self.scope.extension).then_some(Event::Extend));
            }
        }
        events.extend((0..NODES).filter(|_| self.scope.restart).map(Event::Restart));
        events.extend((0..NODES).filter(|_| self.scope.revocation).map(Event::Revoke));
        events.extend(self.scope.tick.then_some(Event::Tick));
        events
    }

    fn after(mut self, event: Event, bug: Option<Bug>) -> Self {
        let now = self.now;
        self.path.push(event);
        match event {
            Event::Deliver { client, node } => {
                let send = Rc::make_mut(&mut self.clients[client]).links[node].pop_front().unwrap();
                let answer = self.change_node(node, |node| node.execute(&send, ConnectionId(1), bug, now));
                self.change_client(client, |client| {
                    client.voters[node] = client.lease.weighed(&answer).is_granted();
                    client.lease.handle_answer(answer, now);
                });
            }
            Event::Release(client) => self.change_client(client, |client| client.lease.release(now)),
            Event::Extend => {
                self.scope.extension = false;
                self.change_client(0, |client| client.lease.extend(Ttl::unchecked(MAX_TTL), now));
            }
            Event::Restart(node) => {
                self.scope.restart = false;
                self.change_node(node, |node| node.restart(now));
            }
            Event::Revoke(node) => {
                let lease = &self.clients[WRITER].lease;
                let operation = Operation::Auxiliary {
                    key: lease.key().clone(),
                    request: Auxiliary::Revoke(lease.owner().to_hex().into()),
                };
                let send = ToSend { node: NodeId::new(node), call: CallId(0), operation, cleanup: None };
                self.change_node(node, |node| node.execute(&send, ConnectionId(1), bug, now));
            }
            Event::Tick => (self.now, self.scope.tick) = (now.after(TICK), false),
        }
        self
    }

    fn change_client(&mut self, client: usize, change: impl FnOnce(&mut Client)) {
        let client = Rc::make_mut(&mut self.clients[client]);
        change(client);
        client.drain(self.now);
    }

    fn change_node<T>(&mut self, node: usize, change: impl FnOnce(&mut Node) -> T) -> T {
        let (node, hashed) = Rc::make_mut(&mut self.nodes[node]);
        let result = change(node);
        *hashed = hash(format!("{node:?}"));
        result
    }

    fn fingerprint(&self) -> u64 {
        let mut columns: [_; NODES] = std::array::from_fn(|node| {
            (self.nodes[node].1, self.clients.each_ref().map(|client| client.hashes[node]))
        });
        columns.sort_unstable();
        hash((self.scope, columns))
    }

    fn claims(&self) -> Vec<Claim> {
        let claim = |(id, client): (usize, &Rc<Client>)| {
            let (lease, is_reader) = (&client.lease, id != WRITER);
            let until = lease.validity().filter(|validity| validity.holds_at(self.now))?.until();
            Some(Claim { key: lease.key().clone(), owner: lease.owner(), is_reader, until })
        };
        self.clients.iter().enumerate().filter_map(claim).collect()
    }
}

/// The number of states, or a shortest path that breaks exclusion.
fn search(scope: Scope, bug: Option<Bug>) -> Result<usize, Vec<Event>> {
    search_up_to(usize::MAX, scope, bug)
}

/// The same, but it stops after reaching `limit` states.
fn search_up_to(limit: usize, scope: Scope, bug: Option<Bug>) -> Result<usize, Vec<Event>> {
    let clients = std::array::from_fn(Client::new);
    let mut open = VecDeque::from([State {
        now: Instant::default(),
        scope,
        clients,
        nodes: Default::default(),
        path: Vec::new(),
    }]);
    let (mut reached, mut holders) = (HashSet::new(), HashSet::new());
    while let Some(state) = open.pop_front() {
        let claims = state.claims();
        for claim in &claims {
            let protecting =
                state.nodes.iter().filter(|node| node.0.clone().protects(claim, state.now)).count();
            if protecting <= NODES / 2 || claims.iter().any(|other| claim.conflicts_with(other)) {
                return Err(state.path);
            }
        }
        holders.insert(claims.iter().map(|claim| claim.owner).collect::<Vec<_>>());
        let next = state.events().into_iter().map(|event| state.clone().after(event, bug));
        open.extend(next.filter(|next| reached.insert(next.fingerprint())));
        if reached.len() >= limit {
            return Ok(reached.len());
        }
    }
    assert_eq!(holders.len(), 5, "nobody, each client alone, and both readers must be possible");
    Ok(reached.len())
}

#[test]
fn two_readers_and_a_writer_exclude_each_other_in_every_order() {
    for scope in [RESTART, EXTENSION, EXPIRY, REVOCATION] {
        println!("{scope:?}: {} states", search(scope, None).unwrap());
    }
}

#[test]
#[ignore = "takes minutes: make soak"]
fn two_readers_and_a_writer_in_the_full_scopes() {
    for scope in [Scope { restart: true, ..EXTENSION }, Scope { tick: true, ..EXTENSION }] {
        println!("{scope:?}: {} states", search_up_to(crate::soak_limit(), scope, None).unwrap());
    }
}

#[test]
fn every_injected_bug_has_a_counterexample() {
    for (bug, scope) in [
        (Bug::ReaderShortensKey, NONE),
        (Bug::ReaderDeletesSharedKey, NONE),
        (Bug::ReaderExtendsWithoutMembership, EXTENSION),
        (Bug::ReaderCountsRestartedNode, RESTART),
        (Bug::RevocationDeletesKey, REVOCATION),
    ] {
        println!("{bug:?}: {:?}", search(scope, Some(bug)).expect_err("the bug breaks exclusion"));
    }
}
