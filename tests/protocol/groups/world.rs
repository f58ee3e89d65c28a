//! Groups and their clients. A client stays with its server until an action moves it.

use std::time::Duration;

use redquorum::protocol::answer::Answer;
use redquorum::protocol::group::{
    Confirmation, Confirmer, MAX_STEPS, Outcome, Reading, Request, Step, Term, Verified, predecessor_wait,
};
use redquorum::protocol::lease::{Asking, Lease, Options, Params, ToSend};
use redquorum::protocol::message::{ConnectionId, Holder, Key, Operation, Owner, Reply};
use redquorum::protocol::quorum::{NodeId, Quorum};
use redquorum::protocol::restart::{Eligibility, RestartDelay};
use redquorum::protocol::time::Instant;
use redquorum::protocol::timeout::Timeouts;
use redquorum::protocol::validity::{Drift, Ttl};

use super::released::{self, Released};
use super::servers::{Change, Group};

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
    OneAckSuffices,
    /// Keeps the term's date if enough replicas are listed.
    NoVerification,
    VerificationAlwaysPasses,
    /// Takes the oldest links for those that acknowledged.
    OldestLinkAcknowledged,
    /// Takes a link that was made after the record for a verified one.
    EveryLinkVerified,
    /// Keeps the term's date after a partial synchronisation, even if the replica has restarted.
    RestartIgnored,
    /// Keeps the term's date after a full synchronisation, if the replica has not restarted.
    FullSyncIgnored,
    /// Asks for `confirm` acknowledgements, however many replicas are listed.
    SurplusIgnored,
}

/// The deployment.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// In each group.
    pub servers: usize,
    pub confirm: u8,
    pub keeps_dead_links: bool,
    /// Whether clients may list links and ask replicas.
    pub has_permissions: bool,
    /// The client that follows the rules of release 0.1.1.
    pub released_client: Option<usize>,
}

