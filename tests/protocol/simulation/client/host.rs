//! A simulated client as the `Host` of a task's `Request`. It decides nothing, and records what the
//! invariants need.

use std::time::Duration;

use redquorum::protocol::load::admission::Admission;
use redquorum::protocol::load::delay::Delay;
use redquorum::protocol::lock::lease::{Lease, Options, QueueNodes};
use redquorum::protocol::lock::message::{
    ClientId, ConnectionId, HolderValue, Key, NotSent, Operation, Owner, Position,
};
use redquorum::protocol::lock::verdict::Verdict;
use redquorum::protocol::lock::{Instant, NodeId, NodeSet, Quorum, RoundTrip};
use redquorum::protocol::nodes::rank::{self, NodeName, Ranks};
use redquorum::protocol::nodes::restart::Eligibility;
use redquorum::protocol::primitives::owner::OwnerKind;
use redquorum::protocol::request::{Host, NodeStates, RequestEvent};
use redquorum::protocol::waiting::cohort::Cohorts;
use redquorum::protocol::waiting::contended_keys::MAX_DIRECT_ATTEMPTS;
use redquorum::protocol::waiting::possible_waiters::Clue;
use redquorum::protocol::waiting::signal::Signals;
use redquorum::protocol::waiting::waiter::{ToSend, Waiter};

use super::leases::Driver;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::Invariant;
use crate::simulation::checks::queue_invariants;
use crate::simulation::checks::witness::OwnerWitness;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::{NO_OWNER, Purpose};
use crate::simulation::workload::primitives::Primitive;
use crate::simulation::workload::unpolled::Unpolled;

/// A link with more than this per mille of the mean latency counts as slow.
const SLOW_LINK: u64 = 1_120;

/// The host of one task's request.
pub struct Actor<'a> {
    pub world: &'a mut World,
    pub task: usize,
    pub client: usize,
}

/// What is recorded about one stay in a queue.
#[derive(Debug, Default)]
pub struct Queued {
    pub client: usize,
    pub task: usize,
    pub key: usize,
    /// Whether it locks another key than the one it queues under, as readers and waiters for a
    /// permit do.
    pub takes_turns: bool,
    /// The current owner, and all it ever had.
    pub owner: Option<usize>,
    pub owners: Vec<usize>,
    /// Identifies its current mailbox. Each of its owners has a new one, so that messages for an
    /// earlier owner are lost.
    pub generation: u32,
    pub signals: Signals,
    /// Whether these signals give it a reason to poll early.
    pub urges: bool,
    /// Whether it has received such a reason since its last poll.
    pub urged: bool,
    /// The claim under way.
    pub claim: Option<usize>,
    /// Whether it is in no queue, because its client lacks a quorum.
    pub stands_aside: bool,
    /// It holds the lock, or has left.
    pub over: bool,
    /// The node, score and position from its last poll.
    pub place: Option<(usize, u64, u32)>,
    /// Its number in the order of arrival, and how many later waiters have got a lock before it.
    pub arrival: Option<u64>,
    pub overtaken: usize,
    /// Its last claim during which it was overtaken.
    pub overtaken_in: Option<usize>,
    pub had_turn: bool,
    /// Whether its client let a reservation expire while it was in that queue.
    pub may_be_skipped: bool,
    /// The scores that waiters have donated to it.
    pub donations: Vec<u64>,
    pub unpolled: Unpolled,
    /// The node on which it queues, or is about to.
    pub node: usize,
    /// Since when it has been waiting for the pacer.
    pub enters: Option<Instant>,
    /// The time since which it is in the queue of its node, or will be.
    pub since: Instant,
}

impl Queued {
    /// A donated position lasts for one turn. After a failed claim, the waiter may return to its
    /// own.
    pub fn has_used_a_donation(&self) -> bool {
        !self.donations.is_empty() && self.owners.len() > 1
    }
}

impl World {
    /// The index of a key.
    pub fn key_number(&self, key: &Key) -> usize {
        self.keys.iter().position(|known| known == key).expect("a key of this history")
    }

