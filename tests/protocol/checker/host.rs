//! One client as the `Host` of the library's `Request`.
//!
//! It makes no decisions. The search chooses when it acquires, retries, gives up, receives a
//! wake-up or dies.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use redquorum::protocol::load::admission::Admission;
use redquorum::protocol::load::delay::Delay;
use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::fencing::{Fence, Retention};
use redquorum::protocol::lock::lease::{Lease, Options, Params};
use redquorum::protocol::lock::message::{
    ClientId, ConnectionId, Key, NotSent, Operation, Owner, Reply,
};
use redquorum::protocol::lock::verdict::Verdict;
use redquorum::protocol::lock::wait::Wait;
use redquorum::protocol::lock::{Instant, NodeId, NodeSet, Quorum, RoundTrip, Timeouts};
use redquorum::protocol::nodes::rank::{self, NodeName, Ranks};
use redquorum::protocol::nodes::restart::Eligibility;
use redquorum::protocol::primitives::owner::OwnerKind;
use redquorum::protocol::request::{AdmissionState, Host, NodeStates, Request, RequestEvent, Spec};
use redquorum::protocol::waiting::backoff::Backoff;
use redquorum::protocol::waiting::cohort::Cohorts;
use redquorum::protocol::waiting::possible_waiters::Clue;
use redquorum::protocol::waiting::signal::Signals;
use redquorum::protocol::waiting::waiter::{ToSend, Waiter};

use super::client::{Client, Driver, Effects, LEASES};
use super::coverage::Seen;
use super::scope::{Asks, NODES, Scope, number_of};
use super::wire::{Call, Purpose};

use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::injection::bugs::Bug;

/// The reply timeout of a client that waits in the queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The shortest pause of a request between two attempts.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);

/// A client's request, and its state in the wait queue.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Requester {
    /// `None` once it has the lock or has given up.
    pub request: Option<Request>,
    cohorts: OwnCohorts,
    /// How many owners it has created.
    owners: u8,
    /// The owner that it listens for, unless a lease has taken that over.
    listens: Option<Owner>,
    /// Each node's reply to the probe of a semaphore's slots that is in flight.
    probe: Option<[Option<Reply>; NODES]>,
    /// The last owner whose late wake-up was passed on by a release, and when. A repeated wake-up
    /// within a short time needs no second release.
    answered: Option<(Owner, Instant)>,
    /// Whether it learnt of its reservation from the reply to a poll, and not from a wake-up.
    found: bool,
}

/// A client's `Cohorts`, created on first use.
#[derive(Clone, PartialEq, Eq, Debug)]
struct OwnCohorts {
    client: ClientId,
    cohorts: Option<Cohorts>,
}

impl OwnCohorts {
    fn get(&mut self) -> &mut Cohorts {
        self.cohorts.get_or_insert_with(|| Cohorts::new(self.client))
    }
}

/// `Cohorts` contains hash maps, which have no `Hash`. `Eq` still compares them.
impl Hash for OwnCohorts {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.client.hash(hasher);
    }
}

impl Scope {
    pub fn client_id(client: u8) -> ClientId {
        ClientId::from_bytes([client; 16])
    }

    pub fn ranks(&self) -> Ranks {
        let names: [_; NODES] = std::array::from_fn(|node| Some(NodeName::of(&[node as u8])));
        rank::rank(&self.key(), &names, self.quorum())
    }

    /// Whether this node keeps the queue. It ranks first, and no waiter here fails over to another.
    pub fn keeps_queue(&self, node: usize) -> bool {
        self.queue && self.ranks().as_slice().first() == Some(&NodeId::new(node))
    }
}

impl Requester {
    pub fn new(client: u8) -> Self {
        let cohorts = OwnCohorts { client: Scope::client_id(client), cohorts: None };
        Self {
            request: None,
            cohorts,
            owners: 0,
            listens: None,
            probe: None,
            answered: None,
            found: false,
        }
    }

    pub fn is_probing(&self) -> bool {
        self.probe.is_some()
    }

    pub fn waiter(&self) -> Option<&Waiter> {
        self.request.as_ref()?.waiter()
    }
}

/// The request's `Host` for the duration of one stimulus.
struct Actor<'a> {
    client: &'a mut Client,
    scope: &'a Scope,
    now: Instant,
    effects: &'a mut Effects,
}

