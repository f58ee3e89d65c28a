//! Groups of three servers and their clients. Nothing coordinates the servers: any replica may be promoted or moved at any
//! time, and a client stays with its server until an action moves it.

use std::time::Duration;

use redquorum::protocol::answer::Answer;
use redquorum::protocol::group::{
    Confirmation, Confirmer, MAX_STEPS, Outcome, Reading, Request, Term, predecessor_wait,
};
use redquorum::protocol::lease::{Asking, Lease, Options, Terms, ToSend};
use redquorum::protocol::message::{ConnectionId, Holder, Key, Operation, Owner, Reply};
use redquorum::protocol::quorum::{NodeId, Quorum};
use redquorum::protocol::restart::{Eligibility, Id, RestartDelay};
use redquorum::protocol::time::Instant;
use redquorum::protocol::timeout::Timeouts;
use redquorum::protocol::validity::{Drift, Ttl};

pub const SERVERS: usize = 3;
pub const TTL: Duration = Duration::from_millis(4_500);
const DRIFT: Drift = Drift::parts_per_million(0);

/// A mistake in the use of the protocol, which must lead to two holders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    NoConfirmation,
    ConfirmationCountedFromReply,
    ConfirmationCheckedAtRoundStart,
    DelayWithoutConfirmationValidity,
    EarlyExtension,
    TermWithoutLinks,
    ConfirmTakenFromServer,
    /// Keeps the term's date after a replica reconnects, if the client's previous confirmation is still running.
    TermKeptWhileConfirmed,
    /// Applies the single node's wait for extensions in a quorum.
    EarlyExtensionInQuorum,
}

/// A client and one of its nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Route {
    pub client: usize,
    pub node: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Wait(Duration),
    Promote {
        node: usize,
        server: usize,
    },
    /// A full synchronisation, which also demotes a primary.
    Follow {
        node: usize,
        server: usize,
        primary: usize,
    },
    /// The replica receives and acknowledges nothing more.
    Cut {
        node: usize,
        server: usize,
    },
    Connect(Route, usize),
    /// A whole confirmation, without delay.
    Confirm(Route),
    /// One phase of a round trip of a confirmation: send, execute or read.
    StepConfirmation(Route),
    Acquire(usize),
    Extend(usize),
    Release(usize),
    /// One phase of the call in flight: execute or read.
    StepCall(Route),
}

#[derive(Clone, Copy, Debug)]
pub struct Server {
    /// `None` for a primary.
    pub follows: Option<usize>,
    pub is_linked: bool,
    pub history: Id,
    pub links: u64,
    pub record: Option<Term>,
    /// The expiry is an absolute time, and is replicated as such.
    pub key: Option<(Owner, Instant)>,
    pub clock_ahead: Duration,
}

#[derive(Clone, Copy, Debug)]
pub enum Confirming {
    Sent(Instant, Request),
    Executed(Reading),
}

#[derive(Clone, Debug)]
pub struct Connection {
    pub server: usize,
    confirmer: Confirmer,
    pub confirmation: Confirmation,
    pub confirming: Option<Confirming>,
    /// With its reply, once the server has executed it.
    pub call: Option<(ToSend, Option<Reply>)>,
}

#[derive(Clone, Debug)]
pub struct Client {
    pub connections: Vec<Connection>,
    pub lease: Option<Lease>,
}

#[derive(Clone, Debug)]
pub struct World {
    pub now: Instant,
    pub groups: Vec<[Server; SERVERS]>,
    pub clients: Vec<Client>,
    bug: Option<Bug>,
    quorum: Quorum,
    /// The source of owners and replication IDs.
    serial: u128,
}

