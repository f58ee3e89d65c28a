//! Groups and their clients. A client stays with its server until an action moves it.

use std::rc::Rc;
use std::time::Duration;

use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::lease::{Asking, Lease, Options, Params, ToSend};
use redquorum::protocol::lock::message::{ConnectionId, Holder, Key, Operation, Owner, Reply};
use redquorum::protocol::lock::{Drift, Instant, NodeId, Quorum, Timeouts, Ttl};
use redquorum::protocol::nodes::group::{MAX_STEPS, Reading, Request};
use redquorum::protocol::nodes::restart::{Eligibility, RestartDelay};

use super::monitor::{Bug, Monitor, Setup};
use super::servers::{Change, Group};

pub const TTL: Duration = Duration::from_millis(4_500);
const DRIFT: Drift = Drift::parts_per_million(0);

/// A client and one of its nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Route {
    pub client: usize,
    pub node: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Wait(Duration),
    /// In the group with this number.
    Change(usize, Change),
    Connect(Route, usize),
    /// A whole confirmation, without delay.
    Confirm(Route),
    /// One phase of a round trip of a confirmation: send, execute or read.
    StepConfirmation(Route),
    Acquire(usize),
    Extend(usize),
    /// One phase of the call in flight: execute or read.
    StepCall(Route),
}

#[derive(Clone, Debug)]
pub enum Confirming {
    Sent(Instant, Request),
    Executed(Reading),
}

#[derive(Clone, Debug)]
pub struct Connection {
    pub server: usize,
    pub monitor: Monitor,
    pub confirming: Option<Confirming>,
    /// With its reply, once the server has executed it.
    pub call: Option<(ToSend, Option<Reply>)>,
}

#[derive(Clone, Debug)]
pub struct Client {
    pub connections: Vec<Connection>,
    pub lease: Option<Lease>,
}

/// Groups and clients are copied on write, since the checker clones a world for each action.
#[derive(Clone, Debug)]
pub struct World {
    pub now: Instant,
    pub groups: Vec<Rc<Group>>,
    pub clients: Vec<Rc<Client>>,
    setup: Setup,
    bug: Option<Bug>,
    quorum: Quorum,
    /// The source of owners.
    serial: u128,
}