    /// The nodes that may keep the queue for a key, as a client knows them.
    pub fn ranks(&self, client: usize, key: &Key) -> Ranks {
        let name = |node: usize| self.links[self.link_of(client, node)].name;
        let names: Vec<Option<NodeName>> = (0..self.plan.nodes).map(name).collect();
        rank::rank(key, &names, self.plan.quorums[client]).avoiding(self.avoided_nodes(client))
    }

    /// Whether waiters for one lock or semaphore are queued on different nodes.
    pub fn has_split_queues(&self) -> bool {
        let waiters = || self.waiters.iter().filter(|it| !it.over && !self.clients[it.client].dead);
        let is_semaphore = matches!(self.plan.primitive, Primitive::Semaphore(_));
        let compete = |one: &Queued, other: &Queued| is_semaphore || one.key == other.key;
        waiters().any(|one| waiters().any(|other| compete(one, other) && one.node != other.node))
    }

    /// The nodes that a client takes for slow. Clients disagree, except in histories that check the
    /// order of the queue.
    fn avoided_nodes(&self, client: usize) -> NodeSet {
        let is_slow =
            |node: &NodeId| self.links[self.link_of(client, node.index())].speed > SLOW_LINK;
        self.plan.quorums[client].all().filter(is_slow).filter(|_| !self.plan.calm).collect()
    }

    /// A client learns the name of a node.
    pub fn name_node(&mut self, link: usize, client: usize) {
        let name = Some(self.servers[self.links[link].server].name(self.links[link].other_marker));
        if self.links[link].name != name {
            self.links[link].name = name;
            self.clients[client].ranked = self.client_now(client);
        }
    }

    /// The queue nodes that a lease of this client needs for its release. `None` if the client uses
    /// no queues.
    pub fn queues(&self, client: usize, key: usize) -> Option<QueueNodes> {
        let (id, quorum) = (self.clients[client].id, self.plan.quorums[client]);
        self.clients[client]
            .in_queue
            .then(|| self.ranks(client, &self.keys[key]).queues(id, quorum))
    }

    pub fn listen_no_more(&mut self, client: usize, owner: usize) {
        let now = self.client_now(client);
        self.clients[client].cohorts.forget(self.owners[owner].owner, now);
    }

    /// The number of a client's undecided direct attempts for this queue's key.
    pub fn attempts_in_flight(&self, client: usize, queue: &Key) -> u32 {
        let tasks = self.tasks.iter().filter(|task| task.client == client);
        let leases = tasks
            .flat_map(|task| task.acquiring.leases.iter().flatten())
            .map(|lease| &self.drivers[*lease]);
        let attempts =
            leases.filter(|lease| !lease.round.decided && lease.bypasses.as_ref() == Some(queue));
        // Scaled so that two attempts reach the limit.
        attempts.count() as u32 * MAX_DIRECT_ATTEMPTS.div_ceil(2)
    }

    /// Whether the waiter's node has reserved the key for it by now.
    pub fn has_vote(&mut self, number: usize) -> bool {
        let Queued { client, key, node, owner, .. } = self.waiters[number];
        let server = self.links[self.link_of(client, node)].server;
        let Some(owner) = owner.map(|owner| self.owners[owner].owner) else { return false };
        self.servers[server].carries(&self.keys[key], owner, self.now)
    }
}