impl World {
    /// Healthy groups in a term that is old enough to vote. Every client is connected to the primaries.
    pub fn new(nodes: usize, clients: usize, bug: Option<Bug>) -> Self {
        let history = Id::of(b"first");
        let (record, clock_ahead) = (Some(Term { history, links: 0, since: 0 }), Duration::ZERO);
        let replica =
            Server { follows: Some(0), is_linked: true, history, links: 0, record, key: None, clock_ahead };
        let mut world = Self {
            now: Instant::default().after(Duration::from_secs(1_000)),
            groups: vec![[Server { follows: None, is_linked: false, ..replica }, replica, replica]; nodes],
            clients: Vec::new(),
            bug,
            quorum: Quorum::of(nodes).expect("a few nodes"),
            serial: 0,
        };
        world.clients = vec![Client { connections: vec![world.connection(0); nodes], lease: None }; clients];
        world
    }

    pub fn holds(&self, client: usize) -> bool {
        let validity = self.clients[client].lease.as_ref().and_then(Lease::validity);
        validity.is_some_and(|validity| validity.holds_at(self.now))
    }

    /// The invariant's violation.
    pub fn has_two_holders(&self) -> bool {
        (0..self.clients.len()).filter(|client| self.holds(*client)).count() > 1
    }

    /// Whether the action can happen now.
    pub fn allows(&self, action: Action) -> bool {
        match action {
            Action::Wait(_) => true,
            Action::Promote { node, server } => self.groups[node][server].follows.is_some(),
            Action::Follow { node, server, primary } => {
                server != primary && self.groups[node][primary].follows.is_none()
            }
            Action::Cut { node, server } => self.groups[node][server].is_linked,
            Action::Connect(route, server) => {
                self.route(route).server != server && self.groups[route.node][server].follows.is_none()
            }
            Action::Confirm(route) => self.route(route).confirming.is_none(),
            Action::StepConfirmation(_) => true,
            Action::Acquire(client) => self.clients[client].lease.is_none(),
            Action::Extend(client) | Action::Release(client) => self.holds(client),
            Action::StepCall(route) => self.route(route).call.is_some(),
        }
    }

    pub fn apply(&mut self, action: Action) {
        match action {
            Action::Wait(time) => self.wait(time),
            Action::Promote { node, server } => {
                let history = Id::of(&self.next_serial());
                let server = &mut self.groups[node][server];
                (server.follows, server.is_linked, server.history) = (None, false, history);
            }
            Action::Follow { node, server, primary } => self.follow(node, server, primary),
            Action::Cut { node, server } => self.groups[node][server].is_linked = false,
            Action::Connect(route, server) => *self.route_mut(route) = self.connection(server),
            Action::Confirm(route) => self.confirm(route),
            Action::StepConfirmation(route) => drop(self.step_confirmation(route)),
            Action::Acquire(client) => self.acquire(client),
            Action::Extend(client) => self.drive(client, |lease, now| lease.extend(Ttl::unchecked(TTL), now)),
            Action::Release(client) => self.drive(client, Lease::abandon),
            Action::StepCall(route) => self.step_call(route),
        }
    }

    /// Applies the action, then completes the client's calls without delay.
    pub fn apply_at_once(&mut self, client: usize, action: Action) {
        self.apply(action);
        for node in 0..self.groups.len() {
            while self.route(Route { client, node }).call.is_some() {
                self.step_call(Route { client, node });
            }
        }
    }

    pub fn route(&self, route: Route) -> &Connection {
        &self.clients[route.client].connections[route.node]
    }

    fn route_mut(&mut self, route: Route) -> &mut Connection {
        &mut self.clients[route.client].connections[route.node]
    }

    fn connection(&self, server: usize) -> Connection {
        let alone = Quorum::of(1).filter(|_| self.bug == Some(Bug::EarlyExtensionInQuorum));
        let delay = RestartDelay::new(Ttl::unchecked(TTL), DRIFT);
        let confirmer = Confirmer::new(1, alone.unwrap_or(self.quorum), Some(delay));
        Connection { server, confirmer, confirmation: Confirmation::default(), confirming: None, call: None }
    }