impl NodeStates for Actor<'_> {
    /// Moving to another node's queue is left to the simulation.
    fn is_usable(&self, _: NodeId) -> bool {
        false
    }

    fn reaches(&self, _: Quorum) -> bool {
        let has_queued = self.client.requester.owners > 1;
        let is_cut_off = self.scope.clients[usize::from(self.client.number)].is_cut_off;
        !(is_cut_off && has_queued && self.now < self.scope.moment(1))
    }

    fn is_suspect(&self, _: NodeId) -> bool {
        false
    }
}

impl Host for Actor<'_> {
    fn now(&self) -> Instant {
        self.now
    }

    /// A client has one request, which is always admitted.
    fn admission<T>(&mut self, change: impl FnOnce(&mut Admission) -> T) -> T {
        change(&mut Admission::default())
    }

    /// Symmetric clients need the same numbers. All then try the same slot of a semaphore first.
    fn random(&mut self) -> u64 {
        if self.scope.queue { self.client.number.into() } else { 0 }
    }

    fn new_owner(&mut self, kind: OwnerKind) -> Option<Owner> {
        let owners = &mut self.client.requester.owners;
        *owners += 1;
        Some(self.scope.owner(
            self.client.number,
            if self.scope.has(Bug::HeadKeepsItsOwner) { 0 } else { *owners - 1 },
            kind,
        ))
    }

    fn client(&self) -> ClientId {
        Scope::client_id(self.client.number)
    }

    fn hears_wake_ups(&self, _: NodeId) -> bool {
        true
    }

    fn verdict(&self, _: NodeId) -> Option<Verdict> {
        Some(Eligibility::COUNTS.into())
    }

    fn slowest(&self) -> RoundTrip {
        RoundTrip::default()
    }

    fn delay(&self, _: NodeId) -> Option<Delay> {
        Some(Delay::default())
    }

    fn quorum_delay(&self) -> Option<Delay> {
        None
    }

    fn avoided_nodes(&self) -> NodeSet {
        NodeSet::EMPTY
    }

    fn ranks(&self, _: &Key) -> Option<Ranks> {
        self.scope.queue.then(|| self.scope.ranks())
    }

    fn max_split_retries(&self) -> u8 {
        0
    }

    fn is_contended(&self, _: &Key) -> bool {
        self.client.queues(self.scope)
    }

    fn possible_waiters(&self, _: &Key, _: NodeId) -> Option<Clue> {
        None
    }

    fn attempts_in_flight(&self, _: &Key) -> u32 {
        0
    }

    fn fenced_lease_options(&mut self) -> Options {
        let candidate = self.scope.candidate(self.client.number, self.now);
        let fence = Fence::Advance { candidate, retention: Retention::new(Retention::LONGEST) };
        Options { fence: Some(fence), near: true, ..Options::default() }
    }

    fn start_lease(&mut self, index: usize, lease: Lease, bypassed_queue: Option<&Key>) {
        self.client.forget_ended_lease(index, self.now);
        (self.client.drivers[index].lease, self.client.requester.listens) = (Some(lease), None);
        let follows_probe =
            self.client.requester.owners > 1 && self.scope.is_asked_for(Asks::Permit);
        if bypassed_queue.is_none() || follows_probe {
            self.effects.record(|| format!("{} claims the lock", self.client.name()));
            self.client.falsify_claim(self.scope, index, self.now, self.effects);
        }
    }

    fn lease(&self, index: usize) -> Option<&Lease> {
        self.client.drivers[index].lease.as_ref()
    }

    fn update_lease<T>(&mut self, index: usize, change: impl FnOnce(&mut Lease) -> T) -> Option<T> {
        self.client.drivers[index].lease.as_mut().map(change)
    }

    fn drop_lease(&mut self, index: usize) {
        let is_held = self.client.drivers[index].witness.acts_until.is_some();
        if is_held && self.scope.has(Bug::WaitsHoldingLaterKey) {
            return;
        }
        self.client.stop_work_after_loss(index);
        self.update_lease(index, {
            let now = self.now;
            move |lease| lease.abandon(now)
        });
        self.client.drain(self.scope, index, self.now, self.effects);
        self.client.forget_ended_lease(index, self.now);
    }

    fn listen(&mut self, owner: Owner, key: &Key, _: NodeId) {
        self.stop_listening();
        self.client.requester.listens = Some(owner);
        self.client.requester.cohorts.get().listen(owner, key.clone());
    }

    fn stop_listening(&mut self) {
        if let Some(owner) = self.client.requester.listens.take() {
            self.client.requester.cohorts.get().forget(owner, self.now);
        }
    }

    fn send(
        &mut self,
        ToSend { node, call, operation, cleanup, .. }: ToSend,
    ) -> Result<ConnectionId, NotSent> {
        let (client, releases) = (&mut *self.client, operation.releases());
        let bit = 1 << operation.owner().map_or(0, number_of);
        let finding = require(releases || client.released & bit == 0, || {
            format!("{} sends {} after its release", client.name(), operation.name())
        });
        self.effects.demand(Invariant::OwnerIsRetired, finding);
        if matches!(operation, Operation::Queue { rename_from: Some(_), .. }) {
            self.effects.sights.add(Seen::VoteKept);
        }
        if releases {
            client.released |= bit;
            if self.scope.has(Bug::LeavesWithoutRelease) {
                return Err(NotSent::Closed);
            }
        }
        let purpose = if releases { Purpose::Release } else { Purpose::Poll(call) };
        client.send(
            node,
            Call { connection: ConnectionId::default(), purpose, operation, cleanup },
            self.effects,
        )
    }

    fn cohorts<T>(&mut self, change: impl FnOnce(&mut Cohorts) -> T) -> T {
        change(self.client.requester.cohorts.get())
    }

    /// Without retries after a split vote, this is always a probe of all nodes for free slots.
    fn query(&mut self, _: NodeSet, operation: Operation) {
        self.effects.sights.add(Seen::SlotsProbed);
        let call = Call {
            connection: ConnectionId::default(),
            purpose: Purpose::Probe,
            operation,
            cleanup: None,
        };
        let send = |node| {
            self.client
                .send(NodeId::new(node), call.clone(), self.effects)
                .err()
                .map(Reply::NotSent)
        };
        self.client.requester.probe = Some(std::array::from_fn(send));
    }

    fn handle_event(&mut self, event: RequestEvent<'_>) {
        if let RequestEvent::StoodAside(_) = event {
            self.effects.sights.add(Seen::StoodAside);
        }
    }
}