impl World {
    /// Healthy groups in a term that is old enough to vote. Every client is connected to the
    /// primaries.
    pub fn new(setup: Setup, nodes: usize, clients: usize, bug: Option<Bug>) -> Self {
        let mut world = Self {
            now: Instant::default().after(Duration::from_secs(1_000)),
            groups: (0..nodes)
                .map(|_| Rc::new(Group::new(setup.servers, setup.keeps_dead_links)))
                .collect(),
            clients: Vec::new(),
            setup,
            bug,
            quorum: Quorum::of(nodes).expect("a few nodes"),
            serial: 0,
        };
        let client = |_| Client { connections: vec![world.connection(0); nodes], lease: None };
        world.clients = (0..clients).map(client).map(Rc::new).collect();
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
            Action::Change(node, change) => self.groups[node].allows(change),
            Action::Connect(route, server) => {
                self.route(route).server != server
                    && self.groups[route.node].servers[server].is_primary
            }
            Action::Confirm(route) => self.route(route).confirming.is_none(),
            Action::StepConfirmation(_) => true,
            Action::Acquire(client) => self.clients[client].lease.is_none(),
            Action::Extend(client) => self.holds(client),
            Action::StepCall(route) => self.route(route).call.is_some(),
        }
    }

    pub fn apply(&mut self, action: Action) {
        match action {
            Action::Wait(time) => self.wait(time),
            Action::Change(node, change) => self.change(node, change),
            Action::Connect(route, server) => *self.route_mut(route) = self.connection(server),
            Action::Confirm(route) => self.confirm(route),
            Action::StepConfirmation(route) => drop(self.step_confirmation(route)),
            Action::Acquire(client) => self.acquire(client),
            Action::Extend(client) => {
                self.drive(client, |lease, now| lease.extend(Ttl::unchecked(TTL), now))
            }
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
        &mut self.client_mut(route.client).connections[route.node]
    }

    fn client_mut(&mut self, client: usize) -> &mut Client {
        Rc::make_mut(&mut self.clients[client])
    }

    pub fn group_mut(&mut self, node: usize) -> &mut Group {
        Rc::make_mut(&mut self.groups[node])
    }

    fn connection(&self, server: usize) -> Connection {
        let delay = RestartDelay::new(Ttl::unchecked(TTL), DRIFT);
        let monitor = Monitor::new(self.setup, self.quorum, delay, self.bug);
        Connection { server, monitor, confirming: None, call: None }
    }

    fn next_serial(&mut self) -> [u8; 16] {
        self.serial += 1;
        self.serial.to_le_bytes()
    }

    /// Leases that have expired, or can no longer be acquired, are forgotten without a release.
    fn wait(&mut self, time: Duration) {
        self.now = self.now.after(time);
        for client in &mut self.clients {
            let end = |lease: &Lease| {
                lease.validity().map_or(lease.round().started().after(TTL), |it| it.until())
            };
            if client.lease.as_ref().is_some_and(|lease| end(lease) <= self.now) {
                let client = Rc::make_mut(client);
                client.lease = None;
                client.connections.iter_mut().for_each(|connection| connection.call = None);
            }
        }
    }

    fn change(&mut self, node: usize, change: Change) {
        Rc::make_mut(&mut self.groups[node]).apply(change, self.now);
        let (Change::Follow(server, _) | Change::Join(server, _) | Change::Restore(server)) =
            change
        else {
            return;
        };
        // The probes notice that a server's data was replaced. They are not modelled, so its
        // clients start afresh instead.
        for route in (0..self.clients.len()).map(|client| Route { client, node }) {
            if self.route(route).server == server {
                *self.route_mut(route) = self.connection(server);
            }
        }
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
        let connection = self.route_mut(route);
        let server = connection.server;
        let next = match connection.confirming.take() {
            None => Some(Confirming::Sent(now, connection.monitor.request())),
            Some(Confirming::Sent(sent, request)) => self
                .group_mut(route.node)
                .read(server, request, sent, now)
                .map(Confirming::Executed),
            Some(Confirming::Executed(reading)) => return self.handle_reading(route, reading),
        };
        let has_ended = next.is_none();
        self.route_mut(route).confirming = next;
        has_ended
    }

    fn handle_reading(&mut self, route: Route, reading: Reading) -> bool {
        let history = reading.counters.history;
        let uptimes = || self.groups[route.node].uptimes(history, self.now);
        let monitor =
            &mut Rc::make_mut(&mut self.clients[route.client]).connections[route.node].monitor;
        monitor.handle_reading(Reading { received: self.now, ..reading }, uptimes).is_some()
    }

    fn acquire(&mut self, client: usize) {
        let (ttl, timeouts) = (Ttl::unchecked(TTL), Timeouts::fixed(TTL));
        let params = Params {
            quorum: self.quorum,
            ttl,
            drift: DRIFT,
            min_validity: Duration::ZERO,
            timeouts,
        };
        let (key, owner) = (Key::new(&b"lock"[..]), Owner::from_bytes(self.next_serial()));
        self.client_mut(client).lease =
            Some(Lease::acquire(params, key, owner, Asking::Set, Options::default(), self.now));
        self.drive(client, |_, _| {});
    }

    /// Mutates the lease, then drains it. A new call replaces one in flight, which is lost.
    /// Releases execute at once, since an early release is the dangerous one.
    fn drive(&mut self, client: usize, change: impl FnOnce(&mut Lease, Instant)) {
        let Some(mut lease) = self.client_mut(client).lease.take() else { return };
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
            self.client_mut(client)
                .connections
                .iter_mut()
                .for_each(|connection| connection.call = None);
        } else {
            self.client_mut(client).lease = Some(lease);
        }
    }

    fn step_call(&mut self, route: Route) {
        let Some((send, reply)) = self.route_mut(route).call.take() else { return };
        let Some(reply) = reply else {
            let reply = self.execute(route, &send.operation);
            self.route_mut(route).call = Some((send, Some(reply)));
            return;
        };
        let (confirmation, bug) = (self.route(route).monitor.confirmation, self.bug);
        self.drive(route.client, |lease, now| {
            let is_early = bug == Some(Bug::ConfirmationCheckedAtRoundStart);
            let answer = Answer {
                node: NodeId::new(route.node),
                call: send.call,
                connection: ConnectionId(1),
                creates: send.operation.creates(),
                reply,
                eligibility: confirmation.apply(
                    Eligibility::COUNTS,
                    if is_early { lease.round().started() } else { now },
                ),
                read: now,
            };
            lease.handle_answer(answer, now);
        });
    }

    fn execute(&mut self, route: Route, operation: &Operation) -> Reply {
        let index = self.route(route).server;
        let server = &mut Rc::make_mut(&mut self.groups[route.node]).servers[index];
        if !server.is_primary {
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
        self.group_mut(route.node).replicate(index);
        reply
    }
}