    fn next_serial(&mut self) -> [u8; 16] {
        self.serial += 1;
        self.serial.to_le_bytes()
    }

    /// Leases that have expired, or can no longer be acquired, are forgotten without a release.
    fn wait(&mut self, time: Duration) {
        self.now = self.now.after(time);
        for client in &mut self.clients {
            let end =
                |lease: &Lease| lease.validity().map_or(lease.round().started().after(TTL), |it| it.until());
            if client.lease.take_if(|lease| end(lease) <= self.now).is_some() {
                client.connections.iter_mut().for_each(|connection| connection.call = None);
            }
        }
    }

    fn follow(&mut self, node: usize, server: usize, primary: usize) {
        let group = &mut self.groups[node];
        group
            .iter_mut()
            .filter(|other| other.follows == Some(server))
            .for_each(|other| other.is_linked = false);
        (group[server].follows, group[server].is_linked) = (Some(primary), true);
        group[primary].links += 1;
        self.replicate(node, primary);
        // The probes notice that a server's data was replaced. They are not modelled, so its clients start afresh instead.
        for route in (0..self.clients.len()).map(|client| Route { client, node }) {
            if self.route(route).server == server {
                *self.route_mut(route) = self.connection(server);
            }
        }
    }

    /// Copies the primary's data to its linked replicas, and returns their number.
    fn replicate(&mut self, node: usize, primary: usize) -> u64 {
        let Server { key, record, .. } = self.groups[node][primary];
        let linked = self.groups[node].iter_mut().filter(|it| it.is_linked && it.follows == Some(primary));
        linked.map(|replica| (replica.key, replica.record) = (key, record)).count() as u64
    }

    fn confirm(&mut self, route: Route) {
        for _ in 0..3 * MAX_STEPS {
            if self.step_confirmation(route) {
                return;
            }
        }
        panic!("an undisturbed confirmation did not end");
    }

    /// Returns whether the confirmation has ended.
    fn step_confirmation(&mut self, route: Route) -> bool {
        let now = self.now;
        let next = match self.route_mut(route).confirming.take() {
            None => Some(Confirming::Sent(now, self.route(route).confirmer.request())),
            Some(Confirming::Sent(sent, request)) => {
                self.read_term(route, sent, request).map(Confirming::Executed)
            }
            Some(Confirming::Executed(reading)) => return self.handle_reading(route, reading),
        };
        self.route_mut(route).confirming = next;
        next.is_none()
    }

    /// `None` if the server is a replica, which refuses the write.
    fn read_term(&mut self, route: Route, sent: Instant, request: Request) -> Option<Reading> {
        let index = self.route(route).server;
        let server = Some(&mut self.groups[route.node][index]).filter(|server| server.follows.is_none())?;
        server.record = request.record.or(server.record);
        let Server { history, links, record, clock_ahead, .. } = *server;
        let time = self.now.after(clock_ahead).as_nanos() / 1_000;
        let replicas = self.replicate(route.node, index);
        // `WAIT` returns as soon as it has the requested number.
        let acks = replicas.min(request.acks);
        Some(Reading {
            sent,
            received: sent,
            acks,
            replicas,
            history,
            syncs: links,
            syncing: 0,
            record,
            time,
        })
    }