impl Client {
    fn queues(&self, scope: &Scope) -> bool {
        scope.clients[usize::from(self.number)].waits
    }

    /// Starts a request, or ends its pause after a failed attempt.
    pub(super) fn ask(&mut self, scope: &Scope, now: Instant, effects: &mut Effects) {
        self.tries -= 1;
        let queues = self.queues(scope);
        let what = if queues { "enters the queue" } else { "asks all nodes for the lock" };
        effects.record(|| format!("{} {what}", self.name()));
        if self.requester.request.is_some() {
            return self
                .tell_request(scope, now, effects, |request, host| request.handle_timeout(host));
        }
        // A poll never times out here. A round times out when the search chooses.
        let params = scope.params(self.number);
        let timeouts = if queues { Timeouts::fixed(QUEUE_TIMEOUT) } else { params.timeouts };

        let spec = Spec {
            target: scope.target(self.number),
            params: Params { timeouts, ..params },
            wait: if queues || self.tries > 0 { Wait::Unlimited } else { Wait::No },
            queues,
            backoff: Backoff::new(Duration::ZERO, Duration::ZERO),
            fenced: scope.fenced,
            max_hold: None,
            contended: queues,
            is_job: false,
        };
        self.requester.request = Some(Request::start(
            AdmissionState::None,
            spec,
            now,
            &mut Actor { client: self, scope, now, effects },
        ));
    }