impl Actor<'_> {
    fn waiter(&self) -> Option<usize> {
        self.world.tasks[self.task].acquiring.waiter
    }

    fn driver(&self, index: usize) -> Option<usize> {
        *self.world.tasks[self.task].acquiring.leases.get(index)?
    }

    fn enter(&mut self, waiter: &Waiter) {
        let (world, task, client) = (&mut *self.world, self.task, self.client);
        let (number, key) = (world.waiters.len(), world.key_number(waiter.key()));
        note!(world, "c{client} task {task} waits in the queue for {} as w{number}", waiter.key());
        world.counters.add(Seen::WaitedInQueue);
        let (takes_turns, since) = (waiter.waits_for_turns(), world.client_now(client));
        world.waiters.push(Queued {
            client,
            task,
            key,
            takes_turns,
            since,
            node: usize::MAX,
            ..Queued::default()
        });
        world.see_queue_entry(task, number);
    }

    fn stand(&mut self, number: usize, waiter: &Waiter, place: &Position, dropped: bool) {
        let (world, node) = (&mut *self.world, waiter.node());
        note!(world, "w{number} is {}. at {node}", place.before);
        if place
            .holder
            .as_ref()
            .is_some_and(|holder| !matches!(holder.value, HolderValue::Owner(_)))
        {
            world.counters.add(Seen::ForeignWaitedFor);
        }
        if place.was_in_use && place.before == 0 && place.holder.is_some() {
            let acquiring = &mut world.tasks[self.task].acquiring;
            let seen_at = waiter.asked().min(acquiring.deadline);
            acquiring.may_ask_until =
                acquiring.may_ask_until.max(seen_at.after(waiter.hand_over().duration()));
        }
        if dropped {
            world.counters.add(Seen::PlaceGivenBack);
        }
        let before = world.waiters[number].place.replace((node.index(), place.score, place.before));
        let is_donated = |score| world.waiters[number].donations.contains(&score);
        let before = before.filter(|_| !is_donated(place.score));
        world.demand(
            Invariant::PlaceIsKept,
            queue_invariants::place_is_kept(before, node.index(), place.score),
        );
        world.falsify_lead(number, waiter.poll_timeout());
    }

    fn stand_aside(&mut self, number: usize) {
        let world = &mut *self.world;
        note!(world, "w{number} stands aside");
        world.counters.add(Seen::StoodAside);
        world.waiters[number].stands_aside = true;
        world.waiters[number].enters = None;
        world.witness_leaving(number, false);
    }

    fn leave(&mut self, number: usize) {
        let world = &mut *self.world;
        world.tasks[self.task].acquiring.waiter = None;
        world.witness_turn(number);
        world.waiters[number].over = true;
        let claim = world.waiters[number].claim.take();
        world.witness_leaving(
            number,
            claim.is_some_and(|claim| world.drivers[claim].waiter.is_some()),
        );
    }
}

impl NodeStates for Actor<'_> {
    fn is_usable(&self, node: NodeId) -> bool {
        let is_hidden =
            matches!(self.world.injected_bug, Some(Bug::NeverReturns | Bug::NoImmediateRetry));
        self.world.is_usable(self.client, node.index()) && !is_hidden
    }

    /// The injected bugs that hide usable nodes do not apply here.
    fn reaches(&self, quorum: Quorum) -> bool {
        if !self.world.plan.stands_aside
            && self.now() < self.world.tasks[self.task].acquiring.deadline
        {
            return true;
        }
        quorum.is_reached_by(
            quorum.all().filter(|node| self.world.is_usable(self.client, node.index())).collect(),
        )
    }

    fn is_suspect(&self, node: NodeId) -> bool {
        let link = &self.world.links[self.world.link_of(self.client, node.index())];
        link.connection.is_some() && link.suspect
    }
}