    fn handle_reading(&mut self, route: Route, mut reading: Reading) -> bool {
        let (now, bug) = (self.now, self.bug);
        let connection = self.route_mut(route);
        reading.received = now;
        match bug {
            Some(Bug::NoConfirmation) => reading.acks = reading.acks.max(1),
            Some(Bug::ConfirmTakenFromServer) if reading.replicas == 0 => reading.acks = 1,
            Some(Bug::ConfirmationCountedFromReply) => reading.sent = now,
            Some(Bug::TermWithoutLinks) => reading.syncs = 0,
            Some(Bug::TermKeptWhileConfirmed) if now < connection.confirmation.until => {
                reading.record = reading.record.map(|term| Term { links: reading.syncs, ..term });
            }
            _ => {}
        }
        let outcome = connection.confirmer.handle_reading(&reading);
        if let Outcome::Confirmed(confirmation) = outcome {
            connection.confirmation = match bug {
                Some(Bug::EarlyExtension) => {
                    Confirmation { extends_from: Instant::default(), ..confirmation }
                }
                Some(Bug::DelayWithoutConfirmationValidity) => Confirmation {
                    grants_from: confirmation.grants_from.before(predecessor_wait(DRIFT)),
                    ..confirmation
                },
                _ => confirmation,
            };
        }
        outcome != Outcome::Again
    }

    fn acquire(&mut self, client: usize) {
        let (ttl, timeouts) = (Ttl::unchecked(TTL), Timeouts::fixed(TTL));
        let terms = Terms { quorum: self.quorum, ttl, drift: DRIFT, min_validity: Duration::ZERO, timeouts };
        let (key, owner) = (Key::new(&b"lock"[..]), Owner::from_bytes(self.next_serial()));
        self.clients[client].lease =
            Some(Lease::acquire(terms, key, owner, Asking::Set, Options::default(), self.now));
        self.drive(client, |_, _| {});
    }

    /// Mutates the lease, then drains it. A new call replaces one in flight, which is lost. Releases execute at once, since an
    /// early release is the dangerous one.
    fn drive(&mut self, client: usize, change: impl FnOnce(&mut Lease, Instant)) {
        let Some(mut lease) = self.clients[client].lease.take() else { return };
        change(&mut lease, self.now);
        while let Some(send) = lease.poll_send() {
            lease.handle_sent(send.node, send.call, Ok(ConnectionId(1)), self.now);
            let route = Route { client, node: send.node.index() };
            if send.operation.releases() {
                self.execute(route, &send.operation);
            } else {
                self.route_mut(route).call = Some((send, None));
            }
        }
        if lease.end().is_some() {
            self.clients[client].connections.iter_mut().for_each(|connection| connection.call = None);
        } else {
            self.clients[client].lease = Some(lease);
        }
    }

    fn step_call(&mut self, route: Route) {
        let Some((send, reply)) = self.route_mut(route).call.take() else { return };
        let Some(reply) = reply else {
            let reply = self.execute(route, &send.operation);
            self.route_mut(route).call = Some((send, Some(reply)));
            return;
        };
        let (confirmation, bug) = (self.route(route).confirmation, self.bug);
        self.drive(route.client, |lease, now| {
            let is_early = bug == Some(Bug::ConfirmationCheckedAtRoundStart);
            let answer = Answer {
                node: NodeId::new(route.node),
                call: send.call,
                connection: ConnectionId(1),
                creates: send.operation.creates(),
                reply,
                eligibility: confirmation
                    .apply(Eligibility::COUNTS, if is_early { lease.round().started() } else { now }),
                read: now,
            };
            lease.handle_answer(answer, now);
        });
    }

    fn execute(&mut self, route: Route, operation: &Operation) -> Reply {
        let index = self.route(route).server;
        let server = &mut self.groups[route.node][index];
        if server.follows.is_some() {
            return Reply::Refused("READONLY".into());
        }
        let now = self.now.after(server.clock_ahead);
        server.key = server.key.filter(|(_, expiry)| now < *expiry);
        let owner = operation.owner().expect("an operation of a lease");
        let reply = match server.key {
            Some((holder, _)) if holder != owner => Reply::Held(Holder::UNNAMED),
            None if !operation.creates() => Reply::Absent,
            key => {
                let expiry = key.map_or(now, |(_, expiry)| expiry).max(now.after(TTL));
                server.key = (!operation.releases()).then_some((owner, expiry));
                Reply::Granted
            }
        };
        self.replicate(route.node, index);
        reply
    }
}