    fn tell_request(
        &mut self,
        scope: &Scope,
        now: Instant,
        effects: &mut Effects,
        tell: impl FnOnce(&mut Request, &mut Actor<'_>),
    ) {
        let Some(mut request) = self.requester.request.take() else { return };
        tell(&mut request, &mut Actor { client: self, scope, now, effects });
        match (request.poll_outcome(), self.queues(scope)) {
            (Some(_), true) => effects.sights.add(if self.requester.found {
                Seen::VoteFound
            } else {
                Seen::HandedOver
            }),
            (None, queues)
                if queues
                    || self.tries > 0
                    || self.leases().next().is_some()
                    || self.requester.is_probing() =>
            {
                self.requester.request = Some(request)
            }
            _ => {}
        }
    }

    /// Gives the request its lease's event or its signals. Returns whether there was anything.
    pub(super) fn drive(&mut self, scope: &Scope, now: Instant, effects: &mut Effects) -> bool {
        if let Some((index, event)) =
            (0..LEASES).find_map(|index| Some((index, self.drivers[index].event.take()?)))
        {
            // No time passes within a step, so the pause before a retry has to be over when it
            // begins.
            let now = if self.queues(scope) { now } else { now.before(SHORTEST_PAUSE) };
            self.tell_request(scope, now, effects, |request, host| {
                request.handle_lease(index, Some(event), host)
            });
            return true;
        }
        let mut signals = Signals::default();
        while let Some((owner, signal)) =
            self.requester.cohorts.cohorts.as_mut().and_then(Cohorts::poll_signal)
        {
            if self.requester.listens == Some(owner) {
                signals.add(signal);
            }
        }
        if !signals.is_empty() {
            self.tell_request(scope, now, effects, |request, host| {
                request.handle_queue([], Some(&signals), host)
            });
        }
        !signals.is_empty()
    }

    /// Forgets a lease that is over. Its cleanups handle the replies to its release.
    pub(super) fn forget_ended_lease(&mut self, index: usize, now: Instant) {
        let driver = &mut self.drivers[index];
        let has_guard = driver.witness.works_after_loss;
        if let Some(lease) = driver.lease.take_if(|lease| lease.end().is_some() && !has_guard) {
            self.requester.cohorts.get().forget_lease(&lease, now);
        }
        if driver.lease.is_none() {
            *driver = Driver::default();
        }
        if self.leases().next().is_none() {
            self.resumed = None;
            self.withheld.clear();
        }
    }

    /// Listens for the wake-ups of a holder that enters a queue.
    pub(super) fn listen_as_holder(&mut self, owner: Owner, key: &Key) {
        self.requester.cohorts.get().listen(owner, key.clone());
    }

    /// Records a node's reply to the probe of the slots, and passes the replies on once all have
    /// arrived.
    pub(super) fn hear_probe(
        &mut self,
        scope: &Scope,
        node: NodeId,
        reply: &Reply,
        now: Instant,
        effects: &mut Effects,
    ) {
        let Some(probe) = &mut self.requester.probe else { return };
        probe[node.index()] = Some(reply.clone());
        if let Some(replies) = probe.iter().cloned().collect::<Option<Vec<_>>>() {
            self.requester.probe = None;
            self.tell_request(scope, now, effects, |request, host| {
                request.handle_query(&replies, host)
            });
        }
    }

    /// Processes the reply to a queue poll.
    pub(super) fn hear_poll(&mut self, scope: &Scope, answer: Answer, effects: &mut Effects) {
        if self.requester.request.is_some() && self.leases().next().is_none() {
            self.requester.found = answer.reply == Reply::Reserved;
        }
        self.tell_request(scope, answer.read, effects, |request, host| {
            request.handle_queue([answer], None, host)
        });
    }

    /// Processes a wake-up: the node has reserved the key for an owner of this client.
    pub(super) fn wake(
        &mut self,
        scope: &Scope,
        node: NodeId,
        owner: Owner,
        now: Instant,
        effects: &mut Effects,
    ) {
        effects.record(|| format!("{} hears of {node}: you have my vote", self.name()));
        let cleanup = self.requester.cohorts.get().handle_wake_up(node, owner, scope.key(), now);
        let cleanup = cleanup.filter(|_| !scope.has(Bug::StaleWakeUpIgnored));
        let released = self.released & (1 << number_of(owner)) != 0;
        effects.demand(
            Invariant::StaleWakeUpIsAnswered,
            require(
                !released || cleanup.is_some() || self.requester.answered == Some((owner, now)),
                || format!("{} keeps a vote that it cannot use", self.name()),
            ),
        );
        if let Some(cleanup) = cleanup {
            effects.sights.add(Seen::StaleWakeUp);
            self.requester.answered = Some((owner, now));
            self.cleanup_queue.push(cleanup, now);
        }
        self.requester.found = false;
    }

    /// Time has advanced, so the waiter polls again if that is due.
    pub(super) fn poll_again(&mut self, scope: &Scope, now: Instant, effects: &mut Effects) {
        if self.queues(scope) && !scope.has(Bug::NeverWokenNorPolling) {
            if self.requester.waiter().is_some_and(Waiter::stands_aside) {
                self.requester.cohorts.get().handle_usable(NodeId::new(0));
            }
            self.requester.cohorts.get().handle_timeout(now);
            self.tell_request(scope, now, effects, |request, host| request.handle_timeout(host));
        }
    }

    /// The future is dropped.
    pub(super) fn abandon_request(&mut self, scope: &Scope, now: Instant, effects: &mut Effects) {
        self.tell_request(scope, now, effects, |request, host| request.abandon(host));
        self.requester.request = None;
    }
}