impl Setup {
    pub const THREE: Self = Self {
        servers: 3,
        confirm: 1,
        keeps_dead_links: false,
        has_permissions: true,
        released_client: None,
    };
    pub const FIVE: Self = Self { servers: 5, confirm: 2, ..Self::THREE };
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
    /// In the group with this number.
    Change(usize, Change),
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

#[derive(Clone, Debug)]
pub enum Confirming {
    Sent(Instant, Request),
    Executed(Reading),
}

#[derive(Clone, Debug)]
pub struct Connection {
    pub server: usize,
    pub confirmer: Confirmer,
    /// Takes the decisions of `confirmer` in the client of the earlier release.
    pub released: Option<Released>,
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
    pub groups: Vec<Group>,
    pub clients: Vec<Client>,
    setup: Setup,
    bug: Option<Bug>,
    quorum: Quorum,
    /// The source of owners.
    serial: u128,
}

impl World {
    /// Healthy groups in a term that is old enough to vote. Every client is connected to the primaries.
    pub fn new(setup: Setup, nodes: usize, clients: usize, bug: Option<Bug>) -> Self {
        let mut world = Self {
            now: Instant::default().after(Duration::from_secs(1_000)),
            groups: vec![Group::new(setup.servers, setup.keeps_dead_links); nodes],
            clients: Vec::new(),
            setup,
            bug,
            quorum: Quorum::of(nodes).expect("a few nodes"),
            serial: 0,
        };
        let client = |client| Client { connections: vec![world.connection(client, 0); nodes], lease: None };
        world.clients = (0..clients).map(client).collect();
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
                self.route(route).server != server && self.groups[route.node].servers[server].is_primary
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
            Action::Change(node, change) => self.change(node, change),
            Action::Connect(route, server) => *self.route_mut(route) = self.connection(route.client, server),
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

    fn connection(&self, client: usize, server: usize) -> Connection {
        let alone = Quorum::of(1).filter(|_| self.bug == Some(Bug::EarlyExtensionInQuorum));
        let delay = RestartDelay::new(Ttl::unchecked(TTL), DRIFT);
        let confirm = if self.bug == Some(Bug::OneAckSuffices) { 1 } else { self.setup.confirm };
        Connection {
            server,
            confirmer: Confirmer::new(confirm, alone.unwrap_or(self.quorum), Some(delay)),
            released: (self.setup.released_client == Some(client)).then(Released::default),
            confirmation: Confirmation::default(),
            confirming: None,
            call: None,
        }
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

    fn change(&mut self, node: usize, change: Change) {
        self.groups[node].apply(change, self.now);
        let (Change::Follow(server, _) | Change::Join(server, _) | Change::Restore(server)) = change else {
            return;
        };
        // The probes notice that a server's data was replaced. They are not modelled, so its clients start afresh instead.
        for route in (0..self.clients.len()).map(|client| Route { client, node }) {
            if self.route(route).server == server {
                *self.route_mut(route) = self.connection(route.client, server);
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
        let confirm = self.setup.confirm.into();
        let connection = self.route_mut(route);
        let server = connection.server;
        let next = match connection.confirming.take() {
            None => {
                let released = connection.released.map(|released| released.request(confirm));
                Some(Confirming::Sent(now, released.unwrap_or(connection.confirmer.request())))
            }
            Some(Confirming::Sent(sent, request)) => {
                self.groups[route.node].read(server, request, sent, now).map(Confirming::Executed)
            }
            Some(Confirming::Executed(reading)) => return self.handle_reading(route, reading),
        };
        let has_ended = next.is_none();
        self.route_mut(route).confirming = next;
        has_ended
    }

    fn handle_reading(&mut self, route: Route, mut reading: Reading) -> bool {
        reading.received = self.now;
        reading.links = reading.links.filter(|_| self.setup.has_permissions);
        self.inject(route, &mut reading);
        let uptimes = match self.bug {
            _ if !self.setup.has_permissions => Vec::new(),
            Some(Bug::RestartIgnored) => vec![Duration::MAX; 2],
            _ => self.groups[route.node].uptimes(reading.counters.history, self.now),
        };
        let World { bug, setup, .. } = *self;
        let connection = self.route_mut(route);
        if let Some(released) = &mut connection.released {
            match released.handle_reading(&reading, setup.confirm.into()) {
                // Both releases derive the same waits from a term.
                released::Outcome::Confirmed(term) => {
                    reading.record = Some(Term {
                        verified: Some(Verified { full_syncs: reading.counters.full_syncs, newest_link: 0 }),
                        ..term
                    });
                }
                released::Outcome::Again => return false,
                released::Outcome::Failed => return true,
            }
        }
        let confirmation = match connection.confirmer.handle_reading(&reading) {
            Outcome::Confirmed(confirmation) => confirmation,
            Outcome::Failed(_) => return true,
            Outcome::Again => return false,
            Outcome::AskReplicas => {
                connection.confirmer.handle_uptimes(uptimes);
                return false;
            }
        };
        connection.confirmation = match bug {
            Some(Bug::EarlyExtension) => Confirmation { extends_from: Instant::default(), ..confirmation },
            Some(Bug::DelayWithoutConfirmationValidity) => Confirmation {
                grants_from: confirmation.grants_from.before(predecessor_wait(DRIFT)),
                ..confirmation
            },
            _ => confirmation,
        };
        true
    }

    /// Falsifies a reading, so that the shipped `Confirmer` decides as one with the bug would.
    fn inject(&self, route: Route, reading: &mut Reading) {
        let connection = self.route(route);
        let confirm = u64::from(self.setup.confirm);
        let is_verifying = matches!(connection.confirmer.progress().0, Step::Verify { .. });
        let Reading { counters, replicas, .. } = *reading;
        let without_new_links = reading.record.map(|term| Term { links: counters.syncs, ..term });
        let has_enough_listed =
            reading.record.is_some_and(|term| replicas + term.links >= confirm + counters.syncs);
        let verified = reading.record.as_mut().and_then(|term| term.verified.as_mut());
        match (self.bug, verified) {
            (Some(Bug::NoConfirmation), _) => reading.acks = connection.confirmer.request().acks,
            (Some(Bug::ConfirmTakenFromServer), _) if replicas == 0 => reading.acks = confirm,
            (Some(Bug::ConfirmationCountedFromReply), _) => reading.sent = self.now,
            (Some(Bug::TermWithoutLinks), _) => reading.record = without_new_links,
            (Some(Bug::TermKeptWhileConfirmed), _) if self.now < connection.confirmation.until => {
                reading.record = without_new_links;
            }
            (Some(Bug::NoVerification), _) if has_enough_listed => reading.record = without_new_links,
            (Some(Bug::VerificationAlwaysPasses), _) if is_verifying && reading.acks >= confirm => {
                reading.acks = connection.confirmer.request().acks;
            }
            (Some(Bug::OldestLinkAcknowledged), _) => {
                reading.links.iter_mut().for_each(|links| links.truncate(reading.acks as usize));
            }
            (Some(Bug::EveryLinkVerified), Some(verified)) => verified.newest_link = u64::MAX,
            (Some(Bug::FullSyncIgnored), Some(verified)) => verified.full_syncs = counters.full_syncs,
            (Some(Bug::SurplusIgnored), _) => reading.replicas = replicas.min(2 * confirm),
            _ => {}
        }
        if self.bug == Some(Bug::OneAckSuffices) {
            reading.replicas = replicas.min(2);
        }
    }

    fn acquire(&mut self, client: usize) {
        let (ttl, timeouts) = (Ttl::unchecked(TTL), Timeouts::fixed(TTL));
        let params =
            Params { quorum: self.quorum, ttl, drift: DRIFT, min_validity: Duration::ZERO, timeouts };
        let (key, owner) = (Key::new(&b"lock"[..]), Owner::from_bytes(self.next_serial()));
        self.clients[client].lease =
            Some(Lease::acquire(params, key, owner, Asking::Set, Options::default(), self.now));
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
        let server = &mut self.groups[route.node].servers[index];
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
        self.groups[route.node].replicate(index);
        reply
    }
}