impl Host for Actor<'_> {
    fn now(&self) -> Instant {
        self.world.client_now(self.client)
    }

    fn random(&mut self) -> u64 {
        self.world.draw.next()
    }

    fn new_owner(&mut self, kind: OwnerKind) -> Option<Owner> {
        if let Some(earlier) = self.world.reused_owner(self.task) {
            return Some(self.world.owners[earlier].owner);
        }
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&(self.world.owners.len() as u64).to_be_bytes());
        bytes[8..].copy_from_slice(&self.world.draw.next().to_be_bytes());
        let owner = kind.owner(bytes);
        self.world.owners.push(OwnerWitness::new(owner, self.client));
        Some(owner)
    }

    fn client(&self) -> ClientId {
        self.world.clients[self.client].id
    }

    fn hears_wake_ups(&self, node: NodeId) -> bool {
        !self.world.clients[self.client].deaf && !self.world.servers[node.index()].forbids_wake_ups
    }

    fn verdict(&self, node: NodeId) -> Option<Verdict> {
        let link = &self.world.links[self.world.link_of(self.client, node.index())];
        let mut verdict = self.world.last_verdict(self.client, node.index());
        verdict.refusal.take_if(|_| self.world.injected_bug == Some(Bug::CountsOnRefusedNode));
        (link.connection.is_some() || verdict.eligibility == Eligibility::Unconfirmed)
            .then_some(verdict)
    }

    fn slowest(&self) -> RoundTrip {
        RoundTrip::default()
    }

    fn delay(&self, _node: NodeId) -> Option<Delay> {
        let usual = Duration::from_nanos(2 * self.world.plan.latency);
        self.quorum_delay().or(Some(Delay { latest: usual, shortest: usual }))
    }

    /// Simulated nodes never saturate, so a history with overload reports congestion in every
    /// fourth second.
    fn quorum_delay(&self) -> Option<Delay> {
        self.world.plan.attempt_limit?;
        let shortest = Duration::from_nanos(2 * self.world.plan.latency);
        let is_congested =
            !self.world.healed && Duration::from_nanos(self.world.now).as_secs() % 4 == 1;
        let latest =
            if is_congested { 2 * shortest + Duration::from_millis(100) } else { shortest };
        Some(Delay { latest, shortest })
    }

    fn avoided_nodes(&self) -> NodeSet {
        self.world.avoided_nodes(self.client)
    }

    fn ranks(&self, key: &Key) -> Option<Ranks> {
        let ranks =
            self.world.clients[self.client].in_queue.then(|| self.world.ranks(self.client, key))?;
        self.world.falsify_ranks(self.task, ranks)
    }

    fn is_contended(&self, key: &Key) -> bool {
        self.world.clients[self.client].contended_keys.contains(key)
    }

    fn possible_waiters(&self, key: &Key, node: NodeId) -> Option<Clue> {
        self.world.clients[self.client].possible_waiters.clue(key, node, self.now())
    }

    fn take_free_slot(&mut self, queue: &Key, node: NodeId) -> Option<u8> {
        let now = self.now();
        self.world.clients[self.client].possible_waiters.take_free_slot(queue, node, now)
    }

    fn attempts_in_flight(&self, queue: &Key) -> u32 {
        match self.world.injected_bug {
            Some(Bug::CrowdUnnoticed) => 0,
            _ => self.world.attempts_in_flight(self.client, queue),
        }
    }

    fn fenced_lease_options(&mut self) -> Options {
        let options = self.world.draw_fence(self.client);
        self.world.tasks[self.task].acquiring.expected = options.expected;
        options
    }

    fn start_lease(&mut self, index: usize, lease: Lease, queue: Option<&Key>) {
        self.drop_lease(index);
        let (waiter, world, task) =
            (self.waiter().filter(|_| queue.is_none()), &mut *self.world, self.task);
        let (owner, key) =
            (world.owner_number(lease.owner()).expect("an owner"), world.key_number(lease.key()));
        note!(
            world,
            "c{} task {task} asks for {} as o{owner}, from {waiter:?}",
            self.client,
            lease.key()
        );
        world.see_attempt(task, index, queue);
        world.see_admitted_attempt(task, index, queue.is_some());
        (world.owners[owner].key, world.owners[owner].is_reader) = (key, world.tasks[task].reads);
        let (driver, ttl) = (world.drivers.len(), lease.longest_ttl().as_millis());
        let mut holder = Driver::new(lease, self.client, task, owner, ttl, world.now);
        holder.round.expected = world.tasks[task].acquiring.expected.take().unwrap_or(u64::MAX);
        holder.bypasses = queue.cloned();
        if let Some(waiter) = waiter {
            holder.waiter = world.owners[owner].waiter;
            world.waiters[waiter].claim = Some(driver);
        } else {
            world.tasks[task].last_owner = Some(owner);
            world.grow_impatient(task, 8 * world.plan.latency);
        }
        holder.patient = holder.lease.retries_refusals();
        world.drivers.push(holder);
        let leases = &mut world.tasks[task].acquiring.leases;
        leases.resize(leases.len().max(index + 1), None);
        leases[index] = Some(driver);
        world.drain(driver);
        world.falsify_claim(driver);
    }

    fn lease(&self, index: usize) -> Option<&Lease> {
        Some(&self.world.drivers[self.driver(index)?].lease)
    }

    fn update_lease<T>(&mut self, index: usize, change: impl FnOnce(&mut Lease) -> T) -> Option<T> {
        let driver = self.driver(index)?;
        let result = change(&mut self.world.drivers[driver].lease);
        self.world.drain(driver);
        if self.world.injected_bug == Some(Bug::UndoNotAwaited)
            && self.world.drivers[driver].lease.end().is_some()
        {
            self.world.tasks[self.task].acquiring.forgotten.push(driver);
            self.drop_lease(index);
        }
        Some(result)
    }

    fn drop_lease(&mut self, index: usize) {
        let Some(driver) = self.driver(index) else { return };
        if self.world.injected_bug == Some(Bug::WaitsHoldingLaterKey)
            && self.world.drivers[driver].valid_until.is_some()
        {
            return;
        }
        let acquiring = &mut self.world.tasks[self.task].acquiring;
        acquiring.leases[index] = None;
        acquiring.rounds[index].was_won |= self.world.drivers[driver].valid_until.is_some();
        self.world.drop_driver(driver);
    }

    fn listen(&mut self, subject: Owner, key: &Key, node: NodeId) {
        self.stop_listening();
        let (Some(number), world, client) = (self.waiter(), &mut *self.world, self.client) else {
            return;
        };
        let (owner, now) =
            (world.owner_number(subject).expect("an owner"), world.client_now(client));
        note!(world, "w{number} (task {}) is o{owner} at {node}", self.task);
        (world.owners[owner].key, world.owners[owner].waiter) =
            (world.waiters[number].key, Some(number));
        world.tasks[self.task].acquiring.listens = Some(owner);
        world.clients[client].cohorts.listen(subject, key.clone());
        world.clients[client].contended_keys.note(key, node);
        let waiter = &mut world.waiters[number];
        if std::mem::take(&mut waiter.stands_aside) {
            waiter.since = now;
        }
        if waiter.node != node.index() {
            if waiter.owner.is_some() && waiter.place.is_none() {
                world.failed_entries.insert((client, waiter.key, waiter.node), now);
                let acquiring = &mut world.tasks[self.task].acquiring;
                acquiring.late_entries += u32::from(now >= acquiring.deadline);
            }
            (waiter.place, waiter.since, waiter.node) = (None, now, node.index());
        }
        (waiter.owner, waiter.enters, waiter.claim) = (Some(owner), Some(now), None);
        waiter.owners.push(owner);
        waiter.generation += 1;
        (waiter.signals, waiter.urges) = (Signals::default(), false);
    }

    fn stop_listening(&mut self) {
        let Some(owner) = self.world.tasks[self.task].acquiring.listens.take() else { return };
        let claim = self.waiter().and_then(|waiter| self.world.waiters[waiter].claim);
        let lease_listens = claim.is_some_and(|claim| self.world.drivers[claim].owner == owner);
        if !lease_listens && self.world.injected_bug != Some(Bug::ListensAfterRelease) {
            self.world.listen_no_more(self.client, owner);
        }
    }

    fn send(&mut self, mut send: ToSend) -> Result<ConnectionId, NotSent> {
        let (Some(number), world, client) = (self.waiter(), &mut *self.world, self.client) else {
            return Err(NotSent::Closed);
        };
        if let Operation::Auxiliary { .. } = send.operation {
            let purpose = Purpose::Line {
                waiter: number,
                call: send.call,
                generation: world.waiters[number].generation,
            };
            return world.send(client, send.node.index(), NO_OWNER, send.operation, purpose, None);
        }
        let owner =
            send.operation.owner().and_then(|owner| world.owner_number(owner)).expect("an owner");
        let (node, releases, pending_cleanup) =
            (send.node, send.operation.releases(), send.cleanup.clone());
        match send.operation {
            Operation::Queue { yields: true, .. } => world.counters.add(Seen::Yielded),
            Operation::Queue { rename_from: Some(_), .. } => world.counters.add(Seen::VoteKept),
            Operation::Release { .. } => world.counters.add(Seen::VoteGivenBack),
            _ => {}
        }
        if releases {
            world.owners[owner].retired = true;
            if world.injected_bug == Some(Bug::LeavesWithoutRelease) {
                return Err(NotSent::Closed);
            }
        }
        world.witness_poll(number, node.index(), &send.operation);
        world.falsify_poll(client, &mut send.operation);
        let generation = world.waiters[number].generation;
        let purpose = Purpose::Line { waiter: number, call: send.call, generation };
        let admitted =
            world.send(client, node.index(), owner, send.operation, purpose, send.cleanup);
        if releases && pending_cleanup.is_none() {
            world.owners[owner].nodes[node.index()].given_back = true;
        } else if releases {
            world.release_went(client, owner, node, pending_cleanup, admitted.is_ok());
        }
        admitted
    }

    fn cohorts<T>(&mut self, change: impl FnOnce(&mut Cohorts) -> T) -> T {
        let result = change(&mut self.world.clients[self.client].cohorts);
        // A new leader takes over the old one's reason to poll. The first two waiters have one when
        // the holder's key expires.
        let waiter = self.waiter().map(|waiter| &self.world.waiters[waiter]);
        let urged = waiter.is_some_and(|waiter| {
            waiter.urged || waiter.place.is_some_and(|(.., before)| before <= 1)
        });
        self.world.deliver_signals(self.client, urged);
        result
    }

    fn admission<T>(&mut self, change: impl FnOnce(&mut Admission) -> T) -> T {
        let is_cancelled = self.world.tasks[self.task].acquiring.walks_away;
        let is_bypassed = match self.world.injected_bug {
            Some(Bug::AdmitsAll) => true,
            Some(Bug::CancelKeepsTurn) => is_cancelled,
            _ => false,
        };
        if is_bypassed {
            return change(&mut Admission::default());
        }
        let result = change(&mut self.world.clients[self.client].admission);
        self.world.wake_admitted(self.client);
        result
    }

    fn query(&mut self, nodes: NodeSet, operation: Operation) {
        let checks_rivals =
            self.waiter().is_some() || matches!(operation, Operation::Inspect { .. });
        let now = self.now();
        let acquiring = &mut self.world.tasks[self.task].acquiring;
        // Asking again has its own allowance.
        let asks_again = acquiring.rival_checks > 0
            && (acquiring.deadline..acquiring.may_ask_until).contains(&now);
        acquiring.rival_checks += u32::from(checks_rivals && !asks_again);
        acquiring.query = Some((nodes, operation));
        let at = self.world.now + 2 * self.world.plan.latency;
        self.world.schedule(at, Event::QueryAnswered(self.task));
    }

    fn handle_event(&mut self, event: RequestEvent<'_>) {
        match (event, self.waiter()) {
            (RequestEvent::QueueEntered(waiter), _) => self.enter(waiter),
            (RequestEvent::Queued { waiter, position: place, dropped }, Some(number)) => {
                self.stand(number, waiter, place, dropped)
            }
            (RequestEvent::QueueUnavailable(..), _) => self.world.counters.add(Seen::NoQueue),
            (RequestEvent::StoodAside(_), Some(number)) => self.stand_aside(number),
            (RequestEvent::QueueLeft, Some(number)) => self.leave(number),
            (RequestEvent::Availability(availability), _) => {
                self.world.see_availability(availability)
            }
            (
                RequestEvent::Queued { .. } | RequestEvent::StoodAside(_) | RequestEvent::QueueLeft,
                None,
            ) => {}
        }
    }
}
